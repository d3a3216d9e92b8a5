import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Failback } from '../../../src/election/ownership/failback.ts';
import type { Ip } from '../../../src/lib/ip.ts';
import { instant } from '../../../src/lib/time.ts';

const IP = '192.0.2.1' as Ip;
const HOUR_S = 3_600;

function waitS(failback: Failback, host: string, atS: number): number {
  failback.reset(IP);
  return failback.failbackAt(IP, host, instant(1_000 * atS)) / 1_000 - atS;
}

test('each failure triples the wait, up to an hour', () => {
  const failback = new Failback();
  const waits = Array.from({ length: 9 }, () => {
    const wait = waitS(failback, 'a', 0);
    failback.recordFailure(IP, instant(0), false, 'a');
    return wait;
  });
  assert.deepEqual(waits, [5, 10, 30, 90, 270, 810, 2_430, HOUR_S, HOUR_S]);
});

test('each host has its own failures, which are forgotten an hour after their wait', () => {
  const failback = new Failback();
  failback.recordFailure(IP, instant(0), true, 'silent');
  failback.recordFailure(IP, instant(0), false, 'dead');
  const waitsAt = (atS: number) => ['silent', 'dead', 'healthy'].map((host) => waitS(failback, host, atS));
  assert.deepEqual(waitsAt(HOUR_S + 9), [HOUR_S, 10, 5]);
  assert.deepEqual(waitsAt(HOUR_S + 10), [HOUR_S, 5, 5]);
  assert.deepEqual(waitsAt(2 * HOUR_S), [5, 5, 5]);
});

test('forget() ends the wait and drops the failures', () => {
  const failback = new Failback();
  failback.recordFailure(IP, instant(0), false, 'a');
  assert.equal(failback.failbackAt(IP, 'a', instant(0)), 10_000);
  failback.forget(IP);
  assert.equal(failback.failbackAt(IP, 'a', instant(1_000)), 6_000);
});
