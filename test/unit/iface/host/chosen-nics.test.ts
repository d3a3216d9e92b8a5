import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ChosenNics } from '../../../../src/iface/host/chosen-nics.ts';
import { buildHostView, hasLbdTag } from '../../../../src/iface/host/nic-selection.ts';
import type { KernelAddress, KernelRoute, Link } from '../../../../src/iface/types.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import type { Instant } from '../../../../src/lib/time.ts';
import { defaultRoute, ETH0, ETH1, kernelAddress, link } from '../../../support/fake-host.ts';

const LINKS = [link(ETH0, 'eth0'), link(ETH1, 'eth1')];
const [FIRST, SECOND] = [
  kernelAddress(ETH0, '192.0.2.2' as Ip, 24, undefined, Number.POSITIVE_INFINITY),
  kernelAddress(ETH1, '198.51.100.2' as Ip, 24, undefined, Number.POSITIVE_INFINITY),
];
const OVER_ETH0 = defaultRoute(ETH0, '192.0.2.1' as Ip);
const OVER_ETH1 = defaultRoute(ETH1, '198.51.100.1' as Ip);
const MINUTE_MS = 60_000;

type Facts = {
  readonly routes: readonly KernelRoute[];
  readonly links?: readonly Link[];
  readonly addresses?: readonly KernelAddress[];
};

/** A host that changes over time. Each call returns the names of the NICs that are selected for IPv4. */
function runOf(chosen = new ChosenNics()) {
  let now = 0;
  return ({ routes, links = LINKS, addresses = [FIRST, SECOND] }: Facts) => {
    const rules = { interfaces: [], chosen: chosen.choiceAt(now as Instant) };
    const host = buildHostView({ links, addresses, routes }, rules, hasLbdTag);
    chosen.update(host, routes, now as Instant);
    now += MINUTE_MS;
    return host.nics.flatMap(({ ifIndex, name }) => (host.selected.v4.has(ifIndex) ? [name] : [])).join();
  };
}

test('a default route that moves to another NIC does not change the selection', () => {
  const selected = runOf();
  assert.equal(selected({ routes: [OVER_ETH0] }), 'eth0');
  assert.equal(selected({ routes: [{ ...OVER_ETH0, metric: 200 }, OVER_ETH1] }), 'eth0');
  assert.equal(selected({ routes: [OVER_ETH1] }), 'eth0');
  assert.equal(selected({ routes: [] }), 'eth0');
});

test('the selection saved by an earlier run is restored', () => {
  const before = new ChosenNics();
  runOf(before)({ routes: [OVER_ETH0] });
  const next = new ChosenNics();
  next.restore(before.choiceAt(0 as Instant));
  assert.equal(runOf(next)({ routes: [OVER_ETH1] }), 'eth0');
});

test('a late default route does not deselect NICs on a host that had none by design', () => {
  const selected = runOf();
  assert.equal(selected({ routes: [] }), 'eth0,eth1');
  assert.equal(selected({ routes: [OVER_ETH0] }), 'eth0,eth1');
});

test('a default route selects its NIC when it appears within seconds of the first address', () => {
  const chosen = new ChosenNics();
  const selected = runOf(chosen);
  assert.equal(selected({ routes: [], addresses: [] }), 'eth0,eth1', 'no network yet');
  assert.equal(selected({ routes: [OVER_ETH0] }), 'eth0');
  assert.deepEqual(chosen.choiceAt(MINUTE_MS as Instant), { v4: ['eth0'] });
});

test('the current default route selects its NIC when no chosen NIC has a subnet any more', () => {
  const selected = runOf();
  assert.equal(selected({ routes: [OVER_ETH0] }), 'eth0');
  assert.equal(selected({ routes: [OVER_ETH1], addresses: [SECOND] }), 'eth1');
  assert.equal(selected({ routes: [OVER_ETH1] }), 'eth0,eth1', 'neither loses what it has');
});

test('a better default route within a minute of the first one adds its NIC, whichever DHCP server answers first', () => {
  const slow = { ...OVER_ETH1, metric: 200 };
  const selectedAfter = (ms: number, later: readonly KernelRoute[], first = slow) => {
    const chosen = new ChosenNics();
    const learn = (routes: readonly KernelRoute[], now: number) => {
      const rules = { interfaces: [], chosen: chosen.choiceAt(now as Instant) };
      const facts = { links: LINKS, addresses: [FIRST, SECOND], routes };
      return chosen.update(buildHostView(facts, rules, hasLbdTag), routes, now as Instant);
    };
    assert.equal(learn([first], 0), false);
    const isMore = learn(later, ms);
    assert.equal(learn(later, ms), false, 'nothing new');
    const { v4 } = chosen.choiceAt(ms as Instant);
    assert.equal(isMore, v4?.length === 2, 'the host has to be looked at again');
    return v4?.join();
  };
  const better = { ...OVER_ETH0, metric: 100 };
  assert.equal(selectedAfter(1_000, [slow, better]), 'eth1,eth0');
  assert.equal(selectedAfter(1_000, [slow, { ...better, metric: 200 }]), 'eth1,eth0', 'as good');
  assert.equal(selectedAfter(MINUTE_MS, [slow, better]), 'eth1', 'too late');
  assert.equal(selectedAfter(1_000, [slow], better), 'eth0', 'a worse one');
});
