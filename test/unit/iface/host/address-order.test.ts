import assert from 'node:assert/strict';
import { test } from 'node:test';
import { buildHostView, hasLbdTag } from '../../../../src/iface/host/nic-selection.ts';
import { ownAddresses } from '../../../../src/iface/host/own-addresses.ts';
import { IFA_F_DEPRECATED, IFA_F_SECONDARY } from '../../../../src/iface/netlink/netlink-constants.ts';
import { sourceOf } from '../../../../src/iface/programming/source-routes.ts';
import type { IfIndex, KernelAddress } from '../../../../src/iface/types.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { ETH0, ETH1, kernelAddress, link } from '../../../support/fake-host.ts';

function address(ip: string, length: number, more: Partial<KernelAddress> = {}): KernelAddress {
  return { ...kernelAddress(ETH0, ip as Ip, length, undefined, Number.POSITIVE_INFINITY), ...more };
}

function view(...addresses: readonly KernelAddress[]) {
  const links = [link(ETH0, 'eth0'), link(ETH1, 'eth1')];
  return buildHostView({ links, addresses, routes: [] }, { interfaces: [] }, hasLbdTag);
}

function mainIps(...addresses: readonly KernelAddress[]): readonly Ip[] {
  return ownAddresses(view(...addresses)).flatMap(({ ip, isMain }) => (isMain ? ip : []));
}

const V4 = address('192.0.2.9', 24);
const V6 = address('2001:db8::9', 64);
const SECONDARY = { flags: IFA_F_SECONDARY };

for (const [what, own, other] of [
  ['a floating IPv4 address', V4, address('192.0.2.5', 32)],
  ['a secondary IPv4 address', V4, address('192.0.2.5', 24, SECONDARY)],
  ['a floating IPv6 address', V6, address('2001:db8::5', 128)],
  ['a deprecated IPv6 address', V6, address('2001:db8::5', 64, { flags: IFA_F_DEPRECATED })],
  ['an address from SLAAC', V6, address('2001:db8::5', 64, { validSeconds: 86_400 })],
] as const)
  test(`the host's address is its main IP again when it returns after ${what}`, () => {
    assert.deepEqual(mainIps(own, other), [own.ip]);
    assert.deepEqual(mainIps(other, own), [own.ip]);
  });

test('a new address of the same kind does not replace the main IP', () => {
  assert.deepEqual(mainIps(V6, address('2001:db8::5', 64)), [V6.ip]);
});

test("an address that returns keeps its place before other NICs' addresses, also as the source for a VIP network", () => {
  const ofPods = address('10.244.1.1', 24, { ifIndex: ETH1 });
  assert.deepEqual(mainIps(V6, ofPods, V4), [V4.ip, ofPods.ip, V6.ip]);
  assert.equal(sourceOf({ ip: '203.0.113.2' as Ip, ifIndex: 9 as IfIndex }, [ofPods, V4]), V4.ip);
});

test("the host's address in a pool's range stays ahead of another load balancer's newer VIP", () => {
  const vip = address('2001:db8::5', 128);
  const pools = [{ name: 'lan', ranges: [{ first: vip.ip, last: V6.ip }], interfaces: [] }];
  const kernel = { links: [link(ETH0, 'eth0')], addresses: [vip, V6], routes: [] };
  const host = buildHostView(kernel, { interfaces: [], pools, hasForeignVips: true }, hasLbdTag);
  assert.deepEqual([...host.ownAddresses.keys()], [V6.ip, vip.ip]);
});

test('the host has changed when the same addresses return with another primary one', () => {
  const alias = address('192.0.2.5', 24);
  assert.notEqual(
    view(V4, { ...alias, ...SECONDARY }).signature,
    view(alias, { ...V4, ...SECONDARY }).signature,
  );
});
