import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { CheckConfig, StaticAddressConfig } from '../../../../src/config/types.ts';
import type { MemberName } from '../../../../src/election/types.ts';
import type { SubnetHost } from '../../../../src/features/spread/spread-plan.ts';
import { serversOf } from '../../../../src/features/spread/static-servers.ts';
import type { Nic } from '../../../../src/iface/host/nic.ts';
import { EMPTY_HOST, type HostView } from '../../../../src/iface/host/nic-selection.ts';
import type { IfIndex } from '../../../../src/iface/types.ts';
import { type Ip, parsePrefix } from '../../../../src/lib/ip.ts';
import type { Mac } from '../../../../src/lib/mac.ts';
import type { AddressCheckState } from '../../../../src/placement/types.ts';

const IP = '10.0.0.100' as Ip;
const OWN = '10.0.0.11' as Ip;
const SELF = 'h1' as MemberName;
const NAME = 'control-plane';
const subnet = parsePrefix('10.0.0.0/24');
assert.ok(subnet.ok);

const NIC: Nic = {
  ifIndex: 2 as IfIndex,
  name: 'eth0',
  mac: '02:00:00:00:00:01' as Mac,
  up: true,
  subnets: [subnet.value],
};
const HOST: HostView = {
  ...EMPTY_HOST,
  nics: [NIC],
  selected: { v4: new Set([NIC.ifIndex]), v6: new Set() },
  ownAddresses: new Map([[OWN, 'eth0']]),
};

function config(...ips: readonly Ip[]): { readonly addresses: readonly StaticAddressConfig[] } {
  const check = { port: 6443 } as CheckConfig;
  return { addresses: [{ name: NAME, ips, hosts: [], check, timeoutMs: 5_000, spread: true }] };
}

function states(state: AddressCheckState): ReadonlyMap<string, AddressCheckState> {
  return new Map([[NAME, state]]);
}

test('connections go to the local server while it is healthy, else to a healthy host, else to the local server anyway', () => {
  const hosts = ['h1', 'h2', 'h3'].map(
    (name, index) =>
      ({ name, ip: index === 0 ? undefined : `10.0.0.1${index + 1}` }) as unknown as SubnetHost,
  );
  const serverOf = (state: AddressCheckState, able: readonly string[]) => {
    const shared = new Map([[IP, { hosts, eligible: new Set(able as MemberName[]) }]]);
    const [served] = serversOf(config(IP), SELF, HOST, states(state), shared);
    assert.equal(served?.localIp, OWN);
    return served?.server;
  };
  assert.equal(serverOf('able', ['h1', 'h2', 'h3']), OWN);
  for (const state of ['keeps', 'late', 'unable'] as const)
    assert.equal(serverOf(state, ['h1', 'h3']), '10.0.0.13');
  assert.equal(serverOf('unable', []), OWN);
  assert.equal(serversOf(config(IP), SELF, HOST, states('able'), new Map())[0]?.server, OWN);
  assert.deepEqual(serversOf(config('192.0.2.1' as Ip), SELF, HOST, states('able'), new Map()), []);
});
