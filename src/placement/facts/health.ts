/** What a member's facts say about its health: its kube-proxy, the checks of its `[[address]]` entries, and its lbd. */

import type { Ip } from '../../lib/ip.ts';
import type { AddressCheckState, VipConstraints } from '../types.ts';
import { FactSet } from './fact-set.ts';
import type { Facts, OwnFacts } from './facts.ts';

/** The facts assumed for a host that is not a gossip member. With them, it may serve any VIP. */
export const UNKNOWN_HOST_FACTS: Facts = { passingChecks: FactSet.of([], true) };

/** Whether the member's kube-proxy is not ready for the VIP. */
export function isUnready({ unreadyVips }: Facts, ip: Ip): boolean {
  return unreadyVips !== undefined && (unreadyVips.isPartial || unreadyVips.has(ip));
}

export function checkFacts(states: Iterable<readonly [name: string, state: AddressCheckState]>): OwnFacts {
  const all = [...states];
  const namesIn = (...wanted: readonly AddressCheckState[]) =>
    all.flatMap(([name, state]) => (wanted.includes(state) ? name : []));
  return {
    passingChecks: namesIn('able', 'keeps'),
    failingChecks: namesIn('unable', 'late'),
    lateChecks: namesIn('keeps', 'late'),
  };
}

/** The member's health check state for the [[address]] with this name. A member that does not have it is `unable`. */
export function checkStateOf(
  { passingChecks, failingChecks, lateChecks }: Facts,
  name: string,
): AddressCheckState {
  const isAble = passingChecks?.isPartial ? !failingChecks?.has(name) : passingChecks?.has(name);
  if (lateChecks?.has(name)) return isAble ? 'keeps' : 'late';
  return isAble ? 'able' : 'unable';
}

/** Whether the VIP belongs to an [[address]] whose health check fails on the host. */
export function failsCheck({ rule }: Pick<VipConstraints, 'rule'>, host: { readonly facts: Facts }): boolean {
  const state = rule && checkStateOf(host.facts, rule.name);
  return state === 'unable' || state === 'late';
}

/** Whether the member hands its VIPs over because its lbd is stopping, and not because an operator drained it. */
export function isStopping(meta: { readonly drained: boolean; readonly facts: Facts } | undefined): boolean {
  return meta?.drained === true && meta.facts.isStopping === true;
}
