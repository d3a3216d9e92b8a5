import { FREEZE_MS, type PathState } from '../../../iface/probing/path-check.ts';
import type { Target } from '../../../iface/probing/reachability.ts';
import type { NodeName } from '../../../kube/types.ts';
import type { Ip } from '../../../lib/ip.ts';
import { after, type Instant } from '../../../lib/time.ts';
import type { Sweep } from './flows.ts';
import type { MissedNode } from './missed-nodes.ts';

/**
 * Decides which of the nodes that gossip misses are dead, and how far lbd may go (safety rule 15). Pure.
 *
 *   no path replies, and one has a witness      new connections avoid its pods, which is undone at once if it returns
 *   that has lasted for FREEZE_MS               UDP flows move
 *   its Node stops being ready, or it reboots   TCP connections are reset
 *
 * A Node that was not ready before may only lack its kubelet, so its silence must last for NODE_GRACE_MS.
 *
 * A node normally leaves this table when gossip hears it again. If only its kernel is back, it has probably booted: its pods are gone,
 * and Kubernetes may not know that yet. So it stays dead for BOOT_WITHIN_MS.
 */

export const BOOT_WITHIN_MS = 60_000;
/** The default `node-monitor-grace-period` of Kubernetes: the silence after which a ready Node becomes not ready. */
export const NODE_GRACE_MS = 50_000;
const PROBE_EVERY_MS = 1_000;

type Dead = {
  /** The node when it fell silent. */
  readonly before: MissedNode;
  sweep: Sweep;
  /** Since when its kernel has replied again. */
  backAt?: Instant | undefined;
};

export class NodeStates {
  /** Bounded by the members. */
  readonly #dead = new Map<NodeName, Dead>();

  get dead(): ReadonlySet<NodeName> {
    return new Set(this.#dead.keys());
  }

  sweepOf(node: NodeName): Sweep | undefined {
    return this.#dead.get(node)?.sweep;
  }

  /** `resetsEarly`: `[dead_nodes] reset_early`. */
  update(
    missed: ReadonlyMap<NodeName, MissedNode>,
    stateOf: (ip: Ip) => PathState,
    resetsEarly: boolean,
    now: Instant,
  ): void {
    for (const name of this.#dead.keys()) if (!missed.has(name)) this.#dead.delete(name);
    for (const [name, present] of missed) {
      const paths = present.stations.map(({ ip }) => stateOf(ip));
      const unansweredMs = Math.min(...paths.map((path) => path.unansweredMs));
      const dead = this.#dead.get(name) ?? { before: present, sweep: 'unanswered' };
      const isSilent = unansweredMs > 0 && paths.some(({ answer }) => answer === 'no');
      const silentMs = Math.min(unansweredMs, Math.max(...paths.map((path) => path.silentMs)));
      const isLasting = silentMs >= FREEZE_MS;
      const isBack = dead.sweep !== 'unanswered' && paths.some(({ answer }) => answer === 'yes');
      dead.backAt = isBack ? (dead.backAt ?? now) : undefined;
      if (isSilent || (dead.backAt !== undefined && now < after(dead.backAt, BOOT_WITHIN_MS)))
        this.#dead.set(name, dead);
      else this.#dead.delete(name);
      const isLost = !isReady(present) && (isReady(dead.before) || silentMs >= NODE_GRACE_MS);
      const isConfirmed = resetsEarly || isLost;
      if ((isLasting && isConfirmed) || hasRebooted(dead.before, present)) dead.sweep = 'all';
      else if (isLasting && dead.sweep === 'unanswered') dead.sweep = 'udp';
    }
  }
}

export function probeTargets(missed: ReadonlyMap<NodeName, MissedNode>): readonly Target[] {
  const stations = [...missed.values()].flatMap((node) => node.stations);
  return stations.map((station) => ({ ...station, everyMs: PROBE_EVERY_MS, isUrgent: true }));
}

function isReady({ node }: MissedNode): boolean {
  return node?.ready === true && !node.isOutOfService;
}

function hasRebooted(before: MissedNode, now: MissedNode): boolean {
  const [oldBoot, newBoot] = [before.node?.bootId, now.node?.bootId];
  return (
    (now.isBooting && !before.isBooting) ||
    (oldBoot !== undefined && newBoot !== undefined && oldBoot !== newBoot)
  );
}
