import assert from 'node:assert/strict';
import { test } from 'node:test';
import { targetsIn } from '../../../../../src/daemon/features/common/connectivity-test-owners.ts';
import { buildHostView } from '../../../../../src/iface/host/nic-selection.ts';
import type { KernelRoute, Link } from '../../../../../src/iface/types.ts';
import { type Ip, prefixOf } from '../../../../../src/lib/ip.ts';

const [GATEWAY, MEMBER] = ['10.0.0.1' as Ip, '10.0.0.13' as Ip];

function targetsWith(linkName: string): readonly Ip[] {
  const links = [{ index: 3, name: linkName, flags: 0, type: 1 } as Link];
  const routes = [{ family: 'v4', destination: prefixOf(GATEWAY, 0), gateway: GATEWAY } as KernelRoute];
  const host = buildHostView({ links, addresses: [], routes }, { interfaces: [] }, () => false);
  return targetsIn(prefixOf(GATEWAY, 24), [{ ip: MEMBER, port: 7946 }], host).map(({ ip }) => ip);
}

test('targetsIn() tests against the gateway with IPVS, where other hosts drop packets from a VIP', () => {
  assert.deepEqual(targetsWith('cni0'), [MEMBER]);
  for (const name of ['kube-ipvs0', 'kube-dummy-if']) assert.deepEqual(targetsWith(name), [GATEWAY]);
});
