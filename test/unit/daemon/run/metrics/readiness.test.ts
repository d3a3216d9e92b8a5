import assert from 'node:assert/strict';
import { test } from 'node:test';
import { readyzResponse } from '../../../../../src/daemon/run/metrics/metrics-controller.ts';
import { type ReadinessSources, unhealthyReasons } from '../../../../../src/daemon/run/metrics/readiness.ts';
import type { AddressStatus } from '../../../../../src/iface/types.ts';
import { ip } from '../../../cli/support/status-document.ts';

function ready(fields: Partial<ReadinessSources>) {
  const { status, body } = readyzResponse({ hasPlan: true, addresses: [], isolatedSubnets: [], ...fields });
  return [status, body];
}

const address = (text: string, state: AddressStatus['state']) => ({ ip: ip(text), state });

test('GET /readyz is 200 when this host has all the VIPs that it should, even if that is none', () => {
  assert.deepEqual(ready({}), [200, 'ok\n']);
  const addresses = [
    address('192.0.2.10', 'held'),
    address('203.0.113.1', 'elsewhere'),
    address('203.0.113.2', 'unserved'),
    address('192.0.2.11', 'removing'),
  ];
  assert.deepEqual(ready({ addresses }), [200, 'ok\n']);
});

test('GET /readyz is 503 with a line for each reason, and names one VIP per state', () => {
  const addresses = [
    address('192.0.2.10', 'held'),
    address('192.0.2.11', 'conflict'),
    address('192.0.2.12', 'probing'),
    address('192.0.2.13', 'probing'),
    address('192.0.2.14', 'probing'),
  ];
  assert.deepEqual(ready({ addresses, isolatedSubnets: ['192.0.2.0/24'] }), [
    503,
    'this host is isolated on 192.0.2.0/24\n192.0.2.11: conflict\n192.0.2.12: probing (and 2 more)\n',
  ]);
});

test("a VIP that this host has but does not forward makes /readyz 503, and leaves the installer's pod ready", () => {
  const addresses = [address('192.0.2.10', 'held'), address('203.0.113.1', 'elsewhere')];
  const sources = { hasPlan: true, addresses, isolatedSubnets: [], failsHere: () => true };
  assert.deepEqual(ready(sources), [503, '192.0.2.10: not forwarded\n']);
  assert.deepEqual(unhealthyReasons(sources), []);
});

test('GET /readyz is 503 until lbd knows which VIPs this host should have', () => {
  const [status, body] = ready({ hasPlan: false });
  assert.equal(status, 503);
  assert.match(String(body), /API server to list the Services/);
});

test("a VIP that something else uses does not make the installer's pod unready, but a failed one does", () => {
  const addresses = [
    address('192.0.2.10', 'conflict'),
    address('192.0.2.11', 'foreign'),
    address('192.0.2.12', 'failed'),
  ];
  assert.deepEqual(unhealthyReasons({ hasPlan: true, addresses, isolatedSubnets: [] }), [
    '192.0.2.12: failed',
  ]);
});
