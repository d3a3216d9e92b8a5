import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Effect, Report } from '../../../../src/election/effects.ts';
import { MAX_MEMBERS } from '../../../../src/election/membership/member-table.ts';
import { MAX_INCARNATION_JUMP } from '../../../../src/election/membership/membership.ts';
import { Swim } from '../../../../src/election/membership/swim.ts';
import { PROFILES } from '../../../../src/election/settings.ts';
import type { Endpoint, MemberName } from '../../../../src/election/types.ts';
import type { Gossip, MemberUpdate, Message, Update } from '../../../../src/election/wire/message.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import type { Mac } from '../../../../src/lib/mac.ts';
import { seededRandom } from '../../../../src/lib/prng.ts';
import { after, type Instant, instant, NEVER } from '../../../../src/lib/time.ts';
import { metaAt } from '../swim-network.ts';

/** One member, and the messages that others send to it. */

const T0 = instant(10_000);
const LAN = PROFILES.lan;
const ONE_WAY_MS = 40;

function endpoint(number: number): Endpoint {
  return { ip: `10.1.${number >> 8}.${number & 255}` as Ip, port: 7946 };
}

function name(number: number): MemberName {
  return `m${number}` as MemberName;
}

const SELF = name(0);

function alive(number: number, incarnation = 1): MemberUpdate {
  const meta = metaAt(endpoint(number));
  const rest = { meta, by: undefined, failure: undefined };
  return { kind: 'member', name: name(number), incarnation, state: 'alive', ...rest };
}

function said(of: number, state: MemberUpdate['state'], incarnation: number, by?: number): MemberUpdate {
  const rest = { meta: undefined, by: by === undefined ? undefined : name(by), failure: undefined };
  return { kind: 'member', name: name(of), incarnation, state, ...rest };
}

function gossip(from: number, ...updates: readonly Update[]): Gossip {
  return { kind: 'gossip', from: name(from), updates };
}

class Bench {
  readonly out: Effect[] = [];
  readonly swim: Swim;
  /** The other members that answer probes; the rest are silent. */
  answering: (number: number) => boolean = () => true;
  /** The other members that the neighbour watch hears. */
  watched: readonly number[] = [];
  now: Instant = T0;
  #answered = 0;

  constructor(others = 0, settings = LAN) {
    this.swim = new Swim({
      name: SELF,
      meta: metaAt(endpoint(0)),
      incarnation: 5,
      settings,
      random: seededRandom(1),
      out: this.out,
      now: T0,
      lastSeenAt: (member) => (this.watched.some((number) => name(number) === member) ? this.now : undefined),
    });
    const members = Array.from({ length: others }, (_, index) => alive(index + 1));
    if (others > 0) this.swim.merge(members, T0);
    this.out.length = 0;
  }

  hear(from: number, ...updates: readonly Update[]): void {
    this.swim.receive(gossip(from, ...updates), endpoint(from), this.now);
  }

  /** Moves the clock on by `ms`, one timer at a time. */
  live(ms: number): void {
    const end = after(this.now, ms);
    for (let next = this.swim.deadline(); next <= end; next = this.swim.deadline()) {
      assert.ok(next >= this.now, 'time runs backwards');
      this.now = next;
      this.swim.advance(next);
      this.#answer();
      assert.ok(this.swim.deadline() > next, 'it stands still');
    }
    this.now = end;
  }

  #answer(): void {
    for (this.#answered = Math.min(this.#answered, this.out.length); this.#answered < this.out.length;) {
      const effect = this.out[this.#answered++];
      if (effect?.kind !== 'send' || effect.message.kind !== 'ping') continue;
      const { target, seq } = effect.message;
      if (!this.answering(Number(target.slice(1)))) continue;
      this.swim.receive({ kind: 'ack', from: target, seq, updates: [] }, effect.to, this.now);
    }
  }

  /** Discards the effects recorded so far. */
  clear(): void {
    this.out.length = 0;
    this.#answered = 0;
  }

  sent(to?: number): readonly Message[] {
    const where = to === undefined ? undefined : endpoint(to).ip;
    return this.out.flatMap((effect) =>
      effect.kind === 'send' && (where === undefined || effect.to.ip === where) ? [effect.message] : [],
    );
  }

  updatesTo(to: number): readonly MemberUpdate[] {
    return this.sent(to).flatMap((message) =>
      'updates' in message ? message.updates.filter((update) => update.kind === 'member') : [],
    );
  }

  reports(): readonly Report[] {
    return this.out.flatMap((effect) => (effect.kind === 'report' ? [effect.report] : []));
  }

  exchanges(): number {
    return this.out.filter((effect) => effect.kind === 'exchange').length;
  }

  stateOf(number: number): string | undefined {
    return this.swim.member(name(number))?.state;
  }
}

test('receive() answers a ping for this host and ignores a ping for any other', () => {
  const bench = new Bench(1);
  const ping = { kind: 'ping', from: name(1), seq: 7, updates: [] } as const;
  bench.swim.receive({ ...ping, target: name(9) }, endpoint(1), T0);
  assert.deepEqual(bench.sent(), []);
  bench.swim.receive({ ...ping, target: SELF }, endpoint(1), T0);
  assert.deepEqual(
    bench.sent().map((message) => [message.kind, 'seq' in message ? message.seq : 0]),
    [['ack', 7]],
  );
});

test('receive() returns the claims of a packet and applies its members', () => {
  const bench = new Bench(1);
  const claim = { kind: 'claim', ip: '192.0.2.1' as Ip, owner: name(1), epoch: 3 } as const;
  const claims = bench.swim.receive(gossip(1, claim, alive(2)), endpoint(1), T0);
  assert.deepEqual(claims, [claim]);
  assert.equal(bench.stateOf(2), 'alive');
});

test('receive() relays a ping for another host, and forwards the ack, or sends a nack when none arrives in time', () => {
  const bench = new Bench(2);
  bench.answering = (number) => number !== 2;
  const request = { kind: 'ping-request', from: name(1), target: name(2), updates: [] } as const;
  bench.swim.receive({ ...request, seq: 70, targetEndpoint: endpoint(2) }, endpoint(1), T0);
  const ping = bench.sent(2).find((message) => message.kind === 'ping');
  assert.ok(ping?.kind === 'ping');
  bench.clear();
  bench.live(LAN.probeTimeoutMs);
  assert.ok(bench.sent(1).some((message) => message.kind === 'nack' && message.seq === 70));
  const ack = { kind: 'ack', from: name(2), seq: ping.seq, updates: [] } as const;
  bench.swim.receive(ack, endpoint(2), bench.now);
  bench.swim.receive(ack, endpoint(2), bench.now);
  const passedOn = bench.sent(1).filter((message) => message.kind === 'ack' && message.seq === 70);
  assert.equal(passedOn.length, 1, 'late, but once');
});

for (const [profile, settings] of Object.entries(PROFILES))
  test(`a member that does not answer gets direct, indirect and TCP probes before it is suspected (${profile})`, () => {
    const bench = new Bench(5, settings);
    bench.answering = () => false;
    bench.live(settings.probeIntervalMs);
    const first = bench.sent().find((message) => message.kind === 'ping');
    assert.ok(first?.kind === 'ping');
    const target = Number(first.target.slice(1));
    const startedAt = bench.now;
    bench.live(settings.probeIntervalMs);
    const asked = bench.sent().filter((message) => message.kind === 'ping-request');
    const about = asked.filter((message) => 'target' in message && message.target === first.target);
    assert.equal(about.length, settings.indirect);
    assert.ok(bench.out.some((e) => e.kind === 'exchange' && e.with.ip === endpoint(target).ip));
    assert.equal(bench.stateOf(target), 'suspect', `${bench.now - startedAt} ms after`);
    assert.ok(
      bench.updatesTo(target).some((update) => update.state === 'suspect' && update.name === first.target),
      'it is told',
    );
    assert.equal(
      bench.swim.healthScore,
      settings.indirect,
      'without any answer from helpers, this host considers itself slow',
    );
  });

for (const [profile, settings] of Object.entries(PROFILES)) {
  test(`a probing host keeps its health score when relays send their nacks in time (${profile})`, () => {
    const bench = new Bench(5, settings);
    bench.answering = () => false;
    const pings = () => bench.sent().filter((message) => message.kind === 'ping');
    while (pings().length === 0) bench.live(1);
    bench.live(settings.probeTimeoutMs);
    const asked = bench.sent().filter((message) => message.kind === 'ping-request');
    assert.equal(asked.length, settings.indirect);
    // A helper waits for one probe timeout from when it receives the request.
    bench.live(settings.probeTimeoutMs + 2 * ONE_WAY_MS);
    for (const { seq } of asked)
      bench.swim.receive({ kind: 'nack', from: name(1), seq }, endpoint(1), bench.now);
    bench.live(settings.probeIntervalMs);
    assert.ok(pings().length > 1, 'the probe is over');
    assert.equal(bench.swim.healthScore, 0);
  });
}

test('members that the failure detector sees are probed in one round of four, unless this host considers itself slow', () => {
  const bench = new Bench(4);
  const turns = (to: readonly number[]) =>
    to.map((number) => bench.sent(number).filter(({ kind }) => kind === 'ping').length);
  bench.watched = [1, 2];
  bench.live(80 * LAN.probeIntervalMs);
  const [first = 0, second = 0, ...others] = turns([1, 2, 3, 4]);
  assert.equal(first + second, 10);
  assert.deepEqual(others, [20, 20]);
  bench.answering = () => false;
  bench.hear(3, said(0, 'suspect', bench.swim.incarnation));
  bench.clear();
  bench.live(60 * LAN.probeIntervalMs);
  const [third = 0, fourth = 0, ...silent] = turns([1, 2, 3, 4]);
  assert.ok(Math.min(third, fourth) > 0.75 * Math.min(...silent), `${third} ${fourth} ${silent}`);
});

test("a host that skips its probes because it sees all members' heartbeats still sends gossip at once", () => {
  const bench = new Bench(2);
  bench.watched = [1, 2];
  for (let epoch = 1; epoch <= 16; epoch++) {
    bench.live(LAN.probeIntervalMs);
    bench.clear();
    bench.swim.broadcast({ kind: 'claim', ip: '192.0.2.1' as Ip, owner: SELF, epoch }, bench.now);
    bench.live(LAN.gossipIntervalMs);
    assert.ok(
      bench.sent().some(({ kind }) => kind === 'gossip'),
      `turn ${epoch}`,
    );
  }
});

test('a host that considers itself slow gives others more time, and less again as they answer', () => {
  const { probeIntervalMs, probeTimeoutMs } = LAN;
  const bench = new Bench(5);
  const next = (kind: Message['kind']): Instant => {
    bench.clear();
    while (bench.sent().every((message) => message.kind !== kind)) bench.live(1);
    return bench.now;
  };
  for (const _ of [1, 2]) bench.hear(1, said(0, 'suspect', bench.swim.incarnation));
  assert.equal(bench.swim.healthScore, 2);
  const [first = T0, ...others] = Array.from({ length: 5 }, () => next('ping'));
  const expected = [3, 5, 6, 7].map((intervals) => intervals * probeIntervalMs);
  assert.deepEqual(
    others.map((at) => at - first),
    expected,
  );
  for (const _ of [1, 2]) bench.hear(1, said(0, 'suspect', bench.swim.incarnation));
  bench.answering = () => false;
  const askedAt = next('ping');
  assert.equal(next('ping-request') - askedAt, 3 * probeTimeoutMs);
});

test('a host exchanges its whole state with another now and then, and less often in large clusters', () => {
  for (const { members, times } of [
    { members: 6, times: 1 },
    { members: 100, times: 3 },
  ]) {
    const bench = new Bench(members - 1);
    bench.live(10_000);
    const pauseMs = LAN.pushPullMs * times;
    const exchangedAt: Instant[] = [];
    for (const end = after(bench.now, 20 * pauseMs); bench.now < end;) {
      bench.clear();
      bench.live(100);
      if (bench.out.some(({ kind }) => kind === 'exchange')) exchangedAt.push(bench.now);
    }
    assert.ok(exchangedAt.length >= 16, `${exchangedAt.length} times`);
    for (const [index, at] of exchangedAt.slice(1).entries()) {
      const ms = at - (exchangedAt[index] ?? T0);
      assert.ok(ms >= 0.75 * pauseMs - 100 && ms <= 1.25 * pauseMs + 100, `${ms} ms, ${members} members`);
    }
  }
});

test('a state received over TCP counts as the answer to a probe', () => {
  const bench = new Bench(5);
  bench.answering = () => false;
  bench.live(LAN.probeIntervalMs);
  const first = bench.sent().find((message) => message.kind === 'ping');
  assert.ok(first?.kind === 'ping');
  bench.live(LAN.probeIntervalMs / 2);
  bench.swim.merge([alive(1)], bench.now, first.target);
  bench.live(LAN.probeIntervalMs / 2);
  assert.equal(bench.swim.member(first.target)?.state, 'alive');
});

test('a host refutes a suspicion of itself with a higher incarnation', () => {
  const bench = new Bench(3);
  for (const state of ['suspect', 'dead', 'left'] as const) {
    const before = bench.swim.incarnation;
    bench.hear(1, said(0, state, before));
    assert.equal(bench.swim.incarnation, before + 1, state);
  }
  assert.ok(bench.out.some((effect) => effect.kind === 'persist'));
  bench.live(LAN.gossipIntervalMs);
  const own = bench.updatesTo(1).filter((update) => update.name === SELF);
  assert.equal(own.at(-1)?.incarnation, bench.swim.incarnation);
});

test('a host ignores an outdated report of its death, and sends its current state to the reporting member', () => {
  const bench = new Bench(1);
  bench.hear(1, said(0, 'dead', 4));
  assert.equal(bench.swim.incarnation, 5);
  const [own] = bench.updatesTo(1);
  assert.deepEqual([own?.name, own?.state, own?.incarnation], [SELF, 'alive', 5]);
});

test('an update with an absurdly high incarnation has no effect, whether it is about this host or others', () => {
  const bench = new Bench(2);
  for (const incarnation of [5 + MAX_INCARNATION_JUMP + 1, 2 ** 40, Number.MAX_SAFE_INTEGER]) {
    for (const state of ['alive', 'suspect', 'dead', 'left'] as const) {
      const update = { ...said(0, state, incarnation), meta: metaAt(endpoint(77)) };
      bench.swim.merge([update, { ...update, name: name(1) }], bench.now);
      bench.hear(2, update, { ...update, name: name(1) });
    }
  }
  assert.equal(bench.swim.incarnation, 5);
  assert.equal(bench.swim.member(name(1))?.incarnation, 1);
  assert.equal(bench.stateOf(1), 'alive');
});

test('a member with a lower incarnation than an absurdly high record of it is accepted', () => {
  const bench = new Bench(1);
  bench.swim.merge([alive(7, 2 ** 40)], T0);
  assert.equal(bench.swim.member(name(7))?.incarnation, 2 ** 40);
  bench.swim.checkIncarnation(name(7), 3, T0, endpoint(7));
  assert.equal(bench.stateOf(7), undefined);
  assert.equal(bench.exchanges(), 1);
  bench.swim.merge([alive(7, 3)], T0);
  assert.equal(bench.stateOf(7), 'alive');
});

test('updates lead to the same state in whatever order they arrive', () => {
  const updates = [
    alive(1, 2),
    said(1, 'suspect', 2, 3),
    alive(1, 3),
    said(1, 'dead', 3),
    said(1, 'left', 3),
  ];
  const random = seededRandom(7);
  for (let round = 0; round < 50; round++) {
    const bench = new Bench(4);
    const shuffled = updates.map((update) => ({ update, key: random() })).sort((a, b) => a.key - b.key);
    for (const { update } of shuffled) bench.hear(2, update);
    const member = bench.swim.member(name(1));
    assert.deepEqual([member?.state, member?.incarnation], ['left', 3]);
  }
});

test('a suspect is dead after the longest time with one accuser, and after the shortest with enough confirmations', () => {
  const scale = Math.log10(21);
  for (const [voices, waitMs] of [
    [1, LAN.suspicionMaxMs * scale],
    [4, LAN.suspicionMinMs * scale],
  ] as const) {
    const bench = new Bench(20);
    for (let by = 2; by < 2 + voices; by++) bench.hear(by, said(1, 'suspect', 1, by));
    bench.live(waitMs - LAN.probeTimeoutMs - 10);
    bench.answering = (number) => number !== 1;
    bench.live(LAN.probeTimeoutMs);
    assert.equal(bench.stateOf(1), 'suspect');
    bench.live(LAN.probeTimeoutMs);
    assert.equal(bench.stateOf(1), 'dead');
  }
});

test('a suspect gets two direct pings with the suspicion before it is declared dead, and an ack postpones that', () => {
  const bench = new Bench(20);
  bench.answering = (number) => number !== 1;
  const silence = { why: 'silent', lastSeenAt: T0, lifetimeEndsAt: NEVER } as const;
  bench.swim.applyFailureReport(name(1), 1, silence, name(2), T0);
  bench.clear();
  bench.live(LAN.suspicionMinMs - 10);
  const pings = bench.sent(1).filter((message) => message.kind === 'ping');
  assert.ok(pings.length >= 2);
  const last = pings.at(-1);
  assert.ok(last?.kind === 'ping');
  assert.ok(last.updates.some((update) => update.kind === 'member' && update.state === 'suspect'));
  bench.swim.receive({ kind: 'ack', from: name(1), seq: last.seq, updates: [] }, endpoint(1), bench.now);
  bench.live(LAN.suspicionMinMs - 20);
  assert.equal(bench.stateOf(1), 'suspect');
  bench.live(LAN.suspicionMinMs);
  assert.equal(bench.stateOf(1), 'dead');
});

test('a suspect that another member reaches is not declared dead, and this host does a push/pull with that member', () => {
  const bench = new Bench(5);
  bench.answering = (number) => number !== 1;
  const silence = { why: 'silent', lastSeenAt: T0, lifetimeEndsAt: NEVER } as const;
  bench.swim.applyFailureReport(name(1), 1, silence, name(2), T0);
  bench.live(LAN.suspicionMinMs - LAN.probeTimeoutMs - 5);
  bench.clear();
  bench.live(10);
  const [ping] = bench.sent(1).filter((message) => message.kind === 'ping');
  assert.ok(ping !== undefined, 'its last chance');
  const helpers = [3, 4, 5].filter((number) =>
    bench.sent(number).some((message) => message.kind === 'ping-request' && message.seq === ping.seq),
  );
  // The second member reported the suspicion, so it is not asked to help.
  assert.deepEqual(helpers, [3, 4, 5]);
  const before = bench.exchanges();
  bench.swim.receive({ kind: 'ack', from: name(3), seq: ping.seq, updates: [] }, endpoint(3), bench.now);
  assert.equal(bench.exchanges(), before + 1);
  bench.live(LAN.suspicionMinMs - 20);
  assert.equal(bench.stateOf(1), 'suspect');
  bench.live(LAN.suspicionMinMs);
  assert.equal(bench.stateOf(1), 'dead');
});

test('applyFailureReport() makes a member suspect with the reported times, and gossips that', () => {
  const bench = new Bench(3);
  bench.answering = (number) => number !== 1;
  const silence = {
    why: 'process-gone',
    lastSeenAt: after(T0, -150),
    lifetimeEndsAt: after(T0, 9_000),
  } as const;
  bench.swim.applyFailureReport(name(1), 1, silence, SELF, T0);
  assert.equal(bench.stateOf(1), 'suspect');
  assert.deepEqual(bench.swim.failure(name(1)), silence);
  bench.swim.takeChanged();
  bench.now = after(T0, 20);
  bench.swim.advance(bench.now);
  const [told] = bench.updatesTo(2).filter((update) => update.name === name(1));
  assert.deepEqual(told?.failure, { why: 'process-gone', silentMs: 170, lifetimeLeftMs: 8_980 });
  bench.live(LAN.suspicionMinMs + 4 * LAN.probeTimeoutMs);
  assert.equal(bench.stateOf(1), 'dead');
  assert.equal(bench.swim.failure(name(1))?.why, 'process-gone');
  bench.hear(1, alive(1, 2));
  assert.equal(bench.swim.failure(name(1)), undefined);
});

test('the failure report about an earlier incarnation of a member does not apply to a later one', () => {
  for (const state of ['suspect', 'dead'] as const) {
    const bench = new Bench(3);
    const ended = { why: 'process-gone', silentMs: 0, lifetimeLeftMs: 5_000 } as const;
    const silent = { why: 'silent', silentMs: 200, lifetimeLeftMs: 4_000 } as const;
    bench.hear(2, { ...said(1, 'dead', 1, 2), failure: ended });
    assert.equal(bench.swim.failure(name(1))?.why, 'process-gone');
    bench.now = after(T0, 1_000);
    // This host did not hear that the member had returned.
    bench.hear(2, { ...said(1, state, 2, 2), failure: silent });
    const expected = { why: 'silent', lastSeenAt: after(T0, 800), lifetimeEndsAt: after(T0, 5_000) };
    assert.deepEqual(bench.swim.failure(name(1)), expected);
  }
});

test('the end of an expired VIP lifetime does not change when members report it again', () => {
  const bench = new Bench(3);
  const tell = (lifetimeLeftMs: number): void =>
    bench.hear(2, {
      ...said(1, 'dead', 1, 2),
      failure: { why: 'silent', silentMs: bench.now - T0, lifetimeLeftMs },
    });
  tell(5_000);
  bench.now = after(T0, 9_000);
  const { version } = bench.swim;
  tell(0);
  assert.equal(bench.swim.failure(name(1))?.lifetimeEndsAt, after(T0, 5_000));
  assert.equal(bench.swim.version, version, 'the repeated report changes nothing');
});

test('applyFailureReport() of an outdated incarnation changes nothing', () => {
  const bench = new Bench(3);
  bench.hear(1, alive(1, 4));
  const { version } = bench.swim;
  bench.swim.applyFailureReport(
    name(1),
    3,
    { why: 'silent', lastSeenAt: T0, lifetimeEndsAt: NEVER },
    name(2),
    T0,
  );
  assert.equal(bench.stateOf(1), 'alive');
  assert.equal(bench.swim.version, version);
});

test('vouch() retracts a suspicion that only this host raised, and notifies the suspect of any other so that it refutes', () => {
  const bench = new Bench(5);
  const silence = { why: 'silent', lastSeenAt: T0, lifetimeEndsAt: NEVER } as const;
  bench.swim.applyFailureReport(name(1), 1, silence, SELF, T0);
  bench.swim.recordProofOfLife(name(1), T0);
  assert.equal(bench.stateOf(1), 'alive');
  assert.equal(bench.swim.failure(name(1)), undefined);
  assert.deepEqual(
    bench
      .reports()
      .slice(-2)
      .map(({ kind }) => kind),
    ['suspected', 'refuted'],
  );
  bench.hear(2, said(1, 'suspect', 1, 0));
  assert.equal(bench.stateOf(1), 'alive', 'our own word comes back to us');

  bench.hear(3, said(2, 'suspect', 1, 3));
  bench.clear();
  bench.swim.recordProofOfLife(name(2), T0);
  assert.equal(bench.stateOf(2), 'suspect');
  assert.deepEqual(
    bench.updatesTo(2).map((update) => [update.name, update.state]),
    [[name(2), 'suspect']],
  );
});

const BOOTED = { ...alive(1), meta: metaAt(endpoint(1), { isBooting: true }) };

for (const [sign, why, show] of [
  ['its lbd announced a restart', 'restarting', () => undefined],
  ['its lbd crashed', 'process-gone', () => undefined],
  ['its state has other metadata', 'silent', (swim: Swim) => swim.merge([BOOTED], T0, name(1))],
  ['its heartbeat has another incarnation', 'silent', (swim: Swim) => swim.checkIncarnation(name(1), 2, T0)],
] as const)
  test(`a suspect is alive again only with its new metadata if ${sign}`, () => {
    const bench = new Bench(2);
    bench.swim.applyFailureReport(name(1), 1, { why, lastSeenAt: T0, lifetimeEndsAt: NEVER }, SELF, T0);
    show(bench.swim);
    bench.swim.recordProofOfLife(name(1), T0);
    assert.equal(bench.swim.failure(name(1))?.why, why);
    bench.hear(1, { ...BOOTED, incarnation: 2 });
    assert.deepEqual([bench.stateOf(1), bench.swim.member(name(1))?.meta.isBooting], ['alive', true]);
  });

test('vouch() notifies a suspect at once, even shortly after the last notification, which it may have missed', () => {
  const bench = new Bench(3);
  const silence = { why: 'silent', lastSeenAt: T0, lifetimeEndsAt: NEVER } as const;
  bench.swim.applyFailureReport(name(1), 1, silence, name(2), T0);
  bench.clear();
  bench.swim.recordProofOfLife(name(1), after(T0, 10));
  assert.deepEqual(
    bench.updatesTo(1).map(({ state }) => state),
    ['suspect'],
  );
});

test('checkIncarnation() notifies a member that seems dead, and does a push/pull if its incarnation is newer, both rate-limited', () => {
  const bench = new Bench(3);
  bench.hear(2, said(1, 'dead', 1));
  bench.clear();
  for (let count = 0; count < 20; count++)
    bench.swim.checkIncarnation(name(1), 1, after(T0, count), endpoint(1));
  assert.equal(bench.updatesTo(1).length, 1);
  assert.equal(bench.exchanges(), 1);
  bench.clear();
  bench.swim.checkIncarnation(name(2), 9, after(T0, 2_000));
  assert.equal(bench.exchanges(), 1);
  bench.clear();
  bench.swim.checkIncarnation(name(3), 1, T0);
  assert.deepEqual(bench.out, []);
});

test('merge() takes a death from a state exchange as a suspicion, and gossip of a death is applied directly', () => {
  const bench = new Bench(3);
  bench.swim.merge([said(1, 'dead', 1)], T0);
  assert.equal(bench.stateOf(1), 'suspect');
  bench.hear(3, said(2, 'dead', 1));
  assert.equal(bench.stateOf(2), 'dead');
});

test('dead members are kept, pinged regularly, and forgotten after a day', () => {
  const bench = new Bench(1);
  bench.answering = () => false;
  bench.hear(1, said(1, 'dead', 1));
  bench.clear();
  bench.live(60_000);
  const pings = bench.sent(1).filter((message) => message.kind === 'ping');
  assert.ok(pings.length > 45 && pings.length < 80, `${pings.length}`);
  bench.live(24 * 3_600_000);
  assert.equal(bench.stateOf(1), undefined);
  assert.equal(bench.swim.deadline(), NEVER);
});

test('a host that has forgotten a dead member is not reminded of it, and one that starts learns of it', () => {
  const dead = { ...alive(9), state: 'dead' } as const;
  const bench = new Bench(1);
  bench.swim.merge([dead], T0);
  assert.equal(bench.stateOf(9), 'dead');
  bench.live(25 * 3_600_000);
  assert.equal(bench.stateOf(9), undefined);
  for (const state of ['dead', 'left'] as const) {
    bench.swim.merge([{ ...dead, state }], bench.now);
    assert.equal(bench.stateOf(9), undefined, state);
  }
  bench.swim.merge([alive(9, 2)], bench.now);
  assert.equal(bench.stateOf(9), 'alive', 'it may come back');
});

test('a flood of members that do not exist stays within the table limit, and new members replace dead ones', () => {
  const bench = new Bench(3);
  for (let count = 1; count <= 3 * MAX_MEMBERS; count++) bench.hear(1, alive(1_000 + count));
  assert.equal(bench.swim.members().size, MAX_MEMBERS);
  bench.hear(1, said(1_001, 'dead', 1));
  bench.hear(1, alive(900));
  assert.equal(bench.stateOf(900), 'alive');
  assert.equal(bench.stateOf(1_001), undefined);
  assert.equal(bench.swim.members().size, MAX_MEMBERS);
  assert.equal(bench.swim.member(SELF)?.state, 'alive');
});

test('a host gossips its metadata only when it has changed', () => {
  const bench = new Bench(3);
  const { swim } = bench;
  const { incarnation, meta } = swim.self;
  swim.setMeta({ ...meta }, bench.now);
  assert.equal(swim.self.incarnation, incarnation);
  swim.setMeta({ ...meta, drained: true }, bench.now);
  assert.deepEqual([swim.self.incarnation, swim.self.meta.drained], [incarnation + 1, true]);
});

test('an update of an unknown member without metadata is ignored', () => {
  const bench = new Bench(1);
  bench.hear(1, said(50, 'alive', 1), said(51, 'suspect', 1, 1), said(52, 'dead', 1));
  assert.equal(bench.swim.members().size, 2);
});

test('a host starts a push/pull with an unknown sender, at most once a second', () => {
  const bench = new Bench(1);
  for (let count = 0; count < 10; count++) bench.hear(60);
  assert.equal(bench.exchanges(), 1);
});

test('a host sends nothing when it has no members and no updates', () => {
  const bench = new Bench();
  assert.equal(bench.swim.deadline(), NEVER);
  bench.live(10_000);
  assert.deepEqual(bench.sent(), []);
});

test('gossip of an update stops after enough transmissions', () => {
  const bench = new Bench(8);
  bench.live(5_000);
  bench.clear();
  bench.live(5_000);
  const updates = bench.sent().flatMap((message) => ('updates' in message ? message.updates : []));
  assert.deepEqual(updates, []);
});

test('an update is sent as often as the number of members requires, and no more', () => {
  const bench = new Bench(8);
  bench.live(5_000);
  bench.clear();
  const claim = { kind: 'claim', ip: '192.0.2.1' as Ip, owner: name(1), epoch: 3 } as const;
  bench.swim.broadcast(claim, bench.now);
  bench.live(2_000);
  const copies = bench
    .sent()
    .filter((message) => 'updates' in message && message.updates.some((update) => update.kind === 'claim'));
  assert.equal(copies.length, 2 * LAN.retransmitMult);
});

test('a host that leaves does not refute its own leave message when others repeat it', () => {
  const bench = new Bench(3);
  bench.swim.leave(T0);
  bench.hear(1, said(0, 'left', 5), said(0, 'dead', 5), said(0, 'suspect', 9));
  assert.equal(bench.swim.incarnation, 5);
  assert.equal(bench.swim.self.state, 'left');
  bench.live(5_000);
  assert.equal(bench.stateOf(1), 'alive', 'a host that leaves suspects nobody');
  assert.deepEqual(bench.reports(), []);
});

test('takeChanged() names each changed member once', () => {
  const bench = new Bench(2);
  assert.deepEqual([...bench.swim.takeChanged()].sort(), [SELF, name(1), name(2)]);
  bench.hear(1, alive(1, 2), alive(1, 3));
  assert.deepEqual(bench.swim.takeChanged(), [name(1)]);
  assert.deepEqual(bench.swim.takeChanged(), []);
});

for (const [change, macs, conflictCount] of [
  ['another IP of the same NIC', ['02:00:00:00:00:01'], 0],
  ['an IP of its second NIC', ['02:00:00:00:00:02'], 0],
  ['an IP outside its subnets, which are all lost', [], 0],
  ['another machine', ['02:00:00:00:00:03'], 1],
] as const)
  test(`an endpoint that changes to ${change} and back is ${conflictCount === 0 ? 'not ' : ''}a name conflict`, () => {
    const subnet = { network: '10.1.0.0' as Ip, length: 16 };
    const nic = (number: number, mac: string) => ({ subnet, ip: endpoint(number).ip, mac: mac as Mac });
    const usual = metaAt(endpoint(1), {
      segments: [nic(1, '02:00:00:00:00:01')],
      others: [nic(8, '02:00:00:00:00:02')],
    });
    const changed = metaAt(endpoint(9), { segments: macs.map((mac) => nic(9, mac)) });
    const bench = new Bench(2);
    for (const [index, meta] of [usual, changed, usual].entries())
      bench.hear(2, { ...alive(1, 2 + index), meta });
    const conflicts = bench.out.filter(
      (each) => each.kind === 'report' && each.report.kind === 'name-conflict',
    );
    assert.equal(conflicts.length, conflictCount);
  });
