import assert from 'node:assert/strict';
import { test } from 'node:test';
import { NicWatch } from '../../../../../src/daemon/controllers/network/nic-watch.ts';
import { buildHostView, hasLbdTag } from '../../../../../src/iface/host/nic-selection.ts';
import type { KernelAddress } from '../../../../../src/iface/types.ts';
import type { Ip } from '../../../../../src/lib/ip.ts';
import { instant } from '../../../../../src/lib/time.ts';
import { defaultRoute, ETH0, ETH1, kernelAddress, link } from '../../../../support/fake-host.ts';
import { pool } from '../../../ipam/fixtures.ts';

const UP = 0x10001;

/** eth0 has the default route while it is up, and eth1 another subnet. With the route over eth1, eth0 has only `more`. */
function hostWith(eth0: number, eth1: number, more: readonly KernelAddress[] = [], routeOver = ETH0) {
  const links = new Map(
    [
      { ...link(ETH0, 'eth0'), flags: eth0 },
      { ...link(ETH1, 'eth1'), flags: eth1 },
    ].map((each) => [each.index, each]),
  );
  const own = kernelAddress(ETH0, '192.0.2.2' as Ip, 24, undefined, Number.POSITIVE_INFINITY);
  const addresses = [
    ...(routeOver === ETH0 ? [own] : []),
    ...more,
    kernelAddress(ETH1, '198.51.100.2' as Ip, 24, undefined, Number.POSITIVE_INFINITY),
  ];
  const routes = eth0 === UP ? [defaultRoute(routeOver, '192.0.2.1' as Ip)] : [];
  const host = buildHostView({ links: links.values(), addresses, routes }, { interfaces: [] }, hasLbdTag);
  return { host, observed: { links, routes } };
}

/** The first words of each problem after the host changed from `before`. */
function troubles(
  range: string,
  now: ReturnType<typeof hostWith>,
  before = hostWith(UP, UP),
): readonly string[] {
  let state = before;
  const watch = new NicWatch({
    config: { pools: [pool('p', [range])] },
    host: () => state.host,
    observed: () => state.observed,
    previousNics: new Set(),
    now: () => instant(0),
  });
  watch.kernelChanged();
  state = now;
  return watch.faultProblems().map(({ text }) => text.split(':')[0] ?? '');
}

test('NicWatch reports the NIC of the default route, whatever the pools are', () => {
  assert.deepEqual(troubles('203.0.113.0/24', hostWith(0, UP)), ['eth0 is down']);
  assert.deepEqual(troubles('203.0.113.0/24', hostWith(0, 0)), ['eth0 is down']);
  assert.deepEqual(troubles('192.0.2.10-192.0.2.20', hostWith(1, UP)), ['eth0 has no carrier']);
});

test('NicWatch reports the lost address of one family also when only the other family has a default route', () => {
  const v6 = kernelAddress(ETH0, '2001:db8::2' as Ip, 64, undefined, Number.POSITIVE_INFINITY);
  const whole = hostWith(UP, UP, [v6]);
  const without = hostWith(UP, UP, [v6], ETH1);
  assert.deepEqual(troubles('192.0.2.10-192.0.2.20', without, whole), [
    'eth0 lost its IP address 192.0.2.2/24',
  ]);
});

test('NicWatch reports no NIC that lbd does not select', () => {
  assert.deepEqual(troubles('198.51.100.0/24', hostWith(UP, 0)), []);
});

type State = ReturnType<typeof hostWith>;

function withRoutes(state: State, ...routes: State['observed']['routes']): State {
  return { ...state, observed: { ...state.observed, routes } };
}

const OVER_ETH0 = defaultRoute(ETH0, '192.0.2.1' as Ip);
const OVER_ETH1 = defaultRoute(ETH1, '198.51.100.1' as Ip);
const WHOLE = hostWith(UP, UP);
const BARE = withRoutes(WHOLE);

const POOLS = [] as const;

/** The problems after the host was in each of these states, `states` by the second in which they began. */
function problemsAt(second: number, states: Readonly<Record<number, State>>) {
  let now = 0;
  let state = WHOLE;
  const watch = new NicWatch({
    config: { pools: POOLS },
    host: () => state.host,
    observed: () => state.observed,
    previousNics: new Set(),
    now: () => instant(now * 1_000),
  });
  for (const [begin, next] of Object.entries(states)) {
    [now, state] = [Number(begin), next];
    watch.kernelChanged();
  }
  now = second;
  return { watch, problems: watch.faultProblems().map(({ code, remedy }) => `${code}: ${remedy}`) };
}

test('NicWatch reports a default route that is still missing 10 s after its NIC came back up', () => {
  const flap = { 0: WHOLE, 50: hostWith(0, UP), 100: BARE };
  assert.deepEqual(problemsAt(99, { 0: WHOLE, 50: hostWith(0, UP) }).problems, [
    'nic-down: ip link set eth0 up',
  ]);
  assert.deepEqual(problemsAt(109, flap).problems, []);
  const { watch, problems } = problemsAt(110, flap);
  assert.deepEqual(problems, ['default-route-lost: ip route add default via 192.0.2.1 dev eth0']);
  assert.deepEqual(problemsAt(150, { ...flap, 120: WHOLE }).problems, []);
  watch.reconfigure({ pools: POOLS, formerRanges: [] });
  assert.equal(watch.faultProblems().length, 1, 'a change of the former ranges is no reload');
  watch.reconfigure({ pools: [] });
  assert.deepEqual(watch.faultProblems(), []);
});

test('NicWatch does not report a default route that the host never had, or has on another NIC', () => {
  assert.deepEqual(problemsAt(100, { 0: BARE, 10: hostWith(0, UP), 20: BARE }).problems, []);
  assert.deepEqual(problemsAt(100, { 0: WHOLE, 10: withRoutes(WHOLE, OVER_ETH1) }).problems, []);
  // The other NIC had the better one, and is still down.
  const both = withRoutes(WHOLE, OVER_ETH1, OVER_ETH0);
  const eth1Down = withRoutes(hostWith(UP, 0));
  assert.deepEqual(problemsAt(100, { 0: both, 10: eth1Down }).problems, [
    'nic-down: ip link set eth1 up',
    'default-route-lost: ip route add default via 192.0.2.1 dev eth0',
  ]);
});

test('NicWatch does not report a lost route in addition to the lost address that caused it', () => {
  const bare = withRoutes(hostWith(UP, UP, [], ETH1));
  const lost = problemsAt(100, { 0: WHOLE, 10: bare }).problems;
  assert.deepEqual(lost, ['nic-without-address: ip address add 192.0.2.2/24 dev eth0']);
});
