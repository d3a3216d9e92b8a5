import assert from 'node:assert/strict';
import { test } from 'node:test';
import { forwardingSysctls } from '../../../../../src/daemon/controllers/network/ip-forwarding.ts';
import { buildHostView, hasLbdTag } from '../../../../../src/iface/host/nic-selection.ts';
import type { Ip } from '../../../../../src/lib/ip.ts';
import { defaultRoute, ETH0, ETH1, kernelAddress, link } from '../../../../support/fake-host.ts';

const [ON_ETH0, ON_ETH1, ROUTED] = ['192.0.2.200', '198.51.100.200', '203.0.113.1'] as [Ip, Ip, Ip];
const ROUTER = '198.51.100.1' as Ip;

/** Both NICs may carry layer 2 VIPs, unless `interfaces` says otherwise. eth0 has the default route. */
function hostWith(interfaces: readonly string[]) {
  const addresses = [
    kernelAddress(ETH0, '192.0.2.2' as Ip, 24, undefined, Number.POSITIVE_INFINITY),
    kernelAddress(ETH1, '198.51.100.2' as Ip, 24, undefined, Number.POSITIVE_INFINITY),
  ];
  const kernel = {
    links: [link(ETH0, 'eth0'), link(ETH1, 'eth1')],
    addresses,
    routes: [defaultRoute(ETH0, '192.0.2.1' as Ip)],
  };
  return buildHostView(kernel, { interfaces, pools: [], chosen: { nodeIps: [] } }, hasLbdTag, new Map());
}

const cases = [
  ['the NIC of a layer 2 VIP', 'eth1', { vip: ON_ETH1, interfaces: ['eth*'] }, true],
  ['a NIC without VIPs', 'eth1', { vip: ON_ETH0, interfaces: ['eth*'] }, false],
  ['the NIC of the default route for a routed VIP', 'eth0', { vip: ROUTED }, true],
  ["a BGP peer's NIC", 'eth1', { vip: ROUTED, routers: [ROUTER] }, true],
  ['a management NIC beside it', 'eth0', { vip: ROUTED, routers: [ROUTER] }, false],
  ['the tunnel to the pods', 'flannel.1', { vip: ON_ETH0 }, true],
] as const;
for (const [what, offLink, given, matters] of cases)
  test(`IPv4 forwarding ${matters ? 'matters' : 'does not matter'} on ${what}`, () => {
    const {
      vip,
      interfaces = [],
      routers = [],
    }: { vip: Ip; interfaces?: readonly string[]; routers?: readonly Ip[] } = given;
    const inputs = { host: hostWith(interfaces), vips: () => [vip], routers, podLink: 'flannel.1' };
    const isOn = (_family: string, name: string) => name !== offLink;
    assert.equal(forwardingSysctls('v4', { ...inputs, isOn }).get(offLink), matters ? false : undefined);
    assert.deepEqual([...forwardingSysctls('v6', { ...inputs, isOn })], [['all', true]]);
  });
