import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { PlannedVip } from '../../../../src/daemon/plan/vip-plan.ts';
import type { MemberName } from '../../../../src/election/types.ts';
import type { ConnectivityState } from '../../../../src/features/common/connectivity-test-owners.ts';
import {
  EgressAddresses,
  FAILOVER_GRACE_MS,
  lostVips,
  MAX_UNUSED_VIPS,
} from '../../../../src/features/egress/egress-addresses.ts';
import type { EgressService } from '../../../../src/features/egress/egress-pods.ts';
import { egressFacts, egressStateOf } from '../../../../src/features/egress/facts.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { after, instant, NEVER } from '../../../../src/lib/time.ts';
import { gossiped } from '../../../support/gossip-meta.ts';

const START = instant(1_000);
const KEPT_MS = 10_000;
const [OWNER, NEW_OWNER] = ['h2' as MemberName, 'h3' as MemberName];

function planned(ip: string, ...services: readonly string[]): PlannedVip {
  return { ip, kind: 'local', services } as unknown as PlannedVip;
}

function asking(...addresses: readonly PlannedVip[]): readonly EgressService[] {
  if (addresses.length === 0) return [];
  return [{ key: 'a', addresses: new Map(addresses.map((address, index) => [index, address])) }] as never;
}

test('an egress IP is tracked as long as connections may continue, even when another Service has it', () => {
  const known = new EgressAddresses(KEPT_MS);
  const [first, second] = [planned('10.0.0.201', 'a'), planned('10.0.0.200', 'a')];
  assert.deepEqual(known.track([first, second], asking(first, second), START), ['10.0.0.200', '10.0.0.201']);
  const other = planned('10.0.0.201', 'b');
  const later = after(START, KEPT_MS - 1);
  assert.deepEqual(known.track([other], asking(), later), []);
  assert.deepEqual(known.get('10.0.0.201' as Ip)?.services, ['b']);
  assert.deepEqual(known.get('10.0.0.200' as Ip)?.services, [], 'no Service has it');
  known.track([other], asking(), after(START, KEPT_MS));
  assert.equal(known.size, 0);
});

test('the egress IPs of deleted Services are limited, and evict none that a Service still has', () => {
  const known = new EgressAddresses(KEPT_MS);
  const vips = Array.from({ length: 2 * MAX_UNUSED_VIPS }, (_, index) => planned(`fd00::${index + 1}`, 'a'));
  const kept = planned('fd00::1', 'b');
  for (const vip of vips) known.track([kept, vip], asking(vip), START);
  known.track([kept], asking(), START);
  assert.deepEqual(
    [...known.ips],
    [kept, ...vips.slice(-MAX_UNUSED_VIPS)].map(({ ip }) => ip),
  );
});

test("a Service's additional VIP is tracked as long as the Service has it", () => {
  const known = new EgressAddresses(KEPT_MS);
  const [first, old] = [planned('10.0.0.201', 'a'), planned('10.0.0.200', 'a')];
  const all = [first, old, planned('10.0.0.202', 'b')];
  for (const now of [START, after(START, KEPT_MS)]) {
    assert.deepEqual(known.track(all, asking(first), now), [first.ip]);
    assert.deepEqual(new Set(known.servicesByVip.keys()), new Set([first.ip, old.ip]));
  }
});

test('pods use an egress IP once the path through its owner is tested, and for a grace period when the owner is new', () => {
  const known = new EgressAddresses(KEPT_MS);
  const address = planned('10.0.0.200', 'a');
  const refusal = (owner: MemberName | undefined, way: ConnectivityState = 'untried', at = START) =>
    known.pathRefusal(address, owner, way, at)?.why;
  assert.equal(refusal(OWNER), 'untried');
  assert.equal(refusal(OWNER, 'blocked'), 'blocked');
  assert.equal(refusal(OWNER, 'works'), undefined);
  assert.equal(refusal(NEW_OWNER), undefined);
  const over = after(START, FAILOVER_GRACE_MS);
  assert.equal(known.deadline(START), over);
  assert.equal(refusal(NEW_OWNER, 'untried', over), 'untried');
  assert.equal(refusal(undefined), undefined, 'this host has it');
  assert.equal(known.pathRefusal({ ...address, kind: 'virtual' }, OWNER, 'untried', over), undefined);
});

test('after a restart, pods keep their egress IP for a while without a connectivity test', () => {
  const known = new EgressAddresses(KEPT_MS);
  const address = planned('10.0.0.200', 'a');
  const until = after(START, 5_000);
  known.allowUntil([address.ip], until);
  assert.equal(known.pathRefusal(address, OWNER, 'untried', START), undefined);
  assert.equal(known.deadline(START), until);
  assert.equal(known.pathRefusal(address, OWNER, 'untried', until)?.why, 'untried');
  assert.equal(known.deadline(until), NEVER);
});

function used(host: number, ...services: readonly string[]) {
  return { ip: `10.0.0.${host}`, services } as unknown as PlannedVip;
}

test('many conflicted VIPs in one namespace do not affect the pods of another', () => {
  const taken = [used(1, 'shop/a'), ...[10, 11, 12, 13, 14].map((host) => used(host, `tenant/s${host}`))];
  const heard = (conflicts: readonly PlannedVip[]) =>
    egressStateOf(gossiped(egressFacts({ ackedTexts: [], conflicts, refused: [], hasEgressPods: true })));
  const isTaken = (address: PlannedVip) => heard(taken)?.hasConflict(address);
  assert.ok(taken.every(isTaken));
  assert.equal(isTaken(used(2, 'shop/b')), false);
  const everywhere = heard([1, 2, 3, 4, 5].map((host) => used(host, `n${host}/a`)));
  assert.equal(everywhere?.hasConflict(used(6, 'shop/b')), true);
});

test('an egress IP is lost when no Service has it or it passes to another namespace', () => {
  const before = [used(1, 'shop/a'), used(2, 'shop/a'), used(3, 'shop/a'), used(4)];
  const now = [used(2, 'tenant/x'), used(3, 'shop/b'), used(4, 'shop/a')];
  const served = new Map(before.map(({ ip, services }) => [ip, services]));
  assert.deepEqual([...lostVips(served, now)], ['10.0.0.1', '10.0.0.2']);
});
