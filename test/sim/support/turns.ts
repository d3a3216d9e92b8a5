import type { SimHost } from './host.ts';

/** How a process that is short of CPU runs. Its kernel is not affected. */
export type Turns = {
  readonly runMs: number;
  readonly pauseMs: number;
  /** `together`: all hosts run at the same time. `shifted`: their turns are spread evenly. `random`: each time varies by ±90%. */
  readonly phase: 'together' | 'shifted' | 'random';
};

/** Pauses and resumes lbd on these hosts for as long as it runs there, or until the returned function is called. */
export function runInTurns(hosts: readonly SimHost[], { runMs, pauseMs, phase }: Turns): () => void {
  let isOver = false;
  for (const [index, host] of hosts.entries()) {
    const { queue, random } = host.world;
    const vary = (ms: number): number => (phase === 'random' ? ms * (0.1 + 1.8 * random()) : ms);
    const pause = (): void => {
      if (isOver || !host.isRunning) return;
      host.stopProcess();
      queue.in(vary(pauseMs), () => {
        host.continueProcess();
        queue.in(vary(runMs), pause);
      });
    };
    queue.in(phase === 'together' ? 0 : ((runMs + pauseMs) * index) / hosts.length, pause);
  }
  return () => {
    isOver = true;
  };
}
