import { restartFollows } from '../../daemon/run/lifecycle/restart-follows.ts';
import { queuedJobs } from '../../sys/systemd-jobs.ts';
import type { CliIo } from '../cli-io.ts';

/** For ExecStopPost: returns true, and prints a message, if systemd is about to restart the unit. */
export function isRestartPending(unit: string, io: CliIo): boolean {
  const result = io.env['SERVICE_RESULT'];
  const jobs = queuedJobs(unit);
  if (jobs.kind === 'unknown') io.err(`cannot query systemd for pending jobs of ${unit}: ${jobs.reason}\n`);
  if (!restartFollows(result, jobs)) return false;
  const cause =
    jobs.kind === 'known' && jobs.types.length > 0 ? `job ${jobs.types.join(', ')}` : `result ${result}`;
  io.out(`keeping the VIPs: systemd is restarting ${unit} (${cause})\n`);
  return true;
}
