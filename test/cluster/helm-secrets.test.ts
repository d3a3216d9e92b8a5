import assert from 'node:assert/strict';
import { join } from 'node:path';
import { test } from 'node:test';
import { RoutingDaemon } from '../support/routing.ts';
import { waitForEqual } from '../support/wait-equal.ts';
import { Administrator } from './support/administrator.ts';
import { deploy } from './support/app.ts';
import { assertRestored, hostState } from './support/host-state.ts';
import { RealCluster, until } from './support/real-cluster.ts';
import { currentRelease } from './support/releases.ts';
import { SKIP_HELM } from './support/requirements.ts';

const ROUTER = '10.0.0.1';
/** Every password and token of this test contains this text. */
const MARK = 'sesame';

test('a BGP password and an IPAM token come from Secrets, and are rotated', {
  skip: SKIP_HELM,
}, async (context) => {
  const release = currentRelease();
  const cluster = await RealCluster.boot();
  context.after(() => cluster.close());
  await cluster.kubeadm({ proxyMode: 'iptables' });
  await cluster.kubectl('taint node node1 node-role.kubernetes.io/control-plane-');
  const admin = await Administrator.of(cluster);
  const before = await hostState(cluster.first);
  const netbox = await cluster.router.spawn([
    process.execPath,
    join(import.meta.dirname, 'support/netbox-program.ts'),
    ROUTER,
  ]);
  const url = await netbox.waitForLine(/^http:/);
  const pool = { name: 'default', addresses: ['203.0.113.0/24'] };
  const bgp = { asn: 64_512, peer: [{ address: ROUTER, asn: 64_513, password_secret: { name: 'bgp' } }] };
  const ipam = [{ name: 'netbox', type: 'netbox', url, owner: 'lab', token_secret: { name: 'netbox' } }];
  const setSecret = (name: string, stringData: object) =>
    cluster.apply({
      apiVersion: 'v1',
      kind: 'Secret',
      metadata: { namespace: 'kube-system', name },
      stringData,
    });
  const established = async () => {
    const statuses = await Promise.all(cluster.nodes.map((node) => node.status()));
    return statuses.filter((status) => status.bgp?.peers[0]?.state === 'established').length;
  };
  const logs = () => admin.kubectl('logs --tail=-1 -l app.kubernetes.io/component=installer');

  function startRouter(password: string): Promise<RoutingDaemon> {
    const sessions = cluster.nodes.map(
      ({
        name,
        ip,
      }) => `protocol bgp ${name} { local as 64513; neighbor ${ip} as 64512; passive; password "${password}";
        error wait time 1, 1; ipv4 { import all; export none; }; }`,
    );
    const kernel = 'protocol device { } protocol kernel { merge paths on; ipv4 { export all; }; }';
    return RoutingDaemon.startBird(cluster.router, [`router id ${ROUTER};`, kernel, ...sessions].join('\n'));
  }

  async function assertNewServiceAnswers(name: string): Promise<void> {
    await admin.rolledOut();
    await waitForEqual(established, 3, 'a session on each host');
    const [vip] = await deploy(cluster, { name, nodes: [cluster.first] });
    await until('an answer', () => cluster.remote.run(['curl', '-sf', '-m', '2', `http://${vip}/`]));
  }

  const router = await startRouter(`${MARK} $1`);

  await context.test('the installers wait for a missing Secret, and then the sessions come up', async () => {
    netbox.write(`${MARK}-a\n`);
    await setSecret('netbox', { token: `${MARK}-a` });
    await admin.push(release);
    await admin.writeValues({ config: { pool: [{ ...pool, ipam: 'netbox' }], bgp, ipam } });
    await admin.follow('Install', release, 'helm');
    await admin.awaitLog(cluster.first, /Secret kube-system\/bgp does not exist/);
    await setSecret('bgp', { password: `${MARK} $1\r\n` });
    await assertNewServiceAnswers('first');
    assert.doesNotMatch(await logs(), /isolated/);
  });

  await context.test('a password that the router does not have stops the rollout at one host', async () => {
    netbox.write(`${MARK}-b\n`);
    await setSecret('netbox', { token: `${MARK}-b` });
    await setSecret('bgp', { password: `${MARK} typo` });
    await admin.follow('Use Secrets', release, 'kubectl -n kube-system rollout restart');
    await until('an installer to report the session', async () =>
      /is not established: .*password/.test(await logs()),
    );
    assert.equal(await established(), 2);
    assert.equal(
      await admin.kubectl('get daemonset lbd-installer -o jsonpath={.status.updatedNumberScheduled}'),
      '1',
    );
  });

  await context.test('the rotation completes once the Secret and the router agree', async () => {
    await setSecret('bgp', { password: `${MARK} $2` });
    await router.stop();
    await startRouter(`${MARK} $2`);
    await assertNewServiceAnswers('second');
  });

  await context.test('no ConfigMap, Event, log or status contains a secret', async () => {
    const texts = [await logs(), await admin.kubectl('get configmaps,events,pods,services -A -o yaml')];
    for (const node of cluster.nodes)
      texts.push(
        await node.type('journalctl -o cat; lbctl config show'),
        JSON.stringify(await node.status()),
      );
    assert.deepEqual(
      texts
        .join('\n')
        .split('\n')
        .filter((line) => line.includes(MARK)),
      [],
    );
  });

  await context.test('a copy is deleted with its reference, and at the uninstall', async () => {
    await admin.writeValues({ config: { pool: [pool], bgp }, maxUnavailable: '100%' });
    await admin.follow('Apply a change', release, 'helm');
    await admin.rolledOut();
    assert.match(
      await cluster.first.type("cd /etc/lbd/from-secrets; stat -c '%n %U:%G %a' *"),
      /^password-bgp-\w+ root:lbd 640\n$/,
    );
    await admin.follow('Uninstall', release);
    await assertRestored(cluster.first, before);
  });
});
