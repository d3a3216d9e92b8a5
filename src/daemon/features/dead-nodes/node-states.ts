import { FREEZE_MS, type PathState } from '../../../iface/probing/path-check.ts';
import type { Target } from '../../../iface/probing/reachability.ts';
import type { NodeName } from '../../../kube/types.ts';
import type { Ip } from '../../../lib/ip.ts';
import { after, type Instant } from '../../../lib/time.ts';
import type { Sweep } from './flows.ts';
import type { MissedNode } from './missed-nodes.ts';

/**
 * Decides which nodes without gossip are dead, and how disruptive lbd's reaction may be (safety rule 15).
 *
 *   no path replies, and on one a third machine does   new connections avoid its pods; undone at once if it returns
 *   that has lasted for FREEZE_MS                      UDP flows move to other pods
 *   its Node becomes NotReady, or it reboots           TCP connections are reset
 *
 * A Node that was already NotReady may only lack its kubelet, so its silence must last for NODE_GRACE_MS.
 * A node normally recovers when its gossip resumes. If only its kernel replies again, it has probably rebooted and lost its pods,
 * which Kubernetes may not know yet. It then stays dead for BOOT_GRACE_MS.
 */

export const BOOT_WITHIN_MS = 60_000;
/** Kubernetes' default `node-monitor-grace-period`: the silence after which a Ready Node becomes NotReady. */
export const NODE_GRACE_MS = 50_000;
const PROBE_EVERY_MS = 1_000;

type Dead = {
  /** The node's state at the moment when it stopped replying. */
  readonly before: MissedNode;
  sweep: Sweep;
  /** When the node's kernel began to reply to probes again. */
  backAt?: Instant | undefined;
};

export class NodeStates {
  /** Bounded by the number of members. */
  readonly #dead = new Map<NodeName, Dead>();

  get dead(): ReadonlySet<NodeName> {
    return new Set(this.#dead.keys());
  }

  sweepOf(node: NodeName): Sweep | undefined {
    return this.#dead.get(node)?.sweep;
  }

  /** `resetsEarly` is the setting `[dead_nodes] reset_early`. */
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
