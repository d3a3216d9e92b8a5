import { findLongTurns } from '../test/support/turns/busy-host.ts';
import { type Figures, sized } from './harness.ts';

/**
 * Finds the turns of the event loop that take more than 50 ms of processor time, with as much as lbd is built for. Hosts that
 * are silent for longer count as dead. `LIMIT_MS`: another limit.
 */

const BENCH = 'turns';
const SIZE = {
  services: sized(10_000, 10),
  waiting: sized(2_000, 2),
  local: sized(1_000, 5),
  annotations: 60,
  nodes: sized(1_000, 2),
  sockets: sized(100_000, 10),
  routes: sized(400_000, 10),
};
const LIMIT_MS = Number(process.env['LIMIT_MS'] ?? 50);

export async function run(figures: Figures): Promise<void> {
  const found = await findLongTurns(SIZE, LIMIT_MS);
  /** The longest turn of each input, by the innermost function. */
  const longest = new Map<string, number>();
  for (const { during, cpuMs, functions } of found) {
    const name = `${during}: ${functions.at(-1) ?? 'Node.js'}`;
    longest.set(name, Math.max(cpuMs, longest.get(name) ?? 0));
  }
  const record = (name: string, value: number) =>
    figures.record({
      bench: BENCH,
      case: name,
      value,
      unit: 'ms',
      target: { atMost: LIMIT_MS },
      against: '',
    });
  for (const [name, cpuMs] of longest) record(name, cpuMs);
  if (longest.size === 0) record('the longest turn is below', LIMIT_MS);
}
