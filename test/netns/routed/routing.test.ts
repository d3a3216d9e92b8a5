import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { IS_TEST_ALL } from '../../support/level.ts';
import {
  example,
  expectLearnt,
  NO_ROUTING,
  RoutingDaemon,
  routerConfig,
  vtysh,
} from '../../support/routing.ts';
import { SKIP } from '../../support/scenario.ts';
import { expectOnLink, expectPing, VirtualLab } from '../../support/virtual-lab.ts';

const POOL = `[[pool]]
name = "default"
addresses = ["203.0.113.0/24", "fd55::/64"]
aggregate = { v4 = 24, v6 = 64 }
`;

const OWN_ROUTES = '[virtual]\nprotocol = 108\n';

type Case = {
  readonly name: string;
  readonly start: (host: LabHost, router: LabHost) => Promise<RoutingDaemon>;
  /** Configuration before the pool. */
  readonly toml?: string;
  /** A further check of the first host, while it lacks a route that the other host advertises. */
  readonly verify?: (host: LabHost) => Promise<void>;
};

function bird(path: string): Case['start'] {
  return async (host, router) => RoutingDaemon.startBird(host, await example(`bird/${path}`, host, router));
}

function frr(path: string, ...daemons: readonly string[]): Case['start'] {
  return async (host, router) =>
    RoutingDaemon.startFrr(host, await example(`frr/${path}`, host, router), daemons);
}

/** FRR would replace a route that it is about to withdraw by that of another host, and never send the withdrawal. */
async function acceptsNoRipRoute(host: LabHost): Promise<void> {
  const tables = await vtysh(host, 'show ip rip', 'show ipv6 ripng');
  assert.match(tables, /^C\(r\) +203\.0\.113\.0\/24 /m);
  assert.doesNotMatch(tables, /^R\(n\) /m);
}

/** Most of these wait for the timers of their protocol. */
const FURTHER_CASES: readonly Case[] = [
  { name: 'FRR by OSPF', start: frr('ospf.conf', 'ospfd', 'ospf6d') },
  { name: 'FRR by RIP', start: frr('rip.conf', 'ripd', 'ripngd'), verify: acceptsNoRipRoute },
  { name: 'BIRD by OSPF', start: bird('ospf.conf'), toml: OWN_ROUTES },
  { name: 'FRR by BGP', start: frr('bgp.conf', 'bgpd') },
  { name: 'BIRD by RIP', start: bird('rip.conf'), toml: OWN_ROUTES },
];

const CASES: readonly Case[] = [
  { name: 'BIRD by BGP', start: bird('bgp.conf'), toml: OWN_ROUTES },
  { name: 'BIRD by BGP from a table', start: bird('table.conf'), toml: '[virtual]\ntable = 1000\n' },
  ...(IS_TEST_ALL ? FURTHER_CASES : []),
];

/** The examples in packaging/examples, on hosts that run lbd. The tests check the routes that a router learns. */
describe('a router learns of routed VIPs from', { skip: SKIP || NO_ROUTING }, () => {
  for (const { name, start, toml = '', verify } of CASES) {
    test(name, async () => {
      const lab = await VirtualLab.start({
        hosts: { h1: {}, h2: {} },
        others: {
          router: {
            sysctls: {
              'net.ipv4.ip_forward': '1',
              'net.ipv6.conf.all.forwarding': '1',
              'net.ipv4.fib_multipath_hash_policy': '1',
            },
          },
        },
      });
      try {
        const [h1, h2] = lab.hosts;
        assert.ok(h1 !== undefined && h2 !== undefined);
        const router = lab.host('router');
        const learns = (expected: readonly string[]) => expectLearnt(router, lab.hosts, expected);
        await RoutingDaemon.startBird(router, routerConfig(router, lab.hosts));
        const daemons = await Promise.all(lab.hosts.map((host) => lab.startLbd(host, toml + POOL)));
        await Promise.all(lab.hosts.map((host) => start(host, router)));
        await lab.serve('web', ['203.0.113.1', 'fd55::1']);
        const both = ['203.0.113.0/24 via h1 h2', 'fd55::/64 via h1 h2'];
        await learns(both);
        for (const ip of ['203.0.113.1', 'fd55::1']) {
          await expectPing(router, ip);
        }
        await lab.serve('dns', ['203.0.113.2', 'fd55::2']);
        await expectOnLink(h1, shownWith(toml, ['203.0.113.1', '203.0.113.2', 'fd55::1', 'fd55::2']));

        // The routes must stay until the last address is removed; otherwise the steps below would fail.
        await lab.lab.api.deleteService('dns');
        await expectOnLink(h1, shownWith(toml, ['203.0.113.1', 'fd55::1']));

        // The address of a Local Service has its own route, only to the host with its endpoint.
        await lab.setEndpoints('local', [h1]);
        await lab.serve('local', ['203.0.113.9', 'fd55::9'], { externalTrafficPolicy: 'Local' });
        await learns([...both, '203.0.113.9 via h1', 'fd55::9 via h1']);
        await lab.setEndpoints('local', [h2]);
        await learns([...both, '203.0.113.9 via h2', 'fd55::9 via h2']);
        await verify?.(h1);
        await lab.lab.api.deleteService('local');
        await learns(both);

        // One host leaves for good; then the last address of the aggregates is removed.
        await daemons[1]?.stop('SIGINT');
        await learns(['203.0.113.0/24 via h1', 'fd55::/64 via h1']);
        await lab.lab.api.deleteService('web');
        await learns([]);
      } finally {
        await lab.close();
      }
    });
  }
});

/** With a routing table, addresses have the full prefix length, and only routes are aggregated. */
function shownWith(toml: string, ips: readonly string[]): readonly string[] {
  const lengths = toml === '' ? { v4: 24, v6: 64 } : { v4: 32, v6: 128 };
  return ips.map((ip) => `${ip}/${ip.includes(':') ? lengths.v6 : lengths.v4}`);
}
