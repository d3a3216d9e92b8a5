import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { PlannedVip } from '../../../../../src/daemon/plan/vip-plan.ts';
import {
  type SampleSources,
  sampleClients,
} from '../../../../../src/features/keep-connections/source-filter/io/sample-clients.ts';
import type { Cause } from '../../../../../src/features/keep-connections/source-filter/types.ts';
import type { Nic } from '../../../../../src/iface/host/nic.ts';
import { EMPTY_HOST } from '../../../../../src/iface/host/nic-selection.ts';
import type { IfIndex, KernelRoute } from '../../../../../src/iface/types.ts';
import { hostPrefixOf, type Ip, prefixOf } from '../../../../../src/lib/ip.ts';
import type { Mac } from '../../../../../src/lib/mac.ts';
import { NEVER } from '../../../../../src/lib/time.ts';
import { service } from '../../../ipam/fixtures.ts';

const [LAYER2, ROUTED] = ['10.0.1.200', '203.0.113.1'] as [Ip, Ip];
const [OWN, NEIGHBOUR, REMOTE, POD] = ['10.0.0.11', '10.0.1.50', '192.0.2.1', '10.244.1.2'] as [
  Ip,
  Ip,
  Ip,
  Ip,
];
const WEB = service('web');
/** eth0 has the default route, and eth1 the layer 2 VIP. */
const NICS = [0, 1].map((number): Nic => {
  const subnets = [prefixOf(`10.0.${number}.0` as Ip, 24)];
  return {
    ifIndex: number as IfIndex,
    name: `eth${number}`,
    mac: '02:00:00:00:00:01' as Mac,
    up: true,
    subnets,
  };
});

function routeTo(ip: Ip): KernelRoute {
  const onLink = { [NEIGHBOUR]: 1, [POD]: 9 }[ip];
  const via = { ifIndex: (onLink ?? 0) as IfIndex, gateway: onLink ? undefined : ('10.0.0.1' as Ip) };
  return { family: 'v4', destination: hostPrefixOf(ip), ...via, metric: 0, table: 254, protocol: 0, type: 1 };
}

async function samplesOf(
  vip: Ip,
  clients: readonly Ip[],
  cause: Cause = 'planned',
  more: Partial<SampleSources> = {},
) {
  const kind = vip === LAYER2 ? 'local' : 'virtual';
  const planned: PlannedVip = {
    ip: vip,
    kind,
    placement: 'here',
    reason: undefined,
    route: hostPrefixOf(vip),
    services: [WEB.key],
  };
  const connections = clients.map((client) => ({
    vip,
    port: 443,
    client,
    clientPort: 40_000,
    expiresAt: NEVER,
  }));
  const selected = { v4: new Set(NICS.map(({ ifIndex }) => ifIndex)), v6: new Set<IfIndex>() };
  const samples = await sampleClients([planned], cause, {
    host: () => ({ ...EMPTY_HOST, nics: NICS, selected, ownAddresses: new Map([[OWN, 'eth0']]) }),
    services: () => new Map([[WEB.key, WEB]]),
    routeTo: async (ip) => routeTo(ip),
    ebpfProxy: () => undefined,
    servedFlows: async () => ({ connections, connectionCount: connections.length, udpFlowCount: 0 }),
    ...more,
  });
  return samples.map(({ nic, client, isMadeUp }) => `${nic.name} ${isMadeUp ? 'made up' : client}`).sort();
}

test("a layer 2 VIP is tested on its NIC, with a remote client rather than one in the hosts' subnet", async () => {
  assert.deepEqual(await samplesOf(LAYER2, [REMOTE, NEIGHBOUR]), [`eth1 ${REMOTE}`]);
  assert.deepEqual(await samplesOf(LAYER2, [NEIGHBOUR]), [`eth1 ${NEIGHBOUR}`]);
});

test('a routed VIP is tested on each NIC that leads to a client', async () => {
  assert.deepEqual(await samplesOf(ROUTED, [REMOTE, NEIGHBOUR]), [`eth0 ${REMOTE}`, `eth1 ${NEIGHBOUR}`]);
});

test('the connections of the host and its pods need no test', async () => {
  for (const vip of [LAYER2, ROUTED]) assert.deepEqual(await samplesOf(vip, [OWN, POD]), []);
});

test('a client is made up only if none is known, and packets are being forwarded or conntrack cannot know them', async () => {
  assert.deepEqual(await samplesOf(ROUTED, [], 'in-use'), ['eth0 made up']);
  assert.deepEqual(await samplesOf(LAYER2, [], 'planned', { ebpfProxy: () => 'cilium' }), ['eth1 made up']);
  assert.deepEqual(await samplesOf(LAYER2, [NEIGHBOUR], 'in-use'), [`eth1 ${NEIGHBOUR}`]);
});
