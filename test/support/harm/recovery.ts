import type { Timing } from './configuration.ts';
import { type Case, FAULTS, type Fault, TOPOLOGIES, type Topology } from './matrix.ts';
import type { Vip } from './traffic.ts';

/** With the defaults, new connections must stop failing soon after a lasting fault, without the help of Kubernetes. Pure. */

/** How long after the fault the last failed connection to a VIP began. 0 if none has failed. */
export type LastFailure = { readonly vip: Vip; readonly afterMs: number };

/** A line for each VIP whose connections failed for too long. */
export function slowRecoveries(
  tested: Case,
  timing: Timing,
  failures: readonly LastFailure[],
): readonly string[] {
  return failures.flatMap(({ vip, afterMs }) => {
    const allowedMs = allowedMsOf(FAULTS[tested.fault], TOPOLOGIES[tested.topology], vip, timing);
    if (afterMs <= allowedMs) return [];
    const [after, allowed] = [afterMs, allowedMs].map((ms) => `${(ms / 1_000).toFixed(1)} s`);
    return `${vip.role}, ${vip.service}: a new connection failed after ${after}, allowed are ${allowed}`;
  });
}

function allowedMsOf(fault: Fault, topology: Topology, vip: Vip, { recoveryMs }: Timing): number {
  const entersOnVictim = vip.role === 'owner' || topology.hasRing === true;
  const isExempt =
    fault.durationMs !== undefined ||
    // Beside Cilium, lbd avoids only the pods of a dead node.
    (topology.hasCilium && fault.silencesPods && vip.policy === 'Cluster') ||
    // The victim has no other pod to choose, and nothing is wrong with its forwarding.
    (fault.silencesPods === 'everywhere' && vip.policy === 'Local' && entersOnVictim);
  if (isExempt) return Number.POSITIVE_INFINITY;
  return recoveryMs + (entersOnVictim ? (fault.verdictMs ?? 0) : 0);
}
