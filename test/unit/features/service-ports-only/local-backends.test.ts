import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  localBackends,
  MAX_SERVICE_BACKENDS,
} from '../../../../src/features/service-ports-only/local-backends.ts';
import type { EndpointSlice, NodeName, ServiceKey } from '../../../../src/kube/types.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { runInSlices } from '../../../../src/sys/time-slices.ts';
import { dmzHost } from '../../../support/dmz-host.ts';

function slice(name: string, ip: string, node = 'here', portCount = 1): EndpointSlice {
  return {
    namespace: 'a',
    name,
    service: `a/${name}` as ServiceKey,
    addressType: ip.includes(':') ? 'IPv6' : 'IPv4',
    endpoints: [],
    ready: [{ ip: ip as Ip, node: node as NodeName }],
    ports: Array.from({ length: portCount }, (_, at) => ({ protocol: 'UDP', port: 53 + at })),
  };
}

async function backendsOf(...slices: readonly EndpointSlice[]): Promise<readonly string[]> {
  const addresses = [
    { ip: '203.0.113.2' as Ip, services: ['a/dns', 'a/large'] },
    { ip: '192.168.1.9' as Ip, services: ['a/internal'] },
  ];
  const { host } = dmzHost().observed;
  const backends = await runInSlices(localBackends({ addresses, slices, host, node: 'here' }));
  return backends.map(({ nic, ip, protocol, port }) => `${nic.name} ${ip} ${protocol} ${port}`);
}

test('backends are the local endpoints of Services that have a VIP of their family on a VIP network', async () => {
  const backends = await backendsOf(
    slice('dns', '10.244.1.2'),
    { ...slice('dns', '10.244.2.2', 'other'), pods: ['10.244.1.3' as Ip] },
    slice('dns', 'fd24::2'),
    slice('internal', '10.244.1.4'),
  );
  assert.deepEqual(backends, ['eth1 10.244.1.2 17 53', 'eth1 10.244.1.3 17 53']);
});

test('a Service with too many backends takes none from another', async () => {
  const backends = await backendsOf(
    slice('large', '10.244.1.5', 'here', MAX_SERVICE_BACKENDS + 1),
    slice('dns', '10.244.1.2'),
  );
  assert.deepEqual(backends.slice(MAX_SERVICE_BACKENDS), ['eth1 10.244.1.2 17 53']);
});
