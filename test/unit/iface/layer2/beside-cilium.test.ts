import assert from 'node:assert/strict';
import { test } from 'node:test';
import { hasLbdTag } from '../../../../src/iface/host/nic-selection.ts';
import type { IfIndex } from '../../../../src/iface/types.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { ETH0, FakeHost, link, NEIGHBOUR } from '../../../support/fake-host.ts';

const VIP = '192.0.2.10' as Ip;
const V6 = '2001:db8::10';

function withCilium(host: FakeHost): FakeHost {
  host.links = [...host.links, link(9 as IfIndex, 'cilium_host')];
  return host;
}

/** A host that holds the VIP as /32, with nothing in its records. */
function holding(): FakeHost {
  const host = new FakeHost().start().want(VIP).advance(500);
  for (const record of [host.programs, host.states, host.reports]) record.length = 0;
  return host;
}

const places = (host: FakeHost) =>
  [...host.kernel.values()].filter(hasLbdTag).map(({ ip, prefixLength }) => `${ip}/${prefixLength}`);

const changes = (host: FakeHost) =>
  host.programs.flatMap(({ requests }) =>
    requests.flatMap(({ op, prefixLength }) => (op === 'renew' ? [] : [`${op} /${prefixLength}`])),
  );

test('with Cilium, IPv4 VIPs get the prefix length of the subnet, and IPv6 VIPs do not', () => {
  const host = withCilium(new FakeHost());
  host.putHostAddress(ETH0, '2001:db8::2' as Ip, 64);
  host.start().want(VIP, V6).advance(500);
  assert.deepEqual(places(host).sort(), [`${VIP}/24`, `${V6}/128`]);
});

test('a held VIP is added with its new prefix length before the old one is removed, and stays held', () => {
  const host = withCilium(holding()).observe().advance(120_000);
  assert.deepEqual(changes(host), ['add /24', 'remove /32']);
  assert.deepEqual(places(host), [`${VIP}/24`]);
  assert.deepEqual([host.states, host.reports], [[], []]);
});

test('a VIP of the previous lbd process is adopted and gets the new prefix length, even if that process died halfway', () => {
  for (const [left, expected] of [
    [[32], ['add /24', 'remove /32']],
    [[32, 24], ['remove /32']],
  ] as const) {
    const host = withCilium(new FakeHost());
    for (const length of left) host.putOwnAddress(ETH0, VIP, length, 25);
    host.start().want(VIP).advance(120_000);
    assert.deepEqual(changes(host), expected);
    assert.deepEqual(
      host.states.map(({ state }) => state),
      ['held'],
    );
  }
});

test('a VIP keeps its prefix length while lbd may not renew it', () => {
  const host = holding();
  host.deliver({ kind: 'renewals', ifIndex: ETH0, allowed: false });
  withCilium(host).observe().advance(2_000);
  assert.deepEqual(changes(host), []);
  host.deliver({ kind: 'renewals', ifIndex: ETH0, allowed: true });
  assert.deepEqual(changes(host.advance(1_000)), ['add /24', 'remove /32']);
});

test('a prefix length change does not bring back a VIP that expired during a freeze', () => {
  const host = holding();
  host.freezeMs = 60_000;
  host.neighbours.set(VIP, NEIGHBOUR);
  withCilium(host).observe().advance(2_000);
  assert.deepEqual(places(host), []);
  assert.equal(host.status(VIP), 'conflict');
});

test('a VIP keeps its old prefix length while the kernel rejects the new one, and lbd retries', () => {
  const host = holding();
  host.refusals.set(VIP, { errno: 'EINVAL', message: 'refused' });
  withCilium(host).observe().advance(500);
  assert.deepEqual(places(host), [`${VIP}/32`]);
  assert.deepEqual(host.reports, [
    { kind: 'renew-failed', ip: VIP, ifIndex: ETH0, reason: 'with its new prefix length: refused' },
  ]);
  host.refusals.clear();
  assert.deepEqual(changes(host.advance(1_000)), ['add /24', 'add /24', 'remove /32']);
});

test('the add request of a prefix length change is not sent once the VIP is withdrawn', () => {
  const host = withCilium(holding());
  const [request] = host.machine
    .step({ kind: 'host-changed', host: host.view() }, host.now)
    .flatMap((effect) => (effect.kind === 'program' ? effect.requests : []));
  assert.ok(request !== undefined && host.machine.isStillValid(request, host.now));
  host.deliver({ kind: 'withdraw', ips: [VIP] });
  assert.equal(host.machine.isStillValid(request, host.now), false);
  assert.deepEqual(places(host), []);
});

test('a prefix length change counts as a renewal, because a queued renewal of the old address is dropped', () => {
  const host = withCilium(holding().advance(5_000)).observe();
  const entry = host.machine.entries().get(VIP);
  assert.ok(entry?.status === 'held');
  assert.deepEqual([entry.renewedAt, entry.validUntil], [host.now, host.now + 30_000]);
});
