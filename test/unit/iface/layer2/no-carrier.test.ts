import assert from 'node:assert/strict';
import { test } from 'node:test';
import { addressStatuses } from '../../../../src/iface/layer2/layer2-status.ts';
import { IFF_UP } from '../../../../src/iface/netlink/netlink-constants.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { ETH0, FakeHost, link, NEIGHBOUR } from '../../../support/fake-host.ts';

const VIP = '192.0.2.10' as Ip;
const NEW_VIP = '192.0.2.11';

function withoutCarrier({ isAlone = true, flags = IFF_UP } = {}): FakeHost {
  const host = new FakeHost();
  host.isAlone = isAlone;
  host.start().want(VIP).advance(5_000);
  host.links = [link(ETH0, 'eth0', { flags })];
  return host.observe().advance(90_000);
}

function restoreCarrier(host: FakeHost): FakeHost {
  host.frames.length = 0;
  host.links = [link(ETH0, 'eth0')];
  return host.observe();
}

test('a single host keeps its VIP without a carrier, says so, and announces it when the carrier returns', () => {
  const host = withoutCarrier();
  assert.ok(host.holds(VIP));
  assert.match(addressStatuses(host.machine, host.now)[0]?.reason ?? '', /eth0 has no carrier/);
  assert.ok(
    restoreCarrier(host)
      .advance(500)
      .frames.some(({ frame }) => frame === 'announce'),
  );
  assert.ok(host.programs.every(({ requests }) => requests.every(({ op }) => op !== 'remove')));
});

test('the VIP is removed if the NIC is disabled, or as soon as the host knows another member', () => {
  assert.equal(withoutCarrier({ flags: 0 }).holds(VIP), false);
  assert.equal(withoutCarrier({ isAlone: false }).holds(VIP), false);
  const host = withoutCarrier();
  host.isAlone = false;
  assert.equal(host.observe().holds(VIP), false);
});

test('a new VIP waits for the carrier, because it cannot be probed', () => {
  const host = withoutCarrier().want(VIP, NEW_VIP).advance(5_000);
  assert.equal(host.holds(NEW_VIP), false);
  assert.ok(restoreCarrier(host).advance(1_000).holds(NEW_VIP));
});

test('a kept VIP yields to a machine that took the address meanwhile, but not to a later one', () => {
  for (const [afterMs, isKept] of [
    [10, false],
    [10_000, true],
  ] as const) {
    const host = restoreCarrier(withoutCarrier()).advance(afterMs);
    host.neighbours.set(VIP, NEIGHBOUR);
    host.deliver({ kind: 'sender-seen', ifIndex: ETH0, sender: { kind: 'has', ip: VIP, mac: NEIGHBOUR } });
    assert.equal(host.advance(1_000).holds(VIP), isKept);
  }
});
