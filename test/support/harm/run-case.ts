import assert from 'node:assert/strict';
import { existsSync } from 'node:fs';
import { SKIP } from '../scenario.ts';
import { sleep } from '../wait.ts';
import type { Timing } from './configuration.ts';
import { SYNC_DELAY_MS } from './control-plane.ts';
import { HarmLab } from './harm-lab.ts';
import { ARMS, type Arm, type Case, FAULTS, type Fault, TOPOLOGIES } from './matrix.ts';
import { connectionsIn, Traffic } from './traffic.ts';
import type { Comparison, Probing } from './verdict.ts';

/** Why the fault matrix cannot run here, or false. */
export const NO_MATRIX: string | false =
  SKIP || (!existsSync('/proc/sys/net/ipv4/tcp_rto_max_ms') && 'needs Linux 6.15, for tcp_rto_max_ms');

/** Runs a case with the defaults and with the optional reactions off. Throws if a lab does not recover. */
export async function runCase(tested: Case, timing: Timing): Promise<Comparison & { probing: Probing }> {
  const defaults = await runArm(tested, ARMS.defaults, timing);
  const off = await runArm(tested, ARMS.off, timing);
  assert.equal(off.probing.sent, 0, 'lbd sent probes although verify_forwarding is false');
  return {
    defaults: defaults.losses,
    off: off.losses,
    toleratedFailures: connectionsIn(timing.toleranceMs),
    probing: defaults.probing,
  };
}

/** Each run has a new lab. lbd remembers failures and delays its next reaction, which would hide harm in later cases. */
async function runArm(tested: Case, arm: Arm, timing: Timing) {
  const {
    start,
    durationMs,
    stopsForwarding,
    reactionMs = timing.graceMs + SYNC_DELAY_MS,
  }: Fault = FAULTS[tested.fault];
  await using lab = await HarmLab.start({ topology: TOPOLOGIES[tested.topology], arm, timing });
  const traffic = await Traffic.start(lab.client, lab.vips, timing.hangMs);
  await sleep(timing.warmUpMs);
  const repair = await start(lab);
  // A fixed time, so that both runs see the same fault.
  await sleep(durationMs ?? reactionMs + timing.marginMs);
  if (durationMs === undefined) await traffic.noteHanging();
  await repair?.();
  // A reaction to a brief fault may come after its end.
  await sleep(timing.hangMs);
  await lab.recovered();
  await traffic.untilAllPodsAnswer();
  return { losses: await traffic.losses(), probing: await lab.probing(stopsForwarding && lab.victim) };
}
