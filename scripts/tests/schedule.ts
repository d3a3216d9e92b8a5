import type { Job, Suite } from './suites.ts';

/** Starts the jobs in their order, each as soon as there is room for it. */
export async function runAll(
  jobs: readonly Job[],
  cpus: number,
  runJob: (job: Job) => Promise<void>,
): Promise<void> {
  const waiting = new Set(jobs);
  const running = new Map<Job, Promise<unknown>>();
  while (waiting.size + running.size > 0) {
    for (const job of waiting) {
      const { suite } = job;
      const others = [...running.keys()].map((other) => other.suite);
      if (hasRoom(suite, others, cpus)) {
        waiting.delete(job);
        running.set(
          job,
          runJob(job).then(() => running.delete(job)),
        );
      } else if (suite.needs === 'all labs' && !others.includes(suite)) {
        // Smaller jobs would take each slot that becomes free, so there would never be enough.
        break;
      }
    }
    await Promise.race(running.values());
  }
}

/**
 * The machine has room for one process per CPU, and for one more, because tests often wait. That one can be a lab only while no
 * heavy suite runs.
 */
function hasRoom(suite: Suite, running: readonly Suite[], cpus: number): boolean {
  const suites = [suite, ...running];
  const total = (sizeOf: (each: Suite) => number) => suites.reduce((sum, each) => sum + sizeOf(each), 0);
  const labsOf = ({ needs }: Suite): number => (needs === 'all labs' ? cpus : Number(needs === 'one lab'));
  return (
    total(labsOf) <= (suites.some(({ isHeavy }) => isHeavy) ? cpus : cpus + 1) &&
    total((each) => (each.needs === 'idle time' ? 0 : Math.max(labsOf(each), 1))) <= cpus + 1 &&
    total((each) => Number(each === suite)) <= suite.concurrency
  );
}
