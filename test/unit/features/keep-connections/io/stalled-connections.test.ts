import assert from 'node:assert/strict';
import { test } from 'node:test';
import { failingFamilies } from '../../../../../src/features/keep-connections/io/stalled-connections.ts';
import type { Facts } from '../../../../../src/placement/facts/facts.ts';
import { buildElection, type MemberFields } from '../../../builders/election.ts';

function familiesOf(facts: Facts, other: Omit<MemberFields, 'name'> = {}) {
  const members = [
    { name: 'h1', meta: { facts } },
    { name: 'h2', ...other },
  ];
  return failingFamilies(buildElection({ members }).peers);
}

test('a host watches for stalled connections only in the IP families in which it is failing', () => {
  for (const fault of ['no-pods', 'no-proxy', 'no-ip-forwarding'] as const)
    assert.deepEqual(familiesOf({ forwardingV4: 'proven', forwardingV6: fault }), ['v6']);
  assert.deepEqual(familiesOf({ forwardingV4: 'proven', failsProbesV4: true }), ['v4']);
  for (const state of [undefined, 'proven', 'had-no-pods', 'had-no-proxy'] as const)
    assert.deepEqual(familiesOf({ forwardingV4: state }), []);
});

test('a failing host resets nothing if no other host could serve a new connection', () => {
  const facts = { forwardingV4: 'no-pods' } as const;
  for (const other of [
    { meta: { facts } },
    { meta: { facts: { isNonNode: true } } },
    { state: 'dead' },
  ] as const)
    assert.deepEqual(familiesOf(facts, other), []);
});

test('a host that fails only probes does not keep a failing host from resetting, unless both fail the probes', () => {
  const other = { meta: { facts: { failsProbesV4: true } } } as const;
  assert.deepEqual(familiesOf({ forwardingV4: 'no-pods' }, other), ['v4']);
  assert.deepEqual(familiesOf({ failsProbesV4: true }, other), []);
});
