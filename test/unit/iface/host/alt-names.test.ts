import assert from 'node:assert/strict';
import { test } from 'node:test';
import { describeNetwork } from '../../../../src/cli/check/describe-host.ts';
import { interfacesInUse } from '../../../../src/iface/host/nic-selection.ts';
import { configOf, DMZ_POOL, hostViewOf } from '../../../support/network-host.ts';

const LONG_NAME = 'enp175s0f1np1v120';
const NICS = { eth0: ['192.0.2.2/24'], eth1: [], eth2: [] };
const ALT_NAMES = { eth0: ['uplink', LONG_NAME], eth1: ['enp0s19'] };

test('[local] interfaces selects a NIC by a whole alternative name but not by a pattern, and lbctl check agrees', () => {
  for (const [rule, expected] of [
    ['uplink', ['eth0']],
    [LONG_NAME, ['eth0']],
    ['en*', []],
    ['uplin?', []],
  ] as const) {
    const config = configOf(`[local]\ninterfaces = ["${rule}"]\n`);
    const host = hostViewOf(config, NICS, [], ALT_NAMES);
    assert.deepEqual(
      interfacesInUse(host).map(({ name }) => name),
      expected,
      rule,
    );
    const remarks = JSON.stringify(describeNetwork(config, host, { v4: true, v6: false }));
    assert.equal(remarks.includes('matches no usable NIC'), expected.length === 0, rule);
  }
});

test('a VIP network uses an alternative name only if no main name matches', () => {
  const nicFor = (interfaces: string) =>
    hostViewOf(configOf(DMZ_POOL.replace('["eth1"]', interfaces)), NICS, [], ALT_NAMES).vipNetworks?.[0]?.nic
      ?.name;
  assert.equal(nicFor('["enp0s19", "eth9"]'), 'eth1');
  assert.equal(nicFor('["enp0s19", "eth2"]'), 'eth2');
});
