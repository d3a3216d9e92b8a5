import { ManyVipsLab, type StepResult } from '../test/support/many-vips-lab.ts';
import { type Figures, sized } from './harness.ts';
import { timePortChanges } from './restart-ports.ts';

/**
 * A drain, a failover and a restart with as many layer 2 VIPs as lbd is built for. Each hits the host with the most VIPs.
 * `PARTS` (default all): `moves`, and `ports` for ports that change during a restart. `VIPS`: another number of VIPs, at least 8.
 */

const PARTS = process.env['PARTS']?.split(',') ?? ['moves', 'ports'];
const COUNT = Number(process.env['VIPS'] ?? sized(10_000, 30));
/** Half the lifetime of 10,000 VIPs. A host drops a VIP that it has not renewed by then. */
const WATCH_MS = sized(30_000, 0);

export async function run(figures: Figures): Promise<void> {
  if (PARTS.includes('moves')) await timeMoves(figures);
  if (PARTS.includes('ports')) await timePortChanges(figures, COUNT);
}

async function timeMoves(figures: Figures): Promise<void> {
  await using lab = await ManyVipsLab.start(COUNT);
  const { cluster } = lab;

  const drained = await lab.busiestOf(cluster.hosts);
  const drain = () => cluster.lbd(drained).lbctl(['drain']);
  record(figures, 'drain', await lab.step(cluster.others(drained), WATCH_MS, drain));
  await cluster.undrain(drained);

  const failed = await lab.busiestOf(cluster.hosts);
  const survivors = cluster.others(failed);
  record(figures, 'failover', await lab.step(survivors, WATCH_MS, () => failed.powerOff()));

  const restarted = await lab.busiestOf(survivors);
  const restart = async () => {
    await cluster.lbd(restarted).stop();
    await cluster.startLbd(restarted);
  };
  record(figures, 'restart', await lab.step(survivors, WATCH_MS, restart));
}

function record(figures: Figures, step: string, { tookMs, removals, longestGapMs }: StepResult): void {
  const common = { bench: 'many-vips', against: `with ${COUNT} VIPs`, target: undefined };
  figures.record({ ...common, case: `${step}: VIPs lost`, value: removals, unit: '', target: { atMost: 0 } });
  figures.record({ ...common, case: `${step}: until all are placed`, value: tookMs / 1_000, unit: 's' });
  figures.record({ ...common, case: `${step}: longest gap`, value: longestGapMs / 1_000, unit: 's' });
}
