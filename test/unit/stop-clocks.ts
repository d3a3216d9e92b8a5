import type { TestContext } from 'node:test';
import { bootTimeMs } from '../../src/sys/clock.ts';
import { loadNative } from '../../src/sys/native.ts';

/**
 * `boot`: `bootTimeMs()`. `cpu`: the thread's CPU time. `performance`: `performance.now()`, which `waitFor()` needs for its
 * timeout.
 */
type Clock = 'boot' | 'cpu' | 'performance';

/** Until the test ends, these clocks move only by `advance()`. Timers are not affected. Call it once in a test. */
export function stopClocks(t: TestContext, ...clocks: readonly Clock[]): { advance(ms: number): void } {
  let passedMs = 0;
  // Whole numbers, so that sums are exact.
  const from = (startMs: number) => () => Math.ceil(startMs) + passedMs;
  if (clocks.includes('boot')) t.mock.method(loadNative(), 'bootTimeMs', from(bootTimeMs()));
  if (clocks.includes('performance')) t.mock.method(performance, 'now', from(performance.now()));
  if (clocks.includes('cpu'))
    t.mock.method(process, 'threadCpuUsage', () => ({ user: passedMs * 1_000, system: 0 }));
  return {
    advance(ms) {
      passedMs += ms;
    },
  };
}
