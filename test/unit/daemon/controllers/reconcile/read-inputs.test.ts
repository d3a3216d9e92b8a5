import assert from 'node:assert/strict';
import { test } from 'node:test';
import { readInputs } from '../../../../../src/daemon/controllers/reconcile/read-inputs.ts';
import { CAPABILITY, MIN_CAPABILITY } from '../../../../../src/election/wire/capability.ts';
import { instant } from '../../../../../src/lib/time.ts';
import { buildConfig } from '../../../builders/config.ts';
import { buildElection, type MemberFields } from '../../../builders/election.ts';
import { standInDeps } from '../../support/reconciler-deps.ts';

function outdatedHostAmong(...members: readonly MemberFields[]): string | undefined {
  const { peers } = buildElection({ members });
  const deps = {
    ...standInDeps(buildConfig()),
    peers: () => peers,
    now: () => instant(0),
    scheduler: { wasInterrupted: false },
  };
  return readInputs(deps, { withPendingWrites: () => [] })?.snapshot.outdatedHost;
}

test("readInputs() names a member that does not read MetalLB's sharing key", () => {
  const upgraded = { name: 'h2', meta: { capability: CAPABILITY } };
  assert.equal(outdatedHostAmong(upgraded), undefined);
  assert.equal(outdatedHostAmong(upgraded, { name: 'h3', meta: { capability: MIN_CAPABILITY } }), 'h3');
});
