import assert from 'node:assert/strict';
import { test } from 'node:test';
import { networkRows } from '../../../../src/cli/render/render-networks.ts';
import type { NetworkStatus } from '../../../../src/daemon/types.ts';
import type { Ip } from '../../../../src/lib/ip.ts';

function rowOf(silent: NetworkStatus['silent']): string {
  const network: NetworkStatus = {
    name: '203.0.113.0/27',
    family: 'v4',
    gateway: '203.0.113.1' as Ip,
    interface: 'eth1',
    reason: undefined,
    state: 'gateway',
    silent,
    members: [],
  };
  return JSON.stringify(networkRows([network]));
}

test('networkRows() points to the VLAN when the gateway answers, but no other host does', () => {
  assert.match(rowOf(['members']), /answers, but no other host does; check the VLAN/);
  assert.doesNotMatch(rowOf([]), /VLAN/);
});
