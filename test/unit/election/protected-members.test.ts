import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { MemberName } from '../../../src/election/types.ts';
import { after, instant } from '../../../src/lib/time.ts';
import { oneElection } from '../../support/one-election.ts';
import { metaOf } from './ownership-cluster.ts';

const HOUR_MS = 3_600_000;

test('a host forgets a member that has been dead for a day, unless it still forwards packets to it', () => {
  const needed = new Set<string>(['h1']);
  const election = oneElection({
    meta: metaOf(0),
    now: instant(0),
    isForwardedTo: (name) => needed.has(name),
  });
  const members = [1, 2].map((index) => {
    const rest = { incarnation: 1, state: 'dead', by: undefined, failure: undefined } as const;
    return { kind: 'member', name: `h${index}` as MemberName, meta: metaOf(index), ...rest } as const;
  });
  const message = {
    kind: 'state',
    from: 'h3' as MemberName,
    wantsReply: false,
    members,
    claims: [],
  } as const;
  const arrival = { from: metaOf(3).endpoint, segment: undefined, connectionId: undefined };
  election.step({ kind: 'message', message, ...arrival }, instant(0));
  const knownAfter = (hours: number): readonly string[] => {
    // A host pings dead members in turn, and sees then how long they have been dead.
    for (let count = 0; count < 3; count++)
      election.step({ kind: 'time-passed' }, after(instant(0), hours * HOUR_MS + count * 10_000));
    return [...election.swim.members().keys()];
  };
  assert.deepEqual(knownAfter(23), ['h0', 'h1', 'h2']);
  assert.deepEqual(knownAfter(25), ['h0', 'h1']);
  assert.deepEqual(knownAfter(72), ['h0', 'h1']);
  needed.clear();
  assert.deepEqual(knownAfter(73), ['h0']);
});
