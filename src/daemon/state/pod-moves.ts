/**
 * Decides which nodes may have the VIP of a `Local` Service while its pods move. An EndpointSlice lists a new node before kube-proxy
 * there has its rules, and until then the node drops connections. kube-proxy returns 200 on the `healthCheckNodePort` only after
 * `syncProxyRules()`. The VIP can wait, because the old node still forwards to its terminating endpoints (KEP-1669). Pure.
 *
 *   no ready endpoint ──one is ready──► arriving ──200, port closed, or timeout──► forwards
 *
 * A node does not wait if no other node could serve meanwhile. Each host probes for itself, so gossip is not involved.
 *
 * When a Service becomes `Local`, a node with the old rules would still masquerade, and conntrack would keep that for as long as a UDP
 * client sends. So an owner without a pod stays eligible until a node with pods has opened the port. No other host waits, and the
 * owner excludes no node while it stays, so a failover or a drain is not delayed.
 */

import type { ServiceKey } from '../../kube/types.ts';
import type { Ip } from '../../lib/ip.ts';
import { after, earliest, type Instant, NEVER } from '../../lib/time.ts';

export const PROBE_EVERY_MS = 100;
/** How long the old node may keep the VIP after the new node's kube-proxy is ready. The overlap lets the new node notice first. */
export const OLD_NODE_OVERLAP_MS = 250;
/** The longest that a VIP waits for a new node whose kube-proxy reports that it is not ready. */
export const MAX_NOT_READY_MS = 10_000;
/** How long a VIP waits for an unresponsive kube-proxy, as behind a firewall. kube-proxy's default `minSyncPeriod` is 1 s. */
export const MAX_UNANSWERED_MS = 2_000;
/**
 * How long the ports of a dual-stack Service wait after a 200. kube-proxy syncs each IP family separately, up to `minSyncPeriod` apart.
 * If it listens on the wildcard address, one family has the health check port and replies for both.
 */
export const OTHER_FAMILY_MS = 1_500;
/** The most nodes with new endpoints whose kube-proxy is probed at a time. Further nodes may get the VIP without waiting. */
export const MAX_PENDING_NODES = 32;
export const MAX_PENDING_PER_NAMESPACE = 16;
/** If a Service has ready endpoints on more nodes than this, each host probes only its own kube-proxy. */
export const MAX_PROBED_NODES = 16;

/** The nodes with endpoints of a Service in one IP family. `terminating` counts only endpoints that still serve. */
export type EndpointNodes = {
  readonly ready: ReadonlySet<string>;
  readonly terminating: ReadonlySet<string>;
};

export type UsableNodes = {
  readonly nodes: ReadonlySet<string>;
  /** True if this node has no ready endpoint, and terminating endpoints may still serve the VIP. */
  readonly isLastResort: boolean;
  /** `nodes` without this one. Set while this node's kube-proxy has no rules for its new endpoint. */
  readonly servingNodes?: ReadonlySet<string>;
  /**
   * Set while no pod moves, so that the result depends only on the endpoints. As long as those are the same, a reconciliation may call
   * this instead of `usableNodes()`. It returns false if the result is outdated after all.
   */
  readonly reuse?: () => boolean;
};

export type LocalPolicyVip = {
  readonly ip: Ip;
  readonly service: ServiceKey;
  readonly port: number | undefined;
  readonly isRouted: boolean;
  /** Whether the VIP is shared and active-active, so that even a host without an endpoint may forward the Service's ports. */
  readonly isByPort?: boolean;
  readonly isDualStack?: boolean;
  /** Whether this host has the VIP as a layer 2 VIP. */
  readonly isOwned?: boolean;
  /** Whether the Service had a UDP port and the policy `Cluster` in the last reconciliation, and was not active-active. */
  readonly hadMasqueradedUdp?: () => boolean;
  /** Whether lbd on `node` declines the VIP because kube-proxy's health check fails there (`health_check_node_ports`). */
  readonly isRefusedBy: (node: string) => boolean;
};

/** The result of probing a `healthCheckNodePort`. `closed`: nothing listens, so there is no kube-proxy to wait for. */
export type ProbeResult = 'ready' | 'not-ready' | 'closed' | 'unanswered';

export type Probe = { readonly node: string; readonly port: number; readonly vip: Ip };

type PendingNode = {
  readonly namespace: string;
  readonly since: Instant;
  /** How long the node still waits after its kube-proxy has reported that it is ready. */
  readonly settleMs: number;
  /** The Service has just become `Local`. kube-proxy opens the port once it has the new rules, so any reply ends the wait. */
  readonly isPortNew: boolean;
  endsAt: Instant;
  /** When to send the next probe; NEVER while a probe is in flight, and after a 200. */
  probeAt: Instant;
};

type TrackedVip = {
  /** The nodes that were allowed to have the VIP in the last reconciliation. */
  readonly nodes: ReadonlySet<string>;
  /** Whether there are both ready and terminating endpoints. */
  readonly isMoving: boolean;
  readonly arriving: ReadonlyMap<string, Probe>;
  /** The nodes with pods that may still have the rules of the policy `Cluster`. */
  readonly masquerading: readonly Probe[];
  /** For each node with new endpoints: until when the old nodes may keep the VIP. NEVER while the new kube-proxy is not ready. */
  readonly overlapEnds: ReadonlyMap<string, Instant>;
  /** Whether the current reconciliation has asked about the VIP. */
  isUsed: boolean;
  /** The entry was replaced or forgotten. */
  isDropped: boolean;
};

export class PodMoves {
  readonly #self: string;
  /** The state of each `Local` VIP, keyed by VIP and Service. Bounded by the VIPs of the last reconciliation. */
  readonly #trackedVips = new Map<string, TrackedVip>();
  readonly #pendingNodes = new Map<Probe, PendingNode>();
  #overlapEndsAt: Instant = NEVER;

  constructor(self: string) {
    this.#self = self;
  }

  /** The nodes that may have the VIP. Call for each VIP of each `Local` Service in a reconciliation, then call `forgetUnusedVips()`. */
  usableNodes(vip: LocalPolicyVip, { ready, terminating }: EndpointNodes, now: Instant): UsableNodes {
    const key = `${vip.ip} ${vip.service}`;
    const previous = this.#trackedVips.get(key);
    if (previous !== undefined) previous.isDropped = true;
    const arriving = this.#arrivingNodes(vip, { ready, terminating }, previous, now);
    const overlapEnds = new Map<string, Instant>();
    for (const node of ready) {
      const isWaiting = arriving.has(node) || (terminating.size > 0 && vip.isRefusedBy(node));
      const previousEnd =
        previous?.nodes.has(node) === false ? NEVER : (previous?.overlapEnds.get(node) ?? now);
      const endsAt = isWaiting
        ? NEVER
        : previousEnd === NEVER
          ? after(now, OLD_NODE_OVERLAP_MS)
          : previousEnd;
      if (now < endsAt) overlapEnds.set(node, endsAt);
    }
    const keepsOldNodes = terminating.size > 0 && overlapEnds.size === ready.size;
    if (keepsOldNodes)
      for (const at of overlapEnds.values()) this.#overlapEndsAt = earliest(this.#overlapEndsAt, at);
    // The nodes whose kube-proxy is not ready yet. For a layer 2 VIP, this host never excludes itself: the current owner waits.
    const waiting = new Set(arriving.keys().filter((node) => vip.isRouted || node !== this.#self));
    const readyNodes = waiting.size === 0 ? ready : ready.difference(waiting);
    const nodes = keepsOldNodes ? readyNodes.union(terminating) : readyNodes;
    const isMoving = ready.size > 0 && terminating.size > 0;
    const masquerading = this.#masqueradingNodes(vip, ready, previous, now);
    const tracked = { nodes, isMoving, arriving, masquerading, overlapEnds, isUsed: true, isDropped: false };
    this.#trackedVips.set(key, tracked);
    const isEarly = vip.isByPort && arriving.has(this.#self) && !terminating.has(this.#self);
    if (masquerading.length > 0) {
      const switched = ready.difference(new Set(masquerading.map(({ node }) => node)));
      return { nodes: switched.size > 0 ? switched : new Set([...ready, this.#self]), isLastResort: false };
    }
    return {
      nodes,
      isLastResort: keepsOldNodes && !ready.has(this.#self),
      ...(isEarly && { servingNodes: nodes.difference(new Set([this.#self])) }),
      ...(terminating.size + arriving.size === 0 && { reuse: reuseOf(tracked) }),
    };
  }

  /** Whether the pods of any Service are moving: it has both ready and terminating endpoints. */
  get isMoving(): boolean {
    return this.#trackedVips.values().some(({ isMoving }) => isMoving);
  }

  /** Forgets the VIPs that the last reconciliation did not use, and stops probing kube-proxy for them. */
  forgetUnusedVips(): void {
    const awaited = new Set<Probe>();
    this.#trackedVips.forEach((tracked, key) => {
      tracked.isDropped = !tracked.isUsed;
      tracked.isUsed = false;
      if (tracked.isDropped) this.#trackedVips.delete(key);
      else if (this.#pendingNodes.size > 0)
        for (const probe of [...tracked.arriving.values(), ...tracked.masquerading]) awaited.add(probe);
    });
    for (const probe of this.#pendingNodes.keys()) if (!awaited.has(probe)) this.#pendingNodes.delete(probe);
  }

  /** Returns the kube-proxy probes to send now, and whether any VIP's usable nodes changed. Call `recordResult()` for each probe. */
  advance(now: Instant): { readonly probes: readonly Probe[]; readonly hasChanged: boolean } {
    const probes: Probe[] = [];
    let hasChanged = now >= this.#overlapEndsAt;
    if (hasChanged) this.#overlapEndsAt = NEVER;
    for (const [probe, pendingNode] of this.#pendingNodes) {
      if (now >= pendingNode.endsAt) {
        this.#pendingNodes.delete(probe);
        hasChanged = true;
      } else if (now >= pendingNode.probeAt) {
        pendingNode.probeAt = NEVER;
        probes.push(probe);
      }
    }
    return { probes, hasChanged };
  }

  /** Records the result of a probe. Call `advance()` afterwards. */
  recordResult(probe: Probe, result: ProbeResult, now: Instant): void {
    const pendingNode = this.#pendingNodes.get(probe);
    if (pendingNode === undefined) return;
    pendingNode.probeAt = result === 'ready' ? NEVER : after(now, PROBE_EVERY_MS);
    if (pendingNode.isPortNew) {
      if (result === 'ready' || result === 'not-ready') pendingNode.endsAt = now;
    } else if (result === 'not-ready') pendingNode.endsAt = after(pendingNode.since, MAX_NOT_READY_MS);
    else if (result === 'ready') pendingNode.endsAt = after(now, pendingNode.settleMs);
    else if (result === 'closed') pendingNode.endsAt = now;
  }

  deadline(): Instant {
    let at = this.#overlapEndsAt;
    for (const { endsAt, probeAt } of this.#pendingNodes.values())
      at = earliest(at, earliest(endsAt, probeAt));
    return at;
  }

  #arrivingNodes(
    vip: LocalPolicyVip,
    { ready, terminating }: EndpointNodes,
    previous: TrackedVip | undefined,
    now: Instant,
  ): ReadonlyMap<string, Probe> {
    const arriving = new Map<string, Probe>();
    if (previous === undefined || !(vip.isByPort || ready.has(this.#self) || terminating.has(this.#self)))
      return arriving;
    const isNew = (node: string): boolean => {
      const probe = previous.arriving.get(node);
      return probe === undefined ? !previous.nodes.has(node) : this.#pendingNodes.has(probe);
    };
    const added = [...ready].filter(isNew);
    if (added.length === ready.size && terminating.size === 0) return arriving;
    for (const node of added) {
      if (node !== this.#self && ready.size > MAX_PROBED_NODES) continue;
      const probe = previous.arriving.get(node) ?? this.#startProbing(vip, node, now);
      if (probe !== undefined) arriving.set(node, probe);
    }
    return arriving;
  }

  #masqueradingNodes(
    vip: LocalPolicyVip,
    ready: ReadonlySet<string>,
    previous: TrackedVip | undefined,
    now: Instant,
  ): readonly Probe[] {
    if (!vip.isOwned || ready.has(this.#self)) return [];
    if (previous !== undefined)
      return previous.masquerading.filter((probe) => ready.has(probe.node) && this.#pendingNodes.has(probe));
    if (!vip.hadMasqueradedUdp?.() || ready.size > MAX_PROBED_NODES) return [];
    return [...ready].flatMap((node) => this.#startProbing(vip, node, now, true) ?? []);
  }

  #startProbing(
    { ip, service, port, isByPort, isDualStack }: LocalPolicyVip,
    node: string,
    now: Instant,
    isPortNew = false,
  ): Probe | undefined {
    if (port === undefined || this.#pendingNodes.size >= MAX_PENDING_NODES) return undefined;
    const namespace = service.slice(0, service.indexOf('/'));
    const inNamespace = [...this.#pendingNodes.values()].filter((other) => other.namespace === namespace);
    if (inNamespace.length >= MAX_PENDING_PER_NAMESPACE) return undefined;
    const probe = { node, port, vip: ip };
    this.#pendingNodes.set(probe, {
      namespace,
      since: now,
      settleMs: isByPort && isDualStack ? OTHER_FAMILY_MS : 0,
      isPortNew,
      endsAt: after(now, MAX_UNANSWERED_MS),
      probeAt: now,
    });
    return probe;
  }
}

function reuseOf(tracked: TrackedVip): () => boolean {
  return () => {
    tracked.isUsed = true;
    return !tracked.isDropped;
  };
}
