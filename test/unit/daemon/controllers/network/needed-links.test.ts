import assert from 'node:assert/strict';
import { test } from 'node:test';
import { parseConfig } from '../../../../../src/config/parse.ts';
import type { Config } from '../../../../../src/config/types.ts';
import { NeededLinks } from '../../../../../src/daemon/controllers/network/needed-links.ts';
import type { Nic } from '../../../../../src/iface/host/nic.ts';
import type { IfIndex, Link } from '../../../../../src/iface/types.ts';
import type { Mac } from '../../../../../src/lib/mac.ts';

const MAC = '02:00:00:00:00:01' as Mac;
const POOL = '[[pool]]\nname = "a"\naddresses = ["192.0.2.0/28"]\n';
const BRIDGE: Nic = { ifIndex: 1 as IfIndex, name: 'br0', mac: MAC, up: true, subnets: [] };

function veth(name: string, changes: Partial<Link> = {}): Link {
  return {
    index: 9 as IfIndex,
    name,
    flags: 0,
    type: 1,
    mac: MAC,
    master: undefined,
    kind: 'veth',
    ...changes,
  };
}

function configOf(toml: string): Config {
  const parsed = parseConfig(toml, 'lbd.toml', { hostName: 'h1' });
  return parsed.ok ? parsed.value.config : assert.fail(JSON.stringify(parsed.error));
}

function neededLinks(config: () => Config): NeededLinks {
  return new NeededLinks({ config, chosenNames: () => ['chosen0'], nicsInUse: () => [BRIDGE] });
}

for (const toml of [
  '[local]\ninterfaces = ["up*"]',
  '[local]\ninterfaces = ["alias"]',
  `${POOL}interfaces = ["up0"]`,
  `${POOL}[pool.node_interfaces]\nh1 = ["up0"]`,
  '[[interface]]\nname = "up0"\nsource_routing = true',
  '[bgp]\nasn = 64512\n[[bgp.peer]]\nasn = 64513\ninterface = "up*"',
]) {
  test(`a link is needed once a reload names it: ${toml.replaceAll('\n', ' ')}`, () => {
    let config = configOf('');
    const needed = neededLinks(() => config);
    const link = veth('up0', { altNames: ['alias'] });
    assert.ok(!needed.has(link));
    config = configOf(toml);
    assert.ok(needed.has(link));
    assert.ok(!needed.has(veth('cali0123456789a')));
  });
}

test('former NICs, the ports of a NIC, and the links that identify a CNI are needed', () => {
  const config = configOf('');
  const needed = neededLinks(() => config);
  needed.previousNics = new Set(['former0']);
  for (const name of ['chosen0', 'former0', 'cilium_host', 'bpfin.cali'])
    assert.ok(needed.has(veth(name)), name);
  assert.ok(needed.has(veth('port0', { master: BRIDGE.ifIndex })));
  assert.ok(!needed.has(veth('port0', { master: 2 as IfIndex })), 'a port of the bridge of a CNI');
});
