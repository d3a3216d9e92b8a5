import assert from 'node:assert/strict';
import { test } from 'node:test';
import { addressStatuses } from '../../../../src/iface/layer2/layer2-status.ts';
import type { Report } from '../../../../src/iface/layer2/layer2-types.ts';
import { IFA_F_NOPREFIXROUTE } from '../../../../src/iface/netlink/netlink-constants.ts';
import type { KernelAddress } from '../../../../src/iface/types.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import type { Mac } from '../../../../src/lib/mac.ts';
import { after } from '../../../../src/lib/time.ts';
import { ETH0, FakeHost, link } from '../../../support/fake-host.ts';

const VIP = '192.0.2.10';
const VIP6 = '2001:db8::10';
const FOREVER = Number.POSITIVE_INFINITY;

/** A host that has held these addresses for 5 s. */
function held(...ips: readonly string[]): FakeHost {
  const host = new FakeHost();
  host.putHostAddress(ETH0, '2001:db8::2' as Ip, 64);
  host
    .start()
    .want(...ips)
    .advance(5_000);
  for (const ip of ips) assert.equal(host.status(ip), 'held');
  host.programs.length = 0;
  host.reports.length = 0;
  return host;
}

type Repaired = Extract<Report, { kind: 'repaired' }>;

function repairs(host: FakeHost): readonly Repaired[] {
  return host.reports.filter((report) => report.kind === 'repaired');
}

function inKernel(host: FakeHost, ip: string): KernelAddress | undefined {
  return [...host.kernel.values()].find((address) => address.ip === ip);
}

const CHANGES: readonly (readonly [string, string, Partial<KernelAddress>])[] = [
  ['an address made permanent', VIP, { validSeconds: FOREVER, preferredSeconds: FOREVER }],
  [
    'an address given a longer lifetime than lbd gives',
    VIP,
    { validSeconds: 3_600, preferredSeconds: 3_600 },
  ],
  [
    'an address given a lifetime that ends before the next renewal',
    VIP,
    { validSeconds: 2, preferredSeconds: 2 },
  ],
  ['an address without its tag', VIP, { hasLostProtocolTag: true }],
  ['an IPv6 address made preferred', VIP6, { preferredSeconds: 20 }],
  ['an IPv6 address given a route of its own', VIP6, { flags: 2 }],
  ['an IPv6 address made permanent', VIP6, { validSeconds: FOREVER }],
];

for (const [what, ip, change] of CHANGES) {
  test(`${what} is restored at once, and the repair is counted and reported`, () => {
    const host = held(ip);
    const before = inKernel(host, ip);
    host.changeByHand(ip, change);
    assert.deepEqual(
      host.programs.map(({ requests }) => requests.map(({ op }) => op)),
      [['renew']],
    );
    assert.deepEqual(inKernel(host, ip), { ...before, expiresAt: after(host.now, 30_000) });
    const [repair, ...others] = repairs(host);
    assert.deepEqual([repair?.was, repair?.repairs, others.length], ['changed', 1, 0]);
    assert.equal(addressStatuses(host.machine, host.now)[0]?.repairs, 1);
    host.advance(60_000);
    assert.equal(repairs(host).length, 1, 'and left alone then');
    assert.equal(host.status(ip), 'held');
  });
}

test('a renewal, a configured change of the lifetime and a resynchronisation do not count as repairs', () => {
  const host = held(VIP, VIP6);
  host.advance(100_000);
  for (const lifetimeMs of [60_000, 10_000, 0, 30_000]) {
    host.deliver({ kind: 'settings-changed', settings: { prefix: 'host', lifetimeMs } });
    host.advance(20_000);
    const present = [...host.kernel.values()].filter(({ protocol }) => protocol === 108);
    const left = present.map((address) => ({
      ...address,
      validSeconds: Math.floor((address.expiresAt - host.now) / 1_000),
    }));
    host.deliver({ kind: 'addresses-changed', present: left, gone: [] });
    host.advance(20_000);
  }
  assert.deepEqual(repairs(host), []);
  assert.equal(host.status(VIP), 'held');
});

test('repairs slow down to one a second while another program keeps removing the address, and are immediate after a pause', () => {
  const host = held(VIP);
  const from = host.now;
  // The other program removes the address every time.
  for (let ms = 0; ms < 30_000; ms += 5) {
    if (host.holds(VIP)) host.removeByHand(VIP);
    host.advance(5);
  }
  const count = repairs(host).length;
  assert.ok(count >= 30 && count <= 40, `${count} repairs in ${host.now - from} ms`);
  assert.ok(host.programs.length <= count + 8, `${host.programs.length} requests`);
  host.advance(12_000);
  assert.ok(host.holds(VIP));
  host.removeByHand(VIP);
  assert.ok(host.holds(VIP), 'at once again');
});

test('repairs also slow down when the kernel takes long over each one, as with thousands in a batch', () => {
  const host = held(VIP);
  const from = host.now;
  while (host.now < from + 30_000) {
    host.freezeMs = 400;
    if (host.holds(VIP)) host.removeByHand(VIP);
    host.advance(5);
  }
  const count = repairs(host).length;
  assert.ok(count >= 20 && count <= 28, `${count} repairs`);
});

test('repairs of a lifetime are limited like repairs of a missing address', () => {
  const host = held(VIP);
  for (let ms = 0; ms < 30_000; ms += 5) {
    host.changeByHand(VIP, { validSeconds: FOREVER, preferredSeconds: FOREVER });
    host.advance(5);
  }
  assert.ok(repairs(host).length <= 40, `${repairs(host).length} repairs`);
  assert.ok(host.programs.length <= 50, `${host.programs.length} requests`);
  host.advance(1_100);
  assert.notEqual(inKernel(host, VIP)?.validSeconds, FOREVER);
});

test('addresses lost while a link flapped are restored and announced as soon as the link is stable', () => {
  const host = held(VIP, VIP6);
  for (let ms = 0; ms < 3_000; ms += 5) {
    if (host.holds(VIP6)) host.removeByHand(VIP6);
    host.advance(5);
  }
  const announced = host.machine.announcements(VIP as Ip).announcements;
  if (host.holds(VIP6)) host.removeByHand(VIP6);
  assert.equal(host.holds(VIP6), false, 'it waits');
  host.deliver({ kind: 'link-bounced', ifIndex: ETH0 });
  assert.ok(host.holds(VIP6));
  host.advance(10);
  assert.ok(host.machine.announcements(VIP as Ip).announcements > announced);
});

test('an address removed once a second is restored at once each time', () => {
  const host = held(VIP);
  for (let round = 0; round < 20; round++) {
    host.removeByHand(VIP);
    assert.ok(host.holds(VIP), `round ${round}`);
    host.advance(1_000);
  }
  assert.equal(repairs(host).length, 20);
  assert.equal(addressStatuses(host.machine, host.now)[0]?.repairs, 20);
});

test('1,000 addresses flushed at once are restored in one batch', () => {
  const ips = Array.from({ length: 1_000 }, (_, index) => `192.0.${16 + (index >> 8)}.${index & 255}`);
  const host = new FakeHost();
  host.putHostAddress(ETH0, '192.0.0.1' as Ip, 16);
  host
    .start()
    .want(...ips)
    .advance(30_000);
  host.programs.length = 0;
  host.reports.length = 0;
  const gone = [...host.kernel.values()].filter(({ protocol }) => protocol === 108);
  assert.equal(gone.length, ips.length);
  for (const { ifIndex, ip, prefixLength } of gone) host.kernel.delete(`${ifIndex} ${ip}/${prefixLength}`);
  host.deliver({ kind: 'addresses-changed', present: [], gone });
  assert.equal(host.programs.length, 1);
  assert.ok(ips.every((ip) => host.holds(ip)));
  assert.equal(repairs(host).length, ips.length);
});

test('all addresses of a NIC are announced when it comes up or its MAC changes', () => {
  const host = held(VIP, VIP6);
  const announced = () =>
    host.frames.filter(({ frame }) => frame === 'announce').map(({ ip }) => ip as string);
  host.frames.length = 0;
  host.links = [link(ETH0, 'eth0', { mac: '02:00:00:00:00:77' as Mac })];
  host.observe();
  assert.deepEqual(announced().sort(), [VIP, VIP6].sort());
  host.advance(5_000);
  host.frames.length = 0;
  host.links = [link(ETH0, 'eth0', { mac: '02:00:00:00:00:77' as Mac, flags: 0x2 })];
  host.observe().advance(1_000);
  assert.deepEqual(announced(), []);
  host.links = [link(ETH0, 'eth0', { mac: '02:00:00:00:00:77' as Mac })];
  host.observe().advance(1_000);
  assert.deepEqual([...new Set(announced())].sort(), [VIP, VIP6].sort());
});

const PLACES: readonly (readonly [string, string, Partial<KernelAddress>])[] = [
  ['an address without its local route', VIP, { hasLostRoute: true }],
  ['an IPv6 address without its local route', VIP6, { hasLostRoute: true }],
  ['an address that took the place of the anchor', VIP, { flags: IFA_F_NOPREFIXROUTE }],
];

for (const [what, ip, change] of PLACES) {
  test(`${what} is removed and added again, as one repair`, () => {
    const host = held(ip);
    host.changeByHand(ip, change);
    assert.deepEqual(
      host.programs.map(({ requests }) => requests.map(({ op }) => op)),
      [['remove'], ['add']],
    );
    host.advance(100);
    assert.deepEqual([host.status(ip), host.holds(ip), host.programs.length], ['held', true, 2]);
    assert.deepEqual(
      repairs(host).map(({ was }) => was),
      ['changed'],
    );
  });
}

test('addresses from before a restart are announced once, in both families and below the ARP limit of a port when they are few', () => {
  const host = new FakeHost();
  host.putHostAddress(ETH0, '192.0.2.2' as Ip, 16);
  host.putHostAddress(ETH0, '2001:db8::2' as Ip, 64);
  const left = Array.from({ length: 100 }, (_, index) => `192.0.${2 + (index >> 8)}.${index & 255}` as Ip);
  const ips = [...left.filter((ip) => !/\.(0|1|2|255)$/.test(ip)), VIP6 as Ip];
  for (const ip of ips) host.putOwnAddress(ETH0, ip, ip.includes(':') ? 128 : 32, 30);
  host.start();
  host.want(...ips).advance(300_000);
  const announced = host.frames.flatMap(({ ip, frame }) => (frame === 'announce' ? [ip as string] : []));
  const inASecond = host.arpSentAt.map((at) =>
    host.arpSentAt.filter((each) => each > at - 1_000 && each <= at),
  );
  assert.ok(inASecond.every(({ length }) => length < 15));
  assert.deepEqual([...new Set(announced)].sort(), ips.toSorted());
  for (const ip of ips)
    assert.deepEqual(host.machine.announcements(ip), { announcements: 1, unsentFrames: 0 }, ip);
});

test('held addresses are announced repeatedly when an interval is set', () => {
  const host = new FakeHost({ prefix: 'host', lifetimeMs: 30_000, announceIntervalMs: 60_000 });
  host.start().want(VIP).advance(10_000);
  const before = host.machine.announcements(VIP as Ip).announcements;
  host.advance(180_000);
  assert.equal(host.machine.announcements(VIP as Ip).announcements, before + 3);
  host.deliver({ kind: 'settings-changed', settings: { prefix: 'host', lifetimeMs: 30_000 } });
  host.advance(180_000);
  assert.equal(host.machine.announcements(VIP as Ip).announcements, before + 3);
});
