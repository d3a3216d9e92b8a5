import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Effect } from '../../../src/election/effects.ts';
import { segmentKey } from '../../../src/election/segment-key.ts';
import { PROFILES } from '../../../src/election/settings.ts';
import type { Acquisition, MemberName } from '../../../src/election/types.ts';
import type { FailureReportMessage, Heartbeat, Message } from '../../../src/election/wire/message.ts';
import { after, type Instant, instant } from '../../../src/lib/time.ts';
import { oneElection } from '../../support/one-election.ts';
import { address, metaOf, wantedOf } from './ownership-cluster.ts';

/** The failure reports that the standbys of an unreachable owner get, and the notices to the owner itself. */

const T0 = instant(1_000);
const IP = address(0);
const [OWNER, WATCHER] = ['h1' as MemberName, 'h2' as MemberName];
const [SEGMENT] = metaOf(0).segments.map(({ subnet }) => segmentKey(subnet));
const { heartbeatMs, settleMs, takeoverFloorMs } = PROFILES.lan;

/** One of three hosts. It gets the others' heartbeats every 50 ms, and is the VIP's standby. */
class Neighbour {
  readonly election = oneElection({ meta: metaOf(0), now: T0 });
  now: Instant = T0;
  /** What the election has ordered so far, such as `announce 10.0.128.0`. */
  readonly orders: string[] = [];
  #seq = 0;
  #ackSeq = 0;

  constructor() {
    this.election.step({ kind: 'plan-changed', wanted: wantedOf([IP]) }, T0);
    const rest = {
      kind: 'member',
      incarnation: 1,
      state: 'alive',
      by: undefined,
      failure: undefined,
    } as const;
    const members = [
      { ...rest, name: OWNER, meta: metaOf(1) },
      { ...rest, name: WATCHER, meta: metaOf(2, { drained: true }) },
    ];
    const claims = [{ ip: IP, owner: OWNER, epoch: 1 }];
    this.hear({ kind: 'state', from: WATCHER, wantsReply: false, members, claims });
    this.live(settleMs + heartbeatMs, OWNER, WATCHER);
  }

  hear(message: Message): readonly Message[] {
    const from = metaOf(message.from === OWNER ? 1 : 2).endpoint;
    const rest = { from, segment: SEGMENT, connectionId: undefined } as const;
    return this.#sent(this.election.step({ kind: 'message', message, ...rest }, this.now));
  }

  /** Returns all messages that the host sent meanwhile. */
  live(ms: number, ...heard: readonly MemberName[]): readonly Message[] {
    const said: Message[] = [];
    for (const end = after(this.now, ms); this.now < end;) {
      this.now = after(this.now, heartbeatMs);
      this.#seq += 1;
      for (const from of heard) said.push(...this.hear(beat(from, this.#seq, this.#ackSeq)));
      said.push(...this.#sent(this.election.step({ kind: 'time-passed' }, this.now)));
    }
    return said;
  }

  get entry(): Acquisition | undefined {
    return this.election.grants().get(IP)?.acquisition;
  }

  #sent(effects: readonly Effect[]): readonly Message[] {
    const sent = effects.flatMap((effect) => (effect.kind === 'send' ? [effect.message] : []));
    for (const effect of effects)
      if (effect.kind === 'announce' || effect.kind === 'withdraw')
        this.orders.push(...effect.ips.map((ip) => `${effect.kind} ${ip}`));
    for (const message of sent) if (message.kind === 'heartbeat') this.#ackSeq = message.seq;
    return sent;
  }
}

function beat(from: MemberName, seq: number, ackSeq: number): Heartbeat {
  assert.ok(SEGMENT !== undefined);
  const digests = { claimsMatch: true, ownDigest: 0, tableDigest: 0 };
  const rest = { gapMs: 0, urgent: false, isolated: false, lifetimeLeftMs: 10_000 };
  return { kind: 'heartbeat', from, incarnation: 1, segment: SEGMENT, seq, ackSeq, ...digests, ...rest };
}

function verdict(silentMs: number): FailureReportMessage {
  assert.ok(SEGMENT !== undefined);
  const failure = { why: 'silent', silentMs, lifetimeLeftMs: 9_000 } as const;
  return { kind: 'verdict', from: WATCHER, target: OWNER, incarnation: 1, segment: SEGMENT, failure };
}

test('a standby acquires a VIP only after all neighbours have missed the owner for long enough, whichever reports it', () => {
  const standby = new Neighbour();
  const heardAt = standby.now;
  standby.now = after(heardAt, 40);
  const said = standby.hear(verdict(200)).filter(({ kind }) => kind === 'verdict');
  assert.deepEqual(
    said.map((message) => message.kind === 'verdict' && message.failure.silentMs),
    [40],
    'the others learn that this host heard the owner later',
  );
  assert.ok(standby.entry?.kind === 'take-over');
  assert.equal(standby.entry.previousOwner.notBefore, after(heardAt, takeoverFloorMs));
});

test('a standby waits longer when another host saw the owner later, but not for a small difference', () => {
  const standby = new Neighbour();
  const heardAt = standby.now;
  standby.now = after(heardAt, 40);
  const notBeforeWith = (silentMs: number): number => {
    const said = standby.hear(verdict(silentMs));
    assert.ok(
      silentMs > 40 || !said.some(({ kind }) => kind === 'verdict'),
      'it sends no correction, because it did not hear the owner later',
    );
    return standby.entry?.kind === 'take-over' ? standby.entry.previousOwner.notBefore - heardAt : Number.NaN;
  };
  assert.equal(notBeforeWith(200), takeoverFloorMs);
  assert.equal(notBeforeWith(30), takeoverFloorMs);
  assert.equal(notBeforeWith(5), 35 + takeoverFloorMs);
});

test('a host corrects a failure report when it saw the owner later, as others may know only that failure report', () => {
  const standby = new Neighbour();
  standby.now = after(standby.now, 40);
  const corrected = (silentMs: number, incarnation = 1): unknown[] =>
    standby
      .hear({ ...verdict(silentMs), incarnation })
      .flatMap((message) => (message.kind === 'verdict' ? [message.failure.silentMs] : []));
  assert.deepEqual(corrected(200, 0), [], 'of an earlier life');
  assert.deepEqual(corrected(35), []);
  assert.deepEqual(corrected(200), [40]);
});

test('the VIP lifetime of an owner that is reached only through relays counts from when it was last seen', () => {
  const standby = new Neighbour();
  /** The watcher reaches the owner, and confirms this whenever it is asked. */
  const relay = (said: readonly Message[]): void => {
    for (const message of said)
      if (message.kind === 'ping-request' && message.target === OWNER)
        relay(standby.hear({ kind: 'ack', from: WATCHER, seq: message.seq, updates: [] }));
  };
  for (let beats = 0; beats < 240; beats++) relay(standby.live(heartbeatMs, WATCHER));
  assert.equal(standby.election.grants().size, 0, 'the owner serves');
  const heardAt = standby.now;
  standby.live(1_000, WATCHER);
  assert.ok(standby.entry?.kind === 'take-over');
  const lifetimeLeftMs = standby.entry.previousOwner.lifetimeEndsAt - heardAt;
  const { lifetimeMs } = metaOf(1);
  assert.ok(Math.abs(lifetimeLeftMs - lifetimeMs) <= 4 * heartbeatMs, `${lifetimeLeftMs} ms`);
});

test('a previous owner gets the new claims repeatedly until it returns, as it may receive before it can send', () => {
  const standby = new Neighbour();
  standby.hear(verdict(200));
  standby.election.step({ kind: 'layer2-changed', changes: [[IP, 'held']] }, standby.now);
  standby.live(200, WATCHER);
  const told = (said: readonly Message[]): number =>
    said.filter(
      (message) =>
        message.kind === 'gossip' &&
        message.updates.some((update) => update.kind === 'claim' && update.ip === IP),
    ).length;
  // The regular gossip has ended by then.
  standby.live(5_000, WATCHER);
  assert.ok(told(standby.live(5_000, WATCHER)) >= 4);
  assert.deepEqual(standby.orders, []);
  const member = { kind: 'member', name: OWNER, incarnation: 2, state: 'alive', meta: metaOf(1) } as const;
  const updates = [{ ...member, by: undefined, failure: undefined }];
  standby.hear({ kind: 'gossip', from: OWNER, updates });
  standby.live(1_000, WATCHER, OWNER);
  assert.equal(told(standby.live(5_000, WATCHER, OWNER)), 0);
  // Clients may have learnt from the former owner that it has the address.
  assert.deepEqual(standby.orders, Array(3).fill(`announce ${IP}`));
});

test('a VIP that an earlier lbd left in the kernel is withdrawn when its owner is seen', () => {
  const host = new Neighbour();
  host.election.step({ kind: 'layer2-changed', changes: [[IP, 'held']] }, host.now);
  host.live(1_000, OWNER, WATCHER);
  assert.deepEqual(host.orders, []);
  const claim = { kind: 'claim', ip: IP, owner: OWNER, epoch: 1 } as const;
  host.hear({ kind: 'gossip', from: OWNER, updates: [claim] });
  assert.deepEqual(host.orders, [`withdraw ${IP}`]);
});

test('a host that stalled for a while does a push/pull to get the gossip that it missed', () => {
  const exchangesAfter = (pauseMs: number): number => {
    // After a start, a host exchanges states every second for a while anyway, but not at all of these times.
    const counts = [5_000, 5_450, 5_900].map((startMs) => {
      const host = new Neighbour();
      host.live(startMs, OWNER, WATCHER);
      const effects = host.election.step({ kind: 'time-passed' }, after(host.now, pauseMs));
      return effects.filter(({ kind }) => kind === 'exchange').length;
    });
    return Math.min(...counts);
  };
  assert.equal(exchangesAfter(heartbeatMs), 0);
  assert.equal(exchangesAfter(400), 1);
});

test('a host that learns that it was declared dead renews nothing before a member has confirmed its claims', () => {
  const host = new Neighbour();
  assert.ok(SEGMENT !== undefined);
  host.live(1_000, OWNER, WATCHER);
  assert.ok(host.election.detector.mayRenew(SEGMENT));
  const hear = (state: 'suspect' | 'dead'): void => {
    const { name, incarnation } = host.election.swim.self;
    const self = { kind: 'member', name, incarnation, state, meta: undefined } as const;
    host.hear({ kind: 'gossip', from: WATCHER, updates: [{ ...self, by: undefined, failure: undefined }] });
  };
  hear('suspect');
  assert.ok(host.election.detector.mayRenew(SEGMENT), 'a suspected host may still renew its addresses');
  hear('dead');
  assert.ok(!host.election.detector.mayRenew(SEGMENT));
  host.live(100, WATCHER);
  assert.ok(host.election.detector.mayRenew(SEGMENT));
});

test('a suspected owner that has just claimed a VIP gets time to refute', () => {
  const standby = new Neighbour();
  const kind = (): string | undefined => standby.entry?.kind;
  standby.hear(verdict(200));
  assert.equal(kind(), 'take-over');
  const claim = { kind: 'claim', ip: IP, owner: OWNER, epoch: 2 } as const;
  standby.hear({ kind: 'gossip', from: OWNER, updates: [claim] });
  assert.equal(kind(), undefined);
  standby.live(takeoverFloorMs + heartbeatMs, WATCHER);
  assert.equal(kind(), 'take-over');
});
