import assert from 'node:assert/strict';
import { existsSync } from 'node:fs';
import { labTimeMs } from '../lab/lab-time.ts';
import { SKIP } from '../scenario.ts';
import { sleep } from '../wait.ts';
import type { Timing } from './configuration.ts';
import { SYNC_DELAY_MS } from './control-plane.ts';
import { HarmLab } from './harm-lab.ts';
import { ARMS, type Arm, type Case, FAULTS, type Fault, TOPOLOGIES } from './matrix.ts';
import { slowRecoveries } from './recovery.ts';
import { connectionsIn, Traffic } from './traffic.ts';
import type { Comparison, Probing } from './verdict.ts';

/** Why the fault matrix cannot run here, or false. */
export const NO_MATRIX: string | false =
  SKIP || (!existsSync('/proc/sys/net/ipv4/tcp_rto_max_ms') && 'needs Linux 6.15, for tcp_rto_max_ms');

type Result = Comparison & { readonly probing: Probing; readonly slowRecoveries: readonly string[] };

/** Runs a case with the defaults and with the optional reactions off. Throws if a lab does not recover. */
export async function runCase(tested: Case, timing: Timing): Promise<Result> {
  const defaults = await runArm(tested, ARMS.defaults, timing);
  const off = await runArm(tested, ARMS.off, timing);
  assert.equal(off.probing.sent, 0, 'lbd sent probes although verify_forwarding is false');
  return {
    defaults: defaults.losses,
    off: off.losses,
    toleratedFailures: connectionsIn(timing.toleranceMs),
    probing: defaults.probing,
    slowRecoveries: slowRecoveries(tested, timing, defaults.lastFailures),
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
  const startMs = labTimeMs();
  // A fixed time, so that both runs see the same fault.
  await sleep(durationMs ?? reactionMs + timing.marginMs);
  if (durationMs === undefined) await traffic.noteHanging();
  const lastFailures = await traffic.lastFailures(startMs);
  await repair?.();
  // A reaction to a brief fault may come after its end.
  await sleep(timing.hangMs);
  await lab.recovered();
  await traffic.untilAllPodsAnswer();
  return {
    lastFailures,
    losses: await traffic.losses(),
    probing: await lab.probing(stopsForwarding && lab.victim),
  };
}
