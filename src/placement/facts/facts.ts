/**
 * The facts that a member gossips about itself, each a typed field of its metadata. To add one, give it a row with an unused `id`, and
 * see docs/design/formats.md. An `id` never changes its meaning (18 is retired), and lists of `values` only grow at their end.
 */

import { hashText } from '../rendezvous.ts';
import { FactSet } from './fact-set.ts';

/** Facts that are true or absent, with their ids. */
export const FLAGS = {
  /** The member is drained only because its lbd is stopping. */
  isStopping: 16,
  /** The member no longer counts as booting only because the time limit of its boot test has passed. */
  hasFailedBootTest: 17,
  /** Cilium replaces kube-proxy, so endpoints without a `nodeName` count as local. */
  hasCiliumProxy: 19,
  /** The member has the rules of kube-proxy or of a replacement. */
  hasServiceProxy: 40,
  /** The member has neither a Node nor a Service proxy. */
  isNonNode: 41,
  /** The member has `verify_vips = false`, so it does not probe other hosts' VIPs. */
  isVerificationOff: 20,
  hasBgpPeers: 21,
  hasExternalRouting: 22,
  /** The member has `bgpWaits`, and is the only route of some VIP, so another host should go first. */
  isOnlyRoute: 43,
  /** The member's lbd is starting. What its previous process gossiped about its routes may still apply. */
  isStarting: 23,
  /** The member's Node was deleted, and it has no routed VIP. */
  isRetired: 24,
  hasEgress: 25,
  /** No pod on the member uses an egress IP. Sent in place of a long `egressRefusals`. */
  refusesAllEgress: 26,
  /** The member uses active-active, but has no kube-proxy. */
  spreadsWithoutNode: 27,
  /** The member is not a node, but may own active-active VIPs and forward their connections to nodes. */
  ownsForNodes: 28,
  /** The kernel rejected the host's last active-active rules. */
  hasSpreadFailed: 53,
  /** lbd drains for a shutdown. Unlike `isStopping`, it is also set after an operator's drain. */
  isExiting: 54,
  /** The member's name and subnets fill its metadata, so it has left out its other facts. */
  isFull: 29,
  /** The load balancer that lbd replaces still has a BGP session of the member, and lbd waits for it. */
  awaitsBgpSession: 30,
  /** The member's eBPF program is in effect, so connections survive a move to it although Cilium replaces kube-proxy. */
  hasEbpfGate: 31,
  /** The member has `compat`, and itself finds nothing missing before the switch from the old load balancer. */
  isReadyForSwitch: 45,
  /** The member has `Local` Services, and has not listed their endpoints since lbd started. Others reply with `peerEndpoints`. */
  lacksEndpoints: 48,
  /** The member's Node is cordoned. Never set together with `isCordonExempt`. */
  isCordoned: 49,
  /** A cordon moves no VIP from or to the member: that is turned off, it cannot keep connections, or it has not listed the Nodes. */
  isCordonExempt: 50,
  /** No Service of the IP family answers probes through the member, while they do through another host. */
  failsProbesV4: 55,
  failsProbesV6: 56,
  /** The member has the warning `pods-unreachable`. Only for reports. */
  missesTenantPods: 60,
  /** The member's whole host shuts down, so its pods are about to end. */
  isShuttingDown: 61,
  /** The member's conntrack table admits no new flow. If it gives its VIPs up for that, it also sets `failsProbesV4` and `failsProbesV6`. */
  hasFullConntrack: 62,
} as const;

/** How long others may wait for a host's lbd to return. The longest covers a watchdog restart. */
export const EXIT_WAITS_MS = [12_000, 7_000, 4_000, 2_000, 1_000, 700, 400, 200, 100, 0] as const;

/** Whether a member can forward the traffic of Services in an IP family (`forwarding.ts`). */
export const FORWARDING_STATES = [
  'proven',
  'no-pods',
  'no-proxy',
  'had-no-pods',
  'had-no-proxy',
  'no-ip-forwarding',
] as const;

/** What a member's last round of the forwarding test found in an IP family (`forwarding.ts`). */
export const TEST_RESULTS = ['own-pods-suffice', 'own-pods-only', 'no-pods', 'no-proxy', 'blocked'] as const;

/** Facts that have one of several values, or are absent. */
export const CHOICES = {
  /** Why no traffic for routed VIPs reaches the member: `kube-lb0` cannot be created, no BGP session is up, or IPv6 is disabled. */
  outage: { id: 64, values: ['no-link', 'no-router', 'no-ipv6'] },
  restartWaitMs: { id: 65, values: EXIT_WAITS_MS },
  crashWaitMs: { id: 66, values: EXIT_WAITS_MS },
  silenceWaitMs: { id: 67, values: EXIT_WAITS_MS },
  /** What the member does with an active-active packet that has no conntrack entry. */
  spreadRole: { id: 68, values: ['passes-on', 'leaving', 'ended'] },
  /** The eBPF replacement for kube-proxy that rules out active-active on the member. */
  spreadProxy: { id: 69, values: ['cilium', 'calico'] },
  forwardingV4: { id: 70, values: FORWARDING_STATES },
  forwardingV6: { id: 71, values: FORWARDING_STATES },
  lastTestV4: { id: 72, values: TEST_RESULTS },
  lastTestV6: { id: 73, values: TEST_RESULTS },
  /** kube-proxy or the cilium-agent in its place, whose rules outlive it. `down`: it has exited or is unhealthy. Absent without one. */
  kubeProxy: { id: 74, values: ['healthy', 'down'] },
  /** The member's rules for previous owners: the two steps of a stop, or `new` from a start without rules until it owns a VIP. */
  previousOwnerRules: { id: 80, values: ['leaving', 'ended', 'new'] },
} as const;

export type SetRule = {
  readonly id: number;
  readonly max: number;
  /** If the metadata is short of room, all sets get this many entries before any gets more. */
  readonly reserved?: number;
  /**
   * What is sent if the subjects do not fit. By default, the first ones. `blank`: none, because readers have a rule for a partial set.
   * `summary`: the same, and that is so normal that status does not report it. `sample`: the first ones, which is normal too.
   */
  readonly overflow?: 'blank' | 'summary' | 'sample';
  /** An empty set is sent too, because an absent one means that the member does not know. */
  readonly sendsEmpty?: true;
};

/** Facts that are sets, most important first. A scope is a group of routed VIPs (`routes.ts`). */
export const SETS = {
  /** The VIPs for which kube-proxy is not ready. If partial, all VIPs with `externalTrafficPolicy: Local`. */
  unreadyVips: { id: 128, max: 64, reserved: 32, overflow: 'blank' },
  /** The member's active-active settings, which must match on all hosts. */
  spreadSettings: { id: 129, max: 2, reserved: 2 },
  /** The VIP owners with which the connectivity test of active-active has failed, or passed. If partial, it has passed with all. */
  spreadBlockedBy: { id: 130, max: 8, reserved: 8 },
  spreadVerifiedBy: { id: 131, max: 8, reserved: 8, overflow: 'summary' },
  /** The member's IPs at which it forwards packets to routed VIPs around the subnet's ring. */
  ringAddresses: { id: 183, max: 32, reserved: 8 },
  /** The NICs of other hosts whose forwarded packets do not reach the member, each as its MAC and an IP family. */
  filteredSenders: { id: 211, max: 32, reserved: 4, overflow: 'sample' },
  /** The port ranges and egress IPs for which the member forwards replies. */
  egressAcks: { id: 132, max: 10, reserved: 10 },
  /** The egress IPs, or whole namespaces, whose address another machine uses. If partial, all egress IPs that the member owns. */
  egressConflicts: { id: 133, max: 4, reserved: 4, overflow: 'blank' },
  /** The `[[address]]` names whose health check passes. If partial, all pass except `failingChecks`, which is sent only then. */
  passingChecks: { id: 134, max: 32, reserved: 16, overflow: 'summary' },
  /** A failure that does not fit looks like a pass, so the member keeps that VIP, and has to decline it if it is offered. */
  failingChecks: { id: 135, max: 128, reserved: 32 },
  /** The scopes whose routes reach no BGP peer for now, no peer at all, or only some peers. */
  routesDown: { id: 136, max: 12, reserved: 12 },
  routesToNoPeer: { id: 137, max: 12, reserved: 12 },
  routesToSomePeers: { id: 138, max: 12, reserved: 12 },
  /** The changed BGP peers that the member tries first, or waits for (`bgp/rollout/rollout.ts`). If partial, all of them. */
  bgpTrials: { id: 175, max: 16, overflow: 'sample' },
  bgpWaits: { id: 176, max: 16, overflow: 'sample' },
  /** The settings of BGP peers that work on the member, while other members wait for them. */
  bgpProofs: { id: 177, max: 16, overflow: 'sample' },
  /** The pods that the member cannot reach, while it does not know who is at fault; and such pods of others that it does reach. */
  unreachedPods: { id: 170, max: 16, reserved: 4, overflow: 'sample' },
  reachedPods: { id: 171, max: 16, reserved: 4, overflow: 'sample' },
  /** The VIPs that work on the member although it reaches no pod on other nodes. */
  selfContainedVips: { id: 172, max: 48, overflow: 'sample' },
  /** The VIPs whose Services have lost all endpoints since the member's kube-proxy went down. Only its old rules may still serve them. */
  vipsWithoutEndpoints: { id: 200, max: 48, overflow: 'sample' },
  /** The VIPs that do not work through the member, according to the Service probe (`service-probe/host-verdict.ts`). */
  unservedVips: { id: 212, max: 48, reserved: 8, overflow: 'sample' },
  /** The VIPs that were about to move to the member, but did not answer a probe through it. */
  unprovenVips: { id: 213, max: 32, overflow: 'sample' },
  /** The Services that get no answer through a host, each with the VIP and that host. Only for reports. */
  failedProbes: { id: 210, max: 32, overflow: 'sample' },
  /** The Services that get no answer through any host, each with the VIP. Only for reports. */
  unansweredServices: { id: 214, max: 32, overflow: 'sample' },
  /** From the allocator: the Nodes whose hosts should yield, each with its fault (`node-faults.ts`). */
  nodeFaults: { id: 173, max: 16, overflow: 'sample' },
  /** The health checks whose response is overdue. */
  lateChecks: { id: 139, max: 32 },
  /** The IPs of nodes without lbd that the member cannot reach. */
  unreachableNodes: { id: 140, max: 8 },
  /** The Services whose pods do not use their egress IP, or namespaces with some such Services. If partial, that is unknown. */
  egressRefusals: { id: 141, max: 16, overflow: 'blank' },
  /** The VIPs that the member withholds, or holds and defends, because a machine outside the cluster answers for them. */
  conflictVips: { id: 142, max: 16 },
  defendedVips: { id: 143, max: 16 },
  /** The hosts that do not answer ARP or NDP for a VIP, and for which subnets or VIPs (`silence.ts`). */
  silentOwners: { id: 144, max: 16 },
  silentSubnets: { id: 145, max: 32 },
  silentVips: { id: 146, max: 48 },
  /** The subnets in which the member's probes get no reply, not even from a gateway or another member. */
  unverifiableSubnets: { id: 147, max: 32 },
  /** The VIPs and subnets for which the member itself recently failed to answer ARP or NDP. */
  wasSilentFor: { id: 148, max: 32 },
  /** The node selectors, of pools and of Services, whose routed VIPs the member serves. If partial, it serves all that it may. */
  servedPoolSelectors: { id: 149, max: 12, overflow: 'blank', sendsEmpty: true },
  servedServiceSelectors: { id: 150, max: 12, overflow: 'blank', sendsEmpty: true },
  /** Which VIPs of those selectors the member serves, where it is not of the best rank (`routes.ts`). If partial, all that it may. */
  standbyRoutes: { id: 155, max: 32, overflow: 'summary' },
  /** The scopes that the member should advertise, although none of its BGP sessions supports their address family. */
  blockedRoutes: { id: 151, max: 16 },
  /** The member names, Node names and IPs of the `lbctl forget` requests that the member relays. */
  forgetRequests: { id: 152, max: 32 },
  /** The members on which this one hears the old load balancer's speaker, and the VIPs that it serves in place of their owner. */
  predecessorHosts: { id: 153, max: 16, overflow: 'sample' },
  predecessorVips: { id: 154, max: 48, overflow: 'sample' },
  /** The nodes of the members with `lacksEndpoints`, and the `Local` VIPs that each may serve. If partial, an absent VIP is unknown. */
  peerEndpoints: { id: 160, max: 128, overflow: 'sample' },
  /** While lbd stops: each VIP whose packets the member passes on, with the earlier owner that gets them. */
  passesOnTo: { id: 190, max: 128, overflow: 'sample' },
  /** The VIPs that the member saw as active-active within the last day, and that now have a single host (`spread/recent-vips.ts`). */
  formerSpreadVips: { id: 191, max: 128, overflow: 'sample' },
} as const satisfies Record<string, SetRule>;

type FlagName = keyof typeof FLAGS;
type ChoiceName = keyof typeof CHOICES;
export type SetName = keyof typeof SETS;

type FactsWith<Set> = { readonly [Name in FlagName]?: boolean | undefined } & {
  readonly [Name in ChoiceName]?: (typeof CHOICES)[Name]['values'][number] | undefined;
} & { readonly [Name in SetName]?: Set | undefined };

export type Facts = FactsWith<FactSet>;
/** The facts that a part of this host wants to gossip. Sets list their most important subjects first, and may exceed their limits. */
export type OwnFacts = FactsWith<readonly string[]>;

export const NO_FACTS: Facts = {};
/** All that a member without room for its facts sends. */
export const FACTS_WHEN_FULL: Facts = { isFull: true, unreadyVips: FactSet.of([], true) };
export const SET_RULES = Object.entries(SETS) as readonly (readonly [SetName, SetRule])[];

/** Hashes the sets, and drops the facts that say nothing. `wire/fit-meta.ts` applies the limits. */
export function factsOf(own: OwnFacts): Facts {
  const entries = Object.entries(own).flatMap(([name, value]): (readonly [string, unknown])[] => {
    if (value === undefined || value === false) return [];
    if (typeof value !== 'object') return [[name, value]];
    return value.length > 0 || 'sendsEmpty' in SETS[name as SetName] ? [[name, FactSet.of(value)]] : [];
  });
  return Object.fromEntries(entries);
}

const digests = new WeakMap<Facts, number>();

/** A hash that is the same for equal facts. Cached, because it is compared for every member after each change. */
export function factsDigest(facts: Facts): number {
  const digest = digests.get(facts) ?? hashText(JSON.stringify(facts, Object.keys(facts).sort()));
  digests.set(facts, digest);
  return digest;
}

export function sameFacts(one: Facts, other: Facts): boolean {
  return one === other || factsDigest(one) === factsDigest(other);
}

/** The sets of which other hosts know only a part. */
export function overflowsOf(facts: Facts): readonly string[] {
  if (facts.isFull) return ['facts'];
  return SET_RULES.flatMap(([name, { overflow }]) =>
    facts[name]?.isPartial && overflow !== 'summary' && overflow !== 'sample' ? name : [],
  );
}
