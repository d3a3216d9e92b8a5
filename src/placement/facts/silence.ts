/** The facts that report silent VIPs: those whose live owner does not answer ARP or NDP. */

import type { Ip } from '../../lib/ip.ts';
import type { Facts, OwnFacts } from './facts.ts';

type Report = {
  readonly owner: string;
  readonly segment: string;
  readonly isAll: boolean;
  readonly ips: ReadonlySet<Ip>;
};

export function silenceFacts(reports: readonly Report[]): OwnFacts {
  return {
    silentOwners: reports.map(({ owner }) => owner),
    silentSubnets: reports.flatMap(({ owner, segment, isAll }) => (isAll ? `${owner} on ${segment}` : [])),
    silentVips: reports.flatMap(({ owner, ips }) => Array.from(ips, (ip) => `${owner} at ${ip}`)),
  };
}

/** Whether the member reports that `owner` does not answer ARP or NDP for the VIP in this subnet. */
export function reportsVip(facts: Facts, owner: string, key: string, ip: Ip): boolean {
  return (
    (facts.silentSubnets?.has(`${owner} on ${key}`) || facts.silentVips?.has(`${owner} at ${ip}`)) === true
  );
}

/** A layer 2 VIP and the subnets that contain it, as input to `wasSilent()`. A routed VIP has no such subnets. */
export type SilenceSubject = { readonly ip?: Ip; readonly groups?: readonly { readonly key: string }[] };

/** Whether the member gossips that it recently failed to answer ARP or NDP for this VIP, or for all its VIPs in that subnet. */
export function wasSilent({ wasSilentFor }: Facts, { ip, groups }: SilenceSubject): boolean {
  if (wasSilentFor === undefined || ip === undefined || groups === undefined) return false;
  return wasSilentFor.has(ip) || groups.some(({ key }) => wasSilentFor.has(key));
}

/** Whether the member can probe VIPs in the subnet and gossip the result. */
export function canVerify({ isVerificationOff, isFull, unverifiableSubnets }: Facts, key: string): boolean {
  return !(isVerificationOff || isFull || unverifiableSubnets?.has(key));
}
