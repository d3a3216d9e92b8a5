import type { Logger } from '../../../lib/log/logger.ts';
import type { Environment } from '../../../sys/files/runtime-file.ts';
import { type QueuedJobs, queuedJobs } from '../../../sys/systemd-jobs.ts';

export const UNIT = 'lbd.service';

/**
 * Whether systemd will start the service again after the current stop. `serviceResult` is ExecStopPost's $SERVICE_RESULT.
 *
 *   job of the unit       $SERVICE_RESULT     lbd restarts
 *   restart, start        any                 yes: systemctl restart, an upgrade, a start during the stop
 *   stop                  any                 no: systemctl stop, a shutdown, even if systemd had to kill lbd
 *   none, or unknown      not "success"       yes, by Restart=always: killed, crashed, hung
 *   none, or unknown      "success", absent   no: stopped by hand, or not run by systemd at all
 *
 * If the expected restart does not come, the kernel removes the VIPs within seconds, when their lifetime expires.
 */
export function restartFollows(serviceResult: string | undefined, jobs: QueuedJobs): boolean {
  const types = jobs.kind === 'known' ? jobs.types : [];
  if (types.some((type) => STARTING_JOBS.has(type))) return true;
  if (types.includes('stop')) return false;
  return serviceResult !== undefined && serviceResult !== '' && serviceResult !== 'success';
}

/** The job types that result in a running service. While a restart stops the old process, its job type is still `restart`. */
const STARTING_JOBS: ReadonlySet<string> = new Set(['restart', 'try-restart', 'start', 'reload-or-start']);

/** Whether systemd will restart this process, which has just received a stop signal. */
export function isRestart(environment: Environment, logger: Pick<Logger, 'warn'>): boolean {
  if (environment['NOTIFY_SOCKET'] === undefined) return false;
  const jobs = queuedJobs(UNIT);
  if (jobs.kind === 'unknown') logger.warn({ error: jobs.reason }, 'systemd.jobs-unknown');
  return restartFollows(undefined, jobs);
}

/** Whether systemd stops lbd because the whole host shuts down. A reboot, a power-off, a halt and a kexec all start shutdown.target. */
export function isHostShuttingDown(environment: Environment): boolean {
  if (environment['NOTIFY_SOCKET'] === undefined) return false;
  const jobs = queuedJobs('shutdown.target');
  return jobs.kind === 'known' && jobs.types.includes('start');
}
