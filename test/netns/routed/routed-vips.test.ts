import assert from 'node:assert/strict';
import { after, afterEach, before, describe, test } from 'node:test';
import { PingLoop } from '../../support/clients/ping-loop.ts';
import { Prober } from '../../support/clients/prober.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { findProblem } from '../../support/outcomes.ts';
import { FOREVER, held, inState, SKIP } from '../../support/scenario.ts';
import {
  expectOnLink,
  expectPing,
  expectRoutesOverLink,
  LINK,
  onLink,
  routesOverLink,
  textsOnLink,
  VirtualLab,
} from '../../support/virtual-lab.ts';
import { waitFor } from '../../support/wait.ts';

/** Addresses that are in no host's subnet, on real kernels. */
describe('a routed VIP', { skip: SKIP }, () => {
  let lab: VirtualLab;
  let h1: LabHost;
  let h2: LabHost;
  let client: LabHost;

  before(async () => {
    lab = await VirtualLab.start({
      hosts: { h1: {}, h2: {} },
      // The client sends to h1 as the next hop for the pools, as a router would.
      others: {
        client: { routes: ['203.0.113.0/24 via 10.77.0.12', 'fd55::/64 via fd77::12'] },
      },
    });
    h1 = lab.host('h1');
    h2 = lab.host('h2');
    client = lab.host('client');
  });
  afterEach(() => lab.reset());
  after(() => lab?.close());

  const AGGREGATED = pool('aggregate = { v4 = 24, v6 = 64 }');
  const STATICALLY_ROUTED = `${AGGREGATED}[virtual]\nexternal_routing = true\n`;

  test('is permanent on kube-lb0 of every host, has one route for its aggregate, and answers packets routed to it', async () => {
    const lbd = await lab.startLbd(h1, STATICALLY_ROUTED);
    await lab.startLbd(h2, STATICALLY_ROUTED);
    await lab.serve('web', ['203.0.113.1', 'fd55::1']);
    await lab.serve('dns', ['203.0.113.2', 'fd55::2']);
    const all = ['203.0.113.1/24', '203.0.113.2/24', 'fd55::1/64', 'fd55::2/64'];
    await expectOnLink(h1, all);
    await expectOnLink(h2, all);
    for (const { valid_life_time: valid } of (await onLink(h1)) ?? []) assert.equal(valid, FOREVER);
    await expectRoutesOverLink(h1, ['203.0.113.0/24', 'fd55::/64']);
    for (const ip of ['203.0.113.1', 'fd55::1']) {
      await expectPing(client, ip);
    }
    const address = await held(lbd, '203.0.113.1');
    assert.deepEqual(
      [address.kind, address.interface, address.lifetimeLeftMs],
      ['virtual', LINK, 'permanent'],
    );
    await lbd.waitForStatus(
      ({ problems, virtual, services }) =>
        problems.length === 0 &&
        virtual?.addresses === 4 &&
        services.every(({ state }) => state === 'announced'),
      { describe: 'four VIPs, all announced, and no problem' },
    );
    await lab.lab.api.deleteService('dns');
    await expectOnLink(h1, ['203.0.113.1/24', 'fd55::1/64']);
    await expectRoutesOverLink(h1, ['203.0.113.0/24', 'fd55::/64']);
    await expectPing(client, '203.0.113.1');
    await lab.lab.api.deleteService('web');
    await expectOnLink(h1, []);
    await expectRoutesOverLink(h1, []);
  });

  test('has no host that answers ARP requests or neighbour solicitations for it', async () => {
    await lab.startLbd(h1, AGGREGATED);
    await lab.serve('web', ['203.0.113.1', 'fd55::1']);
    await expectOnLink(h1, ['203.0.113.1/24', 'fd55::1/64']);
    await using prober = await Prober.start(client, {
      addresses: ['203.0.113.1', 'fd55::1'],
      intervalMs: 20,
    });
    for (const ip of ['203.0.113.1', 'fd55::1']) {
      await prober.silence(ip, { quietMs: 500 });
      assert.equal(prober.answers(ip).length, 0, ip);
      assert.equal(prober.seen(ip, 'arp-announcement').length, 0, ip);
    }
  });

  test("is never the host's source address: a server sees the NIC's address", async () => {
    await lab.startLbd(h1, AGGREGATED);
    await lab.serve('web', ['203.0.113.1', 'fd55::1']);
    await expectOnLink(h1, ['203.0.113.1/24', 'fd55::1/64']);
    for (const [to, expected] of [
      [client.ip, h1.ip],
      [client.ip6, h1.ip6],
    ] as const) {
      const { stdout } = await h1.run(['ip', '-j', 'route', 'get', to]);
      assert.equal(JSON.parse(stdout)[0].prefsrc, expected);
    }
    // This holds even when it is the host's only address of its family besides loopback.
    await h1.run(['ip', '-4', 'addr', 'flush', 'dev', 'eth0']);
    try {
      await h1.run(['ip', 'route', 'add', '198.51.100.0/24', 'dev', 'eth0']);
      const { stdout } = await h1.run(['ip', '-j', 'route', 'get', '198.51.100.1'], { mayFail: true });
      assert.doesNotMatch(stdout, /203\.0\.113/);
    } finally {
      await h1.linkUp();
    }
  });

  test('has its own route when there is no aggregate', async () => {
    await lab.startLbd(h1, pool());
    await lab.serve('web', ['203.0.113.1', 'fd55::1']);
    await expectOnLink(h1, ['203.0.113.1/32', 'fd55::1/128']);
    assert.deepEqual(await routesOverLink(h1), ['fd55::1'], 'a v4 address alone needs no connected route');
  });

  test('of a Local Service has its own route on the hosts with an endpoint, and follows the endpoint', async () => {
    await lab.startLbd(h1, AGGREGATED);
    const other = await lab.startLbd(h2, AGGREGATED);
    await lab.serve('all', ['203.0.113.1']);
    await lab.setEndpoints('some', [h1]);
    await lab.serve('some', ['203.0.113.9'], { externalTrafficPolicy: 'Local' });
    await expectOnLink(h1, ['203.0.113.1/24', '203.0.113.9/32']);
    await expectOnLink(h2, ['203.0.113.1/24']);
    const elsewhere = await inState(other, '203.0.113.9', 'elsewhere');
    assert.match(elsewhere.reason ?? '', /other nodes: h1/);
    await lab.setEndpoints('some', [h2]);
    await expectOnLink(h2, ['203.0.113.1/24', '203.0.113.9/32']);
    await expectOnLink(h1, ['203.0.113.1/24']);
    await lab.setEndpoints('some', []);
    await expectOnLink(h2, ['203.0.113.1/24']);
    await inState(other, '203.0.113.9', 'unserved');
    await waitFor(
      async () =>
        (await lab.lab.api.eventsOf('some')).some((text) =>
          /^NoEligibleHost: .*no node .*endpoint/.test(text),
        ),
      { describe: 'an Event that nobody has an endpoint' },
    );
    await lab.lab.api.patchService('some', { spec: { externalTrafficPolicy: 'Cluster' } });
    await expectOnLink(h1, ['203.0.113.1/24', '203.0.113.9/24']);
    await expectOnLink(h2, ['203.0.113.1/24', '203.0.113.9/24']);
  });

  test('stays without a single write when lbd restarts, is removed when lbd stops for good, and by cleanup', async () => {
    const lbd = await lab.startLbd(h1, AGGREGATED);
    await lab.serve('web', ['203.0.113.1', 'fd55::1']);
    const all = ['203.0.113.1/24', 'fd55::1/64'];
    await expectOnLink(h1, all);
    await expectPing(client, 'fd55::1');
    await held(lbd, 'fd55::1');
    const before = await onLink(h1);
    // Not the link itself: the kernel reports the missing carrier of a bridge some time after it comes up.
    const monitor = await h1.monitor(['ip', '-o', 'monitor', 'address', 'route']);
    await lbd.stop('SIGTERM');
    const again = await lab.startLbd(h1, AGGREGATED);
    await held(again, '203.0.113.1');
    await again.stop('SIGKILL');
    await held(await lab.startLbd(h1, AGGREGATED), 'fd55::1');
    assert.deepEqual(await onLink(h1), before);
    // The monitor prints this change after all earlier ones.
    await h1.ipBatch(['route add blackhole 198.18.0.0/24', 'route del blackhole 198.18.0.0/24']);
    await monitor.waitForLine(/198\.18\.0\.0/);
    assert.deepEqual(
      monitor.lines.filter(({ text }) => /203\.0\.113|fd55:/.test(text)).map(({ text }) => text),
      [],
    );
    await monitor.stop();
    await lab.reset();

    const other = await lab.startLbd(h1, AGGREGATED);
    await lab.serve('web', ['203.0.113.1']);
    await expectOnLink(h1, ['203.0.113.1/24']);
    await other.stop('SIGINT');
    assert.equal(await onLink(h1), undefined);

    const last = await lab.startLbd(h1, AGGREGATED);
    await expectOnLink(h1, ['203.0.113.1/24']);
    await last.stop('SIGKILL');
    await h1.run(['rm', '-rf', '/etc/lbd.toml']);
    await h1.run(['sh', '-c', 'rm -rf /var/lib/lbd/*']);
    const { code, stdout } = await lab.command(h1, 'lbd', ['cleanup']);
    assert.deepEqual([code, stdout], [0, `removed ${LINK}, a bridge, with 203.0.113.1/24\n`]);
    assert.equal(await onLink(h1), undefined);
    assert.match((await lab.command(h1, 'lbd', ['cleanup'])).stdout, /^nothing .*\n$/);
  });

  test('stays while the API server is down, even when lbd restarts', async () => {
    const lbd = await lab.startLbd(h1, AGGREGATED);
    await lab.setEndpoints('some', [h1]);
    await lab.serve('some', ['203.0.113.9'], { externalTrafficPolicy: 'Local' });
    await lab.serve('web', ['203.0.113.1', 'fd55::1']);
    const all = ['203.0.113.1/24', '203.0.113.9/32', 'fd55::1/64'];
    await expectOnLink(h1, all);
    // lbd writes its cache of Services up to a second late.
    await waitFor(async () => (await h1.readFile('/var/lib/lbd/services.json')).includes('fd55::1'), {
      describe: 'the cache of Services',
    });
    const api = lab.host('api');
    await lab.lab.segment().disconnect(api);
    try {
      await lbd.stop('SIGTERM');
      const again = await lab.startLbd(h1, AGGREGATED);
      await waitFor(async () => (await again.status()).kubernetes.fromCache, {
        describe: 'Services by the cache',
      });
      assert.deepEqual((await textsOnLink(h1)).toSorted(), all.toSorted());
      await again.waitForStatus(
        ({ addresses }) => addresses.length > 0 && addresses.every(({ state }) => state === 'held'),
        { describe: 'all addresses to be announced' },
      );
      assert.deepEqual((await textsOnLink(h1)).toSorted(), all.toSorted());
    } finally {
      await lab.lab.segment().connect(api);
    }
  });

  test('is not added to a kube-lb0 that lbd did not create, which stays unchanged', async () => {
    await h1.ipBatch([`link add ${LINK} type bridge`, `addr add 198.51.100.1/32 dev ${LINK}`]);
    const before = (await h1.run(['ip', 'addr', 'show', LINK])).stdout;
    const lbd = await lab.startLbd(h1, STATICALLY_ROUTED);
    await lab.serve('web', ['203.0.113.1']);
    const address = await inState(lbd, '203.0.113.1', 'no-interface');
    const detail = /kube-lb0 .*bridge .*not create/;
    assert.match(address.reason ?? '', detail);
    assert.equal(findProblem(await lbd.status(), 'virtual-link', { detail })?.severity, 'error');
    assert.equal((await h1.run(['ip', 'addr', 'show', LINK])).stdout, before);
    const isAnnounced = ({ status }: Awaited<ReturnType<typeof lab.lab.api.getService>>) =>
      status?.conditions?.some(({ type, status: value }) => type === 'lbd.io/Announced' && value === 'True');
    assert.ok(!isAnnounced(await lab.lab.api.getService('web')));
    await h1.run(['ip', 'link', 'delete', LINK]);
    await expectOnLink(h1, ['203.0.113.1/24']);
    await lbd.waitForStatus(({ problems }) => problems.length === 0, { describe: 'no problem' });
    await lab.lab.api.waitForService('web', isAnnounced);
  });

  test('is on dummy-lb0 when the host runs Calico, and check and status say so before there is an address', async (t) => {
    await h1.ipBatch(['link add vxlan.calico type bridge']);
    t.after(() =>
      h1.run(['sh', '-c', 'ip link delete vxlan.calico; ip link delete dummy-lb0'], { mayFail: true }),
    );
    const remedies = /"dummy-lb0".*IP_AUTODETECTION_METHOD=kubernetes-internal-ip/;
    const lbd = await lab.startLbd(h1, AGGREGATED);
    const { stdout } = await lab.command(h1, 'lbd', ['check']);
    assert.match(stdout.replaceAll(/\s+/g, ' '), remedies);
    await lbd.waitForStatus(
      ({ problems }) => problems.some(({ severity, text }) => severity === 'warning' && remedies.test(text)),
      { describe: 'the warning about Calico' },
    );
    await lab.serve('web', ['203.0.113.1']);
    await held(lbd, '203.0.113.1');
    assert.deepEqual(await textsOnLink(h1, 'dummy-lb0'), ['203.0.113.1/24']);
    assert.equal(await onLink(h1), undefined);
    await waitFor(async () => (await h1.readFile('/var/lib/lbd/subnets.json')).includes('"dummy-lb0"'), {
      describe: "the link's name in subnets.json",
    });
    await lbd.stop('SIGKILL');
    await h1.ipBatch(['link delete vxlan.calico', 'link delete dummy-lb0']);
    const next = await lab.startLbd(h1, AGGREGATED);
    await held(next, '203.0.113.1');
    assert.equal(await onLink(h1), undefined, 'after a boot, when Calico does not run yet');
  });

  test('is on dummy-lb0 when the Node of another host shows that the cluster uses Calico', async (t) => {
    const metadata = { name: 'elsewhere', annotations: { 'projectcalico.org/IPv4Address': '10.77.0.99/24' } };
    const { api } = lab.lab;
    await api.expect('POST', '/api/v1/nodes', { apiVersion: 'v1', kind: 'Node', metadata });
    t.after(() => api.expect('DELETE', '/api/v1/nodes/elsewhere'));
    t.after(() => h1.run(['ip', 'link', 'delete', 'dummy-lb0'], { mayFail: true }));
    const lbd = await lab.startLbd(h1, AGGREGATED);
    const { stdout } = await lab.command(h1, 'lbd', ['check']);
    assert.match(
      stdout.replaceAll(/\s+/g, ' '),
      /"dummy-lb0".*IP_AUTODETECTION_METHOD=kubernetes-internal-ip/,
    );
    await lab.serve('web', ['203.0.113.1']);
    await held(lbd, '203.0.113.1');
    assert.deepEqual(await textsOnLink(h1, 'dummy-lb0'), ['203.0.113.1/24']);
    assert.equal(await onLink(h1), undefined);
  });

  test('is reported with the command that loads the dummy module when type = "dummy" and the kernel has none', async () => {
    const lbd = await lab.startLbd(h1, `[virtual]\ntype = "dummy"\n${AGGREGATED}`);
    await lab.serve('web', ['203.0.113.1']);
    const address = await waitFor(
      async () =>
        (await lbd.status()).addresses.find(({ state }) => state === 'held' || state === 'no-interface'),
      { describe: 'the VIP to be held or to lack its interface' },
    );
    if (address.state === 'held') return;
    assert.match(address.reason ?? '', /kube-lb0.*"modprobe dummy"/);
  });

  test('changes its aggregate on a reload without losing a ping', async () => {
    const lbd = await lab.startLbd(h1, AGGREGATED);
    await lab.serve('web', ['203.0.113.1']);
    await lab.serve('dns', ['203.0.113.2']);
    await expectOnLink(h1, ['203.0.113.1/24', '203.0.113.2/24']);
    const pings = await PingLoop.start(client, '203.0.113.1');
    await lbd.reload(pool());
    await expectOnLink(h1, ['203.0.113.1/32', '203.0.113.2/32']);
    await lbd.reload(AGGREGATED);
    await expectOnLink(h1, ['203.0.113.1/24', '203.0.113.2/24']);
    assert.deepEqual((await pings.stop()).losses, []);
  });

  test('has its route only in the configured table', async () => {
    const toml = `[virtual]\ntable = 1000\nprotocol = 200\n${AGGREGATED}`;
    const lbd = await lab.startLbd(h1, toml);
    await lab.serve('web', ['203.0.113.1', 'fd55::1']);
    await lab.serve('dns', ['203.0.113.2']);
    await expectOnLink(h1, ['203.0.113.1/32', '203.0.113.2/32', 'fd55::1/128']);
    const table = ['table', '1000'];
    const inTable = async () => (await routesOverLink(h1, table)).join(' ');
    const both = '203.0.113.0/24 fd55::/64';
    await waitFor(async () => (await inTable()) === both, { describe: both });
    await expectRoutesOverLink(h1, []);
    const { stdout } = await h1.run(['ip', '-j', 'route', 'show', 'table', '1000']);
    assert.equal(JSON.parse(stdout)[0].protocol, '200');
    await expectPing(client, '203.0.113.1');
    await h1.run(['ip', 'route', 'flush', 'table', '1000']);
    await waitFor(async () => (await inTable()) === both, { describe: 'the flushed route to be back' });
    await lab.setEndpoints('some', [h1]);
    await lab.serve('some', ['203.0.113.9', 'fd55::9'], { externalTrafficPolicy: 'Local' });
    const four = '203.0.113.0/24 203.0.113.9 fd55::/64 fd55::9';
    await waitFor(async () => (await inTable()) === four, { describe: four });
    for (const alone of ['203.0.113.9/32', 'fd55::9/128']) {
      await h1.run(['ip', ...(alone.includes(':') ? ['-6'] : []), 'route', 'delete', alone, ...table]);
      await lbd.waitForLog('virtual.repaired', { route: alone });
      await waitFor(async () => (await inTable()) === four, { describe: `${alone} to be back` });
    }
    await lab.lab.api.deleteService('some');
    await waitFor(async () => (await inTable()) === both, { describe: both });
    await lab.lab.api.deleteService('dns');
    await expectOnLink(h1, ['203.0.113.1/32', 'fd55::1/128']);
    assert.equal(await inTable(), both);
    await lab.lab.api.deleteService('web');
    await waitFor(async () => (await inTable()) === '', { describe: 'no route' });

    // lbd removes the routes of a former configuration, even if another lbd process added them.
    await lab.serve('web', ['203.0.113.1', 'fd55::1']);
    await waitFor(async () => (await inTable()) === both, { describe: both });
    await lbd.stop('SIGTERM');
    await lab.startLbd(h1, AGGREGATED);
    await expectOnLink(h1, ['203.0.113.1/24', 'fd55::1/64']);
    await expectRoutesOverLink(h1, [], table);
  });

  test('becomes a layer 2 VIP when a NIC gets its subnet', async () => {
    const lbd = await lab.startLbd(h1, AGGREGATED);
    await lab.serve('web', ['203.0.113.1']);
    await expectOnLink(h1, ['203.0.113.1/24']);
    await h1.ipBatch(['addr add 203.0.113.250/24 dev eth0']);
    try {
      await expectOnLink(h1, []);
      await lbd.waitForStatus(
        ({ addresses: [vip] }) => vip?.state === 'held' && vip.kind === 'local' && vip.interface === 'eth0',
        { describe: 'a layer 2 VIP on eth0' },
      );
    } finally {
      await h1.ipBatch(['addr del 203.0.113.250/24 dev eth0']);
    }
  });

  test('gets a host route when its aggregate would shadow the host’s own network', async () => {
    const toml = `[[pool]]\nname = "default"\naddresses = ["10.79.0.0/24"]\naggregate = { v4 = 12 }\n`;
    const lbd = await lab.startLbd(h1, toml);
    await lab.serve('web', ['10.79.0.1']);
    await expectOnLink(h1, ['10.79.0.1/32']);
    const { reason } = await held(lbd, '10.79.0.1');
    assert.match(reason ?? '', /10\.64\.0\.0\/12 .*"default" overlaps 10\.77\.0\.0\/24 .*eth0/);
    await expectPing(h1, client.ip);
  });

  test('is never the first or last of its aggregate', async () => {
    await lab.startLbd(
      h1,
      `[[pool]]\nname = "default"\naddresses = ["203.0.113.0/24"]\naggregate = { v4 = 24 }\n`,
    );
    await lab.lab.api.createService({ name: 'web' });
    const { addresses } = await lab.lab.api.waitForAddresses('web');
    assert.deepEqual(addresses, ['203.0.113.1']);
    await lab.lab.api.createService({ name: 'last', annotations: { 'lbd.io/addresses': '203.0.113.255' } });
    await waitFor(
      async () =>
        (await lab.lab.api.eventsOf('last')).some((text) =>
          /broadcast address of 203\.0\.113\.0\/24/.test(text),
        ),
      { describe: 'an Event that it is the broadcast address' },
    );
  });
});

function pool(aggregate = ''): string {
  return `[[pool]]\nname = "default"\naddresses = ["203.0.113.0/24", "fd55::/64"]\n${aggregate}\n`;
}
