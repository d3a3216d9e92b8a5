import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type HostRole, isUrgentChange } from '../../../../src/daemon/plan/urgent-services.ts';
import { service } from '../../ipam/fixtures.ts';

const NEW = service('web');
const WITH_ADDRESS = service('web', { status: ['192.0.2.10'] });

/** A host that is not the allocator and may take, and probe for, only `taken`. */
function host(taken: string, role: Partial<HostRole> = {}): HostRole {
  const isTaken = (ip: string) => ip === taken;
  return { isAllocator: false, mayTake: isTaken, mayProbe: isTaken, ...role };
}

test('isUrgentChange() is true only on the allocator when a Service is new', () => {
  const change = { before: undefined, after: NEW };
  assert.equal(isUrgentChange(change, host('192.0.2.10', { isAllocator: true })), true);
  assert.equal(isUrgentChange(change, host('192.0.2.10')), false);
});

test('isUrgentChange() is true on the host that may take a new address, also when another host wrote it', () => {
  const change = { before: NEW, after: WITH_ADDRESS };
  assert.equal(isUrgentChange(change, host('192.0.2.10')), true);
  assert.equal(isUrgentChange(change, host('192.0.2.11', { isAllocator: true })), false);
});

test('isUrgentChange() is true on every host for a new address with externalTrafficPolicy Local: any host may have its endpoints', () => {
  const after = service('web', { status: ['192.0.2.10'], externalTrafficPolicy: 'Local' });
  assert.equal(isUrgentChange({ before: NEW, after }, host('192.0.2.11')), true);
});

test('isUrgentChange() is true on the host that may have to probe for the address that a Service requests', () => {
  const after = service('web', { annotations: { 'lbd.io/addresses': '192.0.2.10' } });
  assert.equal(isUrgentChange({ before: undefined, after }, host('192.0.2.10')), true);
  assert.equal(isUrgentChange({ before: undefined, after }, host('192.0.2.11')), false);
});

test('isUrgentChange() is true on every host for each change of a Service that has or had an address', () => {
  for (const after of [undefined, NEW, service('web', { status: ['192.0.2.10'], deleting: true })])
    assert.equal(isUrgentChange({ before: WITH_ADDRESS, after }, host('192.0.2.11')), true);
});

test('isUrgentChange() is false everywhere for a new Service that another load balancer serves', () => {
  const after = service('web', {
    loadBalancerClass: 'example.com/other',
    annotations: { 'lbd.io/addresses': '192.0.2.10' },
  });
  for (const isAllocator of [true, false])
    assert.equal(isUrgentChange({ before: undefined, after }, host('192.0.2.10', { isAllocator })), false);
});
