import assert from 'node:assert/strict';
import { test } from 'node:test';
import { availabilityOf } from '../../../../src/iface/layer2/layer2-status.ts';
import { TYPICAL_REPLY_MS } from '../../../../src/iface/probing/probing.ts';
import type { ProbeCandidate } from '../../../../src/iface/types.ts';
import { type Ip, ipFromNumber } from '../../../../src/lib/ip.ts';
import type { Mac } from '../../../../src/lib/mac.ts';
import { after } from '../../../../src/lib/time.ts';
import { ETH0, FakeHost, NEIGHBOUR } from '../../../support/fake-host.ts';

/** Dynamic ARP inspection disables an untrusted port on which more than 15 ARP frames come in a second. */
const PORT_LIMIT = 15;
const SPARE_LIMIT = 5;
/** What frames that can wait leave to a new Service. */
const BACKGROUND_LIMIT = 10;
const AHEAD = 8;
const POOL = Array.from({ length: 100 }, (_, index) => ipFromNumber('v4', BigInt(0xc000020a + index)));

/** The most ARP frames that left in any second. */
function mostInASecond({ arpSentAt }: Pick<FakeHost, 'arpSentAt'>): number {
  let most = 0;
  let from = 0;
  for (const [index, at] of arpSentAt.entries()) {
    while ((arpSentAt[from] ?? at) <= at - 1_000) from += 1;
    most = Math.max(most, index - from + 1);
  }
  return most;
}

/** The allocator's candidates when the first `used` addresses of the pool are taken and `waiting` more are needed. */
function candidates(used: number, waiting = 0): readonly ProbeCandidate[] {
  return POOL.slice(used, used + waiting + AHEAD).map((ip, index) => {
    if (index < waiting) return { ip, urgency: 'now' };
    return { ip, urgency: index === waiting ? 'next' : 'later' };
  });
}

/** The first `count` addresses of the pool, as addresses of Services. */
function firstOfPool(count: number) {
  return POOL.slice(0, count).map((ip) => ({ ip, services: [] }));
}

/** Services take the next two addresses as soon as probes have found them free. */
function takeTwo(host: FakeHost, used: number): void {
  const held = firstOfPool(used);
  const wanted = POOL.slice(used, used + 2);
  host.planCandidates(held, candidates(used, 2));
  for (
    let ms = 0;
    !wanted.every((ip) => availabilityOf(host.machine, ip, host.now).kind === 'usable');
    ms++
  ) {
    assert.ok(ms < 200, 'a Service waits for too long');
    host.advance(1);
  }
  host.planCandidates([...held, ...wanted.map((ip) => ({ ip, services: [] }))], candidates(used + 2));
}

test('an idle allocator keeps its next free addresses probed with at most 5 ARP frames a second', () => {
  const host = new FakeHost().start().planCandidates([], candidates(0)).advance(10_000);
  for (let second = 0; second < 300; second++) {
    host.advance(1_000);
    for (const { ip } of candidates(0))
      assert.equal(availabilityOf(host.machine, ip, host.now).kind, 'usable', `${ip} after ${second} s`);
  }
  assert.ok(mostInASecond(host) <= SPARE_LIMIT, `${mostInASecond(host)} frames`);
  // Three probes for each, and then one every 40 s.
  assert.ok(host.arpSentAt.length >= (3 + 7) * AHEAD);
  assert.equal(host.evidenceChanges, AHEAD, 'repeated probes with the same result cause no new plan');
});

for (const { when, afterMs } of [
  { when: 'right after the start', afterMs: 0 },
  { when: 'while the first probes are under way', afterMs: 1_200 },
  { when: 'after it has probed all candidates', afterMs: 10_000 },
  { when: 'while it probes all candidates again', afterMs: 41_000 },
]) {
  test(`a host sends fewer than ${PORT_LIMIT} ARP frames in any second when it takes two addresses ${when}`, () => {
    const host = new FakeHost().start().planCandidates([], candidates(0)).advance(afterMs);
    takeTwo(host, 0);
    const takenAt = host.now;
    // The last probes conclude while the status is being written.
    while (POOL.slice(0, 2).some((ip) => host.status(ip) !== 'held')) {
      assert.ok(host.now <= after(takenAt, 16), 'an address is held late');
      host.advance(1);
    }
    host.advance(10_000);
    assert.ok(mostInASecond(host) < PORT_LIMIT, `${mostInASecond(host)} frames`);
    for (const ip of POOL.slice(0, 2)) {
      const times = host.frames.filter((each) => each.ip === ip && each.frame === 'announce');
      const heldAt = host.states.find((each) => each.ip === ip && each.state === 'held')?.at;
      assert.ok(
        (times[0]?.at ?? 0) - (heldAt ?? 0) <= TYPICAL_REPLY_MS,
        'announced when another machine has not answered',
      );
      assert.ok(host.machine.announcements(ip).announcements >= 5);
    }
  });
}

test('the next address is already probed each time when Services appear one after the other', () => {
  const host = new FakeHost().start().planCandidates([], candidates(0)).advance(10_000);
  for (let used = 0; used < 60; used++) {
    const next = POOL[used] as Ip;
    assert.equal(availabilityOf(host.machine, next, host.now).kind, 'usable', `Service ${used}`);
    const held = POOL.slice(0, used + 1).map((ip) => ({ ip, services: [] }));
    host.planCandidates(held, candidates(used + 1)).advance(200);
  }
});

test('lbd leaves room for urgent frames after a restart and after renewals were forbidden', () => {
  const host = new FakeHost();
  const held = POOL.slice(0, 20);
  for (const ip of held) host.putOwnAddress(ETH0, ip, 32, 30);
  const desired = held.map((ip) => ({ ip, services: [] }));
  host.start().planCandidates(desired, candidates(20)).advance(60_000);
  assert.ok(mostInASecond(host) <= BACKGROUND_LIMIT, `${mostInASecond(host)} frames`);
  for (const ip of held) assert.equal(host.machine.announcements(ip).announcements, 1);
  host.arpSentAt.length = 0;
  host.deliver({ kind: 'renewals', allowed: false, ifIndex: ETH0 });
  host.deliver({ kind: 'renewals', allowed: true, ifIndex: ETH0 });
  host.advance(20_000);
  // The nine frames of the check after the ban cannot wait, because renewals wait for its end.
  assert.ok(mostInASecond(host) < PORT_LIMIT, `${mostInASecond(host)} frames`);
});

test('a restart with hundreds of addresses announces each of them, below the limit of the port', () => {
  const host = new FakeHost();
  const held = Array.from({ length: 200 }, (_, index) => ipFromNumber('v4', BigInt(0xc000020a + index)));
  for (const ip of held) host.putOwnAddress(ETH0, ip, 32, 30);
  const desired = held.map((ip) => ({ ip, services: [] }));
  host.start().planCandidates(desired, []).advance(420_000);
  assert.ok(mostInASecond(host) <= BACKGROUND_LIMIT, `${mostInASecond(host)} frames`);
  for (const ip of held) assert.equal(host.machine.announcements(ip).announcements, 1);
});

/** Services get the first `count` addresses of the pool at once, which lbd probed ahead. The status is written in 5 ms. */
function giveAtOnce(host: FakeHost, count: number, ahead: readonly ProbeCandidate[]): readonly Ip[] {
  const ips = POOL.slice(0, count);
  for (const ip of ips) assert.equal(availabilityOf(host.machine, ip, host.now).kind, 'usable');
  host.deliver({ kind: 'allocated', ips });
  host.advance(5).planCandidates(
    ips.map((ip) => ({ ip, services: [] })),
    ahead.slice(count),
  );
  return ips;
}

const AHEAD_16: readonly ProbeCandidate[] = POOL.slice(0, 32).map((ip, index) => ({
  ip,
  urgency: index === 0 ? 'next' : 'later',
}));

test(`a host sends fewer than ${PORT_LIMIT} ARP frames in any second when ten Services get an address at once`, () => {
  const host = new FakeHost().start().planCandidates([], AHEAD_16.slice(0, 16)).advance(30_000);
  const givenAt = host.now;
  const ips = giveAtOnce(host, 10, AHEAD_16.slice(0, 26));
  for (const ip of ips) assert.equal(host.status(ip), 'held', 'no Service waits for a frame');
  host.advance(30_000);
  assert.ok(mostInASecond(host) < PORT_LIMIT, `${mostInASecond(host)} frames`);
  for (const ip of ips) {
    const asked = host.frames.find((each) => each.ip === ip && each.frame === 'probe' && each.at >= givenAt);
    assert.ok((asked?.at ?? 0) <= after(givenAt, 5), `${ip} is asked for while its status is written`);
    const times = host.frames.filter((each) => each.ip === ip && each.frame === 'announce');
    assert.ok((times[0]?.at ?? 0) <= after(givenAt, 1_200), `${ip} is announced after ${times[0]?.at} ms`);
    assert.ok(host.machine.announcements(ip).announcements >= 5);
  }
});

/** Services that name these addresses come `gapMs` apart. Returns after how many milliseconds each address was held. */
function nameInTurn(host: FakeHost, ips: readonly Ip[], gapMs: number, writeMs = 0): readonly number[] {
  const from = host.now;
  const heldMs = new Map<Ip, number>();
  const given = new Map<Ip, number>();
  for (let ms = 0; heldMs.size < ips.length; ms++) {
    assert.ok(ms < ips.length * gapMs + writeMs + 200, 'a Service waits for too long');
    const named = ips.filter((_, index) => index * gapMs <= ms);
    for (const ip of named)
      if (!given.has(ip) && availabilityOf(host.machine, ip, host.now).kind === 'usable')
        given.set(ip, ms + writeMs);
    const waiting = named.flatMap((ip) => (given.has(ip) ? [] : [{ ip, urgency: 'now' } as const]));
    const desired = [...given].flatMap(([ip, atMs]) => (atMs <= ms ? [{ ip, services: [] }] : []));
    host.planCandidates(desired, [...waiting, ...candidates(0)]).advance(1);
    for (const [index, ip] of ips.entries())
      if (!heldMs.has(ip) && host.status(ip) === 'held') heldMs.set(ip, host.now - from - index * gapMs);
  }
  return [...heldMs.values()];
}

const NAMED = POOL.slice(50, 60);

function idleHost(): FakeHost {
  return new FakeHost().start().planCandidates([], candidates(0)).advance(30_000);
}

function probesFor(host: FakeHost, ip: Ip): number {
  return host.frames.filter((each) => each.ip === ip && each.frame === 'probe' && !each.isRoutine).length;
}

for (const gapMs of [0, 3, 10, 30, 60, 100, 150, 300, 700]) {
  test(`a host sends fewer than ${PORT_LIMIT} ARP frames in any second when ten Services request an address, ${gapMs} ms apart`, () => {
    const [aloneMs = 0] = nameInTurn(idleHost(), NAMED.slice(0, 1), 0);
    const host = idleHost();
    const heldMs = nameInTurn(host, NAMED, gapMs);
    assert.ok(
      Math.max(...heldMs) <= aloneMs,
      `held after ${heldMs.join(', ')} ms, one alone after ${aloneMs}`,
    );
    for (const ip of NAMED) assert.ok(probesFor(host, ip) >= 1, `${ip} is held without a probe`);
    host.advance(4_000);
    for (const ip of NAMED) {
      assert.ok(probesFor(host, ip) >= 2, `one probe only for ${ip}`);
      assert.ok(host.machine.announcements(ip).announcements >= 1, `${ip} is not announced`);
    }
    host.advance(60_000);
    assert.ok(mostInASecond(host) < PORT_LIMIT, `${mostInASecond(host)} frames`);
  });
}

test('each requested address gets three probes when it comes alone, or when the first probes exceed the limit anyway', () => {
  for (const ips of [NAMED.slice(0, 1), POOL.slice(50, 70)]) {
    const host = idleHost();
    nameInTurn(host, ips, 0);
    for (const ip of ips) assert.equal(probesFor(host, ip), 3, `${ip}, one of ${ips.length}`);
  }
});

test('a machine that missed the only probe for a requested address gets it back after the confirmation probe', () => {
  const host = idleHost();
  nameInTurn(host, NAMED, 0);
  const ip = NAMED.at(-1) as Ip;
  assert.equal(probesFor(host, ip), 1);
  host.neighbours.set(ip, NEIGHBOUR);
  host.advance(4_000);
  assert.equal(host.status(ip), 'conflict');
  assert.equal(host.holds(ip), false);
});

test('a probe that the NIC failed to send is repeated, even at the rate limit', () => {
  const host = idleHost();
  const ip = NAMED.at(-1) as Ip;
  const waiting = NAMED.map((each) => ({ ip: each, urgency: 'now' }) as const);
  host.planCandidates([], waiting).advance(10);
  host.deliver({ kind: 'probes-unsent', ips: [ip] });
  const before = probesFor(host, ip);
  host.advance(10);
  assert.ok(probesFor(host, ip) > before);
});

test("a machine that appeared since the last probe keeps its address, and the VIP's owner does not add it", () => {
  const host = new FakeHost().start().planCandidates([], AHEAD_16.slice(0, 8)).advance(10_000);
  const [ip] = POOL as [Ip];
  host.neighbours.set(ip, NEIGHBOUR);
  const before = host.evidenceChanges;
  giveAtOnce(host, 1, AHEAD_16.slice(0, 9));
  assert.ok(host.evidenceChanges > before, 'the allocator decides again');
  assert.equal(availabilityOf(host.machine, ip, host.now).kind, 'blocked');
  assert.equal(host.status(ip), 'conflict');
  assert.ok(host.frames.every((each) => each.frame === 'probe'));
});

test('a host that learns of its new VIP only from the status also sends a confirmation probe, and releases the VIP', () => {
  const host = new FakeHost().start().planCandidates([], AHEAD_16.slice(0, 8)).advance(10_000);
  const [ip] = POOL as [Ip];
  host.neighbours.set(ip, NEIGHBOUR);
  host.planCandidates([{ ip, services: [] }], AHEAD_16.slice(1, 9)).advance(100);
  assert.equal(host.status(ip), 'conflict');
  assert.equal(host.holds(ip), false);
  assert.ok(
    host.frames.every((each) => each.frame === 'probe'),
    'its clients hear of no other MAC',
  );
});

test("a machine that starts to use one of a host's 40 VIPs is reported within 10 s, and the host keeps the VIP", () => {
  const held = POOL.slice(0, 40);
  const host = new FakeHost().start();
  host.planCandidates(
    held.map((ip) => ({ ip, services: [] })),
    candidates(40),
  );
  host.advance(120_000);
  for (const ip of [held[0], held[17], held[39]] as Ip[]) {
    host.reports.length = 0;
    host.neighbours.set(ip, NEIGHBOUR);
    host.advance(10_000);
    assert.deepEqual(
      host.reports.map((report) => [report.kind, 'ip' in report && report.ip]),
      [['rival-heard', ip]],
    );
    assert.ok(host.holds(ip));
    host.advance(7_000);
  }
  host.arpSentAt.length = 0;
  host.advance(60_000);
  assert.ok(mostInASecond(host) < PORT_LIMIT, `${mostInASecond(host)} frames`);
  assert.equal(host.machine.lifetimes.scanPeriodMs, 8_440);
});

test('the conflict scan probes each of up to 40 VIPs every 8.5 s, in bursts that leave room for nine urgent frames', () => {
  for (const count of [1, 7, 11, 23, 30, 39, 40]) {
    const host = new FakeHost().start();
    const ips = POOL.slice(0, count);
    host.planCandidates(
      ips.map((ip) => ({ ip, services: [] })),
      [],
    );
    host.advance(300_000);
    host.frames.length = 0;
    host.advance(8_440);
    const probes = host.frames.filter(({ frame }) => frame === 'probe');
    assert.deepEqual(new Set(probes.map(({ ip }) => ip)), new Set(ips));
    assert.ok(probes.every(({ isRoutine }) => isRoutine));
    assert.ok(new Set(probes.map(({ at }) => at)).size <= 8, `${count} addresses`);
    host.arpSentAt.length = 0;
    host.advance(30_000);
    assert.ok(mostInASecond(host) + 9 < PORT_LIMIT, `${mostInASecond(host)} frames for ${count} addresses`);
  }
});

test('a conflict scan that catches up after other frames sends no more than five probes in a second', () => {
  const host = new FakeHost().start();
  host.planCandidates(firstOfPool(37), []).advance(300_000);
  host.frames.length = 0;
  host.planCandidates(firstOfPool(40), []).advance(30_000);
  const arpSentAt = host.frames.flatMap(({ at, isRoutine }) => (isRoutine ? [at] : []));
  assert.equal(mostInASecond({ arpSentAt }), 5);
});

test('released VIPs do not make the conflict scan longer', () => {
  const host = new FakeHost().start();
  host.planCandidates(firstOfPool(80), []).advance(300_000);
  host.frames.length = 0;
  host.planCandidates(firstOfPool(40), []).advance(10_000);
  assert.equal(new Set(host.frames.flatMap(({ ip, isRoutine }) => (isRoutine ? [ip] : []))).size, 40);
});

test('a conflict scan of more VIPs takes longer, and status reports its period', () => {
  const host = new FakeHost().start();
  const ips = POOL.slice(0, 80);
  host.planCandidates(
    ips.map((ip) => ({ ip, services: [] })),
    [],
  );
  host.advance(300_000);
  const { scanPeriodMs } = host.machine.lifetimes;
  assert.equal(scanPeriodMs, 4 * 8_440);
  host.frames.length = 0;
  host.advance(scanPeriodMs + 1_000);
  const asked = new Set(host.frames.flatMap(({ ip, frame }) => (frame === 'probe' ? [ip] : [])));
  assert.equal(asked.size, ips.length);
});

test('the allocator detects a machine that appeared since the last probe, even when another host will own the VIP', () => {
  const host = idleHost();
  const [taken, free] = POOL as [Ip, Ip];
  host.neighbours.set(taken, NEIGHBOUR);
  host.deliver({ kind: 'allocated', ips: [taken, free] });
  host.advance(5);
  assert.deepEqual([host.machine.isTakenByOther(taken), host.machine.isTakenByOther(free)], [true, false]);
});

test('a member that answers for a new VIP is distinguished from a machine outside the cluster', () => {
  const host = idleHost();
  const [ofMember, ofOther] = POOL as [Ip, Ip];
  const member = '02:00:00:00:00:77' as Mac;
  host.members.set(member, 'runs');
  host.neighbours.set(ofMember, member).set(ofOther, NEIGHBOUR);
  host.advance(20_000).plan([ofMember, ofOther], []).advance(1_000);
  const taken = (ignoreMembers: boolean) =>
    [ofMember, ofOther].map((ip) => host.machine.isTakenByOther(ip, { ignoreMembers }));
  assert.deepEqual(taken(false), [true, true]);
  assert.deepEqual(taken(true), [false, true]);
});

test('a burst of requested addresses does not delay the probe for an address that a Service gets meanwhile', () => {
  const host = idleHost();
  nameInTurn(host, NAMED.slice(0, 4), 0);
  const [ip] = POOL as [Ip];
  const before = probesFor(host.advance(20), ip);
  host.deliver({ kind: 'allocated', ips: [ip] });
  assert.equal(probesFor(host, ip), before + 1);
});

test(`a host sends fewer than ${PORT_LIMIT} ARP frames in any second when statuses of ten requested addresses are written slowly`, () => {
  for (const gapMs of [0, 30, 90]) {
    const host = idleHost();
    nameInTurn(host, NAMED, gapMs, 150);
    assert.ok(
      mostInASecond(host.advance(60_000)) < PORT_LIMIT,
      `${mostInASecond(host)} frames, ${gapMs} ms apart`,
    );
  }
});

for (const order of [
  ['machine', 'owner'],
  ['owner', 'machine'],
]) {
  test(`the allocator finds a new address in use when it receives the ${order.join(', then the ')}`, () => {
    const host = idleHost();
    const [ip] = POOL as [Ip];
    host.deliver({ kind: 'allocated', ips: [ip] });
    host.planCandidates([], candidates(1));
    for (const who of order) {
      const before = host.evidenceChanges;
      const heard = { kind: 'sender-seen', ifIndex: ETH0 } as const;
      if (who === 'owner')
        host.deliver({
          ...heard,
          sender: { ip, mac: '02:00:00:00:00:77' as Mac, kind: 'has' },
          member: 'runs',
        });
      else {
        host.deliver({
          ...heard,
          sender: { ip, mac: NEIGHBOUR, kind: 'has', isReply: true },
          member: undefined,
        });
        assert.ok(host.evidenceChanges > before, 'the allocator decides again');
      }
    }
    assert.ok(host.machine.isTakenByOther(ip));
    assert.equal(availabilityOf(host.machine, ip, host.now).kind, 'blocked');
  });
}

test(`a host sends fewer than ${PORT_LIMIT} ARP frames in any second when nine requested addresses follow the first one later`, () => {
  for (const laterMs of [70, 200, 600, 900]) {
    const host = idleHost();
    const [first, ...others] = NAMED as [Ip, ...Ip[]];
    nameInTurn(host, [first], 0);
    const waiting = others.map((ip) => ({ ip, urgency: 'now' }) as const);
    host.advance(laterMs).planCandidates([{ ip: first, services: [] }], [...waiting, ...candidates(0)]);
    assert.ok(
      mostInASecond(host.advance(10_000)) < PORT_LIMIT,
      `${mostInASecond(host)} frames, ${laterMs} ms later`,
    );
  }
});
