/** Repeats a step of the installer's pod, and tells the operator why it is waiting. */

import { setTimeout as sleep } from 'node:timers/promises';
import { withoutDurations } from '../../daemon/status/cluster/public-text.ts';
import { errorText, LbdError } from '../../lib/errors.ts';
import { exponentialBackoffMs } from '../../lib/time.ts';
import type { CliIo } from '../cli-io.ts';
import { printable } from '../render/text.ts';
import { StaleMountError } from './host-script.ts';
import { type PodState, writePodState } from './pod-state.ts';

const FIRST_RETRY_MS = 1_000;
/**
 * How many health checks in a row may fail before their reason is reported: about half a minute. A starting lbd looks isolated until a
 * peer has replied, and has no allocator or BGP session yet.
 */
export const MAX_QUIET_CHECKS = 7;

/** Repeats `work` until it succeeds. Each new error goes to the log, and its last line to the readiness probe. */
export async function retry<T>(
  io: CliIo,
  maxDelayMs: number,
  work: () => Promise<T>,
  setState: (state: PodState) => void = writePodState,
): Promise<T> {
  let lastText: string | undefined;
  let failedChecks = 0;
  for (let failures = 1; ; failures++) {
    try {
      return await work();
    } catch (error) {
      if (!(error instanceof LbdError) || error instanceof StaleMountError) throw error;
      failedChecks = error.code === 'installer.unhealthy' ? failedChecks + 1 : 0;
      const isStarting = failedChecks > 0 && failedChecks <= MAX_QUIET_CHECKS;
      // errorText() joins lines. The output of host.sh has no cause, and must keep them.
      const reason = error.cause === undefined ? error.message : errorText(error);
      // In a crash loop, the cause of the last crash stays while lbd starts again.
      const text = isStarting ? (lastText ?? 'waiting for lbd to become healthy') : reason;
      // The report of `lbd check` has response times, which differ in each attempt.
      if (withoutDurations(text) !== withoutDurations(lastText ?? '')) printLines(text, io);
      lastText = text;
      setState({ waitsFor: text.split('\n').at(-1) ?? text });
    }
    await sleep(exponentialBackoffMs(failures, FIRST_RETRY_MS, maxDelayMs));
  }
}

export function printLines(text: string, io: CliIo): void {
  if (text !== '') for (const line of text.split('\n')) io.out(`${printable(line)}\n`);
}
