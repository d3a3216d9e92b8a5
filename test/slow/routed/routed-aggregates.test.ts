import assert from 'node:assert/strict';
import { after, afterEach, before, describe, test } from 'node:test';
import { LongConnections } from '../../support/clients/long-connections.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { IS_TEST_ALL } from '../../support/level.ts';
import { listed } from '../../support/nft-listing.ts';
import {
  example,
  expectLearnt,
  learnt,
  NO_ROUTING,
  RoutingDaemon,
  routerConfig,
} from '../../support/routing.ts';
import { held, SKIP } from '../../support/scenario.ts';
import { Nodes } from '../../support/stand-ins/kube-proxy.ts';
import { expectOnLink, expectPing, VirtualLab } from '../../support/virtual-lab.ts';
import { waitFor } from '../../support/wait.ts';

/**
 * Aggregates that hold other machines: one behind the default route, in an aggregate of which pools have all; the API server behind
 * it in another one; one with addresses in no pool; and one with a Node that has no lbd.
 *
 *   pod ── pods ── h1 ── lan ── router ── shop   machine 10.79.2.77, fd99:2::77
 *                  h2 ──             ── far    api 10.79.1.250
 *                  h1 ── wan ── second ── clients 10.93.0.1, fd93::1
 *
 * The host `second` is a router, too. h2 is a node without lbd. It has one of the two pods of each Service.
 */
const MACHINE = '10.79.2.77';
const MACHINE6 = 'fd99:2::77';
const FREE = ['10.79.2.9', 'fd99:2::9'];
/** In `spec.externalIPs` of a Service that lbd does not serve. */
const EXTERNAL = '10.79.2.50';
/** Clients behind the router `second`, which are addresses of its own here. */
const CLIENTS = ['10.93.0.1', 'fd93::1'];
const CONNECTIONS = 30;
const METALLB = `
apiVersion: metallb.io/v1beta1
kind: IPAddressPool
metadata: { name: shop, namespace: metallb-system }
spec: { addresses: ["10.79.2.0/24", "fd99:2::/64"] }
---
apiVersion: metallb.io/v1beta1
kind: IPAddressPool
metadata: { name: far, namespace: metallb-system }
spec: { addresses: ["10.79.1.0/28"] }
---
apiVersion: metallb.io/v1beta1
kind: IPAddressPool
metadata: { name: part, namespace: metallb-system }
spec: { addresses: ["10.79.3.0/25", "10.79.3.200-10.79.3.209", "fd99:3::/120"] }
---
apiVersion: metallb.io/v1beta1
kind: IPAddressPool
metadata: { name: node, namespace: metallb-system }
spec: { addresses: ["10.79.4.0/24"] }
---
apiVersion: metallb.io/v1beta1
kind: BGPAdvertisement
metadata: { name: all, namespace: metallb-system }
spec: { aggregationLength: 24, aggregationLengthV6: 64 }
`;

type Case = {
  readonly name: string;
  /** If absent, lbd itself advertises to the router. */
  readonly start?: (host: LabHost, router: LabHost) => Promise<RoutingDaemon>;
  readonly toml?: string;
};

const EXTERNAL_ROUTING = '[virtual]\nexternal_routing = true\n';

const FURTHER_CASES: readonly Case[] = [
  {
    name: 'FRR',
    start: async (host, router) =>
      RoutingDaemon.startFrr(host, await example('frr/bgp.conf', host, router), ['bgpd']),
  },
  {
    name: 'BIRD',
    start: async (host, router) =>
      RoutingDaemon.startBird(host, await example('bird/bgp.conf', host, router)),
    toml: `${EXTERNAL_ROUTING}protocol = 108\n`,
  },
];

const CASES: readonly Case[] = [
  {
    name: 'lbd',
    toml: `[bgp]
asn = 64512
[[bgp.peer]]
address = "10.77.0.1"
asn = 64513
[[bgp.peer]]
address = "fd77::1"
asn = 64513
`,
  },
  {
    name: 'BIRD by a table',
    start: async (host, router) =>
      RoutingDaemon.startBird(host, await example('bird/table.conf', host, router)),
    toml: `${EXTERNAL_ROUTING}table = 1000\n`,
  },
  ...(IS_TEST_ALL ? FURTHER_CASES : []),
];

describe('a host with aggregates that hold other machines', { skip: SKIP || NO_ROUTING }, () => {
  let lab: VirtualLab;
  let h1: LabHost;
  let router: LabHost;
  let pod: LabHost;

  before(async () => {
    const forwards = { 'net.ipv4.ip_forward': '1', 'net.ipv6.conf.all.forwarding': '1' };
    lab = await VirtualLab.start({
      segments: {
        lan: {},
        far: { v4: '10.79.1.0/24', v6: null },
        shop: { v4: '10.79.2.0/24', v6: 'fd99:2::/64' },
        pods: { v4: '10.88.0.0/24', v6: 'fd88::/64' },
        wan: { v4: '10.91.0.0/24', v6: 'fd91::/64' },
      },
      hosts: {
        h1: {
          nics: {
            eth0: {},
            eth1: { segment: 'pods', addresses: ['10.88.0.1/24', 'fd88::1/64'] },
            eth2: { segment: 'wan', addresses: ['10.91.0.12/24', 'fd91::12/64'] },
          },
          gateways: ['10.77.0.1', 'fd77:0::1'],
          sysctls: { ...forwards, 'net.ipv4.conf.all.rp_filter': '1' },
        },
      },
      others: {
        api: { nics: { eth0: { segment: 'far', addresses: ['10.79.1.250/24'] } } },
        router: {
          nics: {
            eth0: { addresses: ['10.77.0.1/24', 'fd77:0::1/64'] },
            eth1: { segment: 'far', addresses: ['10.79.1.1/24'] },
            eth2: { segment: 'shop', addresses: ['10.79.2.65/28', 'fd99:2::71/124'] },
          },
          gateways: null,
          routes: ['10.88.0.0/24 via 10.77.0.12', 'fd88::/64 via fd77:0::12', '10.91.0.0/24 via 10.77.0.12'],
          sysctls: forwards,
        },
        second: {
          nics: { eth0: { segment: 'wan', addresses: ['10.91.0.1/24', 'fd91::1/64'] } },
          gateways: null,
          routes: ['10.79.2.0/24 via 10.91.0.12'],
        },
        machine: {
          nics: { eth0: { segment: 'shop', addresses: [`${MACHINE}/28`, `${MACHINE6}/124`] } },
          gateways: ['10.79.2.65', 'fd99:2::71'],
        },
        pod: {
          nics: { eth0: { segment: 'pods', addresses: ['10.88.0.2/24', 'fd88::2/64'] } },
          gateways: ['10.88.0.1', 'fd88::1'],
        },
        h2: { sysctls: forwards },
      },
    });
    h1 = lab.host('h1');
    for (const [name, address] of Object.entries({ h1: h1.ip, n4: '10.79.4.11' })) {
      const status = { addresses: [{ type: 'InternalIP', address }] };
      await lab.lab.api.expect('POST', '/api/v1/nodes', {
        apiVersion: 'v1',
        kind: 'Node',
        metadata: { name },
        status,
      });
    }
    router = lab.host('router');
    pod = lab.host('pod');
    const nodes = await Nodes.start([h1, lab.host('h2')]);
    await nodes.serve({ '10.79.2.3': 'Cluster', 'fd99:2::3': 'Cluster', [EXTERNAL]: 'Cluster' });
  });
  afterEach(async () => {
    await lab.reset();
    // A killed lbd leaves its rules, and a killed BIRD its routes. The next test would mistake them for new ones.
    await lab.command(h1, 'lbd', ['cleanup']);
    for (const host of [router, lab.host('second')])
      await host.run(['sh', '-c', 'ip -4 route flush proto bird; ip -6 route flush proto bird']);
  });
  after(() => lab?.close());

  async function imported(): Promise<string> {
    await h1.writeFile('/run/lab/hosts/h1/metallb.yaml', METALLB);
    const { stdout, stderr } = await lab.command(h1, 'lbctl', [
      'import',
      'metallb',
      '/run/lab/hosts/h1/metallb.yaml',
    ]);
    assert.match(stdout, /aggregate/, stderr);
    return stdout;
  }

  /** Waits until lbd has its rules for the free addresses of both families. */
  async function untilDropping(): Promise<void> {
    for (const [family, aggregate] of Object.entries({ ip: '10.79.2.0/24', ip6: 'fd99:2::/64' })) {
      const table = `table ${family} lbd-aggregates`;
      await waitFor(async () => (await listed(h1, table)).includes(aggregate), {
        describe: `rules for ${aggregate}`,
      });
    }
  }

  for (const { name, start, toml = EXTERNAL_ROUTING } of CASES) {
    test(`reaches them, and drops packets for free addresses, while ${name} advertises the aggregates`, async () => {
      const daemons = [
        await RoutingDaemon.startBird(router, routerConfig(router, lab.hosts)),
        ...(start === undefined ? [] : [await start(h1, router)]),
      ];
      try {
        const lbd = await lab.startLbd(h1, toml + (await imported()));
        // lbd itself does not advertise a Service without an endpoint.
        for (const service of ['web', 'far', 'part', 'rest', 'node']) await lab.setEndpoints(service, [h1]);
        await lab.serve('web', ['10.79.2.3', 'fd99:2::3']);
        await lab.serve('far', ['10.79.1.3']);
        await lab.serve('part', ['10.79.3.3', 'fd99:3::3']);
        await lab.serve('rest', ['10.79.3.203']);
        await lab.serve('node', ['10.79.4.200']);
        await lab.lab.api.createService({
          name: 'external',
          spec: { type: 'ClusterIP', externalIPs: [EXTERNAL] },
        });
        const skipped = [
          'pool "shop" skips 10.79.2.50: 10.79.2.50 is one of the externalIPs of default/external',
          'pool "node" skips 10.79.4.11: 10.79.4.11 is an address of the host n4',
        ];
        await lbd.waitForStatus(
          ({ problems }) => problems.map(({ text }) => text).join() === skipped.join(),
          {
            describe: `only these problems: ${skipped}`,
          },
        );
        const { reason } = await held(lbd, '10.79.1.3');
        assert.match(
          reason ?? '',
          /aggregate 10\.79\.1\.0\/24 of pool "far" contains 10\.79\.1\.250, the API server/,
        );
        await expectLearnt(router, lab.hosts, [
          '10.79.1.3 via h1',
          '10.79.2.0/24 via h1',
          '10.79.3.0/25 via h1',
          '10.79.3.203 via h1',
          '10.79.4.128/25 via h1',
          'fd99:2::/64 via h1',
          'fd99:3::/120 via h1',
        ]);
        for (const from of [h1, pod]) for (const ip of [MACHINE, MACHINE6]) await expectPing(from, ip);
        for (const from of [h1, pod]) await expectPing(from, '10.79.1.250');
        for (const ip of ['10.79.2.3', 'fd99:2::3', '10.79.1.3', '10.79.3.3', 'fd99:3::3'])
          await expectPing(router, ip);
        // Half of the connections go to the pod on the other node. Its answers come back to h1, which sends them on to the client.
        for (const ip of ['10.79.2.3', 'fd99:2::3', EXTERNAL]) {
          const connections = await LongConnections.open(lab.host('machine'), ip, CONNECTIONS);
          assert.partialDeepStrictEqual(await connections.close(), { alive: CONNECTIONS }, ip);
        }
        await untilDropping();
        for (const ip of FREE) {
          const { code, stdout } = await router.run(['ping', '-n', '-c', '1', '-W', '1', ip], {
            mayFail: true,
          });
          assert.notEqual(code, 0);
          assert.doesNotMatch(stdout, /exceeded|Redirect/i, `${ip} came back`);
        }
      } finally {
        for (const daemon of daemons) await daemon.stop();
      }
    });
  }

  test('drops packets for free addresses from a router on another NIC, to which a routing daemon has a route', async () => {
    const lbd = await lab.startLbd(h1, await imported());
    await lab.serve('web', ['10.79.2.3']);
    await held(lbd, '10.79.2.3');
    const second = lab.host('second');
    await h1.run(['ip', 'route', 'add', '10.92.0.0/16', 'via', '10.91.0.1', 'proto', 'bird']);
    const table = 'table ip lbd-aggregates';
    await waitFor(async () => (await listed(h1, table)).includes('"eth2"'), {
      describe: 'rules for eth2',
    });
    await expectPing(second, '10.79.2.3');
    const { stdout } = await second.run(['ping', '-n', '-c', '1', '-W', '1', '10.79.2.9'], { mayFail: true });
    // The other router would say so.
    assert.match(stdout, / 0 received, 100% packet loss/);
    await h1.run(['ip', 'route', 'delete', '10.92.0.0/16']);
  });

  test('drops packets for free addresses from clients of a router on another NIC, with which only BIRD has a session', async () => {
    const second = lab.host('second');
    const onWan = { name: 'h1', ip: '10.91.0.12', ip6: 'fd91::12' };
    const daemons = [
      await RoutingDaemon.startBird(second, routerConfig(second, [onWan])),
      await RoutingDaemon.startBird(h1, await example('bird/bgp.conf', h1, second)),
    ];
    const capture = await router.spawn(['tcpdump', '-i', 'eth0', '-nl', 'icmp or icmp6']);
    try {
      await capture.waitForLine(/listening on/);
      // Answers to these clients leave by the default route, which a strict filter would not accept.
      await h1.run(['sh', '-c', 'echo 2 >/proc/sys/net/ipv4/conf/eth2/rp_filter']);
      await second.ipBatch(CLIENTS.map((ip) => `address add ${ip} dev lo`));
      await lab.startLbd(h1, `[virtual]\nprotocol = 108\n${await imported()}`);
      await lab.serve('web', ['10.79.2.3', 'fd99:2::3']);
      const aggregates = ['10.79.2.0/24 ', 'fd99:2::/64 '];
      const isTold = async (): Promise<boolean> => {
        const routes = await learnt(second, []);
        return aggregates.every((prefix) => routes.some((route) => route.startsWith(prefix)));
      };
      await waitFor(isTold, { describe: 'the aggregates on the second router' });
      await untilDropping();
      for (const [index, ip] of FREE.entries()) {
        const ping = ['ping', '-n', '-c', '1', '-W', '1', '-I', CLIENTS[index] ?? '', ip];
        await second.run(ping, { mayFail: true });
      }
      // The host itself and its pods reach other machines there.
      for (const from of [h1, pod]) for (const ip of [MACHINE, MACHINE6]) await expectPing(from, ip);
      await capture.waitForLine(new RegExp(`> ${MACHINE6}: .*request`));
      const sentBack = capture.lines.filter(({ text }) => FREE.some((ip) => text.includes(` > ${ip}: `)));
      assert.deepEqual(sentBack, []);
    } finally {
      await capture.stop();
      for (const daemon of daemons) await daemon.stop();
      await second.ipBatch(CLIENTS.map((ip) => `address delete ${ip} dev lo`));
    }
  });

  test('keeps its rules over a restart, restores them, and has none after lbd has stopped; lbd check explains', async () => {
    const toml = await imported();
    const first = await lab.startLbd(h1, toml);
    await lab.serve('web', ['10.79.2.3', 'fd99:2::3']);
    await expectOnLink(h1, ['10.79.2.3/24', 'fd99:2::3/64']);
    await waitFor(async () => (await rulesOf(h1)).length === 6, {
      describe: 'two rules for each aggregate, and one for replies in each family',
    });
    for (const ip of [MACHINE, MACHINE6, '10.79.2.3', 'fd99:2::3']) await expectPing(h1, ip);
    const before = await rulesOf(h1);
    const monitor = await h1.monitor(['ip', 'monitor', 'rule', 'route']);
    await first.stop('SIGTERM');
    const lbd = await lab.startLbd(h1, toml);
    await held(lbd, '10.79.2.3');
    await h1.run(['ip', 'rule', 'add', 'pref', '30000', 'lookup', 'main']);
    await waitFor(() => monitor.lines.some(({ text }) => text.includes('30000')), { describe: 'a rule' });
    assert.deepEqual(
      monitor.lines.filter(({ text }) => /proto 108|118000000/.test(text)),
      [],
    );
    await monitor.stop();
    await h1.run(['ip', 'rule', 'delete', 'pref', '30000']);

    await h1.run(['ip', 'rule', 'delete', 'pref', '10793']);
    await lbd.waitForLog('source-routing.repaired');
    await waitFor(async () => (await rulesOf(h1)).join() === before.join(), { describe: 'the same rules' });
    // The way to other machines follows the default route.
    await h1.run(['ip', 'route', 'replace', 'default', 'via', '10.77.0.1', 'src', h1.ip]);
    await waitFor(async () => (await copiesOf(h1)).includes(`src ${h1.ip}`), {
      describe: 'the same in the copy',
    });
    await expectPing(h1, MACHINE);

    const { stdout } = await lab.command(h1, 'lbd', ['check']);
    const said = stdout.replaceAll(/\s+/g, ' ');
    assert.match(said, /aggregate 10\.79\.1\.0\/24 of pool "far" contains 10\.79\.1\.250, the API server/);
    assert.match(
      said,
      /aggregate 10\.79\.4\.0\/24 of pool "node" contains 10\.79\.4\.11, an address of the host n4/,
    );
    assert.match(
      said,
      /the aggregate 10\.79\.3\.0\/24 of pool "part" contains addresses that are not in any pool\. To advertise one route/,
    );

    await lbd.stop('SIGINT');
    assert.deepEqual([await rulesOf(h1), await copiesOf(h1)], [[], '']);
  });
});

/** The rules of lbd for both families. */
async function rulesOf(host: LabHost): Promise<readonly string[]> {
  const both = await Promise.all(['-4', '-6'].map((family) => host.run(['ip', family, 'rule'])));
  return both.flatMap(({ stdout }) => stdout.split('\n').filter((line) => line.includes('proto 108')));
}

/** The routes to which the last of these rules leads. */
async function copiesOf(host: LabHost): Promise<string> {
  const { stdout } = await host.run(['ip', 'route', 'show', 'table', '118000000'], { mayFail: true });
  return stdout;
}
