import assert from 'node:assert/strict';
import { test } from 'node:test';
import { affinityWarning } from '../../../../src/daemon/status/affinity.ts';
import type { MemberView } from '../../../../src/election/explain.ts';
import type { Ip } from '../../../../src/lib/ip.ts';

function warns(kind: 'virtual' | 'local', roles: readonly MemberView['role'][], isSticky = true): boolean {
  const sources = { ownStatusOf: () => ({ kind }), membersOf: () => roles.map((role) => ({ role })) };
  return affinityWarning(isSticky ? { isSticky } : {}, ['203.0.113.1' as Ip], sources) !== undefined;
}

test('affinityWarning() warns only of a sticky Service whose routed VIP several nodes may serve', () => {
  assert.ok(warns('virtual', ['owner', 'owner']));
  assert.ok(warns('virtual', []), 'without gossip');
  assert.ok(!warns('virtual', ['owner', 'ineligible']));
  assert.ok(!warns('virtual', ['owner', 'owner'], false));
  assert.ok(!warns('local', []));
});
