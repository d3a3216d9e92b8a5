/** Implements the pod's readiness probe, `lbd installer ready`. It runs every few seconds, so it loads little. */

import { appendFileSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { DEFAULT_SOCKET } from '../../config/defaults.ts';
import { readOrEmpty } from '../../sys/files/read-or-empty.ts';
import { type CliIo, EXIT_FAILURE, EXIT_OK } from '../cli-io.ts';
import { fetchReadiness } from '../control-client.ts';
import { printable } from '../render/text.ts';

/** The host's file system, read-only. */
export const HOST_ROOT = '/host';
export const HOST_SOCKET = join(HOST_ROOT, DEFAULT_SOCKET);
const STATE_FILE = join(tmpdir(), 'state');
/** The standard output of the container's first process. */
const POD_LOG = '/proc/1/fd/1';

/** The pod has finished its work, or `waitsFor` says why not. */
export type PodState = 'installed' | 'removed' | 'applied' | { readonly waitsFor: string };

export function writePodState(state: PodState, file = STATE_FILE): void {
  writeFileSync(file, typeof state === 'string' ? state : state.waitsFor);
}

export function beginPod(waitsFor: string): void {
  // The first process of a container ignores a signal that it does not handle.
  process.once('SIGTERM', () => process.exit(EXIT_OK));
  writePodState({ waitsFor });
}

export function finishPod(state: PodState, message: string, io: CliIo): void {
  writePodState(state);
  io.out(`${message}\n`);
  // Replace this process with a tiny one, to free its memory.
  process.execve?.('/usr/bin/pause', ['pause']);
}

/**
 * Prints why the pod is not ready, which kubelet puts into an Event. Once the installer has finished, only this host's own health
 * counts. A fault that all hosts share must not make all pods unready, because a DaemonSet replaces unready pods all at once.
 */
export async function probe(
  io: CliIo,
  file = STATE_FILE,
  socket = HOST_SOCKET,
  log = POD_LOG,
): Promise<number> {
  const state = readOrEmpty(file);
  if (state === 'removed' || state === 'applied') return EXIT_OK;
  const { reasons, errors } =
    state === 'installed'
      ? await hostHealth(socket)
      : { reasons: [state || 'the installer is starting'], errors: undefined };
  if (errors !== undefined) logChanges(errors, `${file}.logged`, log);
  for (const reason of reasons) io.out(`${printable(reason)}\n`);
  return reasons.length === 0 ? EXIT_OK : EXIT_FAILURE;
}

/** `reasons` make the pod unready. `errors` belong in its log, and are undefined while they are unknown, as during a restart. */
async function hostHealth(socket: string) {
  try {
    const { reasons, configErrors } = await fetchReadiness(socket);
    return { reasons, errors: configErrors };
  } catch (error) {
    const { noResponseText, readServiceFailure } = await import('./service-failure.ts');
    const errors = (await readServiceFailure())?.split('\n');
    return { reasons: errors?.slice(-1) ?? [noResponseText(error)], errors };
  }
}

/** The installer has finished, so only the probe can put a rejected ConfigMap or a failure of lbd into the pod's log. */
function logChanges(errors: readonly string[], loggedFile: string, log: string): void {
  const text = errors.map((error) => `${printable(error)}\n`).join('');
  if (text === readOrEmpty(loggedFile)) return;
  try {
    appendFileSync(log, text || 'lbd runs with the current ConfigMap again\n');
    writeFileSync(loggedFile, text);
  } catch {
    // The next probe tries again. A failure to log must not make the pod unready.
  }
}
