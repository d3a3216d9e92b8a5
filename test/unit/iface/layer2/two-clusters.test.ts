import assert from 'node:assert/strict';
import { test } from 'node:test';
import { DEFEND_INTERVAL_MS } from '../../../../src/iface/layer2/address-defence.ts';
import { addressStatuses } from '../../../../src/iface/layer2/layer2-status.ts';
import { MachineNames } from '../../../../src/iface/wire/machine-names.ts';
import { SENDER_RETENTION_MS } from '../../../../src/iface/wire/recent-senders.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import type { Mac } from '../../../../src/lib/mac.ts';
import { instant } from '../../../../src/lib/time.ts';
import { ETH0, FakeHost, link } from '../../../support/fake-host.ts';

const VIP = '192.0.2.10' as Ip;
const MACS = ['02:00:00:00:00:0a', '02:00:00:00:00:0b'] as readonly string[] as readonly [Mac, Mac];

/** A host that has found the next address of its pool free. */
function hostOf(mac: Mac): FakeHost {
  const host = new FakeHost();
  host.links = [link(ETH0, 'eth0', { mac })];
  return host.start().plan([], [VIP]).advance(1_000);
}

test('when two clusters allocate the same VIP, each host reports the other and the remedy while the conflict lasts', () => {
  const hosts = [hostOf(MACS[0]), hostOf(MACS[1])] as const;
  for (const [index, host] of hosts.entries()) {
    host.want(VIP);
    // From now on the other host's kernel answers for the address.
    host.neighbours.set(VIP, MACS[1 - index] ?? MACS[0]);
  }
  const deliver = (from: FakeHost, to: FakeHost, mac: Mac) => {
    for (const { frame, ip } of from.frames.splice(0)) if (frame === 'announce') to.hear(ip, mac);
  };
  const heard = [0, 0];
  for (let ms = 0; ms < 120_000; ms += 50) {
    for (const host of hosts) host.advance(50);
    for (const [index, { frames }] of hosts.entries())
      heard[index] = (heard[index] ?? 0) + frames.filter(({ frame }) => frame === 'announce').length;
    deliver(hosts[0], hosts[1], MACS[0]);
    deliver(hosts[1], hosts[0], MACS[1]);
  }
  for (const [index, host] of hosts.entries()) {
    const [status] = addressStatuses(host.machine, host.now);
    const other = MACS[1 - index];
    assert.equal(status?.state, 'conflict');
    assert.match(
      status?.reason ?? '',
      new RegExp(`^${other} uses it too.*separate the pools.*a different VIP`),
    );
    assert.equal(host.reports.filter(({ kind }) => kind === 'rival-heard').length, 1);
    const most = 5 + 120_000 / DEFEND_INTERVAL_MS + 1;
    assert.ok((heard[index] ?? 0) <= most, `${heard[index]} announcements in two minutes`);
  }
  const [first] = hosts;
  first.neighbours.clear();
  first.frames.splice(0);
  first.advance(25_000);
  assert.equal(addressStatuses(first.machine, first.now)[0]?.state, 'held', 'the other one has let go');
  const askedAlone = () => first.frames.filter(({ to }) => to !== undefined);
  const asked = askedAlone();
  const announced = first.frames.filter(({ frame }) => frame === 'announce');
  assert.deepEqual(
    asked.map(({ to }) => to),
    Array.from({ length: 3 }, () => MACS[1]),
  );
  assert.ok(announced.length >= 2, 'clients that know the other MAC are told');
  assert.ok((announced[0]?.at ?? 0) > (asked.at(-1)?.at ?? Number.POSITIVE_INFINITY));
  first.advance(120_000);
  assert.equal(askedAlone().length, 3, 'it is not asked any more');
});

test('a machine is identified by its IP after it has sent a request from that IP', () => {
  const stations = new MachineNames();
  stations.record({ ip: VIP, mac: MACS[0], kind: 'has' }, instant(0));
  assert.equal(stations.nameOf(MACS[0], VIP), MACS[0]);
  stations.record(
    { ip: '192.0.2.3' as Ip, mac: MACS[0], kind: 'has', asksFor: '192.0.2.1' as Ip },
    instant(0),
  );
  assert.equal(stations.nameOf(MACS[0], VIP), `${MACS[0]} (192.0.2.3)`);
  assert.equal(stations.nameOf(MACS[0], '2001:db8::1' as Ip), MACS[0], 'not for a VIP of the other family');
  for (let index = 0; index < 4_096; index++) {
    const mac = `02:01:00:00:${(index >> 8).toString(16).padStart(2, '0')}:${(index & 255).toString(16).padStart(2, '0')}`;
    stations.record({ ip: VIP, mac: mac as Mac, kind: 'has', asksFor: '192.0.2.1' as Ip }, instant(0));
  }
  assert.equal(stations.nameOf(MACS[0], VIP), MACS[0], 'forgotten for others');
});

test('a machine is identified by another IP once it has stopped using the first', () => {
  const names = new MachineNames();
  const nameAfter = (ip: string, atMs: number) => {
    names.record({ ip: ip as Ip, mac: MACS[0], kind: 'has', asksFor: '192.0.2.1' as Ip }, instant(atMs));
    return names.nameOf(MACS[0], VIP);
  };
  nameAfter('192.0.2.3', 0);
  nameAfter('192.0.2.3', 1);
  assert.equal(nameAfter('192.0.2.4', SENDER_RETENTION_MS), `${MACS[0]} (192.0.2.3)`);
  assert.equal(nameAfter('192.0.2.4', SENDER_RETENTION_MS + 1), `${MACS[0]} (192.0.2.4)`);
});
