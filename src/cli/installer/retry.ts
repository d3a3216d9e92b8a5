/** Repeats a step of the installer's pod, and tells the operator why it is waiting. */

import { setTimeout as sleep } from 'node:timers/promises';
import { errorText, LbdError } from '../../lib/errors.ts';
import { exponentialBackoffMs } from '../../lib/time.ts';
import type { CliIo } from '../cli-io.ts';
import { printable } from '../render/text.ts';
import { StaleMountError } from './host-script.ts';
import { type PodState, writePodState } from './pod-state.ts';

const FIRST_RETRY_MS = 1_000;

/** Repeats `work` until it succeeds. Each new error goes to the log, and its last line to the readiness probe. */
export async function retry<T>(
  io: CliIo,
  maxDelayMs: number,
  work: () => Promise<T>,
  setState: (state: PodState) => void = writePodState,
): Promise<T> {
  let lastText: string | undefined;
  for (let failures = 1; ; failures++) {
    try {
      return await work();
    } catch (error) {
      if (!(error instanceof LbdError) || error instanceof StaleMountError) throw error;
      // errorText() joins lines. The output of host.sh has no cause, and must keep them.
      const text = error.cause === undefined ? error.message : errorText(error);
      if (text !== lastText) printLines(text, io);
      lastText = text;
      setState({ waitsFor: text.split('\n').at(-1) ?? text });
    }
    await sleep(exponentialBackoffMs(failures, FIRST_RETRY_MS, maxDelayMs));
  }
}

export function printLines(text: string, io: CliIo): void {
  if (text !== '') for (const line of text.split('\n')) io.out(`${printable(line)}\n`);
}
