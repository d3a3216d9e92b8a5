import assert from 'node:assert/strict';
import { test } from 'node:test';
import { PROFILES } from '../../../src/election/settings.ts';
import type { MemberFailure } from '../../../src/election/types.ts';
import { instant, NEVER } from '../../../src/lib/time.ts';
import { buildElection, learn, type MemberFields, segmentAt } from '../builders/election.ts';

const failed = (why: MemberFailure['why']) => ({ why, lastSeenAt: instant(0), lifetimeEndsAt: NEVER });
const namesOf = (peers: readonly { readonly name: string }[]) => peers.map(({ name }) => name);

const CASES: readonly (readonly [Omit<MemberFields, 'name'>, string, boolean])[] = [
  [{ state: 'alive' }, 'runs', false],
  [{ state: 'suspect' }, 'runs', false],
  [{ failure: failed('silent') }, 'silent', false],
  [{ failure: failed('isolated') }, 'silent', false],
  [{ failure: failed('restarting') }, 'ended', false],
  [{ failure: failed('process-gone') }, 'ended', false],
  [{ state: 'dead' }, 'silent', true],
  [{ state: 'dead', failure: failed('process-gone') }, 'ended', true],
  [{ state: 'left' }, 'ended', true],
];

for (const [fields, liveness, isConfirmedDown] of CASES)
  test(`a member that is ${fields.state ?? 'suspect'} with the report ${fields.failure?.why ?? 'none'} has the liveness ${liveness}`, () => {
    const { peers } = buildElection({ members: [{ name: 'h2', ...fields }] });
    const peer = peers.get('h2');
    assert.deepEqual([peer?.liveness, peer?.isConfirmedDown], [liveness, isConfirmedDown]);
    assert.deepEqual(namesOf(peers.all), ['h1', 'h2']);
    assert.deepEqual(namesOf(peers.others), ['h2']);
    assert.deepEqual(namesOf(peers.running), liveness === 'runs' ? ['h1', 'h2'] : ['h1']);
    assert.equal(peers.failureOf('h2')?.why, fields.failure?.why);
  });

test('a host gossips at an address only while its lbd runs and it is not isolated there', () => {
  const meta = { segments: [segmentAt('10.0.0.2')], isolatedSegments: [segmentAt('10.0.1.2')] };
  const election = buildElection({ members: [{ name: 'h2', meta }] });
  const addresses = () => election.peers.get('h2')?.addresses.map(({ ip, isGossiping }) => [ip, isGossiping]);
  assert.deepEqual(addresses(), [
    ['10.0.0.2', true],
    ['10.0.1.2', false],
  ]);
  learn(election, { members: [{ name: 'h2', meta, failure: failed('silent') }] });
  assert.deepEqual(addresses(), [
    ['10.0.0.2', false],
    ['10.0.1.2', false],
  ]);
});

test('the hosts are known once the wait after startup is over', () => {
  const { peers, ownership } = buildElection({ members: [{ name: 'h2' }], isStartupOver: false });
  assert.equal(peers.areKnown, false);
  ownership.advance(instant(PROFILES.lan.settleMs));
  assert.equal(peers.areKnown, true);
});

test('hosts and lists stay the same objects until they change', () => {
  const election = buildElection({ members: [{ name: 'h2' }, { name: 'h3', state: 'dead' }] });
  const { peers } = election;
  const { all, others, running } = peers;
  assert.equal(peers.all, all);
  assert.equal(peers.get('h2'), all[1]);
  learn(election, { members: [{ name: 'h1', meta: { weight: 7 } }] });
  assert.equal(peers.others, others);
  assert.notEqual(peers.running, running);
  assert.deepEqual([peers.all[0]?.meta.weight, peers.all[1] === all[1]], [7, true]);
});

test('a failure report about a suspect changes its liveness, although its record stays', () => {
  const { peers, swim } = buildElection({ members: [{ name: 'h2', state: 'suspect' }] });
  const [, suspect] = peers.running;
  assert.ok(suspect);
  const record = swim.member(suspect.name);
  swim.applyFailureReport(suspect.name, suspect.incarnation, failed('silent'), swim.self.name, instant(0));
  assert.equal(swim.member(suspect.name), record);
  assert.deepEqual([peers.get('h2')?.liveness, namesOf(peers.running)], ['silent', ['h1']]);
});
