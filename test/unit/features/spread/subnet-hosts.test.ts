import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Member, MemberName } from '../../../../src/election/types.ts';
import { type SpreadState, spreadFacts } from '../../../../src/features/spread/facts.ts';
import { SearchRoles } from '../../../../src/features/spread/search-roles.ts';
import { SubnetHosts } from '../../../../src/features/spread/subnet-hosts.ts';
import { instant } from '../../../../src/lib/time.ts';
import { gossiped } from '../../../support/gossip-meta.ts';
import { buildElection } from '../../builders/election.ts';
import { metaOf, nameOf, SUBNET } from '../../election/ownership-cluster.ts';

const TERMS = { settings: 'true', needsNode: true };
const [FORMER, STANDBY, OTHER] = [0, 1, 2].map(nameOf) as [MemberName, MemberName, MemberName];
const TRIED = { verifiedOwners: [FORMER] };

/** Why hosts get no share from the new owner, given the test results that it and the other host gossip. */
function obstacles(
  standby: Partial<SpreadState>,
  other: Partial<SpreadState>,
  former: Member['state'] = 'alive',
) {
  const members = [{ verifiedOwners: [STANDBY] }, standby, other].map((told, index): [MemberName, Member] => {
    const spread: SpreadState = {
      settings: [TERMS.settings],
      isNode: true,
      search: 'passes-on',
      verifiedOwners: [],
      blockedOwners: [],
      ownsForNodes: false,
      silentNodes: [],
      ...told,
    };
    const meta = metaOf(index, { facts: gossiped(spreadFacts(spread)) });
    const [name, state] = [nameOf(index), index === 0 ? former : 'alive'] as const;
    return [name, { name, meta, state, incarnation: 1, since: instant(0) }];
  });
  const election = buildElection({ name: STANDBY, members: new Map(members).values() });
  return Object.fromEntries(
    new SubnetHosts(election.peers, () => false, instant(0), new SearchRoles()).blockers(
      SUBNET,
      STANDBY,
      TERMS,
    ),
  );
}

test('a new owner gives shares at once to the same hosts as the previous owner, dead or alive', () => {
  assert.deepEqual(obstacles(TRIED, TRIED), {});
  assert.deepEqual(obstacles(TRIED, TRIED, 'dead'), {});
});

test("a test with the previous owner counts only if the new owner's passed too, and until a test with the new owner fails", () => {
  assert.deepEqual(obstacles({}, TRIED), { [OTHER]: 'untried' });
  assert.deepEqual(obstacles(TRIED, {}), { [OTHER]: 'untried' });
  assert.deepEqual(obstacles(TRIED, { ...TRIED, blockedOwners: [STANDBY] }), { [OTHER]: 'blocked' });
});

test('a failed test is not blamed on the network if the kernel of either host rejects the rules', () => {
  const failed = { blockedOwners: [STANDBY] };
  assert.deepEqual(obstacles({}, { ...failed, hasFailed: true }), { [OTHER]: 'rejected' });
  assert.deepEqual(obstacles({ hasFailed: true }, failed), { [OTHER]: 'rejected' });
});
