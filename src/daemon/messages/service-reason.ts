/** Derives the state and the reason of each VIP from the status of its Service. */

import type { AddressStatus } from '../../iface/types.ts';
import type { Ip } from '../../lib/ip.ts';
import type { Explanation, ServiceStatus } from '../types.ts';

/** The status text for one VIP of a Service. Falls back to the Service's text if all its VIPs have the same one. */
export function reasonOf({ reason, reasons }: ServiceStatus, ip: Ip | undefined): string | undefined {
  return reasons === undefined || ip === undefined ? reason : reasons[ip];
}

/** Why a VIP does not serve the Service; undefined if it does. */
export function whyUnserved(
  { state, reason, reasons }: Pick<Explanation['services'][number], 'state' | 'reason' | 'reasons'>,
  ip: Ip,
): string | undefined {
  if (state === 'announced') return undefined;
  const vipReason = reasons?.[ip];
  return state === 'partial' ? vipReason : (vipReason ?? reason ?? `${ip} is ${state}`);
}

/** The state to show in the row for one VIP of a Service. `local` is the VIP's state on this host. */
export function stateOf(
  { state, reasons }: ServiceStatus,
  ip: Ip | undefined,
  local: AddressStatus['state'] | undefined,
): ServiceStatus['state'] | AddressStatus['state'] {
  if (state !== 'partial' || ip === undefined) return state;
  if (reasons?.[ip] === undefined) return 'announced';
  // The VIP does not serve this Service. Show `allocated` even if a host has it: it may be unadvertised or serve only other Services.
  return local === undefined || local === 'held' || local === 'elsewhere' ? 'allocated' : local;
}

/** Builds `reasons`, which maps each VIP to its status text. Omitted if all texts are equal: the Service's `reason` is enough. */
export function reasonsOf(
  ips: readonly Ip[],
  texts: readonly (string | undefined)[],
): Pick<ServiceStatus, 'reasons'> {
  if (texts.every((text) => text === texts[0])) return {};
  const entries = ips.flatMap((ip, index) => (texts[index] === undefined ? [] : [[ip, texts[index]]]));
  return { reasons: Object.fromEntries(entries) };
}

export const REASON_SEPARATOR = '; ';

/** Joins the distinct reasons; undefined if there is none. */
export function joinReasons(texts: readonly (string | undefined)[]): string | undefined {
  const nonEmpty = texts.filter((text) => text !== undefined && text !== '');
  return nonEmpty.length < 2 ? nonEmpty[0] : [...new Set(nonEmpty)].join(REASON_SEPARATOR);
}

/** Whether the Service still waits for a VIP. Hosts that do not allocate report that as `allocated` without addresses. */
export function isPending(service: Pick<Explanation['services'][number], 'state' | 'addresses'>): boolean {
  return service.state === 'allocated' && service.addresses.length === 0;
}

/** The note for a table's row if the Service's VIP is outside every pool. */
export function poolNoteOf(
  { outsidePools }: Pick<ServiceStatus, 'outsidePools'>,
  ip: Ip | undefined,
): string | undefined {
  return ip !== undefined && outsidePools?.includes(ip) ? 'the VIP is outside every pool' : undefined;
}
