import assert from 'node:assert/strict';
import { test } from 'node:test';
import { wantedRecords } from '../../../../src/ipam/external/wanted.ts';
import type { Allocation } from '../../../../src/ipam/types.ts';
import { serviceItem } from '../../../../src/kube/objects.ts';
import type { Ip } from '../../../../src/lib/ip.ts';

const CURRENT = 'external-dns.kubernetes.io/hostname';
const FORMER = 'external-dns.alpha.kubernetes.io/hostname';

/** The DNS name that lbd records for a Service as the API server sends it. */
function recorded(annotations: Readonly<Record<string, string>>): string | undefined {
  const service = serviceItem({
    metadata: { namespace: 'shop', name: 'web', uid: 'u', resourceVersion: '1', annotations },
    spec: { type: 'LoadBalancer' },
  })?.value;
  assert.ok(service);
  const ip = '192.0.2.1' as Ip;
  const allocations: readonly Allocation[] = [
    { kind: 'settled', service: service.key, addresses: [ip], foreign: [], unmet: undefined, explain: '' },
  ];
  const services = new Map([[service.key, service]]);
  const input = { ipamName: 'netbox', pools: [], allocations, services, isFree: () => true };
  return wantedRecords(input).get(ip)?.hostName;
}

test('the DNS name of a record comes from either prefix of external-dns, the current one first', () => {
  assert.equal(recorded({ [CURRENT]: 'New.example., other.example' }), 'new.example');
  assert.equal(recorded({ [FORMER]: 'old.example' }), 'old.example');
  assert.equal(recorded({ [FORMER]: 'old.example', [CURRENT]: 'new.example' }), 'new.example');
  assert.equal(recorded({ [FORMER]: 'old.example', [CURRENT]: '' }), 'old.example');
  assert.equal(recorded({}), undefined);
});
