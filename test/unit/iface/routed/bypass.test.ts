import assert from 'node:assert/strict';
import { test } from 'node:test';
import { KernelStateCache } from '../../../../src/iface/host/observed.ts';
import { describeSourceRequest } from '../../../../src/iface/io/source-routing-kernel.ts';
import { decodeDatagram } from '../../../../src/iface/netlink/netlink-codec.ts';
import { encodeSourceRequest } from '../../../../src/iface/netlink/netlink-rule-requests.ts';
import {
  aggregatesOverLimit,
  type BypassInput,
  isBypassRoute,
  isBypassRule,
  MAX_BYPASSES,
  wantedBypass,
} from '../../../../src/iface/routed/bypass.ts';
import { FIRST_TABLE, isOwnRule, isOwnSourceRoute } from '../../../../src/iface/source-routing.ts';
import { type KernelRoute, LBD_PROTOCOL } from '../../../../src/iface/types.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { defaultRoute, ETH0, ETH1, link } from '../../../support/fake-host.ts';
import { prefix } from '../routed-kernel.ts';

const DEFAULT = defaultRoute(ETH0, '192.0.2.1' as Ip);

function wanted(aggregates: readonly string[], more: Partial<BypassInput> = {}) {
  const input = { routes: [DEFAULT], routerNics: ['eth0'], link: 'kube-lb0', sourceRouting: [], ...more };
  return wantedBypass({ aggregates: aggregates.map(prefix), ...input });
}

/** In the words of `ip`, with priorities. */
function spoken(...args: Parameters<typeof wanted>): readonly string[] {
  const { rules, routes } = wanted(...args);
  return [
    ...rules.map((rule) => `${rule.priority} ${describeSourceRequest({ kind: 'add-rule', rule })}`),
    ...routes.map((route) => describeSourceRequest({ kind: 'replace-source-route', route })),
  ].map((text) => text.replace(/(add|replace) the (rule )?/, ''));
}

test('other machines in an aggregate are reached by the other routes of main', () => {
  assert.deepEqual(spoken(['203.0.113.0/24']), [
    '10790 to 203.0.113.0/24 lookup 254 suppress_prefixlength 24',
    '10793 to 203.0.113.0/24 lookup 118000000',
    'default route via 192.0.2.1 in table 118000000',
  ]);
  assert.deepEqual(wanted([]), { rules: [], routes: [] });
  assert.deepEqual(wanted(['203.0.113.1/32']), { rules: [], routes: [] }, 'one address is no aggregate');
});

test('a NIC with source routing keeps its own default route to machines in an aggregate', () => {
  const state = {
    interface: 'eth1',
    ifIndex: ETH1,
    sharesDefaultRoute: false,
    family: 'v4',
    subnets: [prefix('10.1.0.0/24')],
    table: FIRST_TABLE + 3,
    gateway: '10.1.0.1' as Ip,
  } as const;
  const sourceRouting = [state, { ...state, family: 'v6' }, { ...state, gateway: undefined }] as const;
  const rules = spoken(['203.0.113.0/24'], { sourceRouting }).filter((text) => text.startsWith('10792'));
  assert.deepEqual(rules, ['10792 from 10.1.0.0/24 to 203.0.113.0/24 lookup 108000003']);
});

test('neighbouring aggregates share their rules, and one inside another has none of its own', () => {
  const targets = (aggregates: readonly string[]) =>
    spoken(aggregates)
      .filter((text) => text.startsWith('10790'))
      .map((text) => text.replace(/10790 to (\S+) .* (\d+)$/, '$1 $2'));
  assert.deepEqual(targets(['10.0.3.0/24', '10.0.0.0/24', '10.0.2.0/24', '10.0.1.0/24']), ['10.0.0.0/22 24']);
  assert.deepEqual(targets(['10.0.1.0/24', '10.0.2.0/24']), ['10.0.1.0/24 24', '10.0.2.0/24 24']);
  assert.deepEqual(targets(['10.0.0.64/26', '10.0.0.0/24']), ['10.0.0.0/24 26']);
  assert.deepEqual(targets(['fd00:1::/64', '10.0.0.0/24']), ['10.0.0.0/24 24', 'fd00:1::/64 64']);
});

test('the number of aggregates with rules is limited, and the others are listed', () => {
  const many = Array.from({ length: MAX_BYPASSES + 3 }, (_, index) => `10.${index}.0.0/24`);
  assert.equal(wanted(many, { routerNics: [] }).rules.length, 2 * MAX_BYPASSES);
  assert.deepEqual(aggregatesOverLimit(many.map(prefix)), many.slice(MAX_BYPASSES).map(prefix));
  assert.deepEqual(aggregatesOverLimit(many.slice(0, MAX_BYPASSES).map(prefix)), []);
});

test('rules and routes are read back as written, and belong to no other feature', () => {
  const unnumbered = { ...DEFAULT, metric: 20, gateway: 'fe80::1' as Ip, source: '10.0.0.7' as Ip };
  const overLink: KernelRoute = { ...DEFAULT, destination: prefix('203.0.0.0/16'), gateway: undefined };
  const { rules, routes } = wanted(['203.0.113.0/24', 'fd55::/64'], { routes: [unnumbered, overLink] });
  assert.equal(rules.length, 4);
  for (const rule of rules) {
    const [message] = decodeDatagram(encodeSourceRequest(1, { kind: 'add-rule', rule })).messages;
    assert.ok(message?.kind === 'rule');
    assert.deepEqual(message.rule, { ...rule, protocol: LBD_PROTOCOL });
    assert.deepEqual([isBypassRule(message.rule), isOwnRule(message.rule)], [true, false]);
    assert.equal(isBypassRule({ ...message.rule, protocol: 0 }), false);
  }
  assert.equal(routes.length, 2);
  for (const route of routes) {
    const [message] = decodeDatagram(
      encodeSourceRequest(1, { kind: 'replace-source-route', route }),
    ).messages;
    assert.ok(message?.kind === 'route');
    const [read] = message.routes;
    assert.ok(read !== undefined);
    assert.partialDeepStrictEqual(read, route);
    assert.deepEqual([isBypassRoute(read), isOwnSourceRoute(read)], [true, false]);
  }
});

test('the copy of a multipath route always has the same next hop', () => {
  const second = defaultRoute(ETH1, '10.1.0.1' as Ip);
  const hops = (routes: readonly KernelRoute[]) =>
    wanted(['203.0.113.0/24'], { routes }).routes.map(({ gateway }) => gateway);
  assert.deepEqual(hops([DEFAULT, second]), ['10.1.0.1']);
  assert.deepEqual(hops([second, DEFAULT]), ['10.1.0.1']);
  assert.deepEqual(hops([DEFAULT, { ...second, metric: 100 }]), ['192.0.2.1', '10.1.0.1']);
});

test('KernelStateCache tracks the routes that cover aggregates, and none without an aggregate', () => {
  const state = new KernelStateCache();
  state.replaceAll({ links: [link(DEFAULT.ifIndex ?? assert.fail(), 'eth0')], addresses: [], routes: [] });
  const around = { ...DEFAULT, destination: prefix('203.0.0.0/16') };
  const inside = { ...DEFAULT, destination: prefix('203.0.113.128/25') };
  const beside = { ...DEFAULT, destination: prefix('198.51.0.0/16') };
  const read = () => {
    state.replaceRoutes([DEFAULT, around, inside, beside]);
    return [state.routes, state.coveringRoutes];
  };
  assert.deepEqual(read(), [[DEFAULT], []]);
  assert.equal(state.trackAggregates([prefix('203.0.113.0/24')]), true);
  assert.deepEqual(read(), [[DEFAULT], [DEFAULT, around]]);
  assert.equal(state.trackAggregates([prefix('203.0.113.0/24')]), false);
  assert.equal(state.trackAggregates([prefix('198.51.100.0/24')]), true);
  assert.deepEqual(read(), [[DEFAULT], [DEFAULT, beside]]);
  assert.equal(state.trackAggregates([]), true);
  assert.deepEqual(read(), [[DEFAULT], []]);
  state.trackAggregates([prefix('192.0.2.0/24')]);
  assert.deepEqual(read(), [[DEFAULT], [DEFAULT]], 'although the relevant routes are the same as before');
});
