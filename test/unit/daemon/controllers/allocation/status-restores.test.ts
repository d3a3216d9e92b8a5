import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import type { Service } from '../../../../../src/kube/types.ts';
import { service } from '../../../ipam/fixtures.ts';
import { AllocatorBench, written } from '../../allocator-bench.ts';

/** The allocator, and another controller that writes the status of lbd’s Services. */

const IP = '192.0.2.12';
const HOST_IP = '10.0.0.11';
const MINUTE_MS = 60_000;

/** A Service that has had its address for a while. */
async function settled(context: TestContext): Promise<{ bench: AllocatorBench; web: Service }> {
  context.mock.timers.enable({ apis: ['setTimeout'] });
  const web = service('web', { status: [IP] });
  return { bench: new AllocatorBench().put(web).plan(), web };
}

/** The other controller writes `says`, and the allocator’s write succeeds at once. Returns the Service as it is then. */
async function overwrite(
  bench: AllocatorBench,
  before: Service,
  says: readonly string[] = [],
): Promise<Service> {
  const count = bench.writes.length;
  const emptied = written(before, says);
  bench.put(emptied).plan();
  assert.deepEqual(bench.held(), [IP], 'held whatever status says');
  if (bench.writes.length === count) return emptied;
  return accept(bench);
}

/** The API server accepts the last write. */
async function accept(bench: AllocatorBench): Promise<Service> {
  const write = bench.write(bench.writes.length - 1);
  assert.deepEqual(write.addresses, [IP]);
  const restored = written(write.service, write.addresses);
  bench.put(restored);
  await write.answer({ kind: 'written' });
  bench.plan();
  return restored;
}

test('the allocator immediately restores a status that another controller cleared, and the host holds the VIP throughout', async (context) => {
  const { bench, web } = await settled(context);
  const emptied = { ...written(web, []), ingressManager: 'k3s' };
  bench.put(emptied).plan();
  assert.deepEqual(bench.said(), [`web=${IP}`]);
  assert.deepEqual(bench.held(), [IP], 'while the write is under way');
  bench.put(service('other')).plan();
  assert.deepEqual(bench.said(), [`web=${IP}`, 'other=192.0.2.10']);
  await bench.write(0).answer({ kind: 'written' });
  assert.deepEqual(bench.held(), [IP], 'before the watch tells of it');
  const [event] = bench.events;
  assert.equal(event?.reason, 'StatusOverwritten');
  assert.match(
    event?.note ?? '',
    /^another controller, k3s, writes the status .* it was cleared, but lbd allocated /,
  );
  assert.match(event?.note ?? '', /--disable=servicelb$/);
  assert.deepEqual(bench.allocator.overwritten(), ['default/web']);
});

test('a host that is not the allocator also holds the VIP, and writes nothing', async (context) => {
  const { bench, web } = await settled(context);
  bench.mayAllocate = false;
  bench.put(written(web, [])).plan().plan();
  assert.deepEqual(bench.held(), [IP]);
  assert.deepEqual(bench.writes, []);
});

test('the allocator backs off to ten minutes when a status is overwritten repeatedly', async (context) => {
  const { bench, web } = await settled(context);
  bench.ofHosts = [HOST_IP];
  let now = web;
  const writes: number[] = [];
  for (let second = 0; second < 3 * 3_600; second++) {
    const before = bench.writes.length;
    if (now.ingress[0]?.ip === IP) now = await overwrite(bench, now, second % 2 === 0 ? [] : [HOST_IP]);
    if (bench.writes.length > before) writes.push(second);
    context.mock.timers.tick(1_000);
    if (bench.writes.length > writes.length) {
      writes.push(second + 1);
      now = await accept(bench);
    }
  }
  const pauses = writes.slice(1).map((second, index) => second - (writes[index] ?? 0));
  assert.deepEqual(pauses.slice(0, 12), [1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 600, 600]);
  assert.ok(writes.length <= 28, `${writes.length} writes in three hours`);
});

test('the allocator restores a status at once again after it stayed unchanged for ten minutes', async (context) => {
  const { bench, web } = await settled(context);
  let now = web;
  for (let round = 0; round < 5; round++) {
    now = await overwrite(bench, now);
    assert.deepEqual(now.ingress[0]?.ip, IP, `round ${round}`);
    for (const ms of [1_000, 10 * MINUTE_MS]) context.mock.timers.tick(ms);
    assert.deepEqual(bench.allocator.overwritten(), []);
  }
});

test('the allocator writes a newly requested VIP at once, even during the backoff', async (context) => {
  const { bench, web } = await settled(context);
  const restored = await overwrite(bench, web);
  const asking = { ...written(restored, []), annotations: { 'lbd.io/addresses': '192.0.2.11' } };
  bench.put(asking).plan();
  assert.deepEqual(bench.said(), [`web=${IP}`, 'web=192.0.2.11']);
});

test('the allocator backs off when ServiceLB writes the nodes back before any reconciliation has seen the VIP', async (context) => {
  context.mock.timers.enable({ apis: ['setTimeout'] });
  const bench = new AllocatorBench();
  bench.ofHosts = [HOST_IP];
  let web = service('web', { status: [HOST_IP], ingressManager: 'k3s' });
  const writeBack = async () => {
    await bench.write(bench.writes.length - 1).answer({ kind: 'written' });
    web = written(written(web, ['192.0.2.10']), [HOST_IP]);
    bench.put(web).plan();
  };
  bench.put(web).plan();
  await bench.write(0).answer({ kind: 'written' });
  assert.deepEqual(bench.allocator.overwritten(), [], 'to replace a leftover is no conflict');
  await writeBack();
  await writeBack();
  assert.equal(bench.writes.length, 2, 'the third write waits');
  assert.deepEqual(bench.allocator.overwritten(), ['default/web']);
  assert.deepEqual(
    bench.events.map(({ reason }) => reason),
    ['Allocated', 'StatusOverwritten'],
  );
  context.mock.timers.tick(1_000);
  assert.equal(bench.writes.length, 3);
});
