import assert from 'node:assert/strict';
import {
  type EndpointsByFamily,
  endpointsByFamily,
} from '../../../../../src/daemon/evidence/forwarding-test/proxied-endpoints.ts';
import { endpointSliceItem, serviceItem } from '../../../../../src/kube/objects.ts';

export const [V4, V6] = ['192.0.2.200', '2001:db8::200'];

export type Slices = Readonly<Record<string, readonly string[]>>;
export type Frontends = { readonly ports?: readonly object[]; readonly ingress?: readonly object[] };

/** Services that share `V4` and `V6`. Each list of pods is one EndpointSlice, of IPv4 unless its name ends in 6. */
export function endpointsOf(
  slices: Slices,
  { ports = [{ port: 80 }], ingress = [{ ip: V4 }, { ip: V6 }] }: Frontends = {},
): EndpointsByFamily {
  const proxied = Object.entries(slices).map(([name, pods]) => {
    const [serviceName] = name.split('-');
    const service = serviceItem({
      metadata: { namespace: 'default', name: serviceName },
      spec: { type: 'LoadBalancer', ports },
      status: { loadBalancer: { ingress } },
    });
    const slice = endpointSliceItem({
      metadata: { namespace: 'default', name, labels: { 'kubernetes.io/service-name': serviceName } },
      addressType: name.endsWith('6') ? 'IPv6' : 'IPv4',
      ports: [{ port: 8080 }],
      endpoints: pods.map((ip) => ({ addresses: [ip] })),
    });
    return { service: service?.value, slice: slice?.value ?? assert.fail(), onlyOn: undefined };
  });
  return endpointsByFamily(proxied);
}
