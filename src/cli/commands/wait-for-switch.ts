import { setTimeout as sleep } from 'node:timers/promises';
import { parseDuration } from '../../config/duration.ts';
import { readinessText } from '../../daemon/messages/migration-text.ts';
import type { StatusDocument } from '../../daemon/types.ts';
import { errorText, LbdError } from '../../lib/errors.ts';
import type { CliIo } from '../cli-io.ts';
import { asStatusDocument, fetchStatus } from '../control-client.ts';
import { printable } from '../render/text.ts';

const DEFAULT_WAIT = '5m';
const POLL_MS = 1_000;
/** A host needs up to 5 s to withdraw its confirmation, so "ready" counts only if it lasts longer. */
export const STEADY_POLLS = 7;

const REAL_CLOCK = { now: () => performance.now(), sleep: (ms: number): Promise<void> => sleep(ms) };

/** Implements `lbctl status --wait-for-switch`. Prints what is missing whenever that changes, and throws after the time limit. */
export async function waitForSwitch(
  socket: string,
  wait: string | true,
  io: CliIo,
  clock = REAL_CLOCK,
): Promise<void> {
  const limit = wait === true ? DEFAULT_WAIT : wait;
  const duration = parseDuration(limit);
  if (!duration.ok)
    throw new LbdError('cli.bad-duration', `--wait-for-switch: ${duration.error}, got "${limit}"`);
  const deadline = clock.now() + duration.value;
  let printed: string | undefined;
  for (let readyPolls = 0; ; await clock.sleep(POLL_MS)) {
    const obstacle = await findObstacle(socket);
    readyPolls = obstacle === undefined ? readyPolls + 1 : 0;
    if (readyPolls === STEADY_POLLS) return;
    if (obstacle === undefined) continue;
    if (clock.now() >= deadline)
      throw new LbdError('cli.switch-not-ready', `after ${limit}: ${printable(obstacle)}`);
    if (obstacle !== printed) io.err(`lbctl: ${printable(obstacle)}\n`);
    printed = obstacle;
  }
}

/** Undefined if all hosts are ready. An lbd that does not respond may still be starting. */
async function findObstacle(socket: string): Promise<string | undefined> {
  let status: StatusDocument;
  try {
    status = asStatusDocument(await fetchStatus(socket));
  } catch (error) {
    if (!(error instanceof LbdError) || error.code === 'control.denied') throw error;
    return errorText(error);
  }
  if (status.switchBlockers === undefined)
    throw new LbdError(
      'cli.no-migration',
      '--wait-for-switch: expected a running lbd with "compat" in [kubernetes]',
    );
  const missing = [...status.switchBlockers.here, ...status.switchBlockers.elsewhere];
  return missing.length === 0 ? undefined : readinessText(missing);
}
