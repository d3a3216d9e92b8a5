import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { setImmediate as turn } from 'node:timers/promises';
import { after, NEVER } from '../../../src/lib/time.ts';
import { bootTimeMs } from '../../../src/sys/clock.ts';
import { DeadlineTimer } from '../../../src/sys/deadline-timer.ts';
import { stopClocks } from '../stop-clocks.ts';

/** Keeps the event loop until timers of 1 ms that were just set are due. They then fire one after the other, in one turn. */
function letTimersComeDue(): void {
  const until = after(bootTimeMs(), 3);
  while (bootTimeMs() < until);
}

/** Waits for `count` wakes, and then long enough to notice an extra one. Returns how late each wake was. */
function wakes(count: number, begin: (timer: DeadlineTimer) => void): Promise<readonly number[]> {
  return new Promise((resolve) => {
    const lateMs: number[] = [];
    const timer = new DeadlineTimer(() => {
      lateMs.push(bootTimeMs() - timer.at);
      if (lateMs.length === count) setTimeout(() => resolve(lateMs), 30);
    });
    begin(timer);
  });
}

describe('DeadlineTimer', () => {
  test('fires once, and not before the deadline', async () => {
    const [lateMs, ...more] = await wakes(1, (timer) => timer.set(after(bootTimeMs(), 10.4)));
    assert.ok(lateMs !== undefined && lateMs >= 0, `${lateMs} ms late`);
    assert.deepEqual(more, []);
  });

  test('a new deadline replaces the earlier deadline, and NEVER cancels it', async () => {
    const started = bootTimeMs();
    await wakes(1, (timer) => {
      timer.set(after(started, 5));
      timer.set(after(started, 20));
    });
    assert.ok(bootTimeMs() - started >= 20);
    let woken = 0;
    const never = new DeadlineTimer(() => (woken += 1));
    never.set(after(bootTimeMs(), 5));
    never.set(NEVER);
    await new Promise((resolve) => setTimeout(resolve, 20));
    assert.equal(woken, 0);
  });

  test('fires once for each expired deadline, even if it is set again before the callback', async (t) => {
    stopClocks(t, 'boot');
    t.mock.timers.enable({ apis: ['setTimeout'] });
    let woken = 0;
    const timer = new DeadlineTimer(() => (woken += 1));
    const wokenAfter = async (ms: number) => {
      t.mock.timers.tick(ms);
      await turn();
      return woken;
    };
    timer.set(bootTimeMs());
    t.mock.timers.tick(1);
    // After the timer and in the same turn of the event loop, like the callback of a packet that waited in a socket.
    timer.set(after(bootTimeMs(), 15));
    assert.equal(await wokenAfter(5), 1);
    timer.set(after(bootTimeMs(), 25));
    assert.deepEqual([await wokenAfter(24), await wokenAfter(2), await wokenAfter(1_000)], [1, 2, 2]);
  });

  test('does not fire if it is closed between the deadline and the callback', async () => {
    let woken = 0;
    const timer = new DeadlineTimer(() => (woken += 1));
    timer.set(bootTimeMs());
    setTimeout(() => timer.close(), 0);
    letTimersComeDue();
    await new Promise((resolve) => setTimeout(resolve, 15));
    assert.equal(woken, 0);
  });

  test('ignores set() after close(), and does not keep the process alive', () => {
    const timers = () => process.getActiveResourcesInfo().filter((kind) => kind === 'Timeout').length;
    const before = timers();
    const timer = new DeadlineTimer(() => {});
    timer.set(after(bootTimeMs(), 10_000));
    assert.equal(timers(), before + 1);
    timer.close();
    timer.set(after(bootTimeMs(), 10_000));
    assert.equal(timers(), before);
  });
});
