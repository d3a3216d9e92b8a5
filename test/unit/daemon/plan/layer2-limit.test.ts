import assert from 'node:assert/strict';
import { test } from 'node:test';
import { limitLayer2Vips } from '../../../../src/daemon/plan/layer2-limit.ts';
import { MAX_CLAIMS, MAX_WANTED_VIPS } from '../../../../src/election/ownership/claims.ts';
import type { Wanted } from '../../../../src/election/types.ts';
import type { DesiredAddress } from '../../../../src/iface/types.ts';
import type { ServiceKey } from '../../../../src/kube/types.ts';
import { type Ip, ipFromNumber } from '../../../../src/lib/ip.ts';
import { NO_NODE_RULES } from '../../../../src/placement/node-rules.ts';

function address(index: number): Ip {
  return ipFromNumber('v4', BigInt(0x0a000000 + index));
}

/** Each address has a Service of its own, made at that time, in seconds. */
function cluster(madeAt: readonly number[]) {
  const services = new Map(
    madeAt.map((createdAt, index) => [`a/${index}` as ServiceKey, { createdAt }] as const),
  );
  const local: readonly DesiredAddress[] = madeAt.map((_, index) => ({
    ip: address(index),
    services: [`a/${index}`],
  }));
  const addresses = new Map(local.map(({ ip }) => [ip, { ip, nodes: undefined }]));
  const wanted: Wanted = { addresses, nodeRules: NO_NODE_RULES, isFresh: true };
  return { services, local, wanted };
}

test('limitLayer2Vips() changes nothing up to the limit', () => {
  const { local, wanted, services } = cluster([3, 1, 2]);
  const limited = limitLayer2Vips(local, wanted, services, 3);
  assert.equal(limited.local, local);
  assert.equal(limited.wanted, wanted);
  assert.deepEqual(limited.unserved, []);
});

test('limitLayer2Vips() keeps the VIPs of the oldest Services, in any input order', () => {
  const { local, wanted, services } = cluster([30, 10, 20, 10, 40]);
  for (const order of [local, local.toReversed()]) {
    const limited = limitLayer2Vips(order, wanted, services, 3);
    assert.deepEqual(
      limited.local.map(({ ip }) => ip),
      [address(1), address(3), address(2)],
    );
    assert.deepEqual([...limited.wanted.addresses.keys()].sort(), [address(1), address(2), address(3)]);
    assert.deepEqual(
      limited.unserved.map(({ ip, state, services: users, reason }) => [ip, state, users, reason]),
      [0, 4].map((index) => [
        address(index),
        'unserved',
        [`a/${index}`],
        'lbd supports at most 3 layer 2 VIPs: each namespace gets a fair share, oldest Services first',
      ]),
    );
  }
});

test('limitLayer2Vips() does not count routed VIPs, which have no owner', () => {
  const { local, wanted, services } = cluster([3, 1, 2]);
  const limited = limitLayer2Vips(local.slice(1), wanted, services, 2);
  assert.equal(limited.wanted.addresses.size, 3);
});

test('limitLayer2Vips() dates a shared VIP by its oldest Service, and drops VIPs without a Service first', () => {
  const { local, wanted, services } = cluster([30, 10, 20]);
  const shared = { ip: address(0), services: ['a/0', 'a/1'] };
  const orphan = { ip: address(1), services: [] };
  const limited = limitLayer2Vips([orphan, local[2] ?? orphan, shared], wanted, services, 2);
  assert.deepEqual(
    limited.local.map(({ ip }) => ip),
    [address(0), address(2)],
  );
});

test('MAX_WANTED_VIPS leaves room in the claim table for addresses that no Service has any more', () => {
  assert.ok(MAX_WANTED_VIPS <= 0.8 * MAX_CLAIMS);
});

test('limitLayer2Vips() does not let the older Services of one namespace displace those of another', () => {
  const { local, wanted, services } = cluster([1, 2, 3]);
  const newest = { ip: address(9), services: ['b/web'] };
  services.set('b/web' as ServiceKey, { createdAt: 9 });
  const { unserved } = limitLayer2Vips([...local, newest], wanted, services, 3);
  assert.deepEqual(
    unserved.map(({ ip }) => ip),
    [address(2)],
  );
});
