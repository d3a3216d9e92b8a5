import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  ANNOUNCE_AT_MS,
  type Announcement,
  AnnouncementScheduler,
} from '../../../../src/iface/layer2/announcing.ts';
import { type ClusterVips, NO_CLUSTER } from '../../../../src/iface/layer2/slow-round.ts';
import { FrameRateLimiter, MAX_FRAMES_PER_S } from '../../../../src/iface/wire/frame-rate-limit.ts';
import { type Family, type Ip, ipFromNumber } from '../../../../src/lib/ip.ts';
import { after, type Instant, instant, NEVER } from '../../../../src/lib/time.ts';
import { ETH0, ETH1 } from '../../../support/fake-host.ts';

const X = '192.0.2.10' as Ip;
const T0 = instant(10_000);

type Sent = Announcement & { readonly at: number };

/** Runs from deadline to deadline until no announcement is left. Times are relative to `T0`. */
function drain(announcing: AnnouncementScheduler, from: Instant = T0): readonly Sent[] {
  const sent: Sent[] = [];
  for (let now = from; now !== NEVER;) {
    const announcements = announcing.advance(now);
    for (const announcement of announcements) sent.push({ at: now - T0, ...announcement });
    const next = announcing.deadline();
    assert.ok(next > now || announcements.length > 0, 'it stands still');
    // An overdue deadline counts as due now.
    now = after(now, Math.max(0, next - now));
  }
  return sent;
}

test('an address is announced at once and again over the first seconds', () => {
  const announcing = new AnnouncementScheduler();
  announcing.start(X, ETH0, T0);
  assert.deepEqual(
    drain(announcing).map(({ at }) => at),
    ANNOUNCE_AT_MS.v4,
  );
  assert.equal(announcing.count(X), ANNOUNCE_AT_MS.v4.length);
  assert.equal(announcing.deadline(), NEVER);
});

test('announceOnce() sends one announcement immediately', () => {
  const announcing = new AnnouncementScheduler();
  announcing.announceOnce(X, ETH0, T0);
  assert.deepEqual(drain(announcing), [{ at: 0, ip: X, ifIndex: ETH0, form: 'both' }]);
  assert.equal(announcing.count(X), 1);
});

test('announceOnce() adds nothing to a series in progress', () => {
  const announcing = new AnnouncementScheduler();
  announcing.start(X, ETH0, T0);
  announcing.advance(T0);
  announcing.announceOnce(X, ETH0, after(T0, 10));
  assert.deepEqual(announcing.advance(after(T0, 10)), []);
});

test('start() restarts a series, even on another NIC', () => {
  const announcing = new AnnouncementScheduler();
  announcing.start(X, ETH0, T0);
  announcing.advance(T0);
  announcing.start(X, ETH1, after(T0, 50));
  const sent = drain(announcing, after(T0, 50));
  assert.deepEqual(
    sent.map(({ at }) => at),
    ANNOUNCE_AT_MS.v4.map((ms) => ms + 50),
  );
  assert.ok(sent.every(({ ifIndex }) => ifIndex === ETH1));
});

test('stop() ends a series and resets its count', () => {
  const announcing = new AnnouncementScheduler();
  announcing.start(X, ETH0, T0);
  announcing.advance(T0);
  announcing.stop(X);
  assert.deepEqual(drain(announcing), []);
  assert.equal(announcing.count(X), 0);
});

test('only one of several missed announcements is sent when advance() is called late', () => {
  const announcing = new AnnouncementScheduler();
  announcing.start(X, ETH0, T0);
  assert.equal(announcing.advance(after(T0, 60_000)).length, 1);
});

/** How many frames an announcement has. */
function frames({ ip, form }: Announcement): number {
  return ip.includes(':') || form !== 'both' ? 1 : 2;
}

/** Whether the frames never exceed the burst plus what the rate allows. */
function isPaced(sent: readonly (Sent & { readonly frames: number })[], perSecond: number): boolean {
  let level = 0;
  let before = Number.NEGATIVE_INFINITY;
  for (const { at, frames: count } of sent) {
    level = Math.max(0, level - ((at - before) * perSecond) / 1_000) + count;
    before = at;
    // The last few repeats are spare frames. Rounding adds less than 4 over 20,000 frames.
    if (level > 256 + MAX_FRAMES_PER_S + 4) return false;
  }
  return true;
}

for (const family of ['v4', 'v6'] as const) {
  test(`10,000 ${family} addresses are each announced once at 5,000 frames a second, then repeated at 1,000, and once slowly`, () => {
    const announcing = new AnnouncementScheduler();
    const first = family === 'v4' ? 0x0a000000n : 0x20010db8n << 96n;
    const ips = Array.from({ length: 10_000 }, (_, index) => ipFromNumber(family, first + BigInt(index)));
    for (const ip of ips) announcing.start(ip, ETH0, T0);
    const sent = drain(announcing).map((each) => ({ ...each, frames: frames(each) }));
    const perAnnouncement = family === 'v4' ? 2 : 1;
    const total = sent.reduce((sum, each) => sum + each.frames, 0);
    assert.equal(total, ips.length * (ANNOUNCE_AT_MS[family].length * perAnnouncement + 2));
    const firsts = new Map<Ip, number>();
    for (const { ip, at } of sent) if (!firsts.has(ip)) firsts.set(ip, at);
    // 256 at once, then 5,000 a second. For IPv4, the first form of every address goes before any second form.
    assert.ok(Math.max(...firsts.values()) <= (10_000 - 256) / 5 + 1);
    const counts = new Map<Ip, number>();
    const isFirst = sent.map((each) => {
      const count = (counts.get(each.ip) ?? 0) + each.frames;
      counts.set(each.ip, count);
      return count <= perAnnouncement;
    });
    assert.ok(
      isPaced(
        sent.filter((_, index) => isFirst[index]),
        5_000,
      ),
      'first ones',
    );
    assert.ok(
      isPaced(
        sent.filter((_, index) => !isFirst[index]),
        1_000,
      ),
      'repeats',
    );
    for (const ip of ips)
      assert.equal(announcing.count(ip), ANNOUNCE_AT_MS[family].length + 2 / perAnnouncement);
  });
}

test('single announcements of many addresses are sent at 2,000 frames a second', () => {
  const announcing = new AnnouncementScheduler();
  const ips = Array.from({ length: 2_000 }, (_, index) => ipFromNumber('v4', 0x0a000000n + BigInt(index)));
  for (const ip of ips) announcing.announceOnce(ip, ETH0, T0);
  const sent = drain(announcing).map((each) => ({ ...each, frames: frames(each) }));
  const beforeSlowRound = sent.filter(({ at }) => at <= 2_000);
  assert.equal(
    beforeSlowRound.reduce((sum, each) => sum + each.frames, 0),
    4_000,
  );
  assert.ok(isPaced(sent, 2_000));
});

test('setPeriod() announces each held VIP once per interval, until the interval is 0', () => {
  const announcing = new AnnouncementScheduler();
  announcing.start(X, ETH0, T0);
  const seen: number[] = [];
  const run = (untilMs: number) => {
    for (let now = announcing.deadline(); now <= after(T0, untilMs); now = announcing.deadline())
      for (const _ of announcing.advance(now)) seen.push(now - T0);
  };
  run(10_000);
  assert.deepEqual(seen, ANNOUNCE_AT_MS.v4);
  seen.length = 0;
  announcing.setPeriod(60_000, [[X, ETH0]], after(T0, 10_000));
  run(200_000);
  assert.deepEqual(seen, [70_000, 130_000, 190_000]);
  seen.length = 0;
  announcing.cancelSeries(X);
  announcing.start(X, ETH1, after(T0, 200_000));
  run(270_000);
  assert.deepEqual(seen, [...ANNOUNCE_AT_MS.v4.map((ms) => 200_000 + ms), 263_000]);
  announcing.setPeriod(0, [[X, ETH1]], after(T0, 270_000));
  assert.equal(announcing.deadline(), NEVER);
});

test('periodic announcements of many addresses are sent at the rate of repeats', () => {
  const announcing = new AnnouncementScheduler();
  const ips = Array.from({ length: 3_000 }, (_, index) => ipFromNumber('v4', 0x0a000000n + BigInt(index)));
  announcing.setPeriod(
    10_000,
    ips.map((ip) => [ip, ETH0] as const),
    T0,
  );
  const sent: (Sent & { readonly frames: number })[] = [];
  for (let now = announcing.deadline(); now <= after(T0, 30_000); now = announcing.deadline())
    for (const each of announcing.advance(now)) sent.push({ at: now - T0, ...each, frames: frames(each) });
  assert.ok(sent.length > ips.length);
  assert.ok(isPaced(sent, 1_000));
});

test('the first announcement of a series is sent at once when the budget for single ones is used up', () => {
  const announcing = new AnnouncementScheduler();
  const ips = Array.from({ length: 300 }, (_, index) => ipFromNumber('v4', 0x0a000000n + BigInt(index)));
  for (const ip of ips) announcing.announceOnce(ip, ETH0, T0);
  assert.equal(announcing.advance(T0).length, 256);
  announcing.start(X, ETH0, T0);
  assert.deepEqual(announcing.advance(T0), [{ ifIndex: ETH0, ip: X, form: 'first' }]);
});

/** Starts the series of `count` VIPs after the three urgent probes that precede the failover of each. */
function failOver(family: Family, count: number, cluster: Partial<ClusterVips> = {}, host = 0) {
  const limiter = new FrameRateLimiter();
  const announcing = new AnnouncementScheduler(limiter, { ...NO_CLUSTER, ...cluster });
  const first = family === 'v4' ? 0x0a000000n : 0x20010db8n << 96n;
  const ips = Array.from({ length: count }, (_, index) =>
    ipFromNumber(family, first + BigInt(host * count + index)),
  );
  for (const ip of [...ips, ...ips, ...ips]) limiter.recordUrgent(ETH0, ip, T0);
  for (const ip of ips) announcing.start(ip, ETH0, T0);
  return { announcing, ips, limiter };
}

/** The announcements that pass a router that ignores frames while it has received more than `limit` in the last second. */
function throttled(sent: readonly Sent[], limit: number): readonly Sent[] {
  let times: number[] = [];
  return sent.filter((each) => {
    times = [...times.filter((at) => at > each.at - 1_000), ...Array(frames(each)).fill(each.at)];
    return times.length <= limit;
  });
}

for (const family of ['v4', 'v6'] as const) {
  for (const count of [15, 50, 600]) {
    test(`a router that accepts 12 frames a second learns all of ${count} ${family} VIPs, from either ARP form`, () => {
      const passed = throttled(drain(failOver(family, count).announcing), 12);
      const requests = passed.filter(({ form }) => form !== 'second');
      const replies = passed.filter(({ form }) => form !== 'first');
      for (const learnt of [requests, replies]) assert.equal(new Set(learnt.map(({ ip }) => ip)).size, count);
      const inTime = requests.filter(({ at }) => at <= 4_000 + 110 * count);
      assert.equal(new Set(inTime.map(({ ip }) => ip)).size, count);
    });
  }

  for (const [owners, count] of [
    [2, 7],
    [4, 6],
    [4, 20],
    [40, 1],
  ] as const) {
    test(`a router that accepts 12 frames a second in total learns ${count} ${family} VIPs from each of ${owners} owners`, () => {
      const cluster = { vipCount: () => owners * count, ownerCount: () => owners };
      const sent = Array.from({ length: owners }, (_, host) =>
        drain(failOver(family, count, { ...cluster, hostHash: () => host }, host).announcing),
      );
      const passed = throttled(
        sent.flat().sort((left, right) => left.at - right.at),
        12,
      );
      assert.equal(new Set(passed.map(({ ip }) => ip)).size, owners * count);
    });
  }

  test(`seven ${family} VIPs get no slow round`, () => {
    const { announcing, ips } = failOver(family, 7);
    drain(announcing);
    for (const ip of ips) assert.equal(announcing.count(ip), ANNOUNCE_AT_MS[family].length);
  });
}

test('the slow round waits for the limit of a NIC that has stayed within it', () => {
  const { announcing, ips, limiter } = failOver('v4', 1, { vipCount: () => 8 });
  const busyAt = after(T0, 3_900);
  for (let now = T0; now < busyAt; now = after(now, 10)) announcing.advance(now);
  for (let frame = 0; frame < MAX_FRAMES_PER_S; frame++) limiter.recordUrgent(ETH0, X, busyAt);
  assert.ok(drain(announcing, busyAt).every(({ at }) => at >= 4_900));
  for (const ip of ips) assert.equal(announcing.count(ip), ANNOUNCE_AT_MS.v4.length + 1);
});

test('a new VIP gets no slow round', () => {
  const announcing = new AnnouncementScheduler(undefined, { ...NO_CLUSTER, vipCount: () => 100 });
  announcing.startForNewVip(X, ETH0, T0);
  assert.equal(drain(announcing).length, ANNOUNCE_AT_MS.v4.length);
});

test('a burst of new VIPs reaches a throttling router, which may know them from a cluster that was rebuilt', () => {
  const limiter = new FrameRateLimiter();
  const announcing = new AnnouncementScheduler(limiter);
  const ips = Array.from({ length: 50 }, (_, index) => ipFromNumber('v4', BigInt(0x0a00_0100 + index)));
  for (const ip of ips) {
    // The first probe of each VIP.
    limiter.recordUrgent(ETH0, ip, T0);
    announcing.startForNewVip(ip, ETH0, T0);
  }
  assert.equal(new Set(throttled(drain(announcing), 12).map(({ ip }) => ip)).size, ips.length);
});

const IN_SLOW_ROUND = after(T0, 10_000);

/** A scheduler in which `X` waits for the slow round, behind 200 other VIPs. */
function inSlowRound(): AnnouncementScheduler {
  const { announcing } = failOver('v4', 200);
  announcing.start(X, ETH0, after(T0, 500));
  for (let now = T0; now < IN_SLOW_ROUND; now = after(now, 10)) announcing.advance(now);
  return announcing;
}

function restOfX(announcing: AnnouncementScheduler): readonly Sent[] {
  return drain(announcing, IN_SLOW_ROUND).filter(({ ip }) => ip === X);
}

test('the slow round leaves out a VIP that was released, or that another member has announced', () => {
  assert.equal(restOfX(inSlowRound()).length, 2);
  for (const end of ['stop', 'cancelSeries'] as const) {
    const announcing = inSlowRound();
    announcing[end](X);
    assert.deepEqual(restOfX(announcing), [], end);
  }
});

test('a VIP that waits for the slow round is defended at once', () => {
  const announcing = inSlowRound();
  announcing.announceOnce(X, ETH0, IN_SLOW_ROUND);
  assert.equal(restOfX(announcing)[0]?.at, IN_SLOW_ROUND - T0);
});

test('the slow round does not announce a VIP on a NIC that the VIP has left', () => {
  const announcing = inSlowRound();
  announcing.start(X, ETH1, IN_SLOW_ROUND);
  assert.ok(restOfX(announcing).every(({ ifIndex }) => ifIndex === ETH1));
});

test('the slow round postpones the VIPs that are offered to another host', () => {
  let isOffered = true;
  const { announcing, ips } = failOver('v4', 20, { isOffered: () => isOffered });
  for (let now = T0; now < IN_SLOW_ROUND; now = after(now, 10)) announcing.advance(now);
  for (const ip of ips) assert.equal(announcing.count(ip), ANNOUNCE_AT_MS.v4.length);
  isOffered = false;
  assert.equal(drain(announcing, IN_SLOW_ROUND).length, 2 * ips.length);
});
