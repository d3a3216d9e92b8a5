/** What a member's facts say about its ability to forward the traffic of Services (docs/design/health.md). */

import { FAMILY_NAMES, type Family, type Ip } from '../../lib/ip.ts';
import type { Facts, FORWARDING_STATES, TEST_RESULTS } from './facts.ts';

/** A member's state in one IP family. A member without one is unknown. */
export type ForwardingState = (typeof FORWARDING_STATES)[number];

/**
 * The result of a single round, whoever is at fault. It decides whether the member is offered VIPs, but does not change its rank. A
 * member has none if it reached a pod that Services need on another node, or had nothing to test.
 *
 *   own-pods-suffice  it reaches its own pods, and Services have no others, except on dead or failing hosts
 *   own-pods-only     it reaches its own pods, but none on other nodes
 *   no-pods           it reaches no pod at all
 *   no-proxy          it lacks a Service proxy or IP forwarding
 *   blocked           its own firewall drops its test connections, and perhaps its clients' too
 */
export type TestResult = (typeof TEST_RESULTS)[number];

/** Why a member is failing: it reaches no pod on other nodes, its Service proxy is missing or outdated, or a sysctl is off. */
export type Fault = 'no-pods' | 'no-proxy' | 'no-ip-forwarding';

/** The states of a member that passes again after repeated faults. It ranks as if it were still failing. */
export const DAMPED_STATES = {
  'no-pods': 'had-no-pods',
  'no-proxy': 'had-no-proxy',
  'no-ip-forwarding': 'had-no-proxy',
} as const;

export function forwardingOf(
  facts: Pick<Facts, 'forwardingV4' | 'forwardingV6'>,
  family: Family,
): ForwardingState | undefined {
  return family === 'v4' ? facts.forwardingV4 : facts.forwardingV6;
}

export function lastTestOf(
  facts: Pick<Facts, 'lastTestV4' | 'lastTestV6'>,
  family: Family,
): TestResult | undefined {
  return family === 'v4' ? facts.lastTestV4 : facts.lastTestV6;
}

function isFailure(result: TestResult | undefined): boolean {
  return result !== undefined && result !== 'own-pods-suffice' && result !== 'blocked';
}

/** Whether the member's kube-proxy is down, or its last round has failed in some IP family. */
export function failsLastTest({ kubeProxy, lastTestV4, lastTestV6 }: Facts): boolean {
  return kubeProxy === 'down' || isFailure(lastTestV4) || isFailure(lastTestV6);
}

/** Whether no Service of the IP family answers probes through the member. */
export function failsAllProbes({ failsProbesV4, failsProbesV6 }: Facts, family: Family): boolean {
  return (family === 'v4' ? failsProbesV4 : failsProbesV6) === true;
}

/** Whether any Service gets no answer to probes through the member, although it does through another host. An early verdict is no warning. */
export function failsProbes({ failedProbes, failsProbesV4, failsProbesV6 }: Facts): boolean {
  return (failedProbes ?? failsProbesV4 ?? failsProbesV6) !== undefined;
}

export function faultOf(state: string | undefined): Fault | undefined {
  return state === 'no-pods' || state === 'no-proxy' || state === 'no-ip-forwarding' ? state : undefined;
}

export function isDamped(state: string | undefined): boolean {
  return state === 'had-no-pods' || state === 'had-no-proxy';
}

/** Whether the state concerns only the routes to pods on other nodes. */
export function isAboutPods(state: string | undefined): boolean {
  return state === 'no-pods' || state === 'had-no-pods';
}

/** Whether an owner keeps a layer 2 VIP despite any doubt, because hosts with current rules would reject its traffic. Its rank stays. */
export function hasOnlyRulesFor({ ip }: { readonly ip: Ip }, { facts }: { readonly facts: Facts }): boolean {
  return facts.vipsWithoutEndpoints?.has(ip) === true;
}

/** The state as status and metrics name it. */
export function summaryOf(state: ForwardingState | undefined): 'proven' | 'unknown' | 'failing' {
  if (state === 'proven') return state;
  return faultOf(state) === undefined ? 'unknown' : 'failing';
}

export const FULL_CONNTRACK_TEXT = 'its conntrack table is full';

/** Describes a fault for people. "It" is the host. */
export function faultText(fault: Fault, family: Family): string {
  if (fault === 'no-ip-forwarding') return `its sysctls turn ${FAMILY_NAMES[family]} forwarding off`;
  return fault === 'no-pods'
    ? `it cannot reach pods on other nodes over ${FAMILY_NAMES[family]}`
    : `it lacks current ${FAMILY_NAMES[family]} rules of kube-proxy or its replacement`;
}
