import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  HEARTBEAT_MS,
  MAX_BYTE_BURST,
  MAX_BYTES_PER_SECOND,
  MAX_RETRY_MS,
  MAX_WRITE_BURST,
  MAX_WRITES_PER_SECOND,
  Publisher,
} from '../../../../../src/daemon/run/cluster-status/publisher.ts';
import {
  MAX_DOUBLINGS,
  MAX_GAP_MS,
  MIN_GAP_MS,
  RebuildSchedule,
} from '../../../../../src/daemon/run/cluster-status/rebuild-schedule.ts';
import type { ClusterState } from '../../../../../src/daemon/status/cluster/types.ts';
import type { PublishOutcome } from '../../../../../src/kube/io/status-config-map.ts';
import { instant } from '../../../../../src/lib/time.ts';

const STATE: ClusterState = {
  allocator: 'h1',
  kubernetes: { compat: [] },
  problems: [],
  hosts: [],
  nodesWithoutLbd: [],
  rejectedConfigs: [],
  pools: [],
  bgpSessions: [],
  pending: [],
  vips: [],
};

function setUp() {
  const world = {
    nowMs: 1_000,
    outcome: { kind: 'written' } as PublishOutcome | Promise<PublishOutcome>,
    isApiHealthy: true,
    writes: [] as { updatedAt: string; staleAt: string }[],
    logged: [] as string[],
  };
  const log = (level: string) => (_: unknown, event: string) => void world.logged.push(`${level} ${event}`);
  const publisher = new Publisher({
    name: 'kube-system/lbd-status',
    grantCommand: 'kubectl apply',
    write: async (entries) => {
      world.writes.push(JSON.parse(entries['status.json'] ?? ''));
      return world.outcome;
    },
    isApiHealthy: () => world.isApiHealthy,
    logger: { info: log('info'), warn: log('warn') },
    now: () => instant(world.nowMs),
    wallNow: () => world.nowMs,
  });
  const run = async (ms: number, fingerprint = () => 'same', state = STATE) => {
    for (const end = world.nowMs + ms; world.nowMs < end; world.nowMs += 1_000) {
      publisher.offer(state, fingerprint());
      await publisher.tick();
    }
  };
  return { world, publisher, run };
}

test('an unchanged state is written only at the heartbeat, and a change at once', async () => {
  const { world, run } = setUp();
  await run(HEARTBEAT_MS + 5_000);
  await run(5_000, () => 'changed');
  assert.deepEqual(
    world.writes.map(({ updatedAt, staleAt }) => `${updatedAt} ${staleAt.slice(14)}`),
    ['1970-01-01T00:00:01Z 03:01Z', '1970-01-01T00:01:01Z 04:01Z', '1970-01-01T00:01:06Z 04:06Z'],
  );
});

test('a state that always changes is written at a limited rate', async () => {
  const { world, run } = setUp();
  await run(101_000, () => String(world.nowMs));
  assert.equal(world.writes.length, MAX_WRITE_BURST + 100 * MAX_WRITES_PER_SECOND);
});

test('hasBudget is false while the rate limit would delay a write', async () => {
  const { world, publisher, run } = setUp();
  assert.equal(publisher.hasBudget, true);
  await run(100_000, () => String(world.nowMs));
  await publisher.tick();
  assert.equal(publisher.hasBudget, false);
  world.nowMs += 1_000 / MAX_WRITES_PER_SECOND;
  assert.equal(publisher.hasBudget, true);
});

test('a large state is written less often', async () => {
  const { world, run } = setUp();
  await run(300_000, () => String(world.nowMs), {
    ...STATE,
    nodesWithoutLbd: Array(1_700).fill('n'.repeat(250)),
  });
  const bytes = JSON.stringify(world.writes).length;
  assert.ok(bytes > MAX_BYTE_BURST && bytes <= MAX_BYTE_BURST + 300 * MAX_BYTES_PER_SECOND, `${bytes}`);
});

test('no write starts while one is in flight, or after the Lease is lost', async () => {
  const { world, publisher, run } = setUp();
  const response = Promise.withResolvers<PublishOutcome>();
  world.outcome = response.promise;
  publisher.offer(STATE, 'first');
  const first = publisher.tick();
  await run(2 * HEARTBEAT_MS);
  publisher.clear();
  response.resolve({ kind: 'written' });
  await first;
  await publisher.tick();
  assert.equal(world.writes.length, 1);
});

test('older roles cause one hint and no warning, and writing resumes by itself', async () => {
  const { world, run } = setUp();
  for (const kind of ['forbidden', 'failed', 'forbidden'] as const) {
    world.outcome = { kind, error: 'no' };
    await run(600_000);
  }
  assert.ok(world.writes.length <= 5 + 1_800_000 / MAX_RETRY_MS);
  world.outcome = { kind: 'written' };
  await run(MAX_RETRY_MS);
  assert.deepEqual(world.logged, ['info kube.status-map.forbidden', 'info kube.status-map.recovered']);
});

test('a failure is logged once, but not if it is brief or all requests fail', async () => {
  const { world, run } = setUp();
  world.outcome = { kind: 'failed', error: 'quota' };
  await run(2_000);
  world.isApiHealthy = false;
  await run(100_000);
  assert.deepEqual(world.logged, []);
  world.isApiHealthy = true;
  await run(600_000);
  assert.deepEqual(world.logged, ['warn kube.status-map.failed']);
});

/** The gaps between the builds of an hour. */
function gapsOf(cpuMs: number, hasEvents: boolean): readonly number[] {
  const schedule = new RebuildSchedule();
  const times: number[] = [];
  for (let ms = 1_000; ms <= 3_600_000; ms += 1_000) {
    if (hasEvents) schedule.noteEvent();
    if (!schedule.takeDue(instant(ms))) continue;
    schedule.finished(cpuMs, times.length === 0);
    times.push(ms);
  }
  return times.slice(1).map((ms, index) => ms - (times[index] ?? 0));
}

test('an idle host builds its status less and less often, and a costly one even less', () => {
  assert.deepEqual(gapsOf(1, false).slice(0, 7), [2_000, 4_000, 8_000, 16_000, 32_000, 64_000, 64_000]);
  assert.equal(gapsOf(100, false).at(-1), MAX_GAP_MS * 2 ** MAX_DOUBLINGS);
});

test('events cause builds at a rate that depends on their cost', () => {
  assert.deepEqual(
    [new Set(gapsOf(1, true)), new Set(gapsOf(100, true))],
    [new Set([MIN_GAP_MS]), new Set([MAX_GAP_MS])],
  );
});
