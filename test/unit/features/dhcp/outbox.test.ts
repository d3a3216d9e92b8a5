import assert from 'node:assert/strict';
import { test } from 'node:test';
import { MAX_FRAMES_PER_SECOND, Outbox } from '../../../../src/features/dhcp/outbox.ts';
import { instant } from '../../../../src/lib/time.ts';

test('frames are sent in order, and never more than the limit per second', () => {
  const outbox = new Outbox<number>();
  const sentAt: number[] = [];
  let added = 0;
  for (let ms = 0; ms < 30_000; ms += 10) {
    if (ms < 10_000 && ms % 700 === 0) for (let count = 0; count < 9; count++) outbox.add(added++);
    for (const frame of outbox.takeDue(instant(ms))) assert.equal(sentAt.push(ms) - 1, frame);
    if (outbox.queued.length > 0) assert.equal(outbox.hasRoom(instant(ms + 2_000)), false);
  }
  assert.equal(sentAt.length, added);
  assert.equal(sentAt.lastIndexOf(0), MAX_FRAMES_PER_SECOND - 1);
  for (const [index, at] of sentAt.entries())
    assert.ok((sentAt[index + MAX_FRAMES_PER_SECOND] ?? Number.POSITIVE_INFINITY) > at + 1_000);
  assert.equal(outbox.hasRoom(instant(30_000)), true);
});
