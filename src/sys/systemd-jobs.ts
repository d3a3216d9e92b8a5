import { execFileSync } from 'node:child_process';
import { errorText } from '../lib/errors.ts';

/**
 * The timeout for asking systemd whether lbd is being restarted or stopped. A reply takes 10 ms, or 1 s on a busy host. Without a
 * reply, lbd would release its VIPs during a restart, so the timeout is long. It keeps a hung systemd from blocking a stop.
 */
const QUERY_TIMEOUT_MS = 5_000;
/**
 * The most attempts to run systemctl if SIGTERM kills it. While a unit stops, systemd sends SIGTERM to every new process in its
 * cgroup (cg_kill() in src/basic/cgroup-util.c). That affects units without `KillMode=mixed`, as after a package downgrade.
 */
const MAX_ATTEMPTS = 5;

/** The types of a unit's queued systemd jobs (src/core/job.c), such as `restart`, or why they are unknown. */
export type QueuedJobs =
  | { readonly kind: 'known'; readonly types: readonly string[] }
  | { readonly kind: 'unknown'; readonly reason: string };

/** Returns the unit's pending systemd jobs from `systemctl list-jobs`, which needs D-Bus but no privileges. Never throws. */
export function queuedJobs(unit: string, attempts = MAX_ATTEMPTS): QueuedJobs {
  try {
    const listing = execFileSync(
      'systemctl',
      ['list-jobs', '--full', '--plain', '--no-legend', '--no-pager', unit],
      {
        encoding: 'utf8',
        timeout: QUERY_TIMEOUT_MS,
        killSignal: 'SIGKILL',
        stdio: ['ignore', 'pipe', 'pipe'],
      },
    );
    return { kind: 'known', types: parseJobs(listing, unit) };
  } catch (thrown) {
    const isTerminated = thrown instanceof Error && 'signal' in thrown && thrown.signal === 'SIGTERM';
    if (isTerminated && attempts > 1) return queuedJobs(unit, attempts - 1);
    return { kind: 'unknown', reason: errorText(thrown).trim() };
  }
}

/** Extracts a unit's job types from `systemctl list-jobs`, whose columns are number, unit, type and state. */
export function parseJobs(listing: string, unit: string): readonly string[] {
  return listing.split('\n').flatMap((line) => {
    const [number, name, type] = line.trim().split(/\s+/);
    return name === unit && type !== undefined && /^\d+$/.test(number ?? '') ? [type] : [];
  });
}
