/**
 * The entry `status.json` of the status ConfigMap. Its fields and values are a public API: never rename them.
 * `make docs` copies the fields and their comments into docs/reference/status-config-map.md, so write these for operators.
 */

import type { Compat } from '../../../lib/compat.ts';
import type { Family, Ip } from '../../../lib/ip.ts';
import type { BgpPeerStatus, MemberStatus, MigrationStatus, Problem } from '../../types.ts';

/** Increases when a field changes its meaning or is removed, not when one is added. */
export const CLUSTER_STATUS_VERSION = 1;
/** The names of the ConfigMap's entries. */
export const TEXT_ENTRY = 'status';
export const JSON_ENTRY = 'status.json';

export type ClusterStatus = ClusterState & {
  /** Increases when a field is removed or changes its meaning. */
  readonly version: typeof CLUSTER_STATUS_VERSION;
  /** When the allocator wrote this document, by its own clock (RFC 3339). */
  readonly updatedAt: string;
  /** When the document becomes stale. */
  readonly staleAt: string;
};

/** The cluster as the allocator sees it. It has no ages or counters, so two states are equal unless something happened. */
export type ClusterState = {
  /** The host that wrote the document. Everything in it is that host's view. */
  readonly allocator: string;
  /** The allocator's `loadBalancerClass` and `compat`. */
  readonly kubernetes: { readonly loadBalancerClass?: string; readonly compat: Compat };
  /** Present while lbd runs beside the load balancer that it replaces: `from`, `hosts`, `isReady` and what is `missing`. */
  readonly migration?: MigrationStatus;
  /** The problems of Services, VIPs and pools. Those of a host are in its entry of `hosts`. */
  readonly problems: readonly ClusterProblem[];
  readonly hosts: readonly ClusterHost[];
  /** The Nodes that have no gossip member, or one that has `left`. */
  readonly nodesWithoutLbd: readonly string[];
  readonly rejectedConfigs: readonly RejectedConfig[];
  readonly pools: readonly ClusterPool[];
  readonly bgpSessions: readonly ClusterBgpSession[];
  /** The Services that have no VIP. */
  readonly pending: readonly PendingService[];
  readonly vips: readonly ClusterVip[];
  /** In a truncated document, the number of missing entries for each list. `hostProblems` counts those of all hosts. */
  readonly omitted?: OmittedCounts;
};

/** How many entries of each list did not fit. `hostProblems` counts those of all hosts' `problems`. */
export type OmittedCounts = {
  readonly [List in
    | 'problems'
    | 'hosts'
    | 'hostProblems'
    | 'nodesWithoutLbd'
    | 'rejectedConfigs'
    | 'pools'
    | 'bgpSessions'
    | 'pending'
    | 'vips']?: number;
};

export type ClusterHost = {
  readonly name: string;
  /** The name of the host's Node. Absent if the cluster has no such Node. */
  readonly node?: string;
  /** As in `lbctl members`. It is `unknown` if the allocator has no gossip, has just started, is isolated, or has another key. */
  readonly state: MemberStatus['state'] | 'unknown';
  readonly drained?: true;
  /** A list with `NotReady`, `cordoned` or both, if they apply to the Node. */
  readonly nodeStates?: readonly string[];
  readonly version?: string;
  /** The digest of the settings that all hosts must share. */
  readonly configDigest?: string;
  /** The revision of the configuration's ConfigMap that the host uses, if any. */
  readonly configMapRevision?: string;
  /** Why the host runs but fails clients, as in `lbctl members`. */
  readonly faults?: readonly string[];
  /** `ok`, `warning` or `error`. It is `unknown` if the host sends no report, because it is down or cannot reach the allocator. */
  readonly health: 'ok' | Problem['severity'] | 'unknown';
  readonly problems: readonly ClusterProblem[];
};

export type ClusterProblem = {
  /** `error` or `warning`. */
  readonly severity: Problem['severity'];
  readonly code?: string;
  readonly text: string;
  readonly remedy?: string;
  /** In the last entry of a long list, the number of further problems. */
  readonly omitted?: number;
  /** Has the `host` that the problem is about. */
  readonly subjects?: { readonly host: string };
  /** Equal for the problems of one list that differ only in their VIP, Service or pool. */
  readonly group?: number;
};

/** A configuration that `hosts` did not apply. They keep running with their previous one. */
export type RejectedConfig = {
  readonly hosts: readonly string[];
  /** `config-map` or `files`. */
  readonly source: 'config-map' | 'files';
  /** The rejected revision of the configuration's ConfigMap. */
  readonly configMapRevision?: string;
  readonly errors: readonly string[];
};

export type ClusterPool = {
  readonly name: string;
  readonly addresses: readonly string[];
  /** Each has `family`, `size`, `used` and `free`. `size` and `free` are strings, because IPv6 pools are huge. */
  readonly families: readonly {
    readonly family: Family;
    readonly size: string;
    readonly used: number;
    readonly free: string;
  }[];
};

export type ClusterBgpSession = {
  readonly host: string;
  readonly peer: string;
  readonly address?: Ip;
  readonly asn?: number;
  /** `established` or `down`. */
  readonly state: 'established' | 'down';
  /** The number of routes advertised to the peer. */
  readonly routes: number;
  readonly bfd?: NonNullable<BgpPeerStatus['bfd']>['state'];
  /** The load balancer that lbd replaces, while it has the session. `down` is then not a fault. */
  readonly heldBy?: string;
  readonly reason?: string;
};

export type PendingService = {
  readonly service: string;
  /** `pending` or `refused`. */
  readonly state: 'pending' | 'refused';
  readonly reason?: string;
};

export type ClusterVip = {
  readonly ip: Ip;
  /** Up to five Services that use the VIP, as `namespace/name`. `moreServices` counts the rest. */
  readonly services: readonly string[];
  readonly moreServices?: number;
  /** `layer2`, `routed` or `unknown`. */
  readonly mode: 'layer2' | 'routed' | 'unknown';
  /** The state as in `lbctl status`, such as `announced`. */
  readonly state: string;
  /** The host that answers for a layer 2 VIP. A dead owner stays listed while no host can take over. */
  readonly owner?: string;
  readonly standby?: string;
  /** Up to five hosts that serve a routed VIP, if there is room. `moreHosts` counts the rest. */
  readonly hosts?: readonly string[];
  readonly moreHosts?: number;
  readonly reason?: string;
};
