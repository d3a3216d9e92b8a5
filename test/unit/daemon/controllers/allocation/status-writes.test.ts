import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { WriteOutcome } from '../../../../../src/daemon/controllers/allocation/status-writes.ts';
import type { Ip } from '../../../../../src/lib/ip.ts';
import { instant } from '../../../../../src/lib/time.ts';
import { pool, service } from '../../../ipam/fixtures.ts';
import { AllocatorBench, written } from '../../allocator-bench.ts';

const A = service('a', { createdAt: 10 });
/** Older than `A`: it chooses first. */
const OLD = service('old', { createdAt: 5 });
const FAILED: WriteOutcome = { kind: 'failed', message: 'no route to host', retryAfterMs: undefined };

function failed(retryAfterMs?: number): WriteOutcome {
  return { kind: 'failed', message: '429', retryAfterMs };
}

test('the allocator writes a Service once, however many reconciliations run meanwhile', async () => {
  const bench = new AllocatorBench().put(A).plan().plan().plan();
  assert.deepEqual(bench.said(), ['a=192.0.2.10']);
  bench.put(written(A, ['192.0.2.10']));
  await bench.write(0).answer({ kind: 'written' });
  bench.plan().plan();
  assert.deepEqual(bench.said(), ['a=192.0.2.10']);
  assert.deepEqual(bench.held(), ['192.0.2.10']);
});

test('a host holds a VIP once the watch shows it, not when the write succeeds', async () => {
  const bench = new AllocatorBench().put(A).plan();
  assert.deepEqual(bench.held(), []);
  await bench.write(0).answer({ kind: 'written' });
  assert.deepEqual(bench.held(), []);
  bench.put(written(A, ['192.0.2.10'])).plan();
  assert.deepEqual(bench.held(), ['192.0.2.10']);
});

for (const { when, isWritten } of [
  { when: 'while its status is written', isWritten: false },
  { when: 'right after its status was written', isWritten: true },
]) {
  test(`a new Service gets another VIP when a machine answers ARP for the first one ${when}`, async () => {
    const bench = new AllocatorBench().put(A).plan();
    const [ip] = bench.given as [Ip];
    assert.deepEqual(bench.given, ['192.0.2.10']);
    const write = async () => {
      bench.put(written(A, [ip]));
      await bench.write(0).answer({ kind: 'written' });
      bench.plan();
    };
    if (isWritten) await write();
    bench.taken.add(ip);
    bench.plan();
    if (!isWritten) await write();
    assert.deepEqual(bench.said(), ['a=192.0.2.10', 'a=192.0.2.11']);
    bench.put({ ...written(A, ['192.0.2.11']), resourceVersion: '9' });
    await bench.write(1).answer({ kind: 'written' });
    bench.plan();
    assert.deepEqual(bench.held(), ['192.0.2.11']);
    assert.equal(bench.writes.length, 2);
  });
}

test('a new Service never returns to a VIP with a conflict, whenever the replies arrive', async () => {
  const ips = ['192.0.2.10', '192.0.2.11', '192.0.2.12'] as Ip[];
  // A bit for each address: the machine answers before the status is written.
  for (let order = 0; order < 4; order++) {
    const bench = new AllocatorBench().put(A).plan();
    for (const [index, ip] of ips.entries()) {
      const answer = () => {
        if (ip !== ips.at(-1)) bench.taken.add(ip);
        bench.plan();
      };
      const isEarly = (order & (1 << index)) !== 0;
      if (isEarly) answer();
      bench.put({ ...written(A, [ip]), resourceVersion: `${10 + index}` });
      await bench.write(index).answer({ kind: 'written' });
      bench.plan();
      if (!isEarly) answer();
    }
    assert.deepEqual(
      bench.said(),
      ips.map((ip) => `a=${ip}`),
      `order ${order}`,
    );
  }
});

test('a VIP with a conflict is replaced as long as the rate limit delays its probe', async () => {
  const ip = '192.0.2.10' as Ip;
  for (const isDelayed of [true, false]) {
    const bench = new AllocatorBench()
      .put(A)
      .plan()
      .put(written(A, [ip]));
    if (isDelayed) bench.confirming.add(ip);
    await bench.write(0).answer({ kind: 'written' });
    bench.now = instant(900);
    bench.plan().plan();
    bench.taken.add(ip);
    assert.deepEqual(bench.plan().said(), ['a=192.0.2.10', ...(isDelayed ? ['a=192.0.2.11'] : [])]);
  }
});

test('a delayed reconciliation replaces a VIP if noteConflicts() found a conflict while it was new', async () => {
  for (const [foundAtMs, isReplaced] of [
    [50, true],
    [300, false],
  ] as const) {
    const bench = new AllocatorBench()
      .put(A)
      .plan()
      .put(written(A, ['192.0.2.10']));
    await bench.write(0).answer({ kind: 'written' });
    bench.taken.add('192.0.2.10' as Ip);
    bench.now = instant(foundAtMs);
    const note = () => bench.allocator.noteConflicts((ip) => bench.taken.has(ip));
    assert.deepEqual([note(), note()], [isReplaced, false]);
    bench.now = instant(10_000);
    assert.deepEqual(bench.plan().said(), ['a=192.0.2.10', ...(isReplaced ? ['a=192.0.2.11'] : [])]);
  }
});

test('a VIP with a conflict stays replaceable across a reconciliation that began before the reply, but not forever', async () => {
  for (const [planAtMs, isReplaced] of [
    [400, true],
    [6_000, false],
  ] as const) {
    const wrote = written(A, ['192.0.2.10']);
    const bench = new AllocatorBench().put(A).plan().put(wrote);
    await bench.write(0).answer({ kind: 'written' });
    bench.plan();
    bench.taken.add('192.0.2.10' as Ip);
    bench.allocator.noteConflicts((ip) => bench.taken.has(ip));
    bench.now = instant(planAtMs - 100);
    bench.allocator.startWrites([], new Map([[wrote.key, wrote]]), true);
    bench.now = instant(planAtMs);
    assert.deepEqual(bench.plan().said(), ['a=192.0.2.10', ...(isReplaced ? ['a=192.0.2.11'] : [])]);
    // The replaced address stays new, so the Service does not go back to it.
    assert.equal(bench.allocator.isNewVip(wrote, '192.0.2.10' as Ip), isReplaced);
  }
});

test('a Service keeps a VIP that a machine starts using later', async () => {
  const bench = new AllocatorBench()
    .put(A)
    .plan()
    .put(written(A, ['192.0.2.10']));
  await bench.write(0).answer({ kind: 'written' });
  bench.now = instant(1_000);
  bench.taken.add('192.0.2.10' as Ip);
  bench.plan();
  assert.deepEqual(bench.said(), ['a=192.0.2.10']);
  assert.deepEqual(bench.held(), ['192.0.2.10']);
});

test('a Service keeps its VIP when a write that seemed to fail was stored', async () => {
  const bench = new AllocatorBench().put(A).plan();
  await bench.write(0).answer(FAILED);
  bench.now = instant(1_000);
  bench.put(written(A, ['192.0.2.10']));
  bench.taken.add('192.0.2.10' as Ip);
  bench.plan().plan();
  assert.deepEqual(bench.said(), ['a=192.0.2.10']);
  assert.deepEqual(bench.held(), ['192.0.2.10']);
});

test('a new Service gets another VIP when a machine takes the first one while writes fail', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const bench = new AllocatorBench().put(A).plan();
  await bench.write(0).answer(FAILED);
  bench.now = instant(1_000);
  bench.plan();
  bench.taken.add('192.0.2.10' as Ip);
  t.mock.timers.tick(500);
  bench.plan();
  assert.deepEqual(bench.said(), ['a=192.0.2.10', 'a=192.0.2.11']);
});

test('an older Service that appears during a write gets another address', () => {
  const bench = new AllocatorBench().put(A).plan().put(OLD).plan();
  assert.deepEqual(bench.said(), ['a=192.0.2.10', 'old=192.0.2.11']);
});

test('an older Service that appears after a failed write gets another address, also after the retry', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const bench = new AllocatorBench().put(A).plan();
  await bench.write(0).answer(FAILED);
  bench.put(OLD).plan();
  t.mock.timers.tick(500);
  // The API server may have accepted the first write although its answer was lost.
  assert.deepEqual(bench.said(), ['a=192.0.2.10', 'old=192.0.2.11', 'a=192.0.2.10']);
});

test('an older Service that appears in the same event loop turn as the retry gets another address', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const bench = new AllocatorBench().put(A).plan();
  await bench.write(0).answer(FAILED);
  bench.put(OLD);
  t.mock.timers.tick(500);
  assert.deepEqual(bench.said(), ['a=192.0.2.10', 'a=192.0.2.10', 'old=192.0.2.11']);
});

test('an older Service that appears after a write but before its watch event gets another address', async () => {
  const bench = new AllocatorBench().put(A).plan();
  await bench.write(0).answer({ kind: 'written' });
  bench.put(OLD).plan();
  assert.deepEqual(bench.said(), ['a=192.0.2.10', 'old=192.0.2.11']);
});

test('a Service that changes during a write is reconciled again afterwards, even without another watch event', async () => {
  const bench = new AllocatorBench().put(A).plan();
  const newer = { ...A, resourceVersion: '2', annotations: { 'lbd.io/addresses': '192.0.2.12' } };
  bench.put(newer).plan();
  assert.deepEqual(bench.said(), ['a=192.0.2.10']);
  await bench.write(0).answer({ kind: 'written' });
  assert.equal(bench.changes, 1);
});

test('a write is complete when the watch shows it before its response, so conditions can follow', async () => {
  const web = service('web');
  const bench = new AllocatorBench().put(web).plan();
  bench.put(written(web, ['192.0.2.10'])).plan();
  await bench.write(0).answer({ kind: 'written' });
  assert.equal(bench.allocator.hasAttemptFor(web.key), false);
  assert.deepEqual(bench.said(), ['web=192.0.2.10']);
});

test('the allocator retries a failed write after 0.5 s, then doubles the backoff up to 30 s', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const bench = new AllocatorBench().put(A).plan();
  for (const [index, pauseMs] of [500, 1_000, 2_000, 4_000, 8_000, 16_000, 30_000, 30_000].entries()) {
    await bench.write(index).answer(FAILED);
    t.mock.timers.tick(pauseMs - 1);
    bench.plan();
    assert.equal(bench.writes.length, index + 1, `${pauseMs} ms`);
    t.mock.timers.tick(1);
    assert.equal(bench.writes.length, index + 2, `${pauseMs} ms`);
  }
  assert.equal(bench.warnings.length, 8);
});

test('Retry-After lengthens the backoff up to 5 minutes and never shortens it', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const bench = new AllocatorBench().put(A).plan();
  await bench.write(0).answer(failed(7_000));
  t.mock.timers.tick(6_999);
  assert.equal(bench.writes.length, 1);
  t.mock.timers.tick(1);
  assert.equal(bench.writes.length, 2);
  await bench.write(1).answer(failed(1));
  t.mock.timers.tick(999);
  assert.equal(bench.writes.length, 2);
  t.mock.timers.tick(1);
  assert.equal(bench.writes.length, 3);
  await bench.write(2).answer(failed(2 ** 40));
  t.mock.timers.tick(299_999);
  assert.equal(bench.writes.length, 3);
  t.mock.timers.tick(1);
  assert.equal(bench.writes.length, 4);
});

test('the allocator retries a failed write as soon as the API server recovers, unless it sent Retry-After', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const bench = new AllocatorBench().put(A).plan();
  for (const [index, pauseMs] of [500, 1_000, 2_000, 4_000].entries()) {
    await bench.write(index).answer(FAILED);
    t.mock.timers.tick(pauseMs);
  }
  await bench.write(4).answer(FAILED);
  bench.allocator.serverRecovered();
  assert.equal(bench.writes.length, 6);
  await bench.write(5).answer(failed(20_000));
  bench.allocator.serverRecovered();
  assert.equal(bench.writes.length, 6);
  t.mock.timers.tick(20_000);
  assert.equal(bench.writes.length, 7);
});

test('a recovery of the API server cuts the backoff of a rejected status short only once', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const bench = new AllocatorBench().put(A).plan();
  await bench.write(0).answer(FAILED);
  bench.allocator.serverRecovered();
  await bench.write(1).answer(FAILED);
  bench.allocator.serverRecovered();
  assert.equal(bench.writes.length, 2);
  t.mock.timers.tick(1_000);
  await bench.write(2).answer({ kind: 'written' });
  await bench
    .put({ ...A, resourceVersion: '9' })
    .plan()
    .write(3)
    .answer(FAILED);
  bench.allocator.serverRecovered();
  assert.equal(bench.writes.length, 5);
});

test('the backoff starts at 0.5 s again after a successful write', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const bench = new AllocatorBench().put(A).plan();
  await bench.write(0).answer(FAILED);
  t.mock.timers.tick(500);
  const first = written(A, ['192.0.2.10']);
  bench.put(first);
  await bench.write(1).answer({ kind: 'written' });
  const cleared = { ...first, resourceVersion: '3', ingress: [] };
  bench.put(cleared).plan();
  await bench.write(2).answer(FAILED);
  t.mock.timers.tick(500);
  assert.equal(bench.writes.length, 4);
});

test('the allocator decides again after a stale write, once the watch shows the newer object', async () => {
  const bench = new AllocatorBench().put(A).plan();
  await bench.write(0).answer({ kind: 'stale' });
  bench.plan().plan();
  assert.equal(bench.writes.length, 1);
  const newer = { ...A, resourceVersion: '2', annotations: { 'lbd.io/addresses': '192.0.2.12' } };
  bench.put(newer).plan();
  assert.deepEqual(bench.said(), ['a=192.0.2.10', 'a=192.0.2.12']);
  assert.equal(bench.write(1).service.resourceVersion, '2');
  assert.equal(bench.events.length, 0);
});

test('the allocator retries a stale write after 5 s when no newer object comes', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const bench = new AllocatorBench().put(A).plan();
  await bench.write(0).answer({ kind: 'stale' });
  t.mock.timers.tick(4_999);
  assert.equal(bench.writes.length, 1);
  t.mock.timers.tick(1);
  assert.equal(bench.writes.length, 2);
});

test('the allocator writes a deleted Service no more, and frees its address once the watch drops the Service', async () => {
  const bench = new AllocatorBench().put(A).plan();
  await bench.write(0).answer({ kind: 'gone' });
  for (let turn = 0; turn < 10; turn++) bench.plan();
  assert.equal(bench.writes.length, 1);
  bench.store.delete(A.key);
  bench.put(OLD).plan();
  assert.deepEqual(bench.said(), ['a=192.0.2.10', 'old=192.0.2.10']);
});

test('a Service deleted and created again during a write is written after that write, with its new uid', async () => {
  const bench = new AllocatorBench().put(A).plan();
  const again = service('a', { createdAt: 20, uid: 'uid-again', resourceVersion: '7' });
  bench.put(again).plan();
  assert.equal(bench.writes.length, 1);
  await bench.write(0).answer({ kind: 'stale' });
  assert.deepEqual(bench.said(), ['a=192.0.2.10', 'a=192.0.2.10']);
  assert.equal(bench.write(1).service.uid, 'uid-again');
  bench.put(written(again, ['192.0.2.10']));
  await bench.write(1).answer({ kind: 'written' });
  assert.deepEqual(
    bench.events.map((event) => event.service.uid),
    ['uid-again'],
  );
});

test('a Service deleted and created again during a backoff is written at once', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const bench = new AllocatorBench().put(A).plan();
  await bench.write(0).answer(failed(60_000));
  bench.put(service('a', { uid: 'uid-again', resourceVersion: '7' })).plan();
  assert.equal(bench.writes.length, 2);
  t.mock.timers.tick(60_000);
  assert.equal(bench.writes.length, 2);
});

test('a Service deleted during a backoff frees its address and leaves no timer', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const bench = new AllocatorBench().put(A).plan();
  await bench.write(0).answer(FAILED);
  bench.store.delete(A.key);
  bench.put(OLD).plan();
  assert.deepEqual(bench.said(), ['a=192.0.2.10', 'old=192.0.2.10']);
  const changes = bench.changes;
  t.mock.timers.tick(60_000);
  assert.equal(bench.changes, changes);
});

test('the allocator accepts an address that another allocator wrote during a backoff', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const bench = new AllocatorBench().put(A).plan();
  await bench.write(0).answer(failed(60_000));
  bench.put(written(A, ['192.0.2.12'])).plan();
  assert.deepEqual(bench.held(), ['192.0.2.12']);
  t.mock.timers.tick(60_000);
  assert.equal(bench.writes.length, 1);
});

test('an older Service gets the address when a newer object shows that the failed write was not accepted', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const bench = new AllocatorBench().put(A).plan();
  await bench.write(0).answer(failed(60_000));
  bench.put({ ...A, resourceVersion: '2' }, OLD).plan();
  assert.deepEqual(bench.said(), ['a=192.0.2.10', 'old=192.0.2.10']);
  t.mock.timers.tick(60_000);
  assert.deepEqual(bench.said()[2], 'a=192.0.2.11');
});

test('a host that loses the Lease forgets its pending writes and retries none', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const bench = new AllocatorBench().put(A).plan();
  await bench.write(0).answer(FAILED);
  bench.mayAllocate = false;
  bench.plan();
  t.mock.timers.tick(600_000);
  assert.equal(bench.writes.length, 1);
  // Meanwhile the next allocator gave the address to another Service.
  bench.mayAllocate = true;
  bench.put(written(OLD, ['192.0.2.10'])).plan();
  assert.deepEqual(bench.said(), ['a=192.0.2.10', 'a=192.0.2.11']);
  assert.deepEqual(bench.held(), ['192.0.2.10']);
});

test('the allocator does not retry a write that fails after the host lost the Lease', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const bench = new AllocatorBench().put(A).plan();
  bench.mayAllocate = false;
  bench.plan();
  await bench.write(0).answer(FAILED);
  t.mock.timers.tick(600_000);
  assert.equal(bench.writes.length, 1);
});

test('a released address stays reserved until the API server confirms the release', async () => {
  const left = service('a', { type: 'ClusterIP', status: ['192.0.2.10'] });
  const bench = new AllocatorBench().put(left).plan();
  assert.deepEqual(bench.said(), ['a=']);
  bench.put(OLD).plan();
  assert.deepEqual(bench.said(), ['a=', 'old=192.0.2.11']);
  assert.deepEqual(bench.held(), []);
});

test('a Service that changes its address keeps the old one reserved until the new one is written', async () => {
  const asks = { annotations: { 'lbd.io/addresses': '192.0.2.12' }, status: ['192.0.2.10'] };
  const bench = new AllocatorBench().put(service('a', asks)).plan();
  assert.deepEqual(bench.said(), ['a=192.0.2.12']);
  bench.put(OLD).plan();
  assert.deepEqual(bench.said(), ['a=192.0.2.12', 'old=192.0.2.11']);
  bench.put(written(service('a', asks), ['192.0.2.12'])).plan();
  await bench.write(0).answer({ kind: 'written' });
  assert.deepEqual(bench.held(), ['192.0.2.12']);
});

test('every host holds the old address of a Service until the API server has accepted the new one', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const asks = { annotations: { 'lbd.io/addresses': '192.0.2.12' }, status: ['192.0.2.10'] };
  const bench = new AllocatorBench().put(service('a', asks)).plan();
  assert.deepEqual(bench.held(), ['192.0.2.10'], 'decided');
  bench.plan();
  assert.deepEqual(bench.held(), ['192.0.2.10'], 'being written');
  await bench.write(0).answer(FAILED);
  assert.deepEqual(bench.held(), ['192.0.2.10'], 'the write failed');
  t.mock.timers.tick(500);
  assert.deepEqual(bench.held(), ['192.0.2.10'], 'written again');
  bench.put(written(service('a', asks), ['192.0.2.12'])).plan();
  await bench.write(1).answer({ kind: 'written' });
  assert.deepEqual(bench.held(), ['192.0.2.12']);
});

test('every host holds the address of a family that a Service no longer requests until its removal is written', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const single = service('a', { status: ['192.0.2.10', '2001:db8::1'] });
  for (const mayAllocate of [true, false]) {
    const bench = new AllocatorBench().put(single);
    bench.mayAllocate = mayAllocate;
    assert.deepEqual(bench.plan().held(), ['192.0.2.10', '2001:db8::1']);
    if (!mayAllocate) continue;
    assert.deepEqual(bench.said(), ['a=192.0.2.10']);
    await bench.write(0).answer(FAILED);
    assert.deepEqual(bench.held(), ['192.0.2.10', '2001:db8::1']);
    bench.allocator.close();
  }
});

test('the allocator emits one event per successful write: Allocated, then Released', async () => {
  const bench = new AllocatorBench().put(A).plan();
  const first = written(A, ['192.0.2.10']);
  bench.put(first);
  await bench.write(0).answer({ kind: 'written' });
  bench.plan().plan();
  bench.put({ ...first, type: 'ClusterIP', resourceVersion: '3' }).plan();
  await bench.write(1).answer({ kind: 'written' });
  bench.plan();
  assert.deepEqual(
    bench.events.map(({ reason, type, action, note }) => `${type} ${reason} ${action}: ${note}`),
    [
      'Normal Allocated Allocate: Allocated 192.0.2.10 from pool "p"',
      'Normal Released Release: Released 192.0.2.10',
    ],
  );
  assert.deepEqual(bench.events[0]?.service, { namespace: 'default', name: 'a', uid: 'uid-a' });
});

test('the allocator emits no event for a failed or stale write, or one to a deleted Service', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  for (const outcome of [FAILED, { kind: 'stale' }, { kind: 'gone' }] as const) {
    const bench = new AllocatorBench().put(A).plan();
    await bench.write(0).answer(outcome);
    assert.deepEqual(bench.events, [], outcome.kind);
    bench.allocator.close();
  }
});

test('the allocator writes different Services in parallel', () => {
  const bench = new AllocatorBench();
  bench.pools = [pool('p', ['192.0.2.0/24'])];
  for (let index = 0; index < 50; index++) bench.put(service(`s${index}`, { createdAt: index }));
  bench.plan();
  assert.equal(bench.writes.length, 50);
  assert.equal(new Set(bench.writes.flatMap(({ addresses }) => addresses)).size, 50);
});

test('close() stops all timers and ignores later responses', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const bench = new AllocatorBench().put(A, OLD).plan();
  await bench.write(0).answer(FAILED);
  const changes = bench.changes;
  bench.allocator.close();
  await bench.write(1).answer({ kind: 'written' });
  t.mock.timers.tick(60_000);
  assert.equal(bench.changes, changes);
  assert.deepEqual(bench.events, []);
});

test('withPendingWrites() returns the same objects as long as nothing changes', async () => {
  const bench = new AllocatorBench().put(A, OLD).plan();
  const first = [...bench.allocator.withPendingWrites(bench.store)];
  const second = [...bench.allocator.withPendingWrites(bench.store)];
  for (const [index, each] of first.entries()) assert.equal(each, second[index]);
  assert.notEqual(first[0], A);
  bench.put(written(A, ['192.0.2.11']));
  assert.equal([...bench.allocator.withPendingWrites(bench.store)][0], bench.store.get(A.key));
});

test('the allocator emits one warning event when it repeatedly fails to write a status', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const bench = new AllocatorBench().put(A).plan();
  for (let write = 0; write < 4; write++) {
    await bench.write(write).answer({ ...FAILED, message: 'denied by policy' });
    t.mock.timers.tick(30_000);
  }
  assert.deepEqual(
    bench.events.map(({ type, reason, note }) => [type, reason, note]),
    [['Warning', 'AllocationFailed', 'Cannot write 192.0.2.10 to its status: denied by policy']],
  );
});
