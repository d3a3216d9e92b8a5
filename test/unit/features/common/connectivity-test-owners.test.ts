import assert from 'node:assert/strict';
import { test } from 'node:test';
import { targetsIn, testableReferences } from '../../../../src/features/common/connectivity-test-owners.ts';
import { buildHostView } from '../../../../src/iface/host/nic-selection.ts';
import type { KernelRoute, Link } from '../../../../src/iface/types.ts';
import { type Ip, prefixOf } from '../../../../src/lib/ip.ts';

const [GATEWAY, MEMBER] = ['10.0.0.1' as Ip, '10.0.0.13' as Ip];

function targetsWith(linkName: string): readonly Ip[] {
  const links = [{ index: 3, name: linkName, flags: 0, type: 1 } as Link];
  const routes = [{ family: 'v4', destination: prefixOf(GATEWAY, 0), gateway: GATEWAY } as KernelRoute];
  const host = buildHostView({ links, addresses: [], routes }, { interfaces: [] }, () => false);
  return targetsIn(prefixOf(GATEWAY, 24), [{ ip: MEMBER, port: 7946 }], host, []).map(({ ip }) => ip);
}

test('targetsIn() tests against the gateway with IPVS, where other hosts drop packets from a VIP', () => {
  assert.deepEqual(targetsWith('cni0'), [MEMBER]);
  for (const name of ['kube-ipvs0', 'kube-dummy-if']) assert.deepEqual(targetsWith(name), [GATEWAY]);
});

test('without a third host, the references in the subnet follow the gateway, except VIPs and own addresses', () => {
  const [nas, own, vip, remote] = ['10.0.0.5', '10.0.0.11', '10.0.0.200', '10.9.0.5'] as [Ip, Ip, Ip, Ip];
  const host = { gateways: new Set([GATEWAY]), ownAddresses: new Map([[own, 'eth0']]) };
  const references = testableReferences(
    { reference: [nas, GATEWAY, own, vip, remote] },
    new Map([[vip, {}]]),
  );
  const targets = (...members: readonly Ip[]) =>
    targetsIn(
      prefixOf(GATEWAY, 24),
      members.map((ip) => ({ ip, port: 7946 })),
      host,
      references,
    );
  assert.deepEqual(
    targets(),
    [GATEWAY, nas].map((ip) => ({ ip, port: 53, runsLbd: false })),
  );
  assert.deepEqual(targets(MEMBER), [{ ip: MEMBER, port: 7946, runsLbd: true }]);
});
