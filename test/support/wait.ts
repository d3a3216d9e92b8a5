import { errorText, LbdError } from '../../src/lib/errors.ts';

export type WaitOptions = {
  /** Default: `TIMEOUT_MS`. Name one only if it has to be longer. */
  readonly timeoutMs?: number;
  /**
   * Default: a tenth of the time that it has waited, or three times what the probe took if that is more,
   * from 10 to 100 ms. Polling a lab takes CPU time from all tests.
   */
  readonly everyMs?: number;
  /** What the caller waits for. The error message reads "waited 60000 ms for <describe>". */
  readonly describe: string;
};

/** How long a test waits for anything. It only ends a test that has failed, so a busy machine must never reach it. */
export const TIMEOUT_MS = 60_000;

const SHORTEST_INTERVAL_MS = 10;
const LONGEST_INTERVAL_MS = 100;
const LONGEST_TEXT = 2_000;

/**
 * Polls until `probe` returns something other than undefined, null or false, and resolves with that. Use it only where
 * there is no event to wait for. Throws `LbdError` `wait.timeout` with the probe's last result or exception.
 */
export async function waitFor<T>(
  probe: () => T | undefined | null | false | Promise<T | undefined | null | false>,
  options: WaitOptions,
): Promise<T> {
  const timeoutMs = options.timeoutMs ?? TIMEOUT_MS;
  const startedAt = performance.now();
  const deadline = startedAt + timeoutMs;
  let last = 'nothing';
  for (;;) {
    const probedAt = performance.now();
    try {
      const value = await probe();
      if (value !== undefined && value !== null && value !== false) return value;
      last = String(value);
    } catch (error) {
      last = errorText(error);
    }
    const now = performance.now();
    if (now >= deadline) {
      const seen = last.length > LONGEST_TEXT ? `${last.slice(0, LONGEST_TEXT)}…` : last;
      throw new LbdError('wait.timeout', `waited ${timeoutMs} ms for ${options.describe}; last: ${seen}`);
    }
    const pauseMs = Math.max((now - startedAt) / 10, 3 * (now - probedAt), SHORTEST_INTERVAL_MS);
    await sleep(options.everyMs ?? Math.min(pauseMs, LONGEST_INTERVAL_MS));
  }
}

export function sleep(ms: number): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, ms));
}

/** Fails with the text of `describe` when `promise` has not settled in time. Clears its timer in any case. */
export async function within<T>(promise: Promise<T>, timeoutMs: number, describe: () => string): Promise<T> {
  let timer: NodeJS.Timeout | undefined;
  const late = new Promise<never>((_, reject) => {
    timer = setTimeout(
      () => reject(new LbdError('wait.timeout', `waited ${timeoutMs} ms for ${describe()}`)),
      timeoutMs,
    );
  });
  try {
    return await Promise.race([promise, late]);
  } finally {
    clearTimeout(timer);
  }
}
