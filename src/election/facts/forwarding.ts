/** What a member's facts say about its ability to forward the traffic of Services (docs/internals/forwarding.md). */

import { FAMILY_NAMES, type Family } from '../../lib/ip.ts';
import type { Facts, FORWARDING_STATES } from './facts.ts';

/** A member's state in one IP family. A member without one is unknown. */
export type ForwardingState = (typeof FORWARDING_STATES)[number];

/** Why a member is failing: it reaches no pod on other nodes, it has lost its Service proxy, or a sysctl was turned off. */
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

export function faultOf(state: string | undefined): Fault | undefined {
  return state === 'no-pods' || state === 'no-proxy' || state === 'no-ip-forwarding' ? state : undefined;
}

export function isDamped(state: ForwardingState | undefined): boolean {
  return state === 'had-no-pods' || state === 'had-no-proxy';
}

/** Whether the state concerns only the routes to pods on other nodes. */
export function isAboutPods(state: string | undefined): boolean {
  return state === 'no-pods' || state === 'had-no-pods';
}

/** The state as status and metrics name it. */
export function summaryOf(state: ForwardingState | undefined): 'proven' | 'unknown' | 'failing' {
  if (state === 'proven') return state;
  return faultOf(state) === undefined ? 'unknown' : 'failing';
}

/** Describes a fault for people. "It" is the host. */
export function faultText(fault: Fault, family: Family): string {
  if (fault === 'no-ip-forwarding') return `its sysctl net.ip${family}.conf.all.forwarding was turned off`;
  return fault === 'no-pods'
    ? `it cannot reach pods on other nodes over ${FAMILY_NAMES[family]}`
    : `it lacks the ${FAMILY_NAMES[family]} rules of kube-proxy or its replacement`;
}
