/**
 * Decides which of the nodes whose gossip has stopped are dead, and how disruptive lbd's reaction may be (safety rule 15).
 *
 *   it answers no ARP or NDP probe, but another machine does   new connections avoid its pods; undone at once if it returns
 *   that has lasted for MAX_VM_FREEZE_MS                       UDP flows move to other pods
 *   its Node becomes NotReady, or it reboots                   TCP connections are reset
 *   it gossips that it shuts down                              the first two at once, because its pods are about to end
 *
 * A Node that was already NotReady may only lack its kubelet, so its silence must last for NODE_GRACE_MS. A node normally recovers
 * when its gossip resumes. If only its kernel replies again, it has probably rebooted and lost its pods, which Kubernetes may not
 * know yet. It then stays dead for BOOT_GRACE_MS.
 */

import { MAX_VM_FREEZE_MS, type PathState } from '../../iface/probing/path-check.ts';
import type { Target } from '../../iface/probing/reachability.ts';
import type { NodeName } from '../../kube/types.ts';
import type { Ip } from '../../lib/ip.ts';
import { after, type Instant } from '../../lib/time.ts';
import type { FlowDeletionLevel } from './flows.ts';
import type { SuspectNode } from './suspect-nodes.ts';

export const BOOT_GRACE_MS = 60_000;
/** Kubernetes' default `node-monitor-grace-period`: the silence after which a Ready Node becomes NotReady. */
export const NODE_GRACE_MS = 50_000;
const PROBE_EVERY_MS = 1_000;

type DeadNode = {
  readonly stateAtFailure: SuspectNode;
  deletion: FlowDeletionLevel;
  /** When the node's kernel began to reply to probes again. */
  repliedAt?: Instant | undefined;
};

export class NodeStates {
  /** The nodes that lbd currently treats as dead. Bounded by the number of gossip members. */
  readonly #deadNodes = new Map<NodeName, DeadNode>();
  shuttingDown: ReadonlySet<NodeName> = new Set();

  get dead(): ReadonlySet<NodeName> {
    return this.shuttingDown.union(this.#deadNodes);
  }

  deletionLevelOf(node: NodeName): FlowDeletionLevel | undefined {
    const level = this.#deadNodes.get(node)?.deletion;
    return level !== 'all' && this.shuttingDown.has(node) ? 'udp' : level;
  }

  /** Decides from probe results (`probeResultOf`) which `suspects` are dead. `resetEarly` is the setting `[dead_nodes] reset_early`. */
  update(
    suspects: ReadonlyMap<NodeName, SuspectNode>,
    probeResultOf: (ip: Ip) => PathState,
    resetEarly: boolean,
    now: Instant,
  ): void {
    for (const name of this.#deadNodes.keys()) if (!suspects.has(name)) this.#deadNodes.delete(name);
    for (const [name, current] of suspects) {
      const paths = current.stations.map(({ ip }) => probeResultOf(ip));
      const unansweredMs = Math.min(...paths.map((path) => path.unansweredMs));
      const dead = this.#deadNodes.get(name) ?? { stateAtFailure: current, deletion: 'unanswered' };
      const isSilent = unansweredMs > 0 && paths.some(({ answer }) => answer === 'no');
      const silentMs = Math.min(unansweredMs, Math.max(...paths.map((path) => path.silentMs)));
      const outlastsStall = silentMs >= MAX_VM_FREEZE_MS;
      const repliesAgain = dead.deletion !== 'unanswered' && paths.some(({ answer }) => answer === 'yes');
      dead.repliedAt = repliesAgain ? (dead.repliedAt ?? now) : undefined;
      if (isSilent || (dead.repliedAt !== undefined && now < after(dead.repliedAt, BOOT_GRACE_MS)))
        this.#deadNodes.set(name, dead);
      else this.#deadNodes.delete(name);
      const isLost = !isReady(current) && (isReady(dead.stateAtFailure) || silentMs >= NODE_GRACE_MS);
      const isConfirmed = resetEarly || isLost;
      if ((outlastsStall && isConfirmed) || hasRebooted(dead.stateAtFailure, current)) dead.deletion = 'all';
      else if (outlastsStall && dead.deletion === 'unanswered') dead.deletion = 'udp';
    }
  }
}

export function probeTargets(suspects: ReadonlyMap<NodeName, SuspectNode>): readonly Target[] {
  const stations = [...suspects.values()].flatMap((node) => node.stations);
  return stations.map((station) => ({ ...station, everyMs: PROBE_EVERY_MS, isUrgent: true }));
}

function isReady({ node }: SuspectNode): boolean {
  return node?.ready === true && !node.isOutOfService;
}

function hasRebooted(stateAtFailure: SuspectNode, current: SuspectNode): boolean {
  const [oldBoot, newBoot] = [stateAtFailure.node?.bootId, current.node?.bootId];
  return (
    (current.isBooting && !stateAtFailure.isBooting) ||
    (oldBoot !== undefined && newBoot !== undefined && oldBoot !== newBoot)
  );
}
