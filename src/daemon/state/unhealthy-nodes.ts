import type { Node, NodeName } from '../../kube/types.ts';
import { after, earliest, type Instant, NEVER } from '../../lib/time.ts';

/**
 * Finds the hosts that should hand their VIPs over because their Node was deleted or, if so configured, is not ready. Pure.
 *
 *   healthy ──deleted or not ready──► unconfirmed ──for CONFIRM_MS without a break──► unhealthy
 *      ▲────────────healthy again──────────┘◄─────────────────────────────────────────────┘
 *
 * - A Node counts as deleted only if lbd saw it before, in this run or an earlier one: a host also works without a Node.
 * - Nodes that are deleted one after another are confirmed together, 30 s after the last. So deleting all of them moves nothing.
 * - While the API server is unreachable, nothing changes. When it is back, the 30 s of unconfirmed Nodes start again.
 * - While more than half of the Nodes are not ready, the control plane is the likely cause, and `not ready` is ignored.
 */

export const CONFIRM_MS = 30_000;
/** At this limit, a new Node replaces a deleted Node that no host refers to. If there is none, the new Node is not remembered. */
export const REMEMBERED_MAX = 4_096;

export type NodeView = {
  readonly nodes: ReadonlyMap<NodeName, Node>;
  /** The Node names that the hosts have in `host.node`. */
  readonly hosts: ReadonlySet<string>;
  /** Recreated Nodes that still lack their former labels. They stay unhealthy, so that VIPs do not return because of stale labels. */
  readonly unlabelled?: ReadonlySet<string>;
  /** Since when `nodes` has been continuously up to date; undefined while it may be stale. */
  readonly steadySince: Instant | undefined;
  /** Whether a Node that is not ready counts as unhealthy. */
  readonly excludeNotReady: boolean;
};

/** A Node as it is saved in the state directory. */
export type RememberedNode = { readonly name: string; readonly isDeleted: boolean };

type Trouble = { readonly reason: string; readonly since: Instant; readonly isConfirmed: boolean };

export const DELETED = 'was deleted';

export class YieldingNodes {
  /** Each host's Node that lbd has seen, with its fault, or undefined if it is healthy. */
  readonly #known = new Map<string, Trouble | undefined>();
  #revision = 0;

  constructor(restored: readonly RememberedNode[], now: Instant) {
    for (const { name, isDeleted } of restored.slice(0, REMEMBERED_MAX))
      this.#known.set(name, isDeleted ? { reason: DELETED, since: now, isConfirmed: true } : undefined);
  }

  update(view: NodeView, now: Instant): void {
    const { nodes, hosts, steadySince } = view;
    if (steadySince === undefined) {
      // Restart the confirmation timers, so that `deadline()` stays set: no other event may show that the API server is back.
      for (const [name, trouble] of this.#known)
        if (trouble?.isConfirmed === false) this.#known.set(name, { ...trouble, since: now });
      return;
    }
    for (const name of hosts) if (nodes.has(name as NodeName)) this.#remember(name, hosts);
    const mayBeUnready = view.excludeNotReady && !isMostUnready(nodes);
    const isGone = (name: string) => !nodes.has(name as NodeName);
    const hasNewDeletion = [...this.#known].some(
      ([name, trouble]) => isGone(name) && trouble?.reason !== DELETED,
    );
    for (const [name, known] of this.#known) {
      if (isDeleted(known) && view.unlabelled?.has(name) === true) continue;
      const node = nodes.get(name as NodeName);
      const beginsAnew = hasNewDeletion && isGone(name) && known?.isConfirmed !== true;
      const before = beginsAnew ? undefined : known;
      const reason = node === undefined ? DELETED : mayBeUnready ? whyUnready(node) : undefined;
      const trouble = reason === undefined ? undefined : troubleOf(reason, before, steadySince, now);
      if (isDeleted(trouble) !== isDeleted(known)) this.#revision += 1;
      this.#known.set(name, trouble);
    }
  }

  /** The Nodes that are confirmed as unhealthy, each with its reason. */
  yielding(): ReadonlyMap<string, string> {
    const found = new Map<string, string>();
    for (const [name, trouble] of this.#known) if (trouble?.isConfirmed) found.set(name, trouble.reason);
    return found;
  }

  hasSeen(name: string): boolean {
    return this.#known.has(name);
  }

  remembered(): readonly RememberedNode[] {
    return [...this.#known].map(([name, trouble]) => ({ name, isDeleted: isDeleted(trouble) }));
  }

  /** Changes whenever the result of `remembered()` changes. */
  get revision(): number {
    return this.#revision;
  }

  /** When to call `update()` next, if nothing else happens. */
  deadline(): Instant {
    let first: Instant = NEVER;
    for (const trouble of this.#known.values())
      if (trouble?.isConfirmed === false) first = earliest(first, after(trouble.since, CONFIRM_MS));
    return first;
  }

  #remember(name: string, hosts: ReadonlySet<string>): void {
    if (this.#known.has(name)) return;
    if (this.#known.size >= REMEMBERED_MAX) {
      const spare = [...this.#known].find(
        ([other, trouble]) => !hosts.has(other) && trouble?.reason === DELETED,
      );
      if (spare === undefined) return;
      this.#known.delete(spare[0]);
    }
    this.#known.set(name, undefined);
    this.#revision += 1;
  }
}

function isDeleted(trouble: Trouble | undefined): boolean {
  return trouble?.isConfirmed === true && trouble.reason === DELETED;
}

/** A new reason does not reset a confirmed fault, because the host has already handed its VIPs over. */
function troubleOf(reason: string, before: Trouble | undefined, steadySince: Instant, now: Instant): Trouble {
  if (before?.isConfirmed === true) return { ...before, reason };
  const since = before === undefined ? now : (Math.max(before.since, steadySince) as Instant);
  return { reason, since, isConfirmed: now >= after(since, CONFIRM_MS) };
}

function whyUnready({ isOutOfService, ready }: Node): string | undefined {
  if (isOutOfService) return 'is tainted node.kubernetes.io/out-of-service';
  return ready ? undefined : 'is not ready';
}

/** Whether most Nodes are not ready, which points to the control plane and not to the nodes. */
function isMostUnready(nodes: ReadonlyMap<NodeName, Node>): boolean {
  const unready = nodes.values().reduce((count, { ready }) => count + (ready ? 0 : 1), 0);
  return unready * 2 > nodes.size;
}
