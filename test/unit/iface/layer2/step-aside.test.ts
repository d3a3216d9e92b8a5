import assert from 'node:assert/strict';
import { test } from 'node:test';
import { addressStatuses } from '../../../../src/iface/layer2/layer2-status.ts';
import { SUBNET_GRACE_MS } from '../../../../src/iface/layer2/layer2-vips.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { instant, NEVER } from '../../../../src/lib/time.ts';
import { ETH0, FakeHost, kernelAddress } from '../../../support/fake-host.ts';

const VIP = '192.0.2.10';
const OWN = '192.0.2.2' as Ip;
const IFA_F_SECONDARY = 0x01;

function held(prefix: 'host' | 'subnet'): FakeHost {
  const host = new FakeHost({ prefix, lifetimeMs: 30_000 }).start().want(VIP).advance(500);
  assert.equal(host.status(VIP), 'held');
  return host;
}

/** The host's own address, primary or not. */
function putOwn(host: FakeHost, flags = 0): void {
  const address = kernelAddress(ETH0, OWN, 24, undefined, Number.POSITIVE_INFINITY);
  host.kernel.set(`${ETH0} ${OWN}/24`, { ...address, flags, expiresAt: NEVER });
  host.observe();
}

function countProbes(host: FakeHost): number {
  return host.frames.filter(({ frame }) => frame === 'probe').length;
}

test("with the subnet prefix, a VIP is removed while the host's own address is missing, and restored without probes", () => {
  const host = held('subnet');
  const probes = countProbes(host);
  host.removeByHand(OWN);
  assert.equal(host.holds(VIP), false);
  // For other hosts the address has not moved. A renewal would add it again.
  host.advance(SUBNET_GRACE_MS - 100);
  assert.equal(host.holds(VIP), false);
  const [status] = addressStatuses(host.machine, host.now);
  assert.equal(status?.state, 'held');
  assert.match(status?.reason ?? '', /no NIC of this host has a subnet/);
  putOwn(host);
  assert.equal(host.holds(VIP), true);
  assert.equal(countProbes(host), probes);
  assert.equal(addressStatuses(host.machine, host.now)[0]?.reason, undefined);
  assert.deepEqual(
    host.reports.map(({ kind }) => kind),
    ['held'],
  );
});

test("a VIP that disappears just before the host's own address is not restored in between", () => {
  const host = held('subnet');
  // The kernel reports the removal of secondary addresses first.
  host.removeByHand(VIP);
  assert.equal(host.holds(VIP), false);
  host.advance(5);
  host.removeByHand(OWN);
  host.advance(SUBNET_GRACE_MS - 100);
  assert.equal(host.holds(VIP), false);
  putOwn(host);
  assert.equal(host.holds(VIP), true);
  assert.deepEqual(
    host.reports.map(({ kind }) => kind),
    ['held'],
  );
});

test('a VIP that is the only address removed is restored 20 ms later', () => {
  const host = held('subnet');
  for (let round = 1; round <= 2; round++) {
    host.removeByHand(VIP);
    host.advance(19);
    assert.equal(host.holds(VIP), false);
    host.advance(1);
    assert.equal(host.holds(VIP), true);
    host.advance(1_000);
  }
  assert.deepEqual(
    host.reports.map(({ kind }) => kind),
    ['held', 'repaired', 'repaired'],
  );
});

test("a VIP is released when the host's own address stays missing, and probed before it is added again", () => {
  const host = held('subnet');
  const probes = countProbes(host);
  host.removeByHand(OWN);
  host.advance(SUBNET_GRACE_MS);
  assert.equal(host.status(VIP), 'waiting');
  putOwn(host);
  assert.equal(host.status(VIP), 'probing');
  host.advance(200);
  assert.equal(host.holds(VIP), true);
  assert.equal(countProbes(host), probes + 3);
});

test("a VIP is removed briefly when the host's own address is secondary, so that the host's address becomes primary", () => {
  const host = held('subnet');
  putOwn(host, IFA_F_SECONDARY);
  assert.equal(host.holds(VIP), false);
  assert.match(
    addressStatuses(host.machine, host.now)[0]?.reason ?? '',
    /until the host's own address in \S+ is the primary one$/,
  );
  putOwn(host);
  assert.equal(host.holds(VIP), true);
});

test("isStillValid() is false for a renewal queued before the host's own address disappeared", () => {
  const host = held('subnet');
  const renewal = {
    op: 'renew',
    ip: VIP as Ip,
    ifIndex: ETH0,
    prefixLength: 24,
    lifetimeMs: 30_000,
  } as const;
  assert.equal(host.machine.isStillValid(renewal, host.now), true);
  host.removeByHand(OWN);
  assert.equal(host.machine.isStillValid(renewal, host.now), false);
});

test('a VIP is probed before it is restored when it was suspended for too long to be renewed', () => {
  const host = new FakeHost({ prefix: 'subnet', lifetimeMs: 2_000 }).start().want(VIP).advance(500);
  host.removeByHand(OWN);
  host.now = instant(host.now + 3_000);
  putOwn(host);
  assert.equal(host.status(VIP), 'probing');
});

test("with the host prefix, a VIP stays whatever happens to the host's own address", () => {
  const host = held('host');
  host.removeByHand(OWN);
  assert.equal(host.holds(VIP), true);
  putOwn(host, IFA_F_SECONDARY);
  assert.equal(host.holds(VIP), true);
});
