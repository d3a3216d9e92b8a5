import type { AddressStatus } from '../../iface/types.ts';
import type { Ip } from '../../lib/ip.ts';
import type { Explanation, ServiceStatus } from '../types.ts';

/** What the status of a Service says of each of its addresses. */

/** The text of a row that is about one address of a Service. */
export function reasonOf({ reason, reasons }: ServiceStatus, ip: Ip | undefined): string | undefined {
  return reasons === undefined || ip === undefined ? reason : reasons[ip];
}

/** Why an address does not answer for the Service; undefined when it does. */
export function whySilent(
  { state, reason, reasons }: Pick<Explanation['services'][number], 'state' | 'reason' | 'reasons'>,
  ip: Ip,
): string | undefined {
  if (state === 'announced') return undefined;
  const own = reasons?.[ip];
  return state === 'partial' ? own : (own ?? reason ?? `${ip} is ${state}`);
}

/** The state in such a row. `local`: what this host does with the address. */
export function stateOf(
  { state, reasons }: ServiceStatus,
  ip: Ip | undefined,
  local: AddressStatus['state'] | undefined,
): ServiceStatus['state'] | AddressStatus['state'] {
  if (state !== 'partial' || ip === undefined) return state;
  if (reasons?.[ip] === undefined) return 'announced';
  // A host can have it, and yet no router knows of it, or it answers only for other Services.
  return local === undefined || local === 'held' || local === 'elsewhere' ? 'allocated' : local;
}

/** `texts`: one for each address. Where all are the same, `reason` of the Service is enough. */
export function reasonsOf(
  ips: readonly Ip[],
  texts: readonly (string | undefined)[],
): Pick<ServiceStatus, 'reasons'> {
  if (texts.every((text) => text === texts[0])) return {};
  const entries = ips.flatMap((ip, index) => (texts[index] === undefined ? [] : [[ip, texts[index]]]));
  return { reasons: Object.fromEntries(entries) };
}

export const REASON_SEPARATOR = '; ';

/** Each text once; undefined when there is none. */
export function joined(texts: readonly (string | undefined)[]): string | undefined {
  const said = texts.filter((text) => text !== undefined && text !== '');
  return said.length < 2 ? said[0] : [...new Set(said)].join(REASON_SEPARATOR);
}

/** Hosts other than the allocator report a Service that still waits for its VIP as `allocated`, without addresses. */
export function isPending({
  state,
  addresses,
}: {
  readonly state: string | undefined;
  readonly addresses: readonly Ip[];
}): boolean {
  return state === 'allocated' && addresses.length === 0;
}
