/** The entry points through which the comparisons run lbd, from today's sources and from those of another commit. */

import assert from 'node:assert/strict';
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import type { membersOfRoutedVip } from '../../../../src/daemon/status/routed-members.ts';
import type { explainNoEligibleHost, viewAddress } from '../../../../src/election/explain.ts';
import type { Eligibility } from '../../../../src/election/ownership/eligibility.ts';
import type { Ownership } from '../../../../src/election/ownership/ownership.ts';
import { releasedTree } from '../../../support/released.ts';
import type { ForwardingVersion } from '../../daemon/evidence/forwarding-test/forwarding-cluster.ts';
import type { Version as RoutedVersion } from '../../daemon/plan/small-routed-clusters.ts';
import { withNodeSets } from './node-sets.ts';

export type Version = RoutedVersion &
  ForwardingVersion & {
    readonly Ownership: typeof Ownership;
    readonly Eligibility: typeof Eligibility;
    readonly viewAddress: typeof viewAddress;
    readonly explainNoEligibleHost: typeof explainNoEligibleHost;
    readonly membersOfRoutedVip: typeof membersOfRoutedVip;
  };

/** The file in `src/` that exports each entry point: today's, and then the last release's if it has moved since. */
const PATHS: Readonly<Record<keyof Version, readonly string[]>> = {
  Ownership: ['election/ownership/ownership.ts'],
  Eligibility: ['election/ownership/eligibility.ts'],
  viewAddress: ['election/explain.ts'],
  explainNoEligibleHost: ['election/explain.ts'],
  planVips: ['daemon/plan/vip-plan.ts'],
  DelayedWithdrawals: ['daemon/state/delayed-withdrawals.ts'],
  membersOfRoutedVip: ['daemon/status/routed-members.ts'],
  ForwardingWatch: ['daemon/evidence/forwarding-test/forwarding-watch.ts'],
  findTargets: ['daemon/evidence/forwarding-test/probe-targets.ts'],
  SAVED_FORWARDING: ['daemon/evidence/forwarding-test/saved-forwarding.ts'],
};

export const loadToday = (): Promise<Version> => load(join(import.meta.dirname, '../../../..'));

/** The last release by default. */
export const loadCommit = (commit?: string): Promise<Version> => load(releasedTree(commit));

async function load(tree: string): Promise<Version> {
  const entries = Object.entries(PATHS).map(async ([name, paths]) => {
    const file = paths.map((path) => join(tree, 'src', path)).find(existsSync);
    return [name, (file && (await import(file))[name]) ?? assert.fail(`${tree} has no ${name} in ${paths}`)];
  });
  const version: Version = Object.fromEntries(await Promise.all(entries));
  return existsSync(join(tree, 'src/placement/node-rules.ts')) ? version : withNodeSets(version);
}
