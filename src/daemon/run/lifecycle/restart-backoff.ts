/**
 * Waits after repeated failures. The systemd unit always restarts lbd at once, because every millisecond counts after a kill. So lbd
 * must back off by itself; `failed-start.ts` and `crash-loop.ts` decide when.
 */

import { readdirSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { errorText } from '../../../lib/errors.ts';
import { writeStderr } from '../../../lib/standard-streams.ts';
import type { Environment } from '../../../sys/files/runtime-file.ts';
import { ServiceNotifier } from '../../../sys/sd-notify.ts';

const POLL_EVERY_MS = 250;

export type BackoffOptions = {
  readonly delayMs: number;
  /** The text for `systemctl status`, which shows nothing else until lbd is ready. */
  readonly status: string;
  /** A change to any of these files or directories may fix the failure, so it ends the delay. */
  readonly watched: readonly string[];
};

/** Waits for `delayMs` or until a watched file changes (`over`), or until SIGTERM (`stopped`). Never rejects. */
export async function backOff(options: BackoffOptions, env: Environment): Promise<'over' | 'stopped'> {
  const notify = notifyServiceManager(options.status, env);
  const outcome = await waitForChange(options.watched, options.delayMs);
  notify?.close();
  return outcome;
}

function notifyServiceManager(status: string, environment: Environment): ServiceNotifier | undefined {
  try {
    const notify = new ServiceNotifier(environment, () => {});
    notify.status(status);
    return notify;
  } catch (error) {
    writeStderr(`${errorText(error)}\n`);
    return undefined;
  }
}

function waitForChange(watched: readonly string[], delayMs: number): Promise<'over' | 'stopped'> {
  const initialFingerprint = fingerprint(watched);
  return new Promise((resolve) => {
    const done = (outcome: 'over' | 'stopped') => {
      clearInterval(pollTimer);
      clearTimeout(timeout);
      process.off('SIGTERM', stop);
      resolve(outcome);
    };
    const stop = () => done('stopped');
    const pollTimer = setInterval(() => {
      if (fingerprint(watched) !== initialFingerprint) done('over');
    }, POLL_EVERY_MS);
    const timeout = setTimeout(() => done('over'), delayMs);
    process.once('SIGTERM', stop);
  });
}

/** Returns a string that changes when any of the files, or any file in the directories, changes. */
function fingerprint(paths: readonly string[]): string {
  return paths.flatMap((path) => [path, ...entriesOf(path)].map(fileStamp)).join('\n');
}

function entriesOf(path: string): readonly string[] {
  try {
    return readdirSync(path).map((name) => join(path, name));
  } catch {
    return [];
  }
}

function fileStamp(path: string): string {
  try {
    const { ino, size, mtimeNs } = statSync(path, { bigint: true });
    return `${path} ${ino} ${size} ${mtimeNs}`;
  } catch {
    return `${path} -`;
  }
}
