import assert from 'node:assert/strict';
import { test } from 'node:test';
import { eligibleNodesOf } from '../../../../src/daemon/plan/eligible-nodes.ts';
import { EndpointCounts } from '../../../../src/daemon/state/endpoint-counts.ts';
import { endpointSliceItem } from '../../../../src/kube/objects.ts';
import type { EndpointSlice, Service, ServiceKey } from '../../../../src/kube/types.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { runAllSteps } from '../../../../src/lib/steps.ts';

const KEY = 'default/web' as ServiceKey;
const [V4, V6] = ['192.0.2.10', 'fd00::10'] as [Ip, Ip];
const LABELS = { 'kubernetes.io/service-name': 'web' };

function slice(endpoints: readonly object[], labels: object = LABELS, port = 80): EndpointSlice {
  const metadata = { namespace: 'default', name: 'web', resourceVersion: '1', labels };
  const item = endpointSliceItem({ metadata, addressType: 'IPv4', endpoints, ports: [{ port }] });
  assert.ok(item?.value);
  return item.value;
}

const NODELESS = { addresses: ['198.51.100.7'] };
const PLACEHOLDER = slice([{ addresses: ['192.192.192.192'] }], {}, 9999);

/** The nodes that may have the VIP, or the cause. */
function placed(found: EndpointSlice, ciliumNodes: readonly string[], ip = V4): string {
  const { addresses, unserved } = runAllSteps(
    eligibleNodesOf({
      desired: [{ ip, services: [KEY] }],
      services: new Map([[KEY, { key: KEY, externalTrafficPolicy: 'Local', annotations: {} } as Service]]),
      endpointSlices: new Map([['web', found]]),
      nodes: new Map(),
      ciliumNodes: new Set(ciliumNodes),
      endpointsSynced: true,
      isFresh: true,
      excludeLabelled: false,
      excludeNetworkUnavailable: false,
      unhealthyNodes: new Map(),
      nodesWithHost: () => undefined,
    }),
  );
  const causes = unserved.map(({ lacksNodeName }) => (lacksNodeName ? 'no nodeName' : 'other'));
  return [...(addresses.get(ip)?.nodes ?? ['any']), ...causes].join();
}

test('an endpoint without nodeName counts only where Cilium replaces kube-proxy', () => {
  assert.equal(placed(slice([NODELESS]), ['n1', 'n3']), 'n1,n3');
  assert.equal(placed(slice([NODELESS]), []), 'no nodeName');
  assert.equal(placed(slice([NODELESS, { ...NODELESS, nodeName: 'n2' }]), []), 'n2');
  assert.equal(placed(slice([{ ...NODELESS, conditions: { ready: false } }]), ['n1']), '');
  assert.equal(placed(slice([NODELESS]), ['n1'], V6), '');
});

test("Cilium's placeholder needs no label, and stands for both IP families", () => {
  for (const ip of [V4, V6]) {
    assert.equal(placed(PLACEHOLDER, ['n1'], ip), 'n1');
    assert.equal(placed(PLACEHOLDER, [], ip), 'no nodeName');
  }
  assert.equal(new EndpointCounts('n1').count(new Map([[KEY, PLACEHOLDER]]))(KEY, 'v6')?.anywhere, 1);
  assert.equal(PLACEHOLDER.ready, undefined, 'lbd must never connect to it');
  assert.equal(slice([NODELESS], {}).service, undefined);
});
