import type { Job, Suite } from './suites.ts';

/**
 * Starts the jobs in their order, each as soon as there is room for it. The machine has room for one lab per CPU, and for one
 * process more, because labs mostly wait.
 */
export async function runAll(
  jobs: readonly Job[],
  cpus: number,
  runJob: (job: Job) => Promise<void>,
): Promise<void> {
  const waiting = new Set(jobs);
  const running = new Map<Job, Promise<unknown>>();
  const labsOf = ({ needs }: Suite): number => (needs === 'all labs' ? cpus : Number(needs === 'one lab'));
  const hasRoom = ({ suite }: Job): boolean => {
    const suites = [suite, ...running.keys().map((other) => other.suite)];
    const total = (sizeOf: (each: Suite) => number) => suites.reduce((sum, each) => sum + sizeOf(each), 0);
    return (
      total(labsOf) <= cpus &&
      total((each) => Math.max(labsOf(each), 1)) <= cpus + 1 &&
      total((each) => Number(each === suite)) <= suite.concurrency
    );
  };
  while (waiting.size + running.size > 0) {
    for (const job of waiting) {
      if (!hasRoom(job)) continue;
      waiting.delete(job);
      running.set(
        job,
        runJob(job).then(() => running.delete(job)),
      );
    }
    await Promise.race(running.values());
  }
}
