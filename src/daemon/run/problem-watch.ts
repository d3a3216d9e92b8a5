/**
 * Looks for problems, so that `ProblemLog` sees them whether or not anybody asks for the status. There are two checks:
 *
 *   this host    cheap, whatever the number of Services. It runs at once when a component has found a fault, within a second of
 *                any other change, and every 10 s, because some problems begin with the time.
 *   the status   takes 0.1 s with 10,000 Services. Every status that is built for a reader counts, and the status ConfigMap needs one
 *                a minute. So this class builds its own only if a change has led to none.
 */

import type { Steps } from '../../lib/steps.ts';
import { after, earliest, type Instant, instant, latest, NEVER } from '../../lib/time.ts';
import { pollEvery, RECHECK_EVERY_S } from '../../sys/poll-every.ts';
import { runInSlices } from '../../sys/time-slices.ts';
import type { Controller } from '../controllers/controller.ts';
import type { Problem, StatusDocument } from '../types.ts';
import { ProblemLog, type ProblemLogOptions } from './problem-log.ts';

/** The CPU time in each second for checks that run at once. In a flood of faults, further ones wait for the next second. */
export const MAX_PROMPT_CPU_MS = 20;
/** After a change, the status waits this long for another reader, and at least `GAP_PER_CPU_MS` times its cost since the last one. */
export const MIN_STATUS_GAP_MS = 2_000;
const GAP_PER_CPU_MS = 200;
const MAX_STATUS_GAP_MS = 30_000;
/** The time between two statuses without any change, while one has found a problem and while none has. */
export const RECHECK_STATUS_MS = { faulty: 90_000, sound: 600_000 } as const;

export type ProblemWatchOptions<Status> = ProblemLogOptions & {
  readonly hostProblems: () => readonly Problem[];
  readonly status: () => Steps<Status>;
  readonly cpuMs: () => number;
};

export class ProblemWatch<Status extends Pick<StatusDocument, 'problems'> = StatusDocument>
  implements Controller
{
  readonly #options: ProblemWatchOptions<Status>;
  readonly #log: ProblemLog;
  #hostDueAt = NEVER;
  #isCheckQueued = false;
  #promptCpuMs = 0;
  #statusDueAt = NEVER;
  #statusAllowedAt = instant(0);
  /** Counts the statuses that have begun. Several may be in progress, and only the newest counts. */
  #statusCount = 0;
  #observedCount = 0;
  #stopTicks: (() => void) | undefined;

  constructor(options: ProblemWatchOptions<Status>) {
    this.#options = options;
    this.#log = new ProblemLog(options);
  }

  start(): void {
    this.#stopTicks = pollEvery(1, () => this.tick());
    this.checkNow();
  }

  /** Ends the logging. A stop withdraws routes and drains the host, which are no problems. */
  quiesce(): void {
    this.#stopTicks?.();
    this.#stopTicks = undefined;
  }

  apply(): void {
    this.noteChange();
  }

  kernelChanged(): void {
    this.noteChange();
  }

  /** Call it when something has happened that may begin or end a problem. */
  noteChange(): void {
    const now = this.#options.now();
    this.#hostDueAt = now;
    this.#requestStatus(latest(after(now, MIN_STATUS_GAP_MS), this.#statusAllowedAt));
  }

  /** Checks this host as soon as the caller has finished its step, so that even a brief fault is logged. */
  checkNow(): void {
    if (this.#isCheckQueued || this.#promptCpuMs >= MAX_PROMPT_CPU_MS) return this.noteChange();
    this.#isCheckQueued = true;
    queueMicrotask(() => {
      const startMs = this.#options.cpuMs();
      this.#checkHost();
      this.#promptCpuMs += this.#options.cpuMs() - startMs;
      this.#isCheckQueued = false;
      // What follows from the fault may take a few more turns.
      this.noteChange();
    });
  }

  /** Builds the status for any reader, and logs what it shows. */
  *status(): Steps<Status> {
    const { now, cpuMs } = this.#options;
    const [count, startMs] = [++this.#statusCount, cpuMs()];
    // The host's problems in the status are outdated by the time that it is finished.
    const ofHost = this.#checkHost();
    this.#statusDueAt = NEVER;
    this.#requestStatus(after(now(), RECHECK_STATUS_MS.sound));
    const status = yield* this.#options.status();
    if (this.#stopTicks === undefined || count < this.#observedCount) return status;
    this.#observedCount = count;
    this.#log.observe('status', status.problems, ofHost);
    const gapMs = Math.min(MAX_STATUS_GAP_MS, (cpuMs() - startMs) * GAP_PER_CPU_MS);
    this.#statusAllowedAt = after(now(), Math.max(MIN_STATUS_GAP_MS, gapMs));
    if (this.#log.awaits('status')) this.#requestStatus(this.#statusAllowedAt);
    if (this.#log.has('status')) this.#requestStatus(after(now(), RECHECK_STATUS_MS.faulty));
    return status;
  }

  /** Runs the checks that are due. Called every second. */
  tick(): void {
    const now = this.#options.now();
    this.#promptCpuMs = 0;
    if (now >= latest(this.#statusDueAt, this.#statusAllowedAt)) void runInSlices(this.status());
    else if (now >= this.#hostDueAt) this.#checkHost();
  }

  #requestStatus(at: Instant): void {
    this.#statusDueAt = earliest(this.#statusDueAt, at);
  }

  /** Returns the keys of the problems that it has found. */
  #checkHost(): ReadonlySet<string> {
    if (this.#stopTicks === undefined) return new Set();
    const keys = this.#log.observe('host', this.#options.hostProblems());
    this.#hostDueAt = after(this.#options.now(), this.#log.awaits('host') ? 0 : RECHECK_EVERY_S * 1_000);
    return keys;
  }
}
