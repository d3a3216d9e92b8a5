import assert from 'node:assert/strict';
import { test } from 'node:test';
import { connectionKey } from '../../../../src/features/common/syn-ack.ts';
import {
  IDLE_MS,
  MAX_PROBES_PER_COUNT,
  MAX_WATCHED,
  PROBE_INTERVAL_MS,
  ResetConnections,
} from '../../../../src/features/keep-connections/reset-connections.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { instant } from '../../../../src/lib/time.ts';

const ENDS = { vip: '10.0.0.200' as Ip, port: 80, client: '10.0.0.9' as Ip };

function clients(length: number, areReset: boolean) {
  const probes: number[] = [];
  const resets = new ResetConnections(async (probed) => {
    probes.push(probed.length);
    return new Set(areReset ? probed.map(connectionKey) : []);
  });
  const count = (now: number, lastPacketAt = 0) => {
    const expiresAt = instant(lastPacketAt + 86_400_000);
    return resets.count(
      Array.from({ length }, (_, clientPort) => ({ ...ENDS, clientPort, expiresAt })),
      instant(now),
    );
  };
  return { probes, count };
}

test('a connection is probed only when idle, and stays reset until it has traffic again', async () => {
  const { probes, count } = clients(1, true);
  assert.deepEqual([await count(0), await count(5_000, 5_000), probes.length], [0, 0, 0]);
  assert.deepEqual([await count(10_000, 5_900), await count(90_000, 5_000), probes.length], [1, 1, 1]);
  assert.equal(await count(92_000, 91_000), 0);
});

test('a live connection is probed once per interval', async () => {
  const { probes, count } = clients(1, false);
  await count(0);
  await count(IDLE_MS);
  for (const now of [5_000, 10_000, PROBE_INTERVAL_MS]) assert.equal(await count(now, IDLE_MS), 0);
  assert.equal(probes.length, 1);
  await count(IDLE_MS + PROBE_INTERVAL_MS, IDLE_MS);
  assert.equal(probes.length, 2);
});

test('probes and watched connections are limited', async () => {
  const { probes, count } = clients(MAX_WATCHED + 1, true);
  for (let round = 0; round <= MAX_WATCHED / MAX_PROBES_PER_COUNT; round++) await count(round * IDLE_MS);
  assert.equal(await count(3_600_000), MAX_WATCHED);
  assert.deepEqual(new Set(probes), new Set([MAX_PROBES_PER_COUNT]));
});
