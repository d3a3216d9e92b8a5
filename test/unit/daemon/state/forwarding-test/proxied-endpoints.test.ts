import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { ProxiedEndpoints } from '../../../../../src/daemon/state/forwarding-test/proxied-endpoints.ts';
import { endpointSliceItem, serviceItem } from '../../../../../src/kube/objects.ts';

const [V4, V6] = ['192.0.2.200', '2001:db8::200'];

/** Services that share `V4` and `V6`. Each list of pods is one EndpointSlice, of IPv4 unless its name ends in 6. */
function endpointsOf(slices: Readonly<Record<string, readonly string[]>>): ProxiedEndpoints {
  const proxied = Object.entries(slices).map(([name, pods]) => {
    const [serviceName] = name.split('-');
    const service = serviceItem({
      metadata: { namespace: 'default', name: serviceName },
      spec: { type: 'LoadBalancer', ports: [{ port: 80 }] },
      status: { loadBalancer: { ingress: [{ ip: V4 }, { ip: V6 }] } },
    });
    const slice = endpointSliceItem({
      metadata: { namespace: 'default', name, labels: { 'kubernetes.io/service-name': serviceName } },
      addressType: name.endsWith('6') ? 'IPv6' : 'IPv4',
      ports: [{ port: 8080 }],
      endpoints: pods.map((ip) => ({ addresses: [ip] })),
    });
    return { service: service?.value, slice: slice?.value ?? assert.fail(), onlyOn: undefined };
  });
  return new ProxiedEndpoints(proxied);
}

describe('vipsWithoutEndpoints()', () => {
  const BEFORE = { 'solo-4': ['10.244.1.1'], 'solo-6': ['fd00::1'], 'web-4': ['10.244.1.2'] };
  const cases = [
    ['nothing while all Services have pods', {}, []],
    ['only the VIP of the IP family without pods', { 'solo-6': [] }, [V6]],
    ['nothing if another slice of the Service has a pod', { 'solo-4': [], 'solo-b': ['10.244.1.1'] }, []],
    ['a VIP that is shared with a Service whose rules still work', { 'solo-4': [] }, [V4]],
    [
      'no VIP that is shared with a Service whose rules are outdated',
      { 'solo-4': [], 'web-4': ['10.244.2.2'] },
      [],
    ],
  ] as const;
  for (const [what, change, expected] of cases)
    test(`lists ${what}`, () => {
      const now = endpointsOf({ ...BEFORE, ...change });
      assert.deepEqual(now.vipsWithoutEndpoints(endpointsOf(BEFORE)), expected);
    });

  test('takes the rules of each Service with pods for outdated if the earlier endpoints are not known', () => {
    const now = endpointsOf({ ...BEFORE, 'solo-4': [], 'solo-6': [] });
    assert.deepEqual(now.vipsWithoutEndpoints(undefined), [V6]);
  });
});
