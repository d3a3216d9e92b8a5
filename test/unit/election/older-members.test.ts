import assert from 'node:assert/strict';
import { test } from 'node:test';
import { OlderMembers } from '../../../src/election/older-members.ts';
import type { Member, MemberName } from '../../../src/election/types.ts';
import { instant } from '../../../src/lib/time.ts';
import { metaWith } from '../../support/gossip-meta.ts';

/** Returns a function that sets or removes a member, and returns the lowest capability. */
function cluster(formerCount: number) {
  const older = new OlderMembers(formerCount);
  const members = new Map<MemberName, Member>();
  return (text: string, capability: number | undefined, state: Member['state'] = 'alive') => {
    const name = text as MemberName;
    if (capability === undefined) members.delete(name);
    else
      members.set(name, { name, state, incarnation: 1, since: instant(0), meta: metaWith({ capability }) });
    older.membersChanged(members, [name]);
    return older.lowestCapability;
  };
}

test('a host expects the previous version until it has met as many hosts as it knew before, and at least one', () => {
  const [restarted, installed] = [cluster(3), cluster(1)];
  assert.deepEqual([restarted('self', 2), restarted('h2', 2), restarted('h3', 2)], [1, 1, 2]);
  assert.deepEqual([installed('self', 2), installed('h2', 3)], [1, 2]);
});

test('an older member counts until it is upgraded or forgotten, even while it is down', () => {
  const set = cluster(1);
  set('self', 2);
  assert.deepEqual([set('h2', 1), set('h3', 0), set('h3', 0, 'dead'), set('h3', undefined)], [1, 0, 0, 1]);
  assert.deepEqual([set('h2', 1, 'left'), set('h2', 2)], [1, 2]);
});
