import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { CheckedVip, ROUTED, TOML, VIP, VIP6 } from '../../support/checked-vip.ts';
import { IdleWatch } from '../../support/clients/idle-watch.ts';
import type { Cluster } from '../../support/cluster.ts';
import { eventually, movedFrom, onlyOn } from '../../support/cluster-waits.ts';
import { addressesOf } from '../../support/lab/lab-api.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { loggedProblem } from '../../support/outcomes.ts';
import { onNic, Scenario, SKIP, shown } from '../../support/scenario.ts';
import { ApiEndpoint } from '../../support/stand-ins/api-endpoint.ts';
import { sleep, waitFor } from '../../support/wait.ts';

/**
 * Three hosts without a cluster, each with an API server of its own. The tests build on each other, like the life of a control plane.
 * `make bench ONLY=control-plane` measures how long each move takes.
 */
describe('a control plane VIP', { skip: SKIP }, () => {
  let plane: CheckedVip;
  let cluster: Cluster;

  before(async () => {
    plane = await CheckedVip.start();
    cluster = plane.cluster;
  });
  after(() => cluster?.close());

  /** Checks that the VIP moves because of `act`, without a wait for the timeout, and that an idle client notices. */
  async function movesAtOnce(owner: LabHost, act: () => Promise<unknown>): Promise<void> {
    const watch = await IdleWatch.start(cluster.client, `https://${VIP}:6443/watch`);
    const logged = cluster.lbd(owner).logs.length;
    await act();
    await movedFrom(cluster, VIP, owner);
    assert.equal(await plane.whyMoved(owner, logged), 'check-fails');
    await watch.ended();
  }

  test("no host has it until an API server is ready, then that server's host does", async () => {
    for (const host of cluster.hosts) {
      await cluster
        .lbd(host)
        .waitForStatus(
          ({ services }) => services[0]?.reason?.includes('connection to 127.0.0.1:6443 was refused'),
          {
            describe: `the failed check on ${host.name}`,
          },
        );
    }
    assert.deepEqual(await cluster.holders(VIP), []);
    const [first] = cluster.hosts;
    assert.ok(first);
    await plane.heal([first]);
    assert.equal(await cluster.ownerOf(VIP), first);
    const { services, kubernetes } = await cluster
      .lbd(first)
      .waitForStatus(({ services }) => services[0]?.state === 'announced', { describe: 'both addresses' });
    assert.deepEqual(services[0], { name: 'control-plane', addresses: [VIP, VIP6], state: 'announced' });
    assert.equal(kubernetes.server, undefined);
    const shown = await cluster.lbd(first).lbctl(['status']);
    assert.match(shown.stdout, /no cluster.*"lbctl kubeconfig"/);
    assert.doesNotMatch(shown.stdout, /^ERROR/m);
  });

  test('lbctl follows it like a Service', async () => {
    await plane.heal();
    const owner = await cluster.ownerOf(VIP);
    const explained = await cluster.lbd(owner).lbctl(['explain', 'control-plane']);
    assert.match(explained.stdout, /^control-plane: announced$/m);
    assert.match(explained.stdout, new RegExp(`^  ${owner.name} \\(this host\\) +owner .*claim`, 'm'));
    const events = await cluster.lbd(owner).lbctl(['events', 'control-plane']);
    assert.match(events.stdout, new RegExp(`this host now owns ${VIP}`));
    await eventually('doctor to find no fault', async () => {
      const followed = await cluster.lbd(owner).lbctl(['doctor', 'control-plane']);
      assert.match(followed.stdout, /^ok +Health +\S+ passes on h1, h2, h3$/m);
      assert.match(followed.stdout, /^ok +Traffic +TCP .*6443 .*accepts/m);
      assert.doesNotMatch(followed.stdout, /unknown|ERROR|pods/);
    });
  });

  test('a routed VIP is on each host that its table names and where the check passes', async () => {
    const [first, second, third] = cluster.hosts;
    assert.ok(first && second && third);
    await plane.routed(true);
    assert.equal(await shown(third, ROUTED, 'kube-lb0'), undefined);
    await plane.server(first).answer('ending');
    await onNic(first, ROUTED, false, undefined, 'kube-lb0');
    const { incarnation = 0 } = (await cluster.lbd(first).status()).election ?? {};
    await cluster
      .lbd(second)
      .waitForStatus(
        ({ election }) =>
          election?.members.some((one) => one.name === first.name && one.incarnation >= incarnation),
        { describe: `${second.name} to know that the check fails on ${first.name}` },
      );
    // No other host passes now, so the address stays.
    await plane.server(second).answer('ending');
    await loggedProblem(cluster.lbd(second), 'check-fails-everywhere', { name: 'routed' });
    await sleep(500);
    await onNic(second, ROUTED, true, undefined, 'kube-lb0');
    await onlyOn(cluster, VIP, third);
    await plane.heal();
  });

  test('a changed check moves nothing, and an address that is in no table any more is gone', async () => {
    const owner = await cluster.ownerOf(VIP);
    const owner6 = await cluster.ownerOf(VIP6);
    await plane.reload((host) => cluster.toml(host).replaceAll('/readyz', '/livez'));
    await plane.heal();
    assert.deepEqual(await cluster.holders(VIP), [owner]);
    await plane.routed(true);
    await plane.reload((host) => plane.withoutSome(host));
    await onNic(owner6, VIP6, false);
    await plane.routed(false);
    assert.deepEqual(await cluster.holders(VIP), [owner]);
    await plane.reload((host) => cluster.toml(host));
    await cluster.ownerOf(VIP6);
    await plane.routed(true);
  });

  test('it moves when the API server is killed, and idle clients notice', async () => {
    const owner = await cluster.ownerOf(VIP);
    await movesAtOnce(owner, () => plane.server(owner).process.stop('SIGKILL'));
  });

  test('it is handed over without a gap when the API server is about to exit', async () => {
    const losses = await plane.lossesDuring((owner) =>
      movesAtOnce(owner, () => plane.server(owner).answer('ending')),
    );
    assert.deepEqual(losses, []);
  });

  /** The last two tests have left only the owner with a healthy API server. */
  test('it stays while all API servers fail, and moves to the first that is healthy again', async () => {
    const owner = await cluster.ownerOf(VIP);
    const others = cluster.others(owner);
    for (const host of others) await plane.checkIs(host, 'failing');
    await plane.server(owner).answer('error');
    await plane.checkIs(owner, 'failing');
    await sleep(500);
    assert.deepEqual(await cluster.holders(VIP), [owner]);
    for (const args of [['doctor'], ['doctor', VIP]]) {
      const { stdout } = await cluster.lbd(owner).lbctl(args, { mayFail: true });
      assert.match(stdout, /^ERROR .*\/readyz fails .*this host/m);
    }
    const healthy = others.find((host) => plane.server(host).process.exited === undefined);
    assert.ok(healthy);
    await plane.server(healthy).answer('anonymous');
    await onlyOn(cluster, VIP, healthy);
    const { problems } = await cluster.lbd(healthy).status();
    assert.match(problems.find(({ code }) => code === 'check-weak')?.text ?? '', /401.* no kubeconfig/);
  });

  test('it stays where it is when lbd restarts, and is handed over without a gap when the host is drained', async () => {
    await plane.heal();
    const losses = await plane.lossesDuring(async (owner) => {
      await cluster.lbd(owner).stop('SIGTERM');
      await cluster.startLbd(owner, { kubeconfig: null });
      await cluster.joined();
      await cluster.settled();
      assert.deepEqual(await cluster.holders(VIP), [owner]);
      await cluster.drain(owner);
      await movedFrom(cluster, VIP, owner);
      await cluster.undrain(owner);
    });
    assert.deepEqual(losses, []);
  });

  test('a kubeconfig that appears later changes nothing but the Services', async () => {
    const owner = await cluster.ownerOf(VIP);
    const { lab } = cluster;
    const label = 'node.kubernetes.io/exclude-from-external-load-balancers';
    await cluster.createNodes();
    await Promise.all(cluster.hosts.map((host) => cluster.labelNode(host, { [label]: '' })));
    const kubeconfig = await lab.kubeconfig();
    await Promise.all(cluster.hosts.map((host) => host.writeFile('/etc/lbd/kubeconfig', kubeconfig)));
    const { ip } = await cluster.serve({ name: 'web' });
    assert.notEqual(ip, VIP);
    await lab.api.createService({ name: 'greedy', annotations: { 'lbd.io/addresses': VIP } });
    const { services } = await cluster
      .lbd(owner)
      .waitForStatus((status) => status.services.some(({ state }) => state === 'refused'), {
        describe: 'the Service to be refused',
      });
    const greedy = services.find(({ name }) => name === 'default/greedy');
    assert.match(greedy?.reason ?? '', /10\.77\.0\.200 .*"control-plane" in \[\[address\]\]/);
    assert.deepEqual(await cluster.holders(VIP), [owner]);
    const { election } = await cluster.lbd(owner).status();
    assert.equal(election?.owners.find((one) => one.ip === VIP)?.owner, owner.name);
  });

  test("a restart with an unusable kubeconfig removes no Service's VIP", async () => {
    const [ip = ''] = addressesOf(await cluster.lab.api.getService('web'));
    const owner = await cluster.ownerOf(ip);
    await waitFor(async () => (await owner.readFile('/var/lib/lbd/services.json')).includes(ip), {
      describe: 'the Service in the state directory',
    });
    await cluster.lbd(owner).stop('SIGTERM');
    await owner.writeFile('/etc/lbd/kubeconfig', 'clusters: [');
    await cluster.startLbd(owner, { kubeconfig: null });
    await cluster.joined();
    await cluster
      .lbd(owner)
      .waitForStatus(({ services }) => services.some(({ name }) => name === 'default/web'), {
        describe: 'a plan from the saved Services',
      });
    await cluster.settled();
    assert.deepEqual(await cluster.holders(ip), [owner]);
  });
});

describe('lbd check of [[address]]', { skip: SKIP }, () => {
  let scenario: Scenario;
  before(async () => {
    scenario = await Scenario.start();
  });
  after(() => scenario?.close());

  async function checked(toml = TOML): Promise<string> {
    await scenario.host.writeFile('/etc/lbd.toml', toml, 0o644);
    const { stdout, stderr } = await scenario.command('lbd', ['check']);
    return `${stderr}${stdout}`;
  }

  test('reports invalid settings', async () => {
    const idle = await checked();
    assert.match(idle, /control-plane: 10\.77\.0\.200 .*layer 2 .*eth0/);
    assert.match(idle, /WARNING: control-plane: .*https:\/\/:6443\/readyz .*127\.0\.0\.1:6443 .*refused/);
    assert.match(idle, /No kubeconfig.*"lbctl kubeconfig"/);
    assert.match(idle, /\[gossip\].*\[\[address\]\]/);
    assert.doesNotMatch(idle, /ERROR/);
    const server = await ApiEndpoint.start(scenario.host);
    const strange = await checked();
    assert.match(strange, /control-plane: the health check https:\/\/:6443\/readyz passes/);
    assert.match(strange, /WARNING: .*10\.77\.0\.200 .*fd77::200.*certSANs/);
    await server.answer('anonymous');
    assert.match(await checked(), /WARNING: control-plane: .*cannot detect .* 401/);
    await server.process.stop('SIGKILL');
    await ApiEndpoint.start(scenario.host, { names: [VIP, VIP6], listen: '127.0.0.1' });
    const deaf = await checked();
    assert.match(deaf, /WARNING: .*not listen .*10\.77\.0\.200/);
    assert.doesNotMatch(deaf, /certSANs/);
  });
});
