import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  CONFLICT_RETRY_MS,
  FAST_TIMING,
  MAX_RESULTS,
  PROBE_COUNT,
  Probing,
  RESULT_VALID_MS,
  SLOW_TIMING,
} from '../../../../src/iface/probing/probing.ts';
import type { IfIndex } from '../../../../src/iface/types.ts';
import { type Ip, ipFromNumber } from '../../../../src/lib/ip.ts';
import type { Mac } from '../../../../src/lib/mac.ts';
import { after, type Instant, instant, NEVER } from '../../../../src/lib/time.ts';
import { ETH0, ETH1, NEIGHBOUR } from '../../../support/fake-host.ts';

const X = '192.0.2.10' as Ip;
const Y = '192.0.2.11' as Ip;
const T0 = instant(1_000);

type Round = {
  readonly at: number;
  readonly probes: readonly string[];
  readonly concluded: readonly string[];
};

/** Runs `probing` from deadline to deadline until it waits for nothing; times are relative to `from`. */
function drain(probing: Probing, from: Instant): readonly Round[] {
  const rounds: Round[] = [];
  for (let now = from; now !== NEVER;) {
    const { frames, concluded } = probing.advance(now);
    const probes = frames.map(({ ip, ifIndex }) => `${ip} on ${ifIndex}`);
    if (probes.length + concluded.length > 0) rounds.push({ at: now - from, probes, concluded });
    const next = probing.deadline();
    assert.ok(next === NEVER || next > now || probes.length > 0, 'it stands still');
    now = next;
  }
  return rounds;
}

function silent(ip = X, ifIndex = ETH0, now = T0): Probing {
  const probing = new Probing();
  probing.request(ip, ifIndex, now);
  drain(probing, now);
  return probing;
}

/** When the silence that `silent()` found became valid. */
const SILENT_AT = after(T0, PROBE_COUNT * SLOW_TIMING.intervalMs);

test('an address is probed three times, 50 ms apart, followed by 50 ms of listening', () => {
  const probing = new Probing();
  probing.request(X, ETH0, T0);
  assert.equal(probing.isProbing(X), true);
  const probe = [`${X} on ${ETH0}`];
  assert.deepEqual(drain(probing, T0), [
    { at: 0, probes: probe, concluded: [] },
    { at: 50, probes: probe, concluded: [] },
    { at: 100, probes: probe, concluded: [] },
    { at: 150, probes: [], concluded: [X] },
  ]);
  assert.equal(probing.isProbing(X), false);
  assert.deepEqual(probing.resultOf(X, SILENT_AT)?.kind, 'silent');
});

test('probes are closer together while a Service waits, and its status may name the address before they conclude', () => {
  const probing = new Probing();
  probing.request(X, ETH0, T0, FAST_TIMING);
  for (const ms of [0, 8, 16]) {
    assert.equal(probing.advance(after(T0, ms)).frames.length, 1);
    assert.equal(probing.isPresumedFree(X), false);
  }
  assert.equal(probing.deadline(), after(T0, 24));
  assert.deepEqual(probing.advance(after(T0, 24)), { frames: [], presumedFree: [X], concluded: [] });
  assert.equal(probing.isPresumedFree(X), true);
  assert.equal(probing.resultOf(X, after(T0, 24)), undefined);
  assert.deepEqual(drain(probing, after(T0, 24)), [{ at: 16, probes: [], concluded: [X] }]);
  assert.equal(probing.resultOf(X, after(T0, 40))?.kind, 'silent');
});

test('an address is no longer presumed free after a reply, an unsent probe or a restart of the probes', () => {
  for (const end of [
    (probing: Probing) => probing.onArpNdpSender(X, NEIGHBOUR, after(T0, 31)),
    (probing: Probing) => probing.onUnsent(X),
    (probing: Probing) => probing.restart(X, after(T0, 31)),
  ]) {
    const probing = new Probing();
    probing.request(X, ETH0, T0, FAST_TIMING);
    for (const ms of [0, 8, 16, 24]) probing.advance(after(T0, ms));
    assert.equal(probing.isPresumedFree(X), true);
    end(probing);
    assert.equal(probing.isPresumedFree(X), false);
  }
});

test('earlier probes count when a Service starts to wait: only the missing ones are sent, closer together', () => {
  const probing = new Probing();
  probing.requestBackground(X, ETH0, T0);
  for (const ms of [0, 50]) assert.equal(probing.advance(after(T0, ms)).frames.length, 1);
  probing.request(X, ETH0, after(T0, 60), FAST_TIMING);
  // A second request changes nothing either.
  probing.request(X, ETH0, after(T0, 65), FAST_TIMING);
  assert.deepEqual(
    drain(probing, after(T0, 60)).map(({ at, probes }) => [at, probes.length]),
    [
      [8, 1],
      [32, 0],
    ],
  );
});

test('request() restarts the probes only when the address is on another NIC', () => {
  const probing = new Probing();
  probing.request(X, ETH0, T0);
  probing.advance(T0);
  probing.request(X, ETH0, after(T0, 10));
  assert.deepEqual(probing.advance(after(T0, 10)).frames, []);
  probing.request(X, ETH1, after(T0, 20));
  assert.deepEqual(probing.advance(after(T0, 20)).frames, [{ ifIndex: ETH1, ip: X }]);
});

test('a reply ends the probes at once, and counts until the next ones', () => {
  const probing = new Probing();
  probing.request(X, ETH0, T0);
  probing.advance(T0);
  assert.equal(probing.onArpNdpSender(X, NEIGHBOUR, after(T0, 1)), true);
  assert.equal(probing.isProbing(X), false);
  assert.equal(probing.deadline(), NEVER);
  const retryAt = after(T0, 1 + CONFLICT_RETRY_MS);
  const evidence = probing.resultOf(X, after(T0, 1e9));
  assert.ok(evidence?.kind === 'answered');
  assert.deepEqual([evidence.mac, evidence.at, evidence.retryAt], [NEIGHBOUR, T0 + 1, retryAt]);
  assert.deepEqual(
    [...probing.conflicts()].map(([ip]) => ip),
    [X],
  );
});

test('a reply after silence counts; a reply for an address that was never probed does not', () => {
  const probing = silent();
  assert.equal(probing.onArpNdpSender(X, NEIGHBOUR, after(SILENT_AT, 5_000)), true);
  assert.equal(probing.resultOf(X, after(SILENT_AT, 5_000))?.kind, 'answered');
  assert.equal(probing.onArpNdpSender(Y, NEIGHBOUR, T0), false);
  assert.equal(probing.resultOf(Y, T0), undefined);
});

test('a later reply from another MAC replaces the first and postpones the next probes', () => {
  const probing = silent();
  probing.onArpNdpSender(X, NEIGHBOUR, SILENT_AT);
  const other = '02:00:00:00:00:98' as Mac;
  probing.onArpNdpSender(X, other, after(SILENT_AT, 1_000));
  const evidence = probing.resultOf(X, after(SILENT_AT, 1_000));
  assert.ok(evidence?.kind === 'answered');
  assert.equal(evidence.mac, other);
  assert.equal(probing.dueAt(X), after(SILENT_AT, 1_000 + CONFLICT_RETRY_MS));
});

test('silence after a reply ends the conflict', () => {
  const probing = silent();
  probing.onArpNdpSender(X, NEIGHBOUR, SILENT_AT);
  const again = probing.dueAt(X);
  probing.request(X, ETH0, again);
  drain(probing, again);
  assert.equal(probing.resultOf(X, after(again, 150))?.kind, 'silent');
  assert.deepEqual([...probing.conflicts()], []);
});

test('silence is valid for a minute, and the address is probed again 20 s before that ends', () => {
  const probing = silent();
  const due = after(SILENT_AT, RESULT_VALID_MS - 20_000);
  assert.equal(probing.dueAt(X), due);
  assert.equal(probing.isDue(X, after(due, -1)), false);
  assert.equal(probing.isDue(X, due), true);
  assert.equal(probing.resultOf(X, after(SILENT_AT, RESULT_VALID_MS))?.kind, 'silent');
  assert.equal(probing.resultOf(X, after(SILENT_AT, RESULT_VALID_MS + 1)), undefined);
});

test('an address that was never probed is due at once; one that is being probed is not due', () => {
  const probing = new Probing();
  assert.equal(probing.isDue(X, T0), true);
  assert.equal(probing.dueAt(X), NEVER);
  probing.request(X, ETH0, T0);
  assert.equal(probing.isDue(X, T0), false);
  assert.equal(probing.dueAt(X), NEVER);
});

test('an address that a machine answered for is due at its retry time', () => {
  const probing = silent();
  probing.onArpNdpSender(X, NEIGHBOUR, T0);
  assert.equal(probing.isDue(X, after(T0, CONFLICT_RETRY_MS - 1)), false);
  assert.equal(probing.isDue(X, after(T0, CONFLICT_RETRY_MS)), true);
});

test('forget() stops the probes and drops the result', () => {
  const probing = silent();
  probing.request(Y, ETH0, T0);
  probing.forget(X);
  probing.forget(Y);
  assert.equal(probing.resultOf(X, SILENT_AT), undefined);
  assert.equal(probing.isProbing(Y), false);
  assert.equal(probing.deadline(), NEVER);
});

test('markFree() counts as a probe series without a reply', () => {
  const probing = new Probing();
  probing.markFree(X, ETH0, T0);
  assert.equal(probing.resultOf(X, T0)?.kind, 'silent');
  assert.equal(probing.isDue(X, T0), false);
});

test('an unsent probe is repeated before silence counts', () => {
  const probing = new Probing();
  probing.request(X, ETH0, T0);
  probing.advance(T0);
  probing.onUnsent(X);
  probing.onUnsent(Y);
  const rounds = drain(probing, after(T0, 50));
  assert.equal(rounds.filter(({ probes }) => probes.length === 1).length, PROBE_COUNT);
  assert.equal(rounds.at(-1)?.at, PROBE_COUNT * SLOW_TIMING.intervalMs);
});

test('keepOnly() drops probes and results from any NIC other than the current one of the address', () => {
  const nicOf = (expected: IfIndex | undefined) => (ip: Ip) => (ip === X || ip === Y ? expected : undefined);
  for (const [nic, kept] of [
    [ETH0, true],
    [ETH1, false],
    [undefined, false],
  ] as const) {
    const probing = silent();
    probing.request(Y, ETH0, SILENT_AT);
    probing.keepOnly(nicOf(nic));
    assert.equal(probing.resultOf(X, SILENT_AT) !== undefined, kept);
    assert.equal(probing.isProbing(Y), kept);
    const answered = silent();
    answered.onArpNdpSender(X, NEIGHBOUR, SILENT_AT);
    answered.keepOnly(nicOf(nic));
    assert.equal([...answered.conflicts()].length, kept ? 1 : 0);
  }
});

test('a thousand addresses are probed within the budget of 5,000 frames a second', () => {
  const probing = new Probing();
  const ips = Array.from({ length: 1_000 }, (_, index) => ipFromNumber('v4', 0x0a000000n + BigInt(index)));
  for (const ip of ips) probing.request(ip, ETH0, T0);
  const rounds = drain(probing, T0);
  assert.equal(rounds.flatMap(({ concluded }) => concluded).length, 1_000);
  let sent = 0;
  for (const { at, probes } of rounds) {
    sent += probes.length;
    assert.ok(sent <= 257 + 5 * at, `${sent} probes after ${at} ms`);
  }
  assert.equal(sent, 3_000);
});

test('the oldest result is dropped when the limit is exceeded', () => {
  const probing = new Probing();
  const at = (index: number) => ipFromNumber('v4', 0x0a000000n + BigInt(index));
  for (let index = 0; index <= MAX_RESULTS; index++) probing.markFree(at(index), ETH0, T0);
  assert.equal(probing.resultOf(at(0), T0), undefined);
  assert.equal(probing.resultOf(at(1), T0)?.kind, 'silent');
  assert.equal(probing.resultOf(at(MAX_RESULTS), T0)?.kind, 'silent');
});

test('one more probe is sent when the host was paused during the probes, as it may have missed a reply', () => {
  const probing = new Probing();
  probing.request(X, ETH0, T0);
  for (const ms of [0, 50, 100]) assert.equal(probing.advance(after(T0, ms)).frames.length, 1);
  const wokeAt = after(T0, 700);
  const { frames, concluded } = probing.advance(wokeAt);
  assert.deepEqual([frames.length, concluded.length], [1, 0]);
  assert.equal(probing.resultOf(X, wokeAt), undefined);
  assert.deepEqual(drain(probing, after(wokeAt, SLOW_TIMING.intervalMs)).at(-1)?.concluded, [X]);
});

test('the only probe that refreshes a cached result is not skipped in a burst of new Services', () => {
  const probing = silent();
  const now = after(T0, RESULT_VALID_MS);
  assert.ok(probing.requestBackground(X, ETH0, now));
  for (const ip of [Y, X]) probing.request(ip, ETH0, now, FAST_TIMING, 'first');
  assert.ok(drain(probing, now).some(({ at, probes }) => at === 0 && probes.includes(`${X} on ${ETH0}`)));
});

test('a burst of new Services delays the confirmation probe for a recent result, but does not drop it', () => {
  const probing = new Probing();
  probing.markFree(X, ETH0, T0);
  const now = after(T0, 600);
  for (const ip of [Y, '192.0.2.12' as Ip]) probing.request(ip, ETH0, now, FAST_TIMING, 'first');
  probing.confirm(X, ETH0, now);
  const rounds = drain(probing, now).filter(({ probes }) => probes.includes(`${X} on ${ETH0}`));
  assert.deepEqual(
    rounds.map(({ at }) => at),
    [400],
  );
});

test('a confirmation probe ends when its reply is overdue, also if nothing else happens', () => {
  const probing = new Probing();
  probing.markFree(X, ETH0, T0);
  const now = after(T0, 600);
  probing.confirm(X, ETH0, now);
  probing.advance(now);
  assert.ok(probing.isConfirming(X));
  drain(probing, now);
  assert.ok(!probing.isConfirming(X));
});
