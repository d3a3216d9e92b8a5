/**
 * The gate for moves that nothing forces: a cordon, a failback, `preempt`, `lbctl rebalance`, and a labelled or damped owner. Such a
 * VIP works, so it moves only to a host that is no worse than its owner (safety rule 15). The gate does not change the order of
 * hosts, on which all of them must agree in a failover. Pure.
 */

import { familyOf } from '../lib/ip.ts';
import { doubtOf, usesPodNetwork } from './doubts.ts';
import { forwardingOf, isDamped, lastTestOf } from './facts/forwarding.ts';
import { wasSilent } from './facts/silence.ts';
import { type Ineligibility, TIER, tierFor } from './ineligibility.ts';
import type { RankedHost, VipConstraints } from './types.ts';

/** How long a forced move, such as a drain, waits for the target's forwarding test. */
export const MAX_TEST_WAIT_MS = 3_000;

type HasFlaw = (host: RankedHost, vip: VipConstraints) => boolean;

/** With one of these flaws, a host cannot serve the VIP or must give it up. */
const FORCING_FLAWS = {
  'in-doubt': (host, vip) => doubtOf(vip, host) !== undefined && !isDamped(doubtOf(vip, host)),
  unable: (host, vip) => tierFor(vip, host) >= TIER.proxyUnready,
  booting: (host, vip) => vip.rule === undefined && host.isBooting,
  drained: (host) => host.isDrained,
} satisfies Record<string, HasFlaw>;

/** With one of these, the VIP may not work on a host. An `[[address]]` needs neither a Node nor kube-proxy. */
const RISKY_FLAWS = {
  'was-silent': (host, vip) => wasSilent(host.facts, vip),
  'node-not-ready': (host, vip) => vip.rule === undefined && host.isNotReady,
  'kube-proxy-down': (host, vip) => vip.rule === undefined && host.facts.kubeProxy === 'down',
  'proxy-test-failed': (host, vip) => vip.rule === undefined && resultOf(host, vip) === 'no-proxy',
  'pod-test-failed': (host, vip) =>
    usesPodNetwork(vip) && (resultOf(host, vip) === 'no-pods' || resultOf(host, vip) === 'own-pods-only'),
  'boot-test-failed': (host, vip) => vip.rule === undefined && host.facts.hasFailedBootTest === true,
} satisfies Record<string, HasFlaw>;

/** With one of these, the VIP works on a host, but should be on another one. */
const HARMLESS_FLAWS = {
  damped: (host, vip) => isDamped(doubtOf(vip, host)),
  'unhealthy-node': (host, vip) => vip.rule === undefined && host.hasUnhealthyNode,
} satisfies Record<string, HasFlaw>;

const FLAWS = { ...FORCING_FLAWS, ...RISKY_FLAWS, ...HARMLESS_FLAWS };
const FORCING = Object.values<HasFlaw>(FORCING_FLAWS);
const RISKY = Object.values<HasFlaw>(RISKY_FLAWS);
const ALL = Object.entries(FLAWS) as readonly (readonly [keyof typeof FLAWS, HasFlaw])[];

/** Why a VIP stays: a flaw of the target, or that the VIP's pods are on the owner, whose pod network fails. */
export type Objection = keyof typeof FLAWS | 'test-blocked' | 'pods-are-isolated';

/** Why a move that nothing forces may not go from `owner` to `target`; undefined if it may. */
export function objectionTo(
  vip: VipConstraints,
  owner: RankedHost,
  target: RankedHost,
): Objection | undefined {
  if (owner.name === target.name) return undefined;
  const isFailing = forwardingOf(owner.facts, familyOf(vip.ip)) === 'no-pods';
  if (isFailing && owner.facts.selfContainedVips?.has(vip.ip)) return 'pods-are-isolated';
  // A broken tunnel fails the test at both ends. The VIP may still work on the owner, unless that reaches not even its own pods.
  const isShared = (flaw: Objection, has: HasFlaw) =>
    flaw === 'pod-test-failed' ? resultOf(owner, vip) === 'no-pods' : has(owner, vip);
  // A VIP that may be dead on its owner can go to a host that ranks low, but not to one on which it may be dead too.
  const isEscape = FORCING.some((has) => has(owner, vip) && !has(target, vip));
  const flaw = ALL.find(
    ([flaw, has]) => (!isEscape || flaw in RISKY_FLAWS) && has(target, vip) && !isShared(flaw, has),
  )?.[0];
  // Such an owner would offer the VIP to the same host for ever. As a standby, it may also seem to serve routed VIPs that it does not.
  if (owner.facts.ignoresBlockedTests) return flaw;
  return flaw ?? (isTestBlocked(vip, target) && isProven(vip, owner) ? 'test-blocked' : undefined);
}

/** Whether the host's own firewall drops its test. That is a flaw only beside a proven host, because all hosts may have that firewall. */
export function isTestBlocked(vip: VipConstraints, host: RankedHost): boolean {
  return usesPodNetwork(vip) && resultOf(host, vip) === 'blocked';
}

/** Whether the host's test has reached a pod on another node. A damped host passes too, unless it is blocked. */
export function isProven(vip: VipConstraints, host: RankedHost): boolean {
  const state = forwardingOf(host.facts, familyOf(vip.ip));
  return state === 'proven' || (isDamped(state) && !isTestBlocked(vip, host));
}

/** Whether nothing suggests that the VIP would fail on the host. A move that is forced, as by a drain, prefers such hosts. */
export function isSound(vip: VipConstraints, host: RankedHost): boolean {
  return !FORCING.some((has) => has(host, vip)) && !RISKY.some((has) => has(host, vip));
}

/** Whether an owner must give the VIP up even to a worse host. One that only yields because of its Node still serves it. */
export function isForcedBy(ineligibility: Ineligibility | undefined): boolean {
  return ineligibility !== undefined && ineligibility !== 'yields';
}

function resultOf({ facts }: RankedHost, { ip }: VipConstraints) {
  return lastTestOf(facts, familyOf(ip));
}
