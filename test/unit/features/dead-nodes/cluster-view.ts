import assert from 'node:assert/strict';
import { endpointSliceItem, serviceItem } from '../../../../src/kube/objects.ts';
import type { Ip } from '../../../../src/lib/ip.ts';

export const VIP = '192.0.2.1' as Ip;

/** A Service as lbd reads it from the API server, with TCP port 80. */
export function service(name: string, spec = {}, ingress: readonly object[] = [{ ip: VIP }], labels = {}) {
  const raw = {
    metadata: { namespace: 'default', name, resourceVersion: '1', labels },
    spec: { type: 'LoadBalancer', ports: [{ port: 80 }], ...spec },
    status: { loadBalancer: { ingress } },
  };
  return serviceItem(raw)?.value ?? assert.fail();
}

/** `pods`: the node of each address. On the node `unready`, pods are not ready. */
export function slice(
  name: string,
  pods: Record<string, string>,
  ports: readonly object[] = [{ port: 8080 }],
) {
  const raw = {
    metadata: {
      namespace: 'default',
      name,
      resourceVersion: '1',
      labels: { 'kubernetes.io/service-name': name },
    },
    addressType: Object.keys(pods)[0]?.includes(':') ? 'IPv6' : 'IPv4',
    ports,
    endpoints: Object.entries(pods).map(([ip, nodeName]) => ({
      addresses: [ip],
      nodeName,
      conditions: { ready: nodeName !== 'unready' },
    })),
  };
  return endpointSliceItem(raw)?.value ?? assert.fail();
}

export const PODS = { '10.1.0.1': 'alive', '10.1.0.2': 'dead', '10.1.0.3': 'unready' };
