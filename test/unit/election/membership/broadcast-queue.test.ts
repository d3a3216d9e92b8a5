import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  BroadcastQueue,
  MAX_QUEUED_CLAIMS,
  MAX_QUEUED_MEMBERS,
} from '../../../../src/election/membership/broadcast-queue.ts';
import type { MemberName } from '../../../../src/election/types.ts';
import { updateBytes } from '../../../../src/election/wire/codec-updates.ts';
import type { ClaimUpdate, MemberUpdate } from '../../../../src/election/wire/message.ts';
import { type Ip, ipFromNumber } from '../../../../src/lib/ip.ts';
import { instant } from '../../../../src/lib/time.ts';
import { metaAt } from '../swim-network.ts';

const T0 = instant(5_000);
const ENDPOINT = { ip: '10.0.0.1' as Ip, port: 7946 };

function member(name: string, incarnation = 1, by?: string): MemberUpdate {
  const state = by === undefined ? 'alive' : 'suspect';
  const meta = by === undefined ? metaAt(ENDPOINT) : undefined;
  const names = { name: name as MemberName, by: by as MemberName | undefined };
  return { kind: 'member', incarnation, state, meta, failure: undefined, ...names };
}

function claim(number: number): ClaimUpdate {
  return { kind: 'claim', ip: ipFromNumber('v4', BigInt(number)), owner: 'a' as MemberName, epoch: 1 };
}

test('take() returns each update as often as the limit allows, the least sent first', () => {
  const queue = new BroadcastQueue();
  queue.putMember(member('old'), undefined);
  assert.equal(queue.take(1_200, 1, 3, T0).length, 1);
  queue.putMember(member('new'), undefined);
  const names = () =>
    queue.take(1_200, 1, 3, T0).map((update) => (update.kind === 'member' ? update.name : ''));
  assert.deepEqual(names(), ['new', 'old']);
  assert.deepEqual(names(), ['new', 'old']);
  assert.deepEqual(names(), ['new']);
  assert.deepEqual(names(), []);
  assert.equal(queue.size, 0);
});

test('a newer update replaces the older one and is sent as often as a new one', () => {
  const queue = new BroadcastQueue();
  queue.putMember(member('a', 1), undefined);
  queue.take(1_200, 2, 3, T0);
  queue.putMember(member('a', 2), undefined);
  assert.equal(queue.size, 1);
  for (let count = 0; count < 3; count++) {
    const [update] = queue.take(1_200, 1, 3, T0);
    assert.equal(update?.kind === 'member' ? update.incarnation : undefined, 2);
  }
  assert.equal(queue.size, 0);
});

test('take() fills a packet and never overfills it', () => {
  const queue = new BroadcastQueue();
  for (let index = 0; index < 50; index++) {
    queue.putMember(member(`member-${index}`), undefined);
    queue.putClaim(claim(index));
  }
  const seen = new Set<string>();
  for (let packet = 0; packet < 10; packet++) {
    const updates = queue.take(1_200, 1, 1, T0);
    const bytes = updates.reduce((sum, update) => sum + updateBytes(update), 0);
    assert.ok(bytes <= 1_200, `${bytes}`);
    for (const update of updates) seen.add(update.kind === 'claim' ? update.ip : update.name);
  }
  assert.equal(seen.size, 100);
  assert.equal(queue.size, 0);
});

test('thousands of claims do not delay a member update, nor do member updates delay claims', () => {
  const queue = new BroadcastQueue();
  for (let index = 0; index < 5_000; index++) queue.putClaim(claim(index));
  for (let index = 0; index < 100; index++) queue.putMember(member(`member-${index}`), undefined);
  const kinds = new Set(queue.take(1_200, 1, 8, T0).map((update) => update.kind));
  assert.deepEqual([...kinds], ['member', 'claim']);
});

test('a packet has at most as many updates as the codec can count', () => {
  const queue = new BroadcastQueue();
  for (let index = 0; index < 1_000; index++) queue.putClaim(claim(index));
  assert.ok(queue.take(100_000, 1, 8, T0).length <= 255);
});

test('the queue is bounded, and drops the updates sent most often first', () => {
  const queue = new BroadcastQueue();
  queue.putMember(member('travelled'), undefined);
  queue.take(1_200, 1, 8, T0);
  for (let index = 0; index < MAX_QUEUED_MEMBERS; index++) queue.putMember(member(`m${index}`), undefined);
  for (let index = 0; index < MAX_QUEUED_CLAIMS + 10; index++) queue.putClaim(claim(index));
  assert.equal(queue.size, MAX_QUEUED_MEMBERS + MAX_QUEUED_CLAIMS);
  queue.dropMember('travelled' as MemberName);
  assert.equal(queue.size, MAX_QUEUED_MEMBERS + MAX_QUEUED_CLAIMS, 'it was gone');
});

test('take() computes the ages in a failure report at the time of sending', () => {
  const queue = new BroadcastQueue();
  const silence = { why: 'silent', lastSeenAt: instant(4_800), lifetimeEndsAt: instant(9_000) } as const;
  queue.putMember(member('a', 1, 'b'), silence);
  const ages = (now: number) => {
    const [update] = queue.take(1_200, 1, 8, instant(now));
    return update?.kind === 'member' ? update.failure : undefined;
  };
  assert.deepEqual(ages(5_000), { why: 'silent', silentMs: 200, lifetimeLeftMs: 4_000 });
  assert.deepEqual(ages(9_500), { why: 'silent', silentMs: 4_700, lifetimeLeftMs: 0 });
});

test('dropAccusations() removes what one member reports about others', () => {
  const queue = new BroadcastQueue();
  queue.putMember(member('a', 1, 'me'), undefined);
  queue.putMember(member('b', 1, 'you'), undefined);
  queue.putMember(member('me'), undefined);
  queue.dropAccusations('me' as MemberName);
  const left = queue.take(1_200, 1, 8, T0).map((update) => (update.kind === 'member' ? update.name : ''));
  assert.deepEqual(left, ['b', 'me']);
});
