import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { MemberName, PreviousOwner } from '../../../../src/election/types.ts';
import {
  EXPIRY_SAMPLE_COUNT,
  FAILOVER_PROBING_MS,
} from '../../../../src/iface/probing/failover-probe-group.ts';
import {
  COMPETING_PROBE_WAIT_MS,
  FailoverProbes,
  SAMPLE_COUNT,
  type StillServed,
} from '../../../../src/iface/probing/failover-probes.ts';
import type { ProbeFrame } from '../../../../src/iface/probing/probing.ts';
import type { IfIndex } from '../../../../src/iface/types.ts';
import { RecentArpNdpSenders } from '../../../../src/iface/wire/recent-senders.ts';
import { type Ip, ipFromNumber } from '../../../../src/lib/ip.ts';
import type { Mac } from '../../../../src/lib/mac.ts';
import { seededRandom } from '../../../../src/lib/prng.ts';
import { after, type Instant, instant, NEVER } from '../../../../src/lib/time.ts';
import { ETH0, ETH1 } from '../../../support/fake-host.ts';
import { fc, runs } from '../../fast-check.ts';

const T0 = instant(100_000);
const X = '192.0.2.10' as Ip;
const Y = '192.0.2.11' as Ip;
const OLD = '02:00:00:00:00:10' as Mac;
const STRANGER = '02:00:00:00:00:99' as Mac;
const OWN = '02:00:00:00:00:50' as Mac;

/** This host last heard it 170 ms ago; the usual floor is 220 ms. Its lifetime has 10 s left. */
const PREVIOUS_OWNER: PreviousOwner = {
  name: 'node-a' as MemberName,
  mac: OLD,
  ip: '192.0.2.3' as Ip,
  notBefore: after(T0, 50),
  minDelayMs: 220,
  lifetimeEndsAt: after(T0, 10_000),
  lifetimeLateMs: 1_500,
};

const HUNDREDS = Array.from(
  { length: 300 },
  (_, index) => `198.51.${100 + (index >> 8)}.${index & 255}` as Ip,
);

type Frame = { readonly at: number; readonly ip: Ip; readonly to: Mac | undefined };

/** A segment on which machines answer for addresses. It runs the failover probes from deadline to deadline. */
class Bench {
  now: Instant = T0;
  /** When this host last heard another host on the segment. */
  answeredUntil: Instant | undefined;
  /** Whether this host expects peers on the segment. */
  isExpected = false;
  roundTripMs = 0.5;
  readonly overheard = new RecentArpNdpSenders();
  readonly takeOvers = new FailoverProbes(undefined, {
    connectivityOf: () => {
      const { answeredUntil: until, isExpected } = this;
      return until === undefined ? undefined : { until, isExpected };
    },
    recentSenders: this.overheard,
  });
  /** Times are relative to T0. */
  readonly frames: Frame[] = [];
  readonly concluded: { readonly at: number; readonly ip: Ip; readonly how: string }[] = [];
  readonly served: (StillServed & { readonly at: number })[] = [];
  /** Which MAC answers for an address. A station also answers unicast probes; a fabric answers in its place. */
  readonly stations = new Map<Ip, Mac>();
  /** Probes whose answers are lost. */
  lossy: (frame: ProbeFrame) => boolean = () => false;
  #answers: { readonly at: Instant; readonly ip: Ip; readonly mac: Mac }[] = [];

  join(...ips: readonly Ip[]): this {
    return this.joinWith(PREVIOUS_OWNER, ...ips);
  }

  joinWith(previousOwner: PreviousOwner, ...ips: readonly Ip[]): this {
    for (const ip of ips) this.takeOvers.join(ip, ETH0, previousOwner, this.now);
    return this;
  }

  /** The old owner serves these and its own address. */
  serves(...ips: readonly Ip[]): this {
    for (const ip of [...ips, PREVIOUS_OWNER.ip]) this.stations.set(ip, OLD);
    return this;
  }

  silence(...ips: readonly Ip[]): this {
    for (const ip of ips) this.stations.delete(ip);
    return this;
  }

  run(ms: number): this {
    const until = after(this.now, ms);
    for (let steps = 0; steps < 200_000; steps++) {
      const answerAt = this.#answers[0]?.at ?? NEVER;
      const next = Math.min(this.takeOvers.deadline(), answerAt, until);
      this.now = instant(Math.max(this.now, next));
      while ((this.#answers[0]?.at ?? NEVER) <= this.now) {
        const answer = this.#answers.shift();
        if (answer !== undefined)
          this.takeOvers.onArpNdpSender({ ...answer, kind: 'has', isReply: true }, ETH0, this.now);
      }
      this.#advance();
      if (this.now >= until && this.takeOvers.deadline() > this.now) return this;
    }
    throw new Error(`it never rests: the deadline stays at ${this.takeOvers.deadline() - T0}`);
  }

  #advance(): void {
    const { frames, concluded, stillServed } = this.takeOvers.advance(this.now);
    for (const frame of frames) {
      const { ip, to } = frame;
      this.frames.push({ at: this.now - T0, ip, to });
      const mac = this.stations.get(ip);
      if (mac === undefined || (to !== undefined && to !== mac) || this.lossy(frame)) continue;
      this.#answers.push({ at: after(this.now, this.roundTripMs), ip, mac });
    }
    for (const { ip, result } of concluded) this.concluded.push({ at: this.now - T0, ip, how: result });
    for (const each of stillServed) this.served.push({ ...each, at: this.now - T0 });
  }
}

function polls(bench: Bench, ip: Ip): readonly number[] {
  return bench.frames.filter((frame) => frame.ip === ip && frame.to === OLD).map(({ at }) => at);
}

test('a silent VIP is free at the earliest failover time, after three broadcasts 15 ms apart and one probe for the node IP', () => {
  const bench = new Bench().join(X).run(1_000);
  const probe = { ip: X, to: undefined };
  assert.deepEqual(bench.frames, [
    { at: 0, ...probe },
    { at: 0, ip: PREVIOUS_OWNER.ip, to: OLD },
    { at: 15, ...probe },
    { at: 30, ...probe },
  ]);
  assert.deepEqual(bench.concluded, [{ at: 50, ip: X, how: 'free' }]);
  assert.equal(bench.takeOvers.deadline(), NEVER);
});

test('a silent VIP is free as soon as the probes end when the earliest failover time has already passed', () => {
  const bench = new Bench().joinWith({ ...PREVIOUS_OWNER, notBefore: T0 }, X).run(1_000);
  assert.deepEqual(bench.concluded, [{ at: FAILOVER_PROBING_MS, ip: X, how: 'free' }]);
});

test('silence proves nothing while this host has no connectivity, and it probes again once a peer replies', () => {
  const bench = new Bench();
  bench.answeredUntil = after(T0, -1);
  bench.join(X).run(400);
  assert.deepEqual(bench.concluded, []);
  bench.stations.set(X, OLD);
  bench.answeredUntil = bench.now;
  bench.run(100);
  assert.deepEqual(bench.concluded, []);
  assert.equal(bench.served.length, 1);
});

test('silence counts when a peer replies to this host during the probes or just after them', () => {
  const bench = new Bench();
  bench.answeredUntil = after(T0, 20);
  bench.join(X).run(200);
  assert.deepEqual(bench.concluded, [{ at: 50, ip: X, how: 'free' }]);
  const late = new Bench();
  late.answeredUntil = after(T0, -1);
  late.join(X).run(55);
  late.answeredUntil = late.now;
  late.run(100);
  assert.deepEqual(late.concluded, [{ at: 80, ip: X, how: 'free' }]);
});

test('a host that had no connectivity for a while repeats all probes', () => {
  const bench = new Bench();
  bench.answeredUntil = after(T0, -1);
  bench.join(X).run(400);
  bench.answeredUntil = bench.now;
  bench.run(30);
  assert.deepEqual(bench.concluded, []);
  bench.answeredUntil = bench.now;
  bench.run(60);
  assert.equal(bench.concluded.length, 1);
});

test('silence counts on a segment without other hosts when the previous owner answers for its node IP', () => {
  const stopped = new Bench();
  stopped.answeredUntil = after(T0, -1_000);
  stopped.stations.set(PREVIOUS_OWNER.ip, OLD);
  stopped.join(X).run(200);
  assert.deepEqual(stopped.concluded, [{ at: 50, ip: X, how: 'free' }]);

  const served = new Bench();
  served.answeredUntil = after(T0, -1_000);
  served.join(X).serves(X).run(500).silence(X).run(120);
  assert.equal(served.concluded.length, 1, 'not later either when it answered until now');
});

test('silence counts on a segment where no machine replies only after the last lifetime has expired', () => {
  const bench = new Bench();
  bench.answeredUntil = after(T0, -1_000);
  const lifetimeEndsAt = after(T0, 5_000);
  bench
    .joinWith({ ...PREVIOUS_OWNER, lifetimeEndsAt }, X)
    .serves(X)
    .run(1_000);
  // Either the previous owner lost power, or this host is isolated.
  bench.silence(X, PREVIOUS_OWNER.ip).run(4_900);
  assert.deepEqual(bench.concluded, []);
  bench.run(200);
  assert.equal(bench.concluded.length, 1);
});

test('a host that gets no replies backs off, and still fails over at once when the last lifetime expires', () => {
  const bench = new Bench();
  bench.answeredUntil = after(T0, -1_000);
  const lifetimeEndsAt = after(T0, 60_000);
  bench.joinWith({ ...PREVIOUS_OWNER, lifetimeEndsAt }, X).run(60_990);
  assert.deepEqual(bench.concluded, []);
  assert.ok(bench.frames.length <= 550, `${bench.frames.length} frames in a minute`);
  bench.run(11);
  assert.equal(bench.concluded.length, 1);
});

test('this host also probes for the samples of a host with a higher MAC, so that the other host yields', () => {
  const ips = Array.from({ length: 100 }, (_, index) => `192.0.2.${100 + index}` as Ip);
  const bench = new Bench().join(...ips).run(5);
  const others = ips.slice(SAMPLE_COUNT);
  for (const ip of others) bench.takeOvers.onCompetingProbe(ip, STRANGER, OWN, ETH0, bench.now);
  bench.run(100);
  const asked = new Set(bench.frames.filter(({ to }) => to === undefined).map(({ ip }) => ip));
  assert.deepEqual(
    [...asked],
    ips.slice(0, EXPIRY_SAMPLE_COUNT + SAMPLE_COUNT),
    'as many as such an heir has',
  );
  assert.deepEqual(new Set(bench.concluded.map(({ at }) => at)), new Set([50]), 'and no later for it');
});

test('a host that expects peers but reaches none acquires nothing, however long ago the last lifetime expired', () => {
  const bench = new Bench();
  bench.isExpected = true;
  bench.answeredUntil = after(T0, -1_000);
  bench.joinWith({ ...PREVIOUS_OWNER, lifetimeEndsAt: after(T0, -5_000) }, X).run(1_000);
  assert.deepEqual(bench.concluded, []);
  bench.answeredUntil = bench.now;
  bench.run(100);
  assert.equal(bench.concluded.length, 1);
});

test('the end of a lifetime is detected just as fast when no other host answers', () => {
  const bench = new Bench();
  bench.answeredUntil = after(T0, -1_000);
  bench.joinWith({ ...PREVIOUS_OWNER, lifetimeEndsAt: after(T0, 5_000) }, X).serves(X);
  bench.run(5_300).silence(X).run(40);
  assert.equal(bench.concluded.length, 1);
});

test("a host whose own port fails around a lifetime's expiry does not mistake the silence for that expiry", () => {
  for (const lifetimeEndsAt of [after(T0, 5_000), after(T0, 3_600)]) {
    const bench = new Bench();
    bench
      .joinWith({ ...PREVIOUS_OWNER, lifetimeEndsAt }, X)
      .serves(X)
      .run(5_000);
    // A peer replied until now. An owner that answers beyond its lifetime has renewed it, unknown to this host.
    bench.answeredUntil = bench.now;
    bench.silence(X, PREVIOUS_OWNER.ip).run(150);
    assert.deepEqual(bench.concluded, []);
  }
});

test('silent samples free only themselves before the last lifetime of their owner has ended', () => {
  const ips = Array.from({ length: SAMPLE_COUNT + 2 }, (_, index) => `192.0.2.${100 + index}` as Ip);
  const bench = new Bench()
    .join(...ips)
    .serves(...ips)
    .run(500);
  bench.silence(...ips).run(500);
  const counts = ['free', 'unverified'].map((how) => bench.concluded.filter((one) => one.how === how).length);
  assert.deepEqual(counts, [SAMPLE_COUNT, 2]);
});

test('VIPs of an exited lbd are probed individually until the last lifetime expires, even when all samples are silent at once', () => {
  const ips = Array.from({ length: SAMPLE_COUNT + 2 }, (_, index) => `192.0.2.${100 + index}` as Ip);
  const bench = new Bench();
  bench.stations.set(PREVIOUS_OWNER.ip, OLD);
  bench.join(...ips).run(500);
  assert.deepEqual(
    bench.concluded.map(({ how }) => how),
    ips.map((_, index) => (index < SAMPLE_COUNT ? 'free' : 'unverified')),
  );
});

test('hundreds of addresses that the kernel removes one after the other are free when the last one is gone', () => {
  // The kernel removes them in the order of its hash table, which is unknown: 7 and 300 have no common divisor.
  for (let first = 0; first < 300; first += 13) {
    const bench = new Bench();
    bench.joinWith({ ...PREVIOUS_OWNER, lifetimeEndsAt: after(T0, 500) }, ...HUNDREDS).serves(...HUNDREDS);
    bench.run(600);
    for (let at = 0; at < 300; at++) {
      bench.silence(HUNDREDS[(first + 7 * at) % 300] as Ip);
      if (at % 10 === 9) bench.run(1);
    }
    assert.deepEqual(bench.concluded, []);
    const endedAt = bench.now - T0;
    bench.run(100);
    assert.equal(bench.concluded.filter(({ how }) => how === 'free').length, 300);
    const [{ at } = { at: Number.NaN }] = bench.concluded;
    assert.ok(at - endedAt <= 40, `${at - endedAt} ms after the last one`);
  }
});

test('each address is probed individually when the kernel removes some and keeps the last renewed ones for a second more', () => {
  const stay: readonly ((index: number) => boolean)[] = [
    (index) => index % 20 === 0,
    (index) => index >= 200,
    (index) => index >= 285,
    (index) => index < 15,
  ];
  for (const stays of stay) {
    for (let runMs = 600; runMs < 700; runMs += 7) {
      const bench = new Bench();
      bench.joinWith({ ...PREVIOUS_OWNER, lifetimeEndsAt: after(T0, 500) }, ...HUNDREDS).serves(...HUNDREDS);
      bench.run(runMs).silence(...HUNDREDS.filter((_, index) => !stays(index)));
      bench.run(120);
      assert.equal(bench.concluded.length, 300);
      assert.ok(bench.concluded.every(({ how }) => how === 'unverified'));
    }
  }
});

test('a standby that starts while the kernel has removed only some VIPs acquires none of the others', () => {
  const stay = HUNDREDS.filter((_, index) => index >= SAMPLE_COUNT && index % 2 === 0);
  for (const endedMs of [0, 50, 900]) {
    const bench = new Bench().serves(...stay);
    const previousOwner = { ...PREVIOUS_OWNER, notBefore: T0, lifetimeEndsAt: after(T0, -endedMs) };
    bench.joinWith(previousOwner, ...HUNDREDS).run(300);
    const free = bench.concluded.filter(({ how }) => how === 'free').map(({ ip }) => ip);
    assert.deepEqual(new Set(free).intersection(new Set(stay)), new Set());
  }
});

test('a VIP that another host has acquired does not split its failover group', () => {
  const bench = new Bench().serves(X, Y).join(X, Y).run(1_000);
  bench.silence(X);
  bench.stations.set(X, STRANGER);
  bench.run(1_000);
  assert.deepEqual(bench.concluded, []);
  assert.equal(bench.takeOvers.state(X), undefined);
  assert.ok(bench.takeOvers.state(Y) !== undefined);
});

test("three frames lost in a row are not mistaken for a lifetime's expiry", () => {
  const bench = new Bench()
    .joinWith({ ...PREVIOUS_OWNER, lifetimeEndsAt: after(T0, 500) }, X)
    .serves(X)
    .run(600);
  const lostFrom = bench.now;
  bench.lossy = () => bench.now < lostFrom + 11;
  bench.run(200);
  assert.deepEqual(bench.concluded, []);
});

test('one more probe is sent as late as possible when the probes end a little before the earliest failover time', () => {
  const bench = new Bench().joinWith({ ...PREVIOUS_OWNER, notBefore: after(T0, 70) }, X).run(1_000);
  assert.deepEqual(
    bench.frames.flatMap(({ ip, at }) => (ip === X ? [at] : [])),
    [0, 15, 30, 55],
  );
  assert.equal(bench.concluded[0]?.at, 70);
});

test('the probes are repeated right before the earliest failover time when they ended long before it', () => {
  const bench = new Bench().joinWith({ ...PREVIOUS_OWNER, notBefore: after(T0, 200) }, X);
  bench.run(100).serves(X).run(60);
  assert.equal(bench.concluded.length, 0);
  assert.equal(bench.served.length, 1, 'it came back meanwhile');
  bench.silence(X, PREVIOUS_OWNER.ip).run(500);
  assert.equal(bench.concluded.length, 1);
});

test('a few samples represent all VIPs, whatever their number', () => {
  const ips = Array.from({ length: 10_000 }, (_, index) => ipFromNumber('v4', 0x0a000000n + BigInt(index)));
  const bench = new Bench().join(...ips).run(1_000);
  assert.equal(bench.frames.length, 3 * SAMPLE_COUNT + 1);
  assert.equal(bench.concluded.length, 10_000);
  assert.ok(bench.concluded.every(({ at, how }) => at === 50 && how === 'free'));
});

test('silent samples do not free an address that another host claimed a moment ago', () => {
  const ips = Array.from({ length: SAMPLE_COUNT + 4 }, (_, index) => `192.0.2.${100 + index}` as Ip);
  const [taken, stale, former, elsewhere] = ips.slice(SAMPLE_COUNT) as [Ip, Ip, Ip, Ip];
  const bench = new Bench();
  const note = (ip: Ip, mac: Mac, nic: IfIndex, atMs: number): void =>
    bench.overheard.record({ ip, mac, kind: 'has' }, nic, after(T0, atMs));
  note(stale, STRANGER, ETH0, -1_100);
  note(taken, STRANGER, ETH0, -200);
  note(former, STRANGER, ETH0, -200);
  note(former, OLD, ETH0, -100);
  note(elsewhere, STRANGER, ETH1, -100);
  bench.join(...ips).run(500);
  assert.deepEqual(
    bench.concluded.filter(({ how }) => how === 'unverified').map(({ ip }) => ip),
    [taken],
  );
  assert.equal(bench.concluded.length, ips.length);
});

test('RecentArpNdpSenders is bounded and keeps the latest senders', () => {
  const recentClaims = new RecentArpNdpSenders();
  const ips = Array.from({ length: 40_000 }, (_, index) => ipFromNumber('v4', 0x0a000000n + BigInt(index)));
  for (const ip of ips) recentClaims.record({ ip, mac: STRANGER, kind: 'has' }, ETH0, T0);
  const known = ips.filter((ip) => recentClaims.isUsedByOther(ip, ETH0, OLD, T0));
  assert.ok(known.length >= 16_384 && known.length <= 2 * 16_384);
  assert.deepEqual(known, ips.slice(-known.length));
});

test('a previous owner that answers is polled by unicast every 50 ms, also for its node IP, and reported once', () => {
  const bench = new Bench().serves(X, Y).join(X, Y).run(2_000);
  assert.equal(bench.concluded.length, 0);
  assert.deepEqual(
    bench.served.map(({ by, mac, addresses }) => [by, mac, addresses]),
    [['node-a', OLD, 2]],
  );
  assert.equal(bench.takeOvers.state(Y)?.servedSince, after(T0, bench.roundTripMs));
  assert.equal(bench.takeOvers.state(Y)?.proxyDeadline, undefined);
  const polled = polls(bench, X).length + polls(bench, Y).length;
  assert.ok(polled >= 37 && polled <= 41, `${polled} polls in 2 s`);
  const own = polls(bench, PREVIOUS_OWNER.ip).length;
  assert.ok(own >= 38 && own <= 41, `${own} polls of its own address in 2 s`);
  assert.equal(bench.frames.filter(({ to, at }) => to === undefined && at > 50).length, 0);
});

test('silence is detected within 30 ms when the lifetime ends', () => {
  for (let lateMs = 0; lateMs < 50; lateMs += 1.7) {
    const bench = new Bench()
      .serves(X)
      .join(X)
      .run(10_000 + lateMs);
    const goneAt = bench.now - T0;
    bench.silence(X).run(2_000);
    const took = (bench.concluded[0]?.at ?? Number.NaN) - goneAt;
    assert.ok(took >= 20 && took <= 30.5, `${took} ms`);
  }
});

test('polls are sent every 5 ms from 100 ms before the lifetime ends until 1.5 s after it', () => {
  const bench = new Bench().serves(X).join(X).run(20_000);
  const between = (from: number, to: number) => polls(bench, X).filter((at) => at >= from && at < to).length;
  assert.ok(between(9_900, 10_000) >= 19);
  assert.ok(between(10_000, 11_500) >= 285);
  assert.ok(between(9_000, 9_880) <= 19);
  assert.ok(between(11_600, 12_600) <= 21);
});

test('one lost reply to a poll does not free an address', () => {
  const bench = new Bench().serves(X).join(X);
  let count = 0;
  bench.lossy = ({ ip, to }) => ip === X && to !== undefined && ++count % 2 === 1;
  bench.run(12_000);
  assert.equal(bench.concluded.length, 0);
});

test('two missed polls and five unanswered broadcasts free an address before its lifetime can have ended', () => {
  const bench = new Bench().serves(X).join(X).run(3_000).silence(X);
  bench.run(1_000);
  const took = (bench.concluded[0]?.at ?? Number.NaN) - 3_000;
  assert.ok(took >= 85 && took <= 140, `${took} ms`);
  const asked = bench.frames.filter(({ at, to }) => at > 3_000 && to === undefined);
  assert.equal(asked.length, 5);
});

test('a VIP is free only after the whole minimum delay when its host falls silent too, because this host may be isolated', () => {
  for (let atMs = 0; atMs < 50; atMs += 7) {
    const bench = new Bench()
      .serves(X)
      .join(X)
      .run(3_000 + atMs);
    const cutAt = bench.now - T0;
    bench.silence(X, PREVIOUS_OWNER.ip).run(1_000);
    const took = (bench.concluded[0]?.at ?? Number.NaN) - cutAt;
    assert.ok(took >= PREVIOUS_OWNER.minDelayMs && took <= PREVIOUS_OWNER.minDelayMs + 65, `${took} ms`);
  }
});

test('each address is probed individually when only one of two falls silent long before the lifetime ends', () => {
  const bench = new Bench().serves(X, Y).join(X, Y).run(1_000);
  bench.silence(X).run(300);
  assert.deepEqual(bench.concluded.map(({ ip, how }) => `${ip} ${how}`).sort(), [
    `${X} unverified`,
    `${Y} unverified`,
  ]);
});

test('a host that receives from the previous owner but cannot reach it does not acquire some of its VIPs', () => {
  for (const announced of [X, Y]) {
    const bench = new Bench().serves(X, Y).join(X, Y).run(1_000);
    bench.answeredUntil = bench.now;
    bench.lossy = () => true;
    bench.run(200);
    bench.takeOvers.onArpNdpSender({ ip: announced, mac: OLD, kind: 'has' }, ETH0, bench.now);
    bench.run(1_000);
    assert.deepEqual(bench.concluded, []);
  }
});

test('occasional frame loss does not make a host look like a proxying switch, and rarely splits its VIPs', () => {
  const ips = Array.from({ length: 40 }, (_, index) => `192.0.2.${100 + index}` as Ip);
  const previousOwner = { ...PREVIOUS_OWNER, lifetimeEndsAt: after(T0, 500) };
  let parted = 0;
  for (let seed = 0; seed < 200; seed++) {
    const bench = new Bench().joinWith(previousOwner, ...ips).serves(...ips);
    const random = seededRandom(seed);
    bench.lossy = () => random() < 0.05;
    bench.run(5_000);
    const free = bench.concluded.filter(({ how }) => how === 'free');
    assert.deepEqual(free, [], `seed ${seed}`);
    if (bench.concluded.length > 0) parted += 1;
  }
  assert.ok(parted <= 2, `${parted} of 200`);
});

test('a permanent VIP does not fail over while its owner answers', () => {
  const bench = new Bench()
    .serves(X)
    .joinWith({ ...PREVIOUS_OWNER, lifetimeEndsAt: NEVER }, X)
    .run(60_000);
  assert.equal(bench.concluded.length, 0);
  bench.silence(X).run(1_000);
  assert.equal(bench.concluded.length, 1);
});

test('a switch that answers for a dead host blocks the failover until a second after the lifetime expires', () => {
  const bench = new Bench().join(X);
  bench.stations.set(X, OLD);
  bench.run(1_000);
  assert.equal(bench.takeOvers.state(X)?.proxyDeadline, after(T0, 11_000));
  assert.ok(polls(bench, PREVIOUS_OWNER.ip).length < 10, 'it is asked less often then');
  bench.run(20_000);
  assert.deepEqual(bench.concluded, [{ at: 11_000, ip: X, how: 'free' }]);
});

test('the late kernel of a host whose IP only lbd answers for is not mistaken for a proxying switch', () => {
  const bench = new Bench().joinWith({ ...PREVIOUS_OWNER, isIpOfLbd: true, lifetimeLateMs: 2_000 }, X);
  bench.stations.set(X, OLD);
  bench.run(20_000);
  assert.deepEqual(bench.concluded, [{ at: 12_000, ip: X, how: 'free' }]);
});

test('a proxying switch that answers late is detected too', () => {
  const bench = new Bench();
  bench.roundTripMs = 12;
  bench.stations.set(X, OLD);
  bench.join(X).run(20_000);
  const [{ at, how } = { at: Number.NaN, how: undefined }] = bench.concluded;
  assert.ok(how === 'free' && at >= 11_000 && at < 11_100, `${how} at ${at}`);
});

test('a proxying switch is detected after five probes 50 ms apart', () => {
  const bench = new Bench().join(X);
  bench.stations.set(X, OLD);
  bench.run(249);
  assert.equal(bench.takeOvers.state(X)?.proxyDeadline, undefined);
  bench.run(5);
  assert.notEqual(bench.takeOvers.state(X)?.proxyDeadline, undefined);
});

test('a host that answers for its node IP again no longer counts as a proxying switch, and keeps its VIPs', () => {
  const bench = new Bench().join(X);
  bench.stations.set(X, OLD);
  bench.run(2_000).serves(X).run(15_000);
  assert.equal(bench.concluded.length, 0);
  assert.equal(bench.takeOvers.state(X)?.proxyDeadline, undefined);
});

test("a host that was silent and answers again around its lifetime's expiry is not mistaken for a proxying switch", () => {
  const bench = new Bench().joinWith({ ...PREVIOUS_OWNER, lifetimeEndsAt: T0 }, X);
  bench.serves(X).run(780).silence(X, PREVIOUS_OWNER.ip).run(190).serves(X).run(2_000);
  assert.deepEqual(bench.concluded, []);
});

test('a VIP behind a proxying switch is free as soon as the switch falls silent', () => {
  const bench = new Bench().join(X);
  bench.stations.set(X, OLD);
  bench.run(2_000).silence(X).run(1_000);
  assert.equal(bench.concluded.length, 1);
});

test('a permanent VIP behind a proxying switch is freed only by silence', () => {
  const bench = new Bench();
  bench.stations.set(X, OLD);
  bench.joinWith({ ...PREVIOUS_OWNER, lifetimeEndsAt: NEVER }, X).run(600_000);
  assert.equal(bench.concluded.length, 0);
  assert.ok(bench.frames.length < 10 * 600, `${bench.frames.length} frames in 10 minutes`);
});

test('an address that a third MAC answers for leaves the group, and the others are probed individually', () => {
  const bench = new Bench().join(X, Y);
  assert.equal(
    bench.takeOvers.onArpNdpSender({ ip: X, mac: STRANGER, kind: 'has' }, ETH0, bench.now),
    'other',
  );
  bench.run(1_000);
  assert.deepEqual(bench.concluded, [{ at: 50, ip: Y, how: 'unverified' }]);
  assert.equal(bench.takeOvers.isFree(Y, bench.now), false);
});

test('samples that other hosts answer for are replaced until the previous owner is known to be silent', () => {
  const ips = Array.from({ length: 20 }, (_, index) => ipFromNumber('v4', 0x0a000000n + BigInt(index)));
  const bench = new Bench();
  for (const ip of ips.slice(0, 10)) bench.stations.set(ip, STRANGER);
  bench.join(...ips).run(1_000);
  assert.deepEqual(
    bench.concluded.map(({ ip }) => ip),
    ips.slice(10),
  );
  assert.ok(bench.concluded.every(({ how, at }) => how === 'unverified' && at < 200));
});

test('this host yields to another one that probes for the address with a lower MAC, and not to one with a higher MAC', () => {
  const lower = '02:00:00:00:00:4f' as Mac;
  const yielding = new Bench().join(X).run(20);
  yielding.takeOvers.onCompetingProbe(X, lower, OWN, ETH0, yielding.now);
  yielding.run(1_000);
  assert.deepEqual(yielding.concluded, [
    { at: 20 + COMPETING_PROBE_WAIT_MS + FAILOVER_PROBING_MS, ip: X, how: 'free' },
  ]);
  const first = new Bench().join(X).run(20);
  first.takeOvers.onCompetingProbe(X, STRANGER, OWN, ETH0, first.now);
  first.run(1_000);
  assert.equal(first.concluded[0]?.at, 50);
});

test('only one of two standbys acquires a VIP when both believe that they should', () => {
  const macs = ['02:00:00:00:00:21', '02:00:00:00:00:22'] as unknown as readonly Mac[];
  for (let offset = 0; offset < 60; offset += 3) {
    const standbys = macs.map(() => new FailoverProbes());
    const added: (Mac | undefined)[] = [];
    for (let ms = 0; ms < 1_000; ms += 0.5) {
      const now = after(T0, ms);
      standbys.forEach((standby, index) => {
        if (ms === index * offset) standby.join(X, ETH0, PREVIOUS_OWNER, now);
        const round = standby.advance(now);
        if (round.concluded.some(({ result }) => result === 'free')) added.push(macs[index]);
        for (const other of standbys) {
          if (other === standby || round.frames.length === 0) continue;
          const own = macs[1 - index] ?? OWN;
          if (added.includes(own)) standby.onArpNdpSender({ ip: X, mac: own, kind: 'has' }, ETH0, now);
          else other.onCompetingProbe(X, macs[index] ?? OWN, own, ETH0, now);
        }
      });
    }
    assert.equal(added.length, 1, `${added.join(' and ')} at an offset of ${offset} ms`);
  }
});

test('a host that keeps probing and never takes the address does not block it', () => {
  const bench = new Bench().join(X);
  for (let round = 0; round < 100; round++) {
    bench.takeOvers.onCompetingProbe(X, '02:00:00:00:00:01' as Mac, OWN, ETH0, bench.now);
    bench.run(10);
  }
  assert.equal(bench.concluded.length, 1);
});

test('silence proves nothing when the probes were not sent', () => {
  const bench = new Bench().join(X);
  for (let round = 0; round < 50; round++) {
    bench.run(15);
    bench.takeOvers.onUnsent([X], bench.now);
  }
  assert.equal(bench.concluded.length, 0);
  bench.run(60);
  assert.equal(bench.concluded.length, 1);
});

test('polls that were not sent do not count as missed', () => {
  const bench = new Bench().serves(X).join(X).run(500);
  bench.silence(X);
  for (let round = 0; round < 500; round++) {
    bench.run(1);
    bench.takeOvers.onUnsent([X, PREVIOUS_OWNER.ip], bench.now);
  }
  assert.equal(bench.concluded.length, 0);
});

test('an address that joins after the others were found free is probed again, as another host may have taken it since', () => {
  for (const laterMs of [100, 1_000]) {
    const bench = new Bench().join(X).run(laterMs);
    bench.join(Y).run(1);
    assert.equal(bench.concluded.length, 1);
    bench.run(100);
    assert.deepEqual(bench.concluded.at(-1), { at: laterMs + FAILOVER_PROBING_MS, ip: Y, how: 'free' });
  }
});

test('an address that joins while the samples are probed is probed individually, as another host may have begun sooner', () => {
  const asked = [X, '192.0.2.12', '192.0.2.13'] as Ip[];
  const bench = new Bench().run(60).join(...asked);
  bench.run(20).join(Y).run(100);
  assert.deepEqual(
    bench.concluded.map(({ ip, how }) => `${ip} ${how}`),
    [...asked.map((ip) => `${ip} free`), `${Y} unverified`],
  );
});

test('a new earliest failover time applies when the previous owner was seen again after the silence', () => {
  const bench = new Bench().join(X).run(100);
  bench.joinWith({ ...PREVIOUS_OWNER, notBefore: after(T0, 300) }, Y).run(1_000);
  assert.equal(bench.concluded.at(-1)?.at, 300);
});

test('leave() ends the wait for an address, and the group ends with its last address', () => {
  const bench = new Bench().join(X, Y);
  bench.takeOvers.leave(X);
  bench.run(10);
  assert.ok(bench.frames.every(({ ip }) => ip !== X));
  bench.takeOvers.leave(Y);
  assert.equal(bench.takeOvers.deadline(), NEVER);
  assert.equal(bench.takeOvers.state(Y), undefined);
});

test('join() with another previous owner moves the address to that group', () => {
  const other: PreviousOwner = { ...PREVIOUS_OWNER, name: 'node-b' as MemberName, ip: '192.0.2.4' as Ip };
  const bench = new Bench().join(X).run(30).joinWith(other, X).run(1_000);
  assert.equal(bench.takeOvers.state(X), undefined);
  assert.deepEqual(bench.concluded, [{ at: 30 + FAILOVER_PROBING_MS, ip: X, how: 'free' }]);
});

test('a claim on another NIC is ignored', () => {
  const { takeOvers, now } = new Bench().join(X);
  assert.equal(takeOvers.onArpNdpSender({ ip: X, mac: OLD, kind: 'has' }, ETH1, now), 'irrelevant');
  assert.equal(takeOvers.isInterestedIn(X, ETH1), false);
  assert.equal(takeOvers.isInterestedIn(X, ETH0), true);
  assert.equal(takeOvers.isInterestedIn(PREVIOUS_OWNER.ip, ETH0), true);
  assert.equal(takeOvers.isInterestedIn('192.0.2.77' as Ip, ETH0), false);
});

test('failovers from a hundred dead hosts behind a proxying switch stay within the frame budget', () => {
  const bench = new Bench();
  for (let host = 0; host < 100; host++) {
    const mac = `02:00:00:00:01:${host.toString(16).padStart(2, '0')}` as Mac;
    const ip = ipFromNumber('v4', 0x0a010000n + BigInt(host));
    bench.stations.set(ip, mac);
    const name = `node-${host}` as MemberName;
    const own = ipFromNumber('v4', 0x0a020000n + BigInt(host));
    bench.joinWith({ ...PREVIOUS_OWNER, name, mac, ip: own, lifetimeEndsAt: after(T0, 2_000) }, ip);
  }
  bench.run(10_000);
  assert.equal(bench.concluded.length, 100);
  for (let from = 0; from < bench.frames.length; from++) {
    const [first, last] = [bench.frames[from], bench.frames[from + 800]];
    if (first === undefined || last === undefined) break;
    assert.ok(last.at - first.at > 100, `800 frames within ${last.at - first.at} ms`);
  }
});

test('an address on another NIC is probed on that NIC', () => {
  const bench = new Bench();
  bench.takeOvers.join(X, ETH1 as IfIndex, PREVIOUS_OWNER, T0);
  assert.ok(bench.takeOvers.advance(T0).frames.every(({ ifIndex }) => ifIndex === ETH1));
});

test('property: an address is never free before the earliest failover time or while its owner answers, and always soon after that', async () => {
  const phase = fc.record({ serves: fc.boolean(), ms: fc.integer({ min: 60, max: 400 }) });
  const options = {
    lifetimeLeftMs: fc.integer({ min: 0, max: 3_000 }),
    floorMs: fc.integer({ min: 0, max: 300 }),
  };
  await fc.assert(
    fc.property(
      fc.array(phase, { maxLength: 20 }),
      fc.record(options),
      (phases, { lifetimeLeftMs, floorMs }) => {
        const bench = new Bench();
        const notBefore = after(T0, floorMs);
        bench.joinWith({ ...PREVIOUS_OWNER, notBefore, lifetimeEndsAt: after(T0, lifetimeLeftMs) }, X, Y);
        let silentSince = 0;
        for (const { serves, ms } of phases) {
          const from = bench.now - T0;
          if (serves) bench.serves(X, Y);
          else {
            if (bench.stations.size > 0) silentSince = bench.now - T0;
            bench.silence(X, Y, PREVIOUS_OWNER.ip);
          }
          bench.run(ms);
          const at = bench.concluded[0]?.at;
          if (at === undefined) continue;
          // A host that comes back after the last probe is heard only then.
          assert.ok(!serves || at - from <= 30, `free at ${at}, served since ${from}`);
          assert.ok(at >= floorMs && at - silentSince >= 20, `free at ${at}, silent since ${silentSince}`);
          return;
        }
        if (bench.stations.size > 0) silentSince = bench.now - T0;
        bench.silence(X, Y, PREVIOUS_OWNER.ip).run(1_000);
        const took = (bench.concluded[0]?.at ?? Number.NaN) - Math.max(silentSince, floorMs);
        // If the previous owner answered before, this host may be isolated.
        const cutMs = bench.served.length > 0 ? PREVIOUS_OWNER.minDelayMs : 0;
        assert.ok(took <= cutMs + 150, `${took} ms`);
      },
    ),
    { numRuns: runs(5_000) },
  );
});
