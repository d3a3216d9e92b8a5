import assert from 'node:assert/strict';
import { test } from 'node:test';
import { IncomingHandOvers } from '../../../../src/election/ownership/hand-over-in.ts';
import { PROFILES } from '../../../../src/election/settings.ts';
import type { MemberName } from '../../../../src/election/types.ts';
import type { HandOver } from '../../../../src/election/wire/message.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { instant } from '../../../../src/lib/time.ts';

const VIP = '10.0.0.200' as Ip;
const OWNER = { ip: '10.0.0.1' as Ip, port: 7946 };
const from = 'owner' as MemberName;
const OFFER: HandOver = { kind: 'offer', from, seq: 1, claims: [{ ip: VIP, owner: from, epoch: 1 }] };

function standby() {
  const sent: string[] = [];
  const incoming = new IncomingHandOvers('standby' as MemberName, PROFILES.lan, (_, { kind }) =>
    sent.push(kind),
  );
  return { incoming, sent };
}

test('a declined offer stays declined when it is repeated, and a new offer is evaluated again', () => {
  const { incoming, sent } = standby();
  assert.deepEqual(
    incoming.receiveOffer(OFFER, OWNER, instant(0), () => 'decline'),
    [],
  );
  assert.deepEqual(
    incoming.receiveOffer(OFFER, OWNER, instant(15), () => 'accept'),
    [],
  );
  assert.deepEqual(sent, ['declined', 'declined']);
  assert.deepEqual(
    incoming.receiveOffer({ ...OFFER, seq: 2 }, OWNER, instant(30), () => 'accept'),
    [VIP],
  );
});

test('the time limit of an offer runs while it waits in the socket', () => {
  const { incoming } = standby();
  assert.deepEqual(
    incoming.receiveOffer(OFFER, OWNER, instant(450), () => 'accept', instant(0)),
    [],
  );
  assert.deepEqual(
    incoming.receiveOffer({ ...OFFER, seq: 2 }, OWNER, instant(450), () => 'accept', instant(200)),
    [VIP],
  );
  assert.equal(incoming.deadlineOf(VIP), 600);
});

test('an offer that waits for a test keeps its time limit, and gets no reply if too little of it is left', () => {
  const { incoming, sent } = standby();
  for (const seq of [1, 2]) incoming.receiveOffer({ ...OFFER, seq }, OWNER, instant(0), () => 'wait');
  const acceptedAt = (seq: number, ms: number) =>
    incoming.receiveOffer({ ...OFFER, seq }, OWNER, instant(ms), () => 'accept');
  assert.deepEqual([acceptedAt(1, 399), acceptedAt(1, 450), sent], [[], [], []]);
  assert.deepEqual([acceptedAt(2, 260), incoming.deadlineOf(VIP)], [[VIP], 400]);
});
