import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import {
  COMEBACK_MS,
  CONFLICT_POLL_MS,
  POLL_EVERY_MS,
  SessionWait,
  TAKE_OVER_MS,
} from '../../../../src/bgp/io/session-wait.ts';
import { instant } from '../../../../src/lib/time.ts';

function besideOldSpeaker(t: TestContext, hadOwnSession = false) {
  t.mock.timers.enable({ apis: ['setInterval', 'Date'] });
  const host = {
    isOpen: true,
    scans: 0,
    connects: 0,
    isTakenOver: false,
    reserved: undefined as string | undefined,
  };
  const other = { program: 'MetalLB', isConfirmed: true, isPrivileged: true, isOpen: () => host.isOpen };
  const wait = new SessionWait({
    findOtherSession: () => {
      host.scans += 1;
      return host.isOpen ? other : undefined;
    },
    hadOwnSession,
    mayBePredecessor: (program) => program === 'MetalLB',
    reservedFor: () => host.reserved,
    reserve: (reserved) => Object.assign(host, { reserved }),
    onLost: () => {},
    onOwnSession: (isTakenOver) => Object.assign(host, { isTakenOver }),
    onChange: () => {},
    now: () => instant(Date.now()),
  });
  const attempt = () => {
    if (!wait.defers(attempt)) host.connects += 1;
  };
  const endOldSession = () => {
    host.isOpen = false;
    t.mock.timers.tick(POLL_EVERY_MS);
  };
  return { other, host, wait, attempt, endOldSession };
}

test('lbd scans the sockets once while it waits, and connects at the first poll after the old session', (t) => {
  const { host, wait, attempt, endOldSession } = besideOldSpeaker(t);
  attempt();
  t.mock.timers.tick(60_000);
  attempt();
  assert.deepEqual([host.scans, host.connects, wait.awaitedSince], [1, 0, 0]);
  endOldSession();
  assert.deepEqual([host.connects, wait.isTakingOver, wait.awaitedSince], [1, true, 0]);
  wait.established();
  assert.deepEqual([wait.isTakingOver, wait.awaitedSince], [false, undefined]);
});

test('the session counts as down if the router keeps refusing lbd', (t) => {
  const { wait, attempt, endOldSession } = besideOldSpeaker(t);
  attempt();
  endOldSession();
  t.mock.timers.tick(TAKE_OVER_MS);
  assert.deepEqual([wait.isTakingOver, wait.awaitedSince], [false, undefined]);
});

test('the same wait goes on if the old speaker reconnects first', (t) => {
  const { host, wait, attempt, endOldSession } = besideOldSpeaker(t);
  attempt();
  endOldSession();
  host.isOpen = true;
  attempt();
  t.mock.timers.tick(TAKE_OVER_MS);
  assert.deepEqual([host.connects, wait.isBlocked, wait.awaitedSince], [1, true, 0]);
});

test('after the switch, lbd still waits for the old speaker, but the session counts as down', (t) => {
  const { host, wait, attempt, endOldSession } = besideOldSpeaker(t, true);
  attempt();
  assert.deepEqual([host.connects, wait.isBlocked, wait.awaitedSince], [0, true, undefined]);
  endOldSession();
  assert.equal(host.connects, 1);
});

test("a CNI's session counts as down, and stays reserved until the operator releases it", (t) => {
  const { host, other, wait, attempt, endOldSession } = besideOldSpeaker(t);
  other.program = 'BIRD';
  attempt();
  assert.deepEqual([wait.holder?.kind, wait.awaitedSince], ['connected', undefined]);
  t.mock.timers.tick(CONFLICT_POLL_MS);
  endOldSession();
  t.mock.timers.tick(3_600_000);
  assert.deepEqual([wait.holder?.kind, host.connects], ['reserved', 0]);
  host.reserved = undefined;
  t.mock.timers.tick(CONFLICT_POLL_MS);
  assert.deepEqual([wait.holder, host.connects], [undefined, 1]);
});

test('a program that the router refuses at the end of the handshake reserves nothing', (t) => {
  const { host, other, attempt, endOldSession } = besideOldSpeaker(t);
  other.program = 'BIRD';
  attempt();
  endOldSession();
  t.mock.timers.tick(CONFLICT_POLL_MS);
  assert.deepEqual([host.reserved, host.connects], [undefined, 1]);
});

for (const flag of ['isConfirmed', 'isPrivileged'])
  test(`a connection without ${flag} reserves nothing`, (t) => {
    const { host, other, attempt, endOldSession } = besideOldSpeaker(t);
    Object.assign(other, { program: 'another program', [flag]: false });
    attempt();
    t.mock.timers.tick(CONFLICT_POLL_MS);
    endOldSession();
    t.mock.timers.tick(CONFLICT_POLL_MS);
    assert.deepEqual([host.reserved, host.connects], [undefined, 1]);
  });

test('a reservation for the old load balancer does not delay a migration', (t) => {
  const { host, attempt } = besideOldSpeaker(t);
  Object.assign(host, { isOpen: false, reserved: 'MetalLB' });
  attempt();
  assert.equal(host.connects, 1);
});

test('an old speaker that soon has its session back is awaited again, as after a restart of the router', (t) => {
  const { host, wait, attempt, endOldSession } = besideOldSpeaker(t);
  attempt();
  for (const [afterMs, isAwaited] of [
    [2_000, true],
    [COMEBACK_MS, false],
  ] as const) {
    endOldSession();
    wait.established();
    t.mock.timers.tick(afterMs);
    host.isOpen = true;
    attempt();
    assert.deepEqual([wait.awaitedSince !== undefined, host.isTakenOver], [isAwaited, !isAwaited]);
  }
});

test('a removed peer does not connect when the old session ends', (t) => {
  const { host, wait, attempt, endOldSession } = besideOldSpeaker(t);
  attempt();
  wait.close();
  endOldSession();
  assert.equal(host.connects, 0);
});
