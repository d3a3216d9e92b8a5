/** The entry `status.json` of the status ConfigMap. Its fields and values are a public API: never rename them. */

import type { Compat } from '../../../lib/compat.ts';
import type { Family, Ip } from '../../../lib/ip.ts';
import type { BgpPeerStatus, MemberStatus, MigrationStatus, Problem } from '../../types.ts';

/** Increases when a field changes its meaning or is removed, not when one is added. */
export const CLUSTER_STATUS_VERSION = 1;
/** The names of the ConfigMap's entries. */
export const TEXT_ENTRY = 'status';
export const JSON_ENTRY = 'status.json';

export type ClusterStatus = ClusterState & {
  readonly version: typeof CLUSTER_STATUS_VERSION;
  /** When the allocator wrote this document, by its own clock (RFC 3339). */
  readonly updatedAt: string;
  /** If this time has passed, no host updates the document any more. */
  readonly staleAt: string;
};

/** The cluster as the allocator sees it. It has no ages or counters, so two states are equal unless something happened. */
export type ClusterState = {
  /** The host that holds the Lease and wrote this document. */
  readonly allocator: string;
  /** The allocator's settings that select Services and their annotations. */
  readonly kubernetes: { readonly loadBalancerClass?: string; readonly compat: Compat };
  /** Set while lbd runs beside the load balancer that it replaces. */
  readonly migration?: MigrationStatus;
  /** The problems of Services, VIPs and pools. Those of a host are in its entry of `hosts`. */
  readonly problems: readonly ClusterProblem[];
  readonly hosts: readonly ClusterHost[];
  /** The Nodes that have no gossip member, or one that has left. Nodes of which lbd cannot tell are in `hosts`, with the state `unknown`. */
  readonly nodesWithoutLbd: readonly string[];
  readonly rejectedConfigs: readonly RejectedConfig[];
  readonly pools: readonly ClusterPool[];
  readonly bgpSessions: readonly ClusterBgpSession[];
  /** The Services that have no VIP. */
  readonly pending: readonly PendingService[];
  readonly vips: readonly ClusterVip[];
  /** Absent from a complete document. */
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
  /** `unknown`: lbd may run there, but the allocator has no gossip, has just started, is isolated, or has another key. */
  readonly state: MemberStatus['state'] | 'unknown';
  readonly drained?: true;
  /** `NotReady` and `cordoned`, as far as they apply to the host's Node. Absent if neither does. */
  readonly nodeStates?: readonly string[];
  readonly version?: string;
  /** The digest of the settings that all hosts must share. */
  readonly configDigest?: string;
  /** The revision of the configuration's ConfigMap that the host uses, if any. */
  readonly configMapRevision?: string;
  /** Why the host runs but fails clients, as in `lbctl members`. Absent if it does not. */
  readonly faults?: readonly string[];
  /** The worst severity of `problems`, and at least `warning` with `faults`. `unknown`: the host sends no report, as when it is down. */
  readonly health: 'ok' | Problem['severity'] | 'unknown';
  readonly problems: readonly ClusterProblem[];
};

export type ClusterProblem = Pick<Problem, 'severity' | 'code' | 'text' | 'remedy' | 'omitted'> & {
  /** The host that the problem is about, if it names one. */
  readonly subjects?: { readonly host: string };
  /** Equal for the problems of one list that differ only in their VIP, Service or pool. Absent if there is no other such problem. */
  readonly group?: number;
};

/** A configuration that `hosts` did not apply. They keep running with their previous one. */
export type RejectedConfig = {
  readonly hosts: readonly string[];
  readonly source: 'config-map' | 'files';
  /** The rejected revision of the configuration's ConfigMap. Absent for files, and if the ConfigMap has no `lbd.toml`. */
  readonly configMapRevision?: string;
  readonly errors: readonly string[];
};

export type ClusterPool = {
  readonly name: string;
  readonly addresses: readonly string[];
  /** `size` and `free` are decimal strings, because an IPv6 pool's size exceeds the exact range of a float. */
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
  /** `down` includes all attempts to connect. */
  readonly state: 'established' | 'down';
  /** The number of routes advertised to the peer. */
  readonly routes: number;
  readonly bfd?: NonNullable<BgpPeerStatus['bfd']>['state'];
  /** The load balancer that lbd replaces, while it has the session. `down` is then not a fault. */
  readonly heldBy?: string;
  readonly reason?: string;
};

export type PendingService = {
  /** As `namespace/name`. */
  readonly service: string;
  readonly state: 'pending' | 'refused';
  readonly reason?: string;
};

export type ClusterVip = {
  readonly ip: Ip;
  /** The Services that use the VIP, as `namespace/name`. */
  readonly services: readonly string[];
  /** How many more Services share the VIP than `services` lists. */
  readonly moreServices?: number;
  readonly mode: 'layer2' | 'routed' | 'unknown';
  /** The state as in `lbctl status`, such as `announced`. */
  readonly state: string;
  /** The host that answers for a layer 2 VIP, and the one that would take it over. Absent if there is none, or lbd does not know. */
  readonly owner?: string;
  readonly standby?: string;
  /** The first hosts that serve a routed VIP, and how many more do. Absent if the allocator does not know them, or has no room for them. */
  readonly hosts?: readonly string[];
  readonly moreHosts?: number;
  readonly reason?: string;
};
