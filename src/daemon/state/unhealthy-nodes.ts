/**
 * Finds the hosts that should hand their VIPs over because their Node was deleted or, if so configured, is not ready. Pure.
 *
 *   healthy ──deleted or not ready──► unconfirmed ──for UNHEALTHY_AFTER_MS without a break──► unhealthy
 *      ▲────────────healthy again──────────┘◄─────────────────────────────────────────────┘
 *
 * - A Node counts as deleted only if lbd saw it before, in this run or an earlier one: a host also works without a Node.
 * - Nodes that are deleted one after another are confirmed together, 30 s after the last. So deleting all of them moves nothing.
 * - While the API server is unreachable, only the allocator's gossip counts. When it is back, the 30 s of unconfirmed Nodes start again.
 * - While more than half of the Nodes are not ready, the control plane is the likely cause, and `not ready` is ignored.
 */

import type { Node, NodeName } from '../../kube/types.ts';
import { NODE_FAULTS } from '../../lib/text/node-faults.ts';
import { after, earliest, type Instant, NEVER } from '../../lib/time.ts';

export const UNHEALTHY_AFTER_MS = 30_000;
/** The most Nodes tracked. At the limit, a new Node is tracked only if it can replace a deleted, unused one. */
export const MAX_REMEMBERED_NODES = 4_096;

export type NodeView = {
  readonly nodes: ReadonlyMap<NodeName, Node>;
  /** The Node names that the hosts have in `host.node`. */
  readonly hostNodeNames: ReadonlySet<string>;
  /** Recreated Nodes that do not have their labels back yet. They stay unhealthy, so that outdated labels attract no VIP. */
  readonly nodesAwaitingLabels?: ReadonlySet<string>;
  /** Since when `nodes` has been continuously up to date; undefined while it may be stale. */
  readonly syncedSince: Instant | undefined;
  /** This host's Node, and the fault that the allocator gossips for it. Such a Node cannot recover without the API server. */
  readonly own?: { readonly node: string; readonly reportedFault: () => string | undefined };
  readonly excludeNotReady: boolean;
};

export type SavedNode = {
  readonly name: string;
  readonly isDeleted: boolean;
  /** Set if the Node is confirmed as not ready. */
  readonly whyUnready?: string;
};

type NodeFault = { readonly reason: string; readonly since: Instant; readonly isConfirmed: boolean };

export const DELETED = NODE_FAULTS.deleted;

export class UnhealthyNodes {
  /** Each host's Node that lbd has seen, with its fault, or undefined if it is healthy. */
  readonly #faultByNode = new Map<string, NodeFault | undefined>();
  #revision = 0;

  constructor(restored: readonly SavedNode[], now: Instant) {
    for (const { name, isDeleted, whyUnready } of restored.slice(0, MAX_REMEMBERED_NODES)) {
      const reason = isDeleted ? DELETED : whyUnready;
      this.#faultByNode.set(
        name,
        reason === undefined ? undefined : { reason, since: now, isConfirmed: true },
      );
    }
  }

  update(view: NodeView, now: Instant): void {
    const { nodes, hostNodeNames, syncedSince } = view;
    if (syncedSince === undefined) {
      this.#adoptReportedFault(view, now);
      // The API server is unreachable, so restart each pending 30 s timer. The timer also rechecks in case no event signals recovery.
      for (const [name, fault] of this.#faultByNode)
        if (fault?.isConfirmed === false) this.#faultByNode.set(name, { ...fault, since: now });
        // The previous process may have had `exclude_not_ready`.
        else if (!view.excludeNotReady && !isDeleted(fault)) this.#setFault(name, undefined);
      return;
    }
    for (const name of hostNodeNames) if (nodes.has(name as NodeName)) this.#trackNode(name, hostNodeNames);
    const mayBeUnready = view.excludeNotReady && !areMostUnready(nodes);
    const isGone = (name: string) => !nodes.has(name as NodeName);
    const hasNewDeletion = [...this.#faultByNode].some(
      ([name, fault]) => isGone(name) && fault?.reason !== DELETED,
    );
    for (const [name, oldFault] of this.#faultByNode) {
      if (isDeleted(oldFault) && view.nodesAwaitingLabels?.has(name) === true) continue;
      const node = nodes.get(name as NodeName);
      const restartsTimer = hasNewDeletion && isGone(name) && oldFault?.isConfirmed !== true;
      const previous = restartsTimer ? undefined : oldFault;
      const reason = node === undefined ? DELETED : mayBeUnready ? whyUnready(node) : undefined;
      const fault = reason === undefined ? undefined : nextFault(reason, previous, syncedSince, now);
      this.#setFault(name, fault);
    }
  }

  /** The Nodes that have been deleted or not ready for `UNHEALTHY_AFTER_MS`, each with its reason. */
  confirmed(): ReadonlyMap<string, string> {
    const reasons = new Map<string, string>();
    for (const [name, fault] of this.#faultByNode) if (fault?.isConfirmed) reasons.set(name, fault.reason);
    return reasons;
  }

  hasSeen(name: string): boolean {
    return this.#faultByNode.has(name);
  }

  remembered(): readonly SavedNode[] {
    return [...this.#faultByNode].map(([name, fault]) => ({
      name,
      isDeleted: isDeleted(fault),
      ...(fault?.isConfirmed && !isDeleted(fault) && { whyUnready: fault.reason }),
    }));
  }

  /** A version number that increases whenever the list of Nodes to save changes. */
  get revision(): number {
    return this.#revision;
  }

  /** When to call `update()` next, if nothing else happens. */
  deadline(): Instant {
    let deadline: Instant = NEVER;
    for (const fault of this.#faultByNode.values())
      if (fault?.isConfirmed === false) deadline = earliest(deadline, after(fault.since, UNHEALTHY_AFTER_MS));
    return deadline;
  }

  #adoptReportedFault({ own, excludeNotReady }: NodeView, now: Instant): void {
    const reason = own?.reportedFault();
    if (own && reason && (excludeNotReady || reason === DELETED))
      this.#setFault(own.node, { reason, since: now, isConfirmed: true });
  }

  #setFault(name: string, fault: NodeFault | undefined): void {
    if (confirmedReasonOf(fault) !== confirmedReasonOf(this.#faultByNode.get(name))) this.#revision += 1;
    this.#faultByNode.set(name, fault);
  }

  #trackNode(name: string, hostNodeNames: ReadonlySet<string>): void {
    if (this.#faultByNode.has(name)) return;
    if (this.#faultByNode.size >= MAX_REMEMBERED_NODES) {
      const evictable = [...this.#faultByNode].find(
        ([other, fault]) => !hostNodeNames.has(other) && fault?.reason === DELETED,
      );
      if (evictable === undefined) return;
      this.#faultByNode.delete(evictable[0]);
    }
    this.#faultByNode.set(name, undefined);
    this.#revision += 1;
  }
}

function isDeleted(fault: NodeFault | undefined): boolean {
  return confirmedReasonOf(fault) === DELETED;
}

function confirmedReasonOf(fault: NodeFault | undefined): string | undefined {
  return fault?.isConfirmed === true ? fault.reason : undefined;
}

/** Updates a Node's fault, confirming it after `UNHEALTHY_AFTER_MS`. A confirmed fault stays confirmed if only its reason changes. */
function nextFault(
  reason: string,
  previous: NodeFault | undefined,
  syncedSince: Instant,
  now: Instant,
): NodeFault {
  if (previous?.isConfirmed === true) return { ...previous, reason };
  const since = previous === undefined ? now : (Math.max(previous.since, syncedSince) as Instant);
  return { reason, since, isConfirmed: now >= after(since, UNHEALTHY_AFTER_MS) };
}

function whyUnready({ isOutOfService, ready }: Node): string | undefined {
  if (isOutOfService) return NODE_FAULTS['out-of-service'];
  return ready ? undefined : NODE_FAULTS['not-ready'];
}

/** Whether most Nodes are not ready, which points to the control plane and not to the nodes. */
function areMostUnready(nodes: ReadonlyMap<NodeName, Node>): boolean {
  const unready = nodes.values().reduce((count, { ready }) => count + (ready ? 0 : 1), 0);
  return unready * 2 > nodes.size;
}
