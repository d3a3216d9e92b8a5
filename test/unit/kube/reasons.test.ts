import assert from 'node:assert/strict';
import { test } from 'node:test';
import { CONDITION_REASONS, EVENT_REASONS, REFUSAL_REASONS } from '../../../src/kube/reasons.ts';

/** Released reasons, on which users' alerts and scripts may depend. */
const RELEASED = {
  Service: `Allocated Released Announced OwnershipChanged LeftAlone AllocationFailed AnnotationIgnored StatusOverwritten DeletionBlocked
    NoEligibleHost NotAnnounced AddressConflict AddressLost AddressRepaired FewPorts`,
  ConfigMap: 'ConfigurationTaken ConfigurationRefused ConfigurationRolledBack',
  Node: 'AddressConflict',
  'lbd.io/Allocated': 'Allocated TakenOver HostAddress HostPart',
  'lbd.io/Announced': 'Announced NoHost NoEndpoint',
  'lbd.io/Egress': 'ServiceAddress OtherAddress ManyServices',
  refusals: `PoolExhausted NoPool UnknownPool PoolNotPermitted NamespaceUnknown QuotaReached FamilyUnavailable AddressInvalid AddressUnusable
    AddressNotInPool AddressWithheld AddressTaken AddressConflict AddressOfHost AnnotationMisspelt AnnotationIgnored`,
};

test('released reasons keep their names', () => {
  const tables = { ...EVENT_REASONS, ...CONDITION_REASONS, refusals: { REFUSAL_REASONS } };
  for (const [name, groups] of Object.entries(tables)) {
    const current = new Set(Object.values(groups).flatMap((meanings) => Object.keys(meanings)));
    const released = new Set(RELEASED[name as keyof typeof RELEASED].split(/\s+/));
    assert.deepEqual([...released.difference(current)], [], name);
  }
});
