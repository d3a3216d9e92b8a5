import type { Logger } from '../../../lib/log/logger.ts';
import type { Environment } from '../../../sys/files/runtime-file.ts';
import { type QueuedJobs, queuedJobs } from '../../../sys/systemd-jobs.ts';

export const UNIT = 'lbd.service';

/**
 * Whether systemd starts the service again after the current stop. `serviceResult` is what ExecStopPost gets as
 * $SERVICE_RESULT.
 *
 *   job of the unit       $SERVICE_RESULT     lbd comes back
 *   restart, start        any                 yes: systemctl restart, an upgrade, a start during the stop
 *   stop                  any                 no: systemctl stop, a shutdown, even if systemd had to kill lbd
 *   none, or unknown      not "success"       yes, by Restart=always: killed, crashed, hung
 *   none, or unknown      "success", absent   no: ended by hand, or not called by systemd at all
 *
 * If this is wrong and nothing starts, the kernel removes the addresses within seconds, when their lifetime ends.
 */
export function restartFollows(serviceResult: string | undefined, jobs: QueuedJobs): boolean {
  const types = jobs.kind === 'known' ? jobs.types : [];
  if (types.some((type) => STARTING_JOBS.has(type))) return true;
  if (types.includes('stop')) return false;
  return serviceResult !== undefined && serviceResult !== '' && serviceResult !== 'success';
}

/** The job types that end in a running service. While a restart stops the old process its job still says `restart`. */
const STARTING_JOBS: ReadonlySet<string> = new Set(['restart', 'try-restart', 'start', 'reload-or-start']);

/** The same for an lbd that was just told to stop. */
export function isRestart(environment: Environment, logger: Pick<Logger, 'warn'>): boolean {
  if (environment['NOTIFY_SOCKET'] === undefined) return false;
  const jobs = queuedJobs(UNIT);
  if (jobs.kind === 'unknown') logger.warn({ error: jobs.reason }, 'systemd.jobs-unknown');
  return restartFollows(undefined, jobs);
}
