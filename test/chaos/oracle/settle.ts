/** Tells a fault from a cluster that has not come to rest yet. */

import { sleep } from '../../support/wait.ts';
import type { Complaint } from './types.ts';

const MAX_PAUSE_MS = 2_000;
const REAL_CLOCK = { nowMs: () => performance.now(), sleep };

/**
 * Resolves with no complaints as soon as two consecutive looks find none. After `patienceMs`, it resolves with those that two consecutive
 * looks share. After twice that time any complaint counts, so that flapping does not pass.
 */
export async function settle(
  look: () => Promise<readonly Complaint[]>,
  patienceMs: number,
  clock = REAL_CLOCK,
): Promise<readonly Complaint[]> {
  const startMs = clock.nowMs();
  let previous = await look();
  for (;;) {
    await clock.sleep(Math.min(MAX_PAUSE_MS, 200 + (clock.nowMs() - startMs) / 8));
    const waitedMs = clock.nowMs() - startMs;
    const current = await look();
    if (previous.length + current.length === 0) return [];
    const lasting = current.filter(
      ({ text }) => waitedMs > 2 * patienceMs || previous.some((each) => each.text === text),
    );
    if (waitedMs > patienceMs && lasting.length > 0) return lasting;
    previous = current;
  }
}
