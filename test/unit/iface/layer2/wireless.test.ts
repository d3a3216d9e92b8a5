import assert from 'node:assert/strict';
import { test } from 'node:test';
import { hasLbdTag } from '../../../../src/iface/host/nic-selection.ts';
import type { Link } from '../../../../src/iface/types.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { ETH0, ETH1, FakeHost, link } from '../../../support/fake-host.ts';

const VIP = '192.0.2.10' as Ip;
const V6 = '2001:db8::10';

function hostWith(...links: readonly Link[]): FakeHost {
  const host = new FakeHost();
  host.links = links;
  return host;
}

const places = (host: FakeHost) =>
  [...host.kernel.values()].filter(hasLbdTag).map(({ ip, prefixLength }) => `${ip}/${prefixLength}`);

test('on a Wi-Fi NIC, IPv4 VIPs get the prefix length of the subnet, and IPv6 VIPs do not', () => {
  const names = [
    'wlan0',
    'wlp3s0',
    'wlp0s20f3',
    'wlP1p1s0',
    'wlo1',
    'wls1',
    'wld0',
    'wlu1u2',
    'wlx00e04c680001',
  ];
  const renamed = link(ETH0, 'uplink', { altNames: ['wlp3s0'] });
  for (const nic of [
    ...names.map((name) => link(ETH0, name)),
    renamed,
    link(ETH0, 'radio', { isWireless: true }),
  ]) {
    const host = hostWith(nic);
    host.putHostAddress(ETH0, '2001:db8::2' as Ip, 64);
    host.start().want(VIP, V6).advance(500);
    assert.deepEqual(places(host).sort(), [`${VIP}/24`, `${V6}/128`], nic.name);
  }
});

test('a wired NIC keeps /32 VIPs, also beside a Wi-Fi NIC or with a similar name', () => {
  for (const nic of [
    link(ETH0, 'eth0'),
    link(ETH0, 'wlan-guests'),
    link(ETH0, 'wlc0'),
    link(ETH0, 'wlan2', { isWireless: false }),
    link(ETH0, 'wlan20', { kind: 'vlan' }),
    link(ETH0, 'wlan1', { kind: 'bridge' }),
  ]) {
    const host = hostWith(nic, link(ETH1, 'wlan0')).start().want(VIP).advance(500);
    assert.deepEqual(places(host), [`${VIP}/32`], nic.name);
  }
});

test('a /32 VIP that the previous lbd left on a Wi-Fi NIC gets its new prefix length without a gap', () => {
  const host = hostWith(link(ETH0, 'wlan0'));
  host.putOwnAddress(ETH0, VIP, 32, 25);
  host.start().want(VIP).advance(120_000);
  const changes = host.programs.flatMap(({ requests }) => requests).filter(({ op }) => op !== 'renew');
  assert.deepEqual(
    changes.map(({ op, prefixLength }) => `${op} /${prefixLength}`),
    ['add /24', 'remove /32'],
  );
  assert.deepEqual(
    host.states.map(({ state }) => state),
    ['held'],
  );
});
