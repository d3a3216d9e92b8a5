/** The inputs of placement: hosts, their Nodes, and the constraints of a VIP. */

import type { Ip, IpRange } from '../lib/ip.ts';
import type { LabelSelector, Labels, LabelsByName } from '../lib/label-selector.ts';
import type { Facts } from './facts/facts.ts';

/** A hash that identifies a VIP network: a layer 2 network on which hosts serve VIPs without an address in their subnet. */
export type NetworkId = number & { readonly __brand: 'NetworkId' };

/** The addresses of a VIP network, from this host's configuration. */
export type NetworkScope = {
  readonly id: NetworkId;
  readonly name: string;
  readonly ranges: readonly IpRange[];
};

/** The label selectors that say which nodes may serve a VIP, and which are preferred. */
export type NodeChoice = {
  /** Identifies this set of selectors. Equal sets have equal keys, on all hosts. */
  readonly key: string;
  /** A node must match all of these selectors. */
  readonly required: readonly NodeSelector[];
  /** Selectors for the nodes that should serve the VIP if they can, the most preferred first. */
  readonly preferred: readonly NodeSelector[];
  /** Whether a Service annotation contributes selectors, so that other VIPs of the same pool may be on other nodes. */
  readonly isOfService: boolean;
};

/** Matches a node if any selector in `anyOf` does. `name` is its text and where it was configured, for messages. */
export type NodeSelector = {
  readonly name: string;
  readonly anyOf: readonly LabelSelector[];
  /** The selector comes from a Service's annotation. */
  readonly isOfService?: true;
};

/** Decides which hosts may serve the VIP of an [[address]], in place of Nodes and endpoints. */
export type HostRule = {
  /** Whether the `hosts` list of the [[address]] includes this host name. */
  readonly allows: (host: string) => boolean;
  /** The name of the [[address]]. */
  readonly name: string;
};

export type Outage = NonNullable<Facts['outage']>;

/**
 * A host's health check state for an [[address]]. `able`: passing, or there is no check. `keeps`: a response is overdue, so the host
 * keeps its VIPs but acquires none. `late`: timed out. `unable`: failing outright.
 */
export type AddressCheckState = 'able' | 'keeps' | 'unable' | 'late';

export type HostState = {
  readonly name: string;
  readonly node: string;
  readonly isUsable: boolean;
  /** The host's lbd is down or starting, but routers still have its routes. Routed VIPs then use the host's last gossiped state. */
  readonly isAbsent?: boolean;
  /** Why the host is not usable, as text for people. */
  readonly whyGone?: string;
  readonly isDrained: boolean;
  /** The host is drained only because its lbd is stopping. */
  readonly isStopping?: boolean;
  readonly isBooting: boolean;
  readonly facts: Facts;
  /** The VIP networks on which another member reaches more than this host. */
  readonly unreachableOn?: readonly NetworkId[] | undefined;
};

export type VipConstraints = {
  readonly ip: Ip;
  /** For `externalTrafficPolicy: Local`, the nodes with a usable endpoint; undefined allows any node. */
  readonly nodes: ReadonlySet<string> | undefined;
  /** The Services with the policy `Cluster`, if they share the VIP with a `Local` one. */
  readonly clusterServices?: readonly string[] | undefined;
  /** Active-active VIP: a host that is not a node may forward connections to the eligible nodes. */
  readonly isSpread?: boolean | undefined;
  /** Which hosts may serve the VIP of an [[address]]. If set, Nodes and endpoints are ignored. */
  readonly rule?: HostRule | undefined;
  readonly choice?: NodeChoice | undefined;
  readonly network?: NetworkScope | undefined;
  /** Connection forwarding covers all of the VIP's traffic, so it avoids cordoned nodes. */
  readonly followsCordon?: boolean | undefined;
  /** The subnets or the VIP network of a layer 2 VIP. */
  readonly groups?: readonly { readonly key: string }[];
};

/** What the sentence of a condition may mention. */
export type TextContext = {
  readonly host: {
    readonly node?: string | undefined;
    readonly isStopping?: boolean | undefined;
    readonly whyGone?: string | undefined;
  };
  readonly vip: Pick<VipConstraints, 'ip' | 'choice' | 'network'>;
  readonly rules: Pick<NodeRules, 'labels'>;
  /** The entry of the host's Node in `NodeRules.faults`. */
  readonly nodeFault?: string | undefined;
  /** The host serves the VIP despite the condition. */
  readonly isServing?: boolean;
};

/** What the conditions read of a live host and its Node. */
export type HostTraits = Pick<
  HostState,
  'name' | 'node' | 'isDrained' | 'isBooting' | 'facts' | 'unreachableOn'
> & {
  readonly nodeTraits: NodeTraits;
  /** The labels of the host's Node; undefined if it has no Node, or the Nodes are not known yet. */
  readonly labels: Labels | undefined;
};

/** What placement knows of a Node besides its labels. Each trait is true or absent. `daemon/plan/node-traits.ts` derives them. */
export type NodeTraits = {
  /** It must not serve any Service: it is labelled out of load balancing, or its network is unavailable. */
  readonly isExcluded?: true;
  /** Its host serves VIPs only as a last resort. `NodeRules.faults` says why. */
  readonly isUnhealthy?: true;
  /** It is `NetworkUnavailable`, but not excluded for it. */
  readonly lacksNetwork?: true;
  /** It is not ready or was deleted, whatever `exclude_not_ready` says. */
  readonly isNotReady?: true;
};

/** All that placement knows of the Nodes. Pass it on whole, and build and compare it with `node-rules.ts`. */
export type NodeRules = {
  /** Only the Nodes that have a trait. */
  readonly traits: ReadonlyMap<string, NodeTraits>;
  /** Why each unhealthy Node is so, such as `was deleted`. */
  readonly faults: ReadonlyMap<string, string>;
  /** The labels of each Node; undefined until they are known. The same object until they change. */
  readonly labels?: LabelsByName | undefined;
};

/** Which share of the configured peers would get a route from this host. `isUp` is true if one of them can receive it now. */
export type PeerReach = {
  readonly peers: 'all' | 'some' | 'none';
  readonly isUp: boolean;
  /** Set if `peers` is `none` only because no session can carry the route's address family. */
  readonly isBlocked?: true;
};

export type WithdrawalInputs = {
  /** Why this host should release the VIP. `reluctant` means a lower priority, as in a drain; that release is not delayed. */
  readonly ineligibility: 'not-selected' | 'not-preferred' | 'reluctant' | undefined;
  readonly isHeld: boolean;
  /** Whether the VIP's next host has yet to confirm that it serves the VIP. Also true while Node labels are unknown. */
  readonly awaitsSuccessor: boolean;
  /** How many hosts match the VIP's preferred node selectors better than this one. Dead hosts count; drained ones do not. */
  readonly preferredHostCount: number;
};

/**
 * What the Service probe has found for an optional move to this host. `failed`: only another host gets answers. `unknown`: probes cannot
 * tell, so the forwarding test decides.
 */
export type Proof = 'pending' | 'answered' | 'failed' | 'unknown';
