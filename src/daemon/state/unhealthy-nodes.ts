import type { Node, NodeName } from '../../kube/types.ts';
import { after, earliest, type Instant, NEVER } from '../../lib/time.ts';

/**
 * Finds the hosts that leave their addresses to others because of their Nodes in the API server: the Node was deleted or, if
 * the configuration asks for it, does not work. Pure.
 *
 *   well ──deleted, or does not work──► doubtful ──said for CONFIRM_MS without a break──► yielding
 *     ▲──────────────well again────────────┘◄──────────────────────────────────────────────┘
 *
 * - A Node counts as deleted only if lbd saw it before, in this run or an earlier one: a host also works without a Node.
 * - Nodes that are deleted one after the other yield together, 30 s after the last. So deleting all of them moves nothing.
 * - While the API server is away, nothing changes. When it is back, the 30 s of unconfirmed Nodes begin again.
 * - While more than half of the Nodes are not ready, the control plane is the likely cause, and `not ready` counts for none.
 */

export const CONFIRM_MS = 30_000;
/** The most Nodes that lbd remembers. When full, a new one replaces a deleted one that no host names, or is not remembered. */
export const REMEMBERED_MAX = 4_096;

export type NodeView = {
  readonly nodes: ReadonlyMap<NodeName, Node>;
  /** The Nodes that the hosts name as their own. */
  readonly hosts: ReadonlySet<string>;
  /** Recreated Nodes that still lack former labels. A host that has yielded must not take VIPs back by labels that it may not get again. */
  readonly unlabelled?: ReadonlySet<string>;
  /** Since when `nodes` has been up to date without a break; undefined while lbd does not know that it is. */
  readonly steadySince: Instant | undefined;
  /** Whether hosts yield when their Nodes do not work. */
  readonly excludeNotReady: boolean;
};

/** A Node as the state directory remembers it. */
export type RememberedNode = { readonly name: string; readonly isDeleted: boolean };

type Trouble = { readonly reason: string; readonly since: Instant; readonly isConfirmed: boolean };

export const DELETED = 'was deleted';

export class YieldingNodes {
  /** Each Node that lbd saw and that a host names, with what is wrong with it. */
  readonly #known = new Map<string, Trouble | undefined>();
  #revision = 0;

  constructor(restored: readonly RememberedNode[], now: Instant) {
    for (const { name, isDeleted } of restored.slice(0, REMEMBERED_MAX))
      this.#known.set(name, isDeleted ? { reason: DELETED, since: now, isConfirmed: true } : undefined);
  }

  update(view: NodeView, now: Instant): void {
    const { nodes, hosts, steadySince } = view;
    if (steadySince === undefined) {
      // Begin the doubt again, so that `deadline()` stays set: no other event may show that the API server is back.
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

  /** The Nodes whose hosts leave their addresses to others, and why. */
  yielding(): ReadonlyMap<string, string> {
    const found = new Map<string, string>();
    for (const [name, trouble] of this.#known) if (trouble?.isConfirmed) found.set(name, trouble.reason);
    return found;
  }

  /** Whether this host ever saw that Node. */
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

/** A new reason does not reset a confirmed trouble, because the host has already left its addresses to others. */
function troubleOf(reason: string, before: Trouble | undefined, steadySince: Instant, now: Instant): Trouble {
  if (before?.isConfirmed === true) return { ...before, reason };
  const since = before === undefined ? now : (Math.max(before.since, steadySince) as Instant);
  return { reason, since, isConfirmed: now >= after(since, CONFIRM_MS) };
}

function whyUnready({ isOutOfService, ready }: Node): string | undefined {
  if (isOutOfService) return 'is tainted node.kubernetes.io/out-of-service';
  return ready ? undefined : 'is not ready';
}

/** Then the control plane is more likely the cause than the nodes. */
function isMostUnready(nodes: ReadonlyMap<NodeName, Node>): boolean {
  const unready = nodes.values().reduce((count, { ready }) => count + (ready ? 0 : 1), 0);
  return unready * 2 > nodes.size;
}
