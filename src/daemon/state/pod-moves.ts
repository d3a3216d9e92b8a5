import type { ServiceKey } from '../../kube/types.ts';
import type { Ip } from '../../lib/ip.ts';
import { after, earliest, type Instant, NEVER } from '../../lib/time.ts';

/**
 * Which nodes may have a VIP of a `Local` Service while its pods move. An EndpointSlice names a new node before kube-proxy there has its
 * rules, and until then that node drops connections. kube-proxy answers 200 on the `healthCheckNodePort` only after it has written them
 * (`syncProxyRules()`). And a node without a ready endpoint still forwards to its terminating ones (KEP-1669). So the VIP can wait. Pure.
 *
 *   no ready endpoint ──one is ready──► arriving ──200, port closed, or time is up──► forwards
 *
 * A node does not wait if no other one could serve meanwhile. Each host probes for itself, so gossip carries nothing new.
 */

export const PROBE_EVERY_MS = 100;
/** Nodes with terminating endpoints stay this long after another node forwards: its own host learns that from a probe, too. */
export const OVERLAP_MS = 250;
/** The longest wait for a kube-proxy that says that it is not ready. */
export const NOT_READY_MAX_MS = 10_000;
/** The wait without any answer, as behind a firewall. By default kube-proxy delays a change for up to a second (`minSyncPeriod`). */
export const UNANSWERED_MAX_MS = 2_000;
/** Arrivals that this host probes at a time. Overflow: further nodes do not wait. */
export const ARRIVALS_MAX = 32;
export const ARRIVALS_PER_NAMESPACE_MAX = 16;
/** With ready endpoints on more nodes, each host probes only its own kube-proxy. */
export const PROBED_NODES_MAX = 16;

/** The nodes with endpoints of a Service in one IP family. `terminating`: those that still serve. */
export type EndpointNodes = {
  readonly ready: ReadonlySet<string>;
  readonly terminating: ReadonlySet<string>;
};

/** The nodes that may have a VIP. */
export type Usable = {
  readonly nodes: ReadonlySet<string>;
  /** Terminating endpoints count, and this host's node has no ready one. */
  readonly isLastResort: boolean;
};

export type LocalVip = {
  readonly ip: Ip;
  readonly service: ServiceKey;
  readonly port: number | undefined;
  readonly isRouted: boolean;
  /** Whether lbd on the node refuses the VIP because of `health_check_node_ports`. */
  readonly isRefusedBy: (node: string) => boolean;
};

/** `closed`: nothing listens, so there is no kube-proxy to wait for. */
export type ProbeResult = 'ready' | 'not-ready' | 'closed' | 'unanswered';

export type Probe = { readonly node: string; readonly port: number; readonly vip: Ip };

type Arrival = {
  readonly namespace: string;
  readonly since: Instant;
  endsAt: Instant;
  /** NEVER while a probe is under way. */
  probeAt: Instant;
};

type Tracked = {
  /** The last result. */
  readonly nodes: ReadonlySet<string>;
  /** There are both ready and terminating endpoints. */
  readonly isMoving: boolean;
  readonly arriving: ReadonlyMap<string, Probe>;
  /** Nodes that do not forward yet (NEVER) or began less than OVERLAP_MS ago, with the end of that overlap. */
  readonly recent: ReadonlyMap<string, Instant>;
};

export class PodMoves {
  readonly #self: string;
  /** By VIP and Service. Those of the last plan bound it. */
  readonly #tracked = new Map<string, Tracked>();
  readonly #seen = new Set<string>();
  readonly #arrivals = new Map<Probe, Arrival>();
  #overlapEndsAt: Instant = NEVER;

  /** `self`: the name of this host's Node. */
  constructor(self: string) {
    this.#self = self;
  }

  /** Call it for each VIP of each `Local` Service in a plan, and then `forgetOthers()`. */
  usable(vip: LocalVip, { ready, terminating }: EndpointNodes, now: Instant): Usable {
    const key = `${vip.ip} ${vip.service}`;
    const before = this.#tracked.get(key);
    this.#seen.add(key);
    const arriving = this.#arriving(vip, { ready, terminating }, before, now);
    const recent = new Map<string, Instant>();
    for (const node of ready) {
      const isWaiting = arriving.has(node) || (terminating.size > 0 && vip.isRefusedBy(node));
      const known = before?.nodes.has(node) === false ? NEVER : (before?.recent.get(node) ?? now);
      const endsAt = isWaiting ? NEVER : known === NEVER ? after(now, OVERLAP_MS) : known;
      if (now < endsAt) recent.set(node, endsAt);
    }
    const keepsOld = terminating.size > 0 && recent.size === ready.size;
    if (keepsOld) for (const at of recent.values()) this.#overlapEndsAt = earliest(this.#overlapEndsAt, at);
    // A layer 2 VIP comes only when its owner hands it over. If the owner has stopped waiting, this host must not refuse it.
    const waiting = new Set(arriving.keys().filter((node) => vip.isRouted || node !== this.#self));
    const admitted = waiting.size === 0 ? ready : ready.difference(waiting);
    const nodes = keepsOld ? admitted.union(terminating) : admitted;
    this.#tracked.set(key, { nodes, isMoving: ready.size > 0 && terminating.size > 0, arriving, recent });
    return { nodes, isLastResort: keepsOld && !ready.has(this.#self) };
  }

  /** Whether a result of `usable()` depends on `isRefusedBy`. */
  get isMoving(): boolean {
    return this.#tracked.values().some(({ isMoving }) => isMoving);
  }

  /** Forgets the VIPs that `usable()` was not asked about since the last call, and the arrivals that no VIP waits for. */
  forgetOthers(): void {
    const awaited = new Set<Probe>();
    for (const [key, { arriving }] of this.#tracked)
      if (this.#seen.has(key)) for (const probe of arriving.values()) awaited.add(probe);
      else this.#tracked.delete(key);
    for (const probe of this.#arrivals.keys()) if (!awaited.has(probe)) this.#arrivals.delete(probe);
    this.#seen.clear();
  }

  /** The probes to send now, and whether `usable()` has other results. Call `answered()` for each probe. */
  advance(now: Instant): { readonly probes: readonly Probe[]; readonly hasChanged: boolean } {
    const probes: Probe[] = [];
    let hasChanged = now >= this.#overlapEndsAt;
    if (hasChanged) this.#overlapEndsAt = NEVER;
    for (const [probe, arrival] of this.#arrivals) {
      if (now >= arrival.endsAt) {
        this.#arrivals.delete(probe);
        hasChanged = true;
      } else if (now >= arrival.probeAt) {
        arrival.probeAt = NEVER;
        probes.push(probe);
      }
    }
    return { probes, hasChanged };
  }

  /** Call `advance()` afterwards. */
  answered(probe: Probe, result: ProbeResult, now: Instant): void {
    const arrival = this.#arrivals.get(probe);
    if (arrival === undefined) return;
    arrival.probeAt = after(now, PROBE_EVERY_MS);
    if (result === 'not-ready') arrival.endsAt = after(arrival.since, NOT_READY_MAX_MS);
    else if (result !== 'unanswered') arrival.endsAt = now;
  }

  deadline(): Instant {
    let at = this.#overlapEndsAt;
    for (const { endsAt, probeAt } of this.#arrivals.values()) at = earliest(at, earliest(endsAt, probeAt));
    return at;
  }

  #arriving(
    vip: LocalVip,
    { ready, terminating }: EndpointNodes,
    before: Tracked | undefined,
    now: Instant,
  ): ReadonlyMap<string, Probe> {
    const arriving = new Map<string, Probe>();
    if (before === undefined || !(ready.has(this.#self) || terminating.has(this.#self))) return arriving;
    const isNew = (node: string): boolean => {
      const probe = before.arriving.get(node);
      return probe === undefined ? !before.nodes.has(node) : this.#arrivals.has(probe);
    };
    const added = [...ready].filter(isNew);
    if (added.length === ready.size && terminating.size === 0) return arriving;
    for (const node of added) {
      if (node !== this.#self && ready.size > PROBED_NODES_MAX) continue;
      const probe = before.arriving.get(node) ?? this.#begin(vip, node, now);
      if (probe !== undefined) arriving.set(node, probe);
    }
    return arriving;
  }

  #begin({ ip, service, port }: LocalVip, node: string, now: Instant): Probe | undefined {
    if (port === undefined || this.#arrivals.size >= ARRIVALS_MAX) return undefined;
    const namespace = service.slice(0, service.indexOf('/'));
    const others = [...this.#arrivals.values()].filter((other) => other.namespace === namespace);
    if (others.length >= ARRIVALS_PER_NAMESPACE_MAX) return undefined;
    const probe = { node, port, vip: ip };
    this.#arrivals.set(probe, { namespace, since: now, endsAt: after(now, UNANSWERED_MAX_MS), probeAt: now });
    return probe;
  }
}
