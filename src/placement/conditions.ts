/**
 * The conditions that decide whether a host may serve a VIP. Everything that excludes a host, lowers its rank or blocks an optional
 * move is a row of this table. Tiers, doubts, the gate, `lbctl explain` and docs/reference/placement.md derive from it. Pure.
 *
 * If several rows apply, the first one is reported. `excludes`, `doubt`, `tier` and `breaksTies` set the order of hosts, on which all
 * members must agree, also during an upgrade. Otherwise they would wait for each other in a failover. `flaw` changes no rank.
 */

import { FAMILY_NAMES, familyOf, type Ip } from '../lib/ip.ts';
import type { MoveReason } from '../lib/text/move-reasons.ts';
import {
  type Fault,
  type ForwardingState,
  FULL_CONNTRACK_TEXT,
  failsAllProbes,
  faultText,
  forwardingOf,
  isDamped,
  lastTestOf,
  type TestResult,
} from './facts/forwarding.ts';
import { failsCheck, isUnready } from './facts/health.ts';
import { wasSilent } from './facts/silence.ts';
import { excludingSelector, notSelectedText, preferenceText } from './node-choice.ts';
import type { HostTraits, TextContext, VipConstraints } from './types.ts';

/** Priority tiers, best first. A host serves a VIP only if no host in a better tier may. */
export const TIER = {
  normal: 0,
  unhealthyNode: 1,
  drained: 2,
  unproven: 3,
  unprovenAndDrained: 4,
  proxyUnready: 5,
  proxyUnreadyAndDrained: 6,
  unreachable: 7,
  /** The host cannot acquire the VIP, but keeps it until a better host is eligible. */
  checkFailing: 8,
} as const;

type Test = (host: HostTraits, vip: VipConstraints) => boolean;

export type Condition = {
  /** Of the VIPs of Services, `cluster` ones may need pods on other nodes, `local` ones have a `Local` Service, and `selected` ones selectors. */
  readonly vips: 'all' | 'address' | 'service' | 'cluster' | 'local' | 'selected';
  /** The test has two parts, and both must hold. This one runs once for each host, so that ranking skips most rows. */
  readonly host?: (host: HostTraits) => boolean;
  readonly vip?: Test;
  /** Ranking skips the row, because it needs the member table or the other hosts, or concerns only a cordon. Its caller reports it. */
  readonly isFoundByCaller?: true;
  /** The sentence for `lbctl explain`. "It" is the host. */
  readonly text: (context: TextContext) => string;
  /** `why` in the log, when the condition has moved a layer 2 VIP. */
  readonly logged?: MoveReason;

  /** The host may not serve the VIP, even if no other host can. */
  readonly excludes?: true;
  /**
   * The host may be unable to forward the VIP's traffic. `severity` ranks it before any tier does; higher is worse. It gives the VIP
   * up only to a host that is known to be free of the doubt, so that a fault that all hosts share moves nothing.
   */
  readonly doubt?: { readonly severity: number; readonly isFree: Test };
  readonly tier?: number;
  readonly tierIfDrained?: number;
  /** The host ranks below those that are equal in doubts, tier and preferred labels. */
  readonly breaksTies?: true;
  /**
   * How a host that ranks lower gives a layer 2 VIP up; by default, at once. `if-no-worse`: only through the gate. `to-proven`: by a
   * hand-over to a host that is known to do better. Otherwise the first host to be ready after a power failure would get all VIPs.
   */
  readonly leaves?: 'if-no-worse' | 'to-proven';

  /**
   * An optional move does not go to a host with a flaw that the owner lacks (`move-gate.ts`).
   *
   *   forcing        the host cannot serve the VIP, or must give it up
   *   risky          the VIP may not work there
   *   harmless       the VIP works there, but should be on another host
   *   beside-proven  the VIP may well work there, so a forced move avoids the host only if another one has passed its test
   *   pinning        the other way round: an owner with this flaw keeps the VIP
   */
  readonly flaw?: 'forcing' | 'risky' | 'harmless' | 'beside-proven' | 'pinning';
  /** The gate treats the rows of a group as one flaw, with this sentence. */
  readonly flawGroup?: FlawGroup;
  /** The host has no proof that the VIP works there. That stops the move of a working VIP, whatever flaws its owner has. */
  readonly lacksProof?: true;
};

type FlawGroup = { readonly text: string };

const IN_DOUBT: FlawGroup = { text: 'it may be unable to forward traffic' };
const UNABLE: FlawGroup = { text: 'its health check or its link for this VIP fails' };
const DAMPED: FlawGroup = {
  text: 'it has failed the forwarding test repeatedly, and must keep passing for a while',
};

const DOUBT = {
  leaves: 'to-proven',
  logged: 'not-forwarding',
  flaw: 'forcing',
  flawGroup: IN_DOUBT,
} as const;
const PROBE_DOUBT = { severity: 3, isFree: hasWorkingProxy };
const DAMPED_DOUBT = { ...DOUBT, flaw: 'harmless', flawGroup: DAMPED, text: () => DAMPED.text } as const;

export const CONDITIONS = {
  gone: {
    vips: 'all',
    isFoundByCaller: true,
    excludes: true,
    logged: 'died',
    text: ({ host }) => host.whyGone ?? 'it is dead',
  },
  'no-subnet': {
    vips: 'all',
    isFoundByCaller: true,
    excludes: true,
    logged: 'no-subnet',
    text: ({ vip }) => `it has no NIC that is up in the subnet of ${vip.ip}`,
  },
  'not-listed': {
    vips: 'address',
    vip: ({ name }, { rule }) => rule?.allows(name) === false,
    excludes: true,
    logged: 'not-listed',
    text: () => 'it is not in the "hosts" list of this [[address]]',
  },
  excluded: {
    vips: 'service',
    host: ({ nodeTraits }) => nodeTraits.isExcluded === true,
    excludes: true,
    logged: 'excluded',
    text: (context) => `${itsNode(context)} is excluded from load balancing`,
  },
  'not-selected': {
    vips: 'selected',
    vip: (host, vip) => excludingSelector(vip.choice, host.labels) !== undefined && !ownsForNodes(host, vip),
    excludes: true,
    logged: 'not-selected',
    text: notSelectedText,
  },
  'no-endpoint': {
    vips: 'local',
    vip: (host, vip) => !vip.nodes?.has(host.node) && !ownsForNodes(host, vip),
    excludes: true,
    logged: 'no-endpoint',
    text: (context) => `${itsNode(context)} has no ready endpoint (externalTrafficPolicy: Local)`,
  },
  /** Only for routed VIPs. For layer 2 VIPs, preferred labels rank hosts within a tier. */
  'not-preferred': {
    vips: 'selected',
    isFoundByCaller: true,
    excludes: true,
    logged: 'not-preferred',
    text: ({ host, vip, rules }) => `a preferred host serves it; ${preferenceText(host, vip, rules)}`,
  },

  'non-node': {
    ...DOUBT,
    vips: 'service',
    host: ({ facts }) => facts.isNonNode === true,
    vip: (_, { isSpread }) => !isSpread,
    doubt: {
      severity: 5,
      isFree: ({ labels, facts }) => labels !== undefined || facts.hasServiceProxy === true,
    },
    text: () => 'it is not a Kubernetes node and has no kube-proxy',
  },
  /** A case of the next row, which it only names more exactly. */
  'conntrack-full': {
    ...DOUBT,
    vips: 'service',
    host: ({ facts }) => facts.hasFullConntrack === true,
    vip: (host, vip) => failsAllProbes(host.facts, familyOf(vip.ip)) && !isSelfContained(host, vip),
    doubt: PROBE_DOUBT,
    text: () => FULL_CONNTRACK_TEXT,
  },
  /** Less severe than the faults below, because a firewall that drops only the packets of nodes looks the same. */
  'probe-failed': {
    ...DOUBT,
    vips: 'service',
    host: ({ facts }) => (facts.unservedVips ?? facts.failsProbesV4 ?? facts.failsProbesV6) !== undefined,
    vip: (host, vip) =>
      host.facts.unservedVips?.has(vip.ip) === true ||
      (failsAllProbes(host.facts, familyOf(vip.ip)) && !isSelfContained(host, vip)),
    doubt: PROBE_DOUBT,
    text: () => 'Services do not answer probes through it, but do through another host',
  },
  'no-proxy': { ...DOUBT, ...proxyDoubt('no-proxy', 4), text: textOf('no-proxy') },
  'no-ip-forwarding': { ...DOUBT, ...proxyDoubt('no-ip-forwarding', 4), text: textOf('no-ip-forwarding') },
  'no-pods': { ...DOUBT, ...podDoubt('no-pods', 4), text: textOf('no-pods') },
  'no-network': {
    ...DOUBT,
    vips: 'cluster',
    host: ({ nodeTraits }) => nodeTraits.lacksNetwork === true,
    vip: (host, vip) =>
      isInState(undefined, host, vip) && !isSelfContained(host, vip) && !hasAllPods(host, vip),
    doubt: { severity: 2, isFree: () => true },
    text: () => 'its Node is NetworkUnavailable, and no test connection has reached a pod',
  },

  'check-fails': {
    vips: 'address',
    vip: (host, vip) => failsCheck(vip, host),
    tier: TIER.checkFailing,
    flaw: 'forcing',
    flawGroup: UNABLE,
    logged: 'check-fails',
    text: ({ isServing }) =>
      `its health check fails${isServing ? '' : ', or its lbd does not have this [[address]]'}`,
  },
  /** Another member reaches more on the VIP's network. Clients on the host's own switch may still reach it. */
  unreachable: {
    vips: 'all',
    host: ({ unreachableOn = [] }) => unreachableOn.length > 0,
    vip: ({ unreachableOn }, { network }) =>
      network !== undefined && unreachableOn?.includes(network.id) === true,
    tier: TIER.unreachable,
    flaw: 'forcing',
    flawGroup: UNABLE,
    logged: 'no-subnet',
    text: ({ vip }) => `it cannot reach the network of ${vip.network?.name ?? 'the VIP'}`,
  },
  /** kube-proxy's rules may still work. */
  'proxy-unready': {
    vips: 'local',
    host: ({ facts }) => facts.unreadyVips !== undefined,
    vip: ({ node, facts }, { ip, nodes }) => nodes?.has(node) === true && isUnready(facts, ip),
    tier: TIER.proxyUnready,
    tierIfDrained: TIER.proxyUnreadyAndDrained,
    flaw: 'forcing',
    flawGroup: UNABLE,
    logged: 'not-ready',
    text: (context) => `kube-proxy of ${itsNode(context)} is not ready for the Service (healthCheckNodePort)`,
  },
  booting: {
    vips: 'service',
    host: ({ isBooting }) => isBooting,
    tier: TIER.unproven,
    tierIfDrained: TIER.unprovenAndDrained,
    leaves: 'to-proven',
    flaw: 'forcing',
    logged: 'booting',
    text: () => 'it has booted and cannot forward traffic yet',
  },
  drained: {
    vips: 'all',
    host: ({ isDrained }) => isDrained,
    tier: TIER.drained,
    flaw: 'forcing',
    logged: 'drained',
    text: ({ host }) => (host.isStopping ? 'its lbd is stopping' : 'it is drained'),
  },
  /** The host has failed to answer ARP or NDP. The report of that silence moves the VIP (`silent-vips.ts`), not this row. */
  'was-silent': {
    vips: 'all',
    host: ({ facts }) => facts.wasSilentFor !== undefined,
    vip: ({ facts }, vip) => wasSilent(facts, vip),
    tier: TIER.unproven,
    tierIfDrained: TIER.unprovenAndDrained,
    leaves: 'to-proven',
    flaw: 'risky',
    text: () => 'VIPs did not answer there recently',
  },

  /** This changes no rank, because hosts learn of it at different times. */
  'node-not-ready': {
    vips: 'service',
    host: ({ nodeTraits }) => nodeTraits.isNotReady === true,
    flaw: 'risky',
    text: () => 'its Node is not ready',
  },
  'kube-proxy-down': {
    vips: 'service',
    host: ({ facts }) => facts.kubeProxy === 'down',
    flaw: 'risky',
    text: () => 'its kube-proxy or cilium-agent has exited or is unhealthy',
  },
  /** This also holds for a host that keeps its VIPs. */
  'no-new-flows': {
    vips: 'service',
    host: ({ facts }) => facts.hasFullConntrack === true,
    flaw: 'risky',
    lacksProof: true,
    text: () => 'its conntrack table has no room for new connections',
  },
  'proxy-test-failed': {
    vips: 'service',
    ...lastTestIs('no-proxy'),
    flaw: 'risky',
    lacksProof: true,
    text: ({ vip }) => `its last forwarding test found no working ${familyName(vip)} Service proxy`,
  },
  'pod-test-failed': {
    vips: 'cluster',
    ...lastTestIs('no-pods', 'own-pods-only'),
    flaw: 'risky',
    lacksProof: true,
    text: ({ vip }) => `its last forwarding test reached no ${familyName(vip)} pod on another node`,
  },
  'no-proof': {
    vips: 'service',
    host: ({ facts }) => facts.unprovenVips !== undefined,
    vip: ({ facts }, { ip }) => facts.unprovenVips?.has(ip) === true,
    flaw: 'risky',
    text: () => 'a probe for this move was answered through another host, but not through it',
  },
  'boot-test-failed': {
    vips: 'service',
    host: ({ facts }) => facts.hasFailedBootTest === true,
    flaw: 'risky',
    lacksProof: true,
    text: () => 'its forwarding test failed after its boot',
  },

  'had-no-proxy': { ...DAMPED_DOUBT, ...proxyDoubt('had-no-proxy', 1) },
  'had-no-pods': { ...DAMPED_DOUBT, ...podDoubt('had-no-pods', 1) },
  /** The Node is deleted, labelled out of load balancing, or not ready with `exclude_not_ready`. */
  'unhealthy-node': {
    vips: 'service',
    host: ({ nodeTraits }) => nodeTraits.isUnhealthy === true,
    tier: TIER.unhealthyNode,
    leaves: 'if-no-worse',
    flaw: 'harmless',
    logged: 'yielding',
    text: (context) => `${itsNode(context)} ${context.nodeFault ?? 'is unhealthy'}`,
  },
  cordoned: {
    vips: 'all',
    host: ({ facts }) => facts.isCordoned === true,
    vip: (_, { followsCordon }) => followsCordon === true,
    breaksTies: true,
    logged: 'cordoned',
    text: (context) => `${itsNode(context)} is cordoned`,
  },
  /** This row and the next two only keep the VIPs of a cordoned host away (`cordonBarrier()`). */
  'cordon-exempt': {
    vips: 'all',
    isFoundByCaller: true,
    vip: ({ facts }) => facts.isCordonExempt === true,
    text: () =>
      'it cannot keep connections through a move, has hand_over_on_cordon off, or has not listed the Nodes',
  },
  'facts-omitted': {
    vips: 'all',
    isFoundByCaller: true,
    vip: ({ facts }) => facts.isFull === true,
    text: () => 'its gossip metadata is too full to say whether it is cordoned',
  },
  stopping: {
    vips: 'all',
    isFoundByCaller: true,
    vip: ({ facts }) => facts.isStopping === true,
    text: () => 'its lbd is stopping',
  },
  'test-blocked': {
    vips: 'cluster',
    ...lastTestIs('blocked'),
    flaw: 'beside-proven',
    lacksProof: true,
    text: ({ vip }) =>
      `its own firewall drops its ${familyName(vip)} forwarding test, and no probe has answered in its place`,
  },
  /** The owner reaches no pod on other nodes, and the VIP needs none. Its sentence is about the target. */
  'pods-are-isolated': {
    vips: 'all',
    host: ({ facts }) => facts.selfContainedVips !== undefined,
    vip: (host, vip) =>
      forwardingOf(host.facts, familyOf(vip.ip)) === 'no-pods' && isSelfContained(host, vip),
    flaw: 'pinning',
    text: () => "it may not reach the VIP's pods, because their node fails the forwarding test",
  },
} as const satisfies Record<string, Condition>;

export type ConditionName = keyof typeof CONDITIONS;

/** The names of the conditions that have a field. */
export type ConditionWith<Field extends keyof Condition> = {
  [Name in ConditionName]: Field extends keyof (typeof CONDITIONS)[Name] ? Name : never;
}[ConditionName];

function proxyDoubt(state: ForwardingState, severity: number) {
  return {
    vips: 'service',
    host: hasState(state),
    vip: (host, vip) => isInState(state, host, vip),
    doubt: { severity, isFree: hasWorkingProxy },
  } satisfies Partial<Condition>;
}

function podDoubt(state: ForwardingState, severity: number) {
  return {
    vips: 'cluster',
    host: hasState(state),
    vip: (host, vip) => isInState(state, host, vip) && !isSelfContained(host, vip),
    doubt: { severity, isFree: passesTest },
  } satisfies Partial<Condition>;
}

function lastTestIs(...results: readonly TestResult[]) {
  const isListed = (result: TestResult | undefined) => result !== undefined && results.includes(result);
  return {
    host: ({ facts }) => isListed(facts.lastTestV4) || isListed(facts.lastTestV6),
    vip: ({ facts }, { ip }) => isListed(lastTestOf(facts, familyOf(ip))),
  } satisfies Partial<Condition>;
}

function hasState(state: ForwardingState): (host: HostTraits) => boolean {
  return ({ facts }) => facts.forwardingV4 === state || facts.forwardingV6 === state;
}

/** A host that is not a node has no forwarding state that counts. */
function isInState(
  state: ForwardingState | undefined,
  { facts }: HostTraits,
  { ip }: VipConstraints,
): boolean {
  return !facts.isNonNode && forwardingOf(facts, familyOf(ip)) === state;
}

function hasWorkingProxy(host: HostTraits, vip: VipConstraints): boolean {
  return passesTest(host, vip) || host.facts.hasServiceProxy === true;
}

function passesTest(host: HostTraits, vip: VipConstraints): boolean {
  const state = forwardingOf(host.facts, familyOf(vip.ip));
  return state === 'proven' || isDamped(state) || hasAllPods(host, vip);
}

/** Such a host needs no pod network, and may have no way to prove one. */
function hasAllPods({ facts }: HostTraits, { ip }: VipConstraints): boolean {
  return lastTestOf(facts, familyOf(ip)) === 'own-pods-suffice';
}

function isSelfContained({ facts }: HostTraits, { ip }: VipConstraints): boolean {
  return facts.selfContainedVips?.has(ip) === true;
}

/** Whether a host that is not a node may own the active-active VIP, and forward its connections to nodes. */
function ownsForNodes({ facts }: HostTraits, { isSpread, nodes }: VipConstraints): boolean {
  return isSpread === true && nodes?.size !== 0 && facts.ownsForNodes === true;
}

function textOf(fault: Fault): Condition['text'] {
  return ({ vip }) => faultText(fault, familyOf(vip.ip));
}

function familyName({ ip }: { readonly ip: Ip }): string {
  return FAMILY_NAMES[familyOf(ip)];
}

function itsNode({ host }: TextContext): string {
  return host.node === undefined ? 'its Node' : `its node ${host.node}`;
}
