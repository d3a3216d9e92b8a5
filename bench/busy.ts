import { keepClusterBusy } from '../test/support/turns/busy-cluster.ts';
import { type Figures, sized } from './harness.ts';

/** Three hosts that are busy with everything at once, with as much as lbd is built for. */
const SIZE = { services: sized(10_000, 10), nodes: sized(1_000, 2) };

export async function run(figures: Figures): Promise<void> {
  const { calledDead, moved } = await keepClusterBusy(SIZE);
  for (const line of calledDead) process.stderr.write(`${line}\n`);
  const record = (name: string, value: number) =>
    figures.record({
      bench: 'busy',
      case: name,
      value,
      unit: '',
      target: { atMost: 0 },
      against: `with ${SIZE.services} Services`,
    });
  record('hosts called dead', calledDead.length);
  record('addresses moved', moved.length);
}
