import assert from 'node:assert/strict';
import { test } from 'node:test';
import { DEAD_RETENTION_MS } from '../../../../src/election/membership/member-table.ts';
import { Swim } from '../../../../src/election/membership/swim.ts';
import { PROFILES } from '../../../../src/election/settings.ts';
import type { Member, MemberName, MemberState } from '../../../../src/election/types.ts';
import { seededRandom } from '../../../../src/lib/prng.ts';
import { instant } from '../../../../src/lib/time.ts';
import { metaWith } from '../../../support/gossip-meta.ts';

const [START, SETTLED] = [instant(0), instant(PROFILES.lan.settleMs)];

function saved(name: string, state: MemberState, ageMs = 0): Member {
  return { name: name as MemberName, incarnation: 5, state, meta: metaWith(), since: instant(-ageMs) };
}

function start(name: string, ...savedMembers: Member[]): Swim {
  const common = { settings: PROFILES.lan, random: seededRandom(1), out: [], now: START };
  const swim = new Swim({ ...common, ...saved(name, 'alive'), savedMembers });
  swim.restoreMembers(START);
  return swim;
}

function statesOf(swim: Swim): string {
  return Array.from(swim.members().values(), ({ name, state }) => `${name} ${state}`).join(', ');
}

test('dead members are restored at once, others after the startup hold-down, and long dead ones never', () => {
  const swim = start(
    'a',
    saved('b', 'dead'),
    saved('c', 'alive', DEAD_RETENTION_MS),
    saved('d', 'left'),
    saved('e', 'dead', DEAD_RETENTION_MS),
  );
  assert.equal(statesOf(swim), 'a alive, b dead');
  assert.deepEqual(
    swim.membersToSave().map(({ name }) => name),
    ['b', 'c', 'd'],
  );
  swim.restoreMembers(SETTLED);
  assert.equal(statesOf(swim), 'a alive, b dead, c dead, d left');
});

test('a restored record casts no suspicion on a live member, and gossip replaces it', () => {
  const [restarted, peer] = [start('a', saved('c', 'alive')), start('b')];
  peer.merge(start('c').state(START), START);
  restarted.restoreMembers(SETTLED);
  peer.merge(restarted.state(SETTLED), SETTLED);
  restarted.merge(peer.state(SETTLED), SETTLED);
  for (const swim of [restarted, peer]) assert.equal(swim.member('c' as MemberName)?.state, 'alive');
});
