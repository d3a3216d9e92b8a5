/**
 * The sharing record: the ports and sharing key that a Service had when lbd let it use a shareable VIP. The allocator writes it into
 * the message of `lbd.io/Allocated`, so that in a conflict every host can tell which Service was edited (`conflicts.ts`, ADR 2):
 *
 *   The Service has 192.0.2.1 [ports TCP/80,443,8000-8010 UDP/53; sharing key dns]
 *
 * `(turn 2)` and `(joined)` after the ports record the Service's `Arrival`. If that differs on its IPv6 VIP, a marker such as
 * `(IPv6: turn 1, joined)` precedes them.
 */

import { ALLOCATED, type Condition, type Service, type ServicePort } from '../kube/types.ts';
import { MAX_SERVICE_VIPS } from '../lib/annotation-parsers.ts';
import { shortDigest } from '../lib/digest.ts';
import { type Family, familyOf, type Ip, parseIp } from '../lib/ip.ts';
import type { SharingRecord } from './types.ts';

/** The most characters of a port list in a Service's status. A longer list is truncated, and a hash is added to detect edits. */
export const MAX_PORT_LIST_LENGTH = 512;
/** The sharing key in a Service's status is truncated to this length, so an edit beyond it goes unnoticed. */
const MAX_KEY_LENGTH = 128;
const TRUNCATED_MARKER = '...';
const JOINED_MARKER = ' (joined)';

/** When a Service got a shared VIP, relative to the others on it (`deciding-services.ts`). */
export type Arrival = {
  /** Services of a lower turn had the VIP earlier. Within one turn, older Services did. */
  readonly turn: number;
  /** Another namespace had the VIP first. */
  readonly isJoined: boolean;
};

export const FIRST_ARRIVAL: Arrival = { turn: 1, isJoined: false };

type SharingService = {
  readonly service: Pick<Service, 'ports'>;
  readonly sharingKey: string | undefined;
  readonly sharedWithoutKey: readonly Ip[];
};

/** Formats the Service's ports and sharing key for its `Allocated` condition. Undefined if no other Service can share its VIPs. */
export function formatSharingRecord(
  sharer: SharingService,
  addresses: readonly Ip[],
  isHostVip: boolean,
  arrivalFor: (family: Family) => Arrival = () => FIRST_ARRIVAL,
): SharingRecord | undefined {
  const terms = sharingTermsFor(sharer, addresses);
  if (terms === '' && !isHostVip) return undefined;
  return `ports ${portList(sharer.service.ports)}${isHostVip ? '' : arrivalMarkers(addresses, arrivalFor)}${terms}` as SharingRecord;
}

function arrivalMarkers(addresses: readonly Ip[], arrivalFor: (family: Family) => Arrival): string {
  const [main = FIRST_ARRIVAL, v6 = main] = [...new Set(addresses.map(familyOf))].sort().map(arrivalFor);
  const isAlike = v6.turn === main.turn && v6.isJoined === main.isJoined;
  return [
    isAlike ? '' : ` (IPv6: turn ${v6.turn}${v6.isJoined ? ', joined' : ''})`,
    main.turn > 1 ? ` (turn ${main.turn})` : '',
    main.isJoined ? JOINED_MARKER : '',
  ].join('');
}

/** Formats the Service's sharing key, and the VIPs that it shares without a key, for its status. Empty if it does not share. */
export function sharingTermsFor(
  { sharingKey, sharedWithoutKey }: SharingService,
  addresses: readonly Ip[],
): string {
  const keylessVips = sharedWithoutKey.filter((ip) => addresses.includes(ip));
  // URL-encode the key, so that it contains no bracket or semicolon.
  const key = sharingKey && encodeURIComponent(sharingKey.toWellFormed()).slice(0, MAX_KEY_LENGTH);
  return `${key ? `; sharing key ${key}` : ''}${keylessVips.length > 0 ? `; shares ${keylessVips.join(' ')}` : ''}`;
}

/** Returns the text after the ports in a Service's sharing record: its sharing key, and the VIPs that it shares without a key. */
export function sharingTermsIn(sharingRecord: SharingRecord | undefined): string {
  return /;.*/.exec(sharingRecord ?? '')?.[0] ?? '';
}

/** Returns the VIPs that a Service shares without a key, according to its sharing record. */
export function keylessVipsIn(sharingRecord: SharingRecord | undefined): readonly Ip[] {
  const entries = /; shares (.*)/.exec(sharingRecord ?? '')?.[1]?.split(' ', MAX_SERVICE_VIPS) ?? [];
  return entries.flatMap((entry) => parseIp(entry) ?? []);
}

/** Formats the start of the message of `lbd.io/Allocated`. */
export function allocatedMessage(addresses: readonly Ip[], sharingRecord: SharingRecord | undefined): string {
  return `The Service has ${addresses.join(', ')}${sharingRecord === undefined ? '' : ` [${sharingRecord}]`}`;
}

/** Whether the message of `lbd.io/Allocated` lists `ip` as a VIP. Only its start counts, because tenant input can appear later. */
export function isRecordedVip({ message }: Condition, ip: Ip): boolean {
  return /^The Service has ([^;[]+)/.exec(message)?.[1]?.trimEnd().split(', ').includes(ip) === true;
}

export function sharingRecordIn(allocated: Condition | undefined): SharingRecord | undefined {
  if (allocated?.status !== 'True') return undefined;
  return /^The Service has [^;[]+ \[(ports [^\]]*)\]/.exec(allocated.message)?.[1] as
    | SharingRecord
    | undefined;
}

export function sharingRecordOf({ conditions }: Pick<Service, 'conditions'>): SharingRecord | undefined {
  return sharingRecordIn(conditions?.[ALLOCATED]);
}

export function arrivalOf(service: Pick<Service, 'conditions'>, family: Family): Arrival {
  // Each plan reads this for all Services that share a VIP, and few have a marker.
  if (!service.conditions?.[ALLOCATED]?.message.includes(');')) return FIRST_ARRIVAL;
  return arrivalIn(sharingRecordOf(service), family);
}

export function arrivalIn(sharingRecord: SharingRecord | undefined, family: Family): Arrival {
  const [ports = ''] = sharingRecord?.split(';') ?? [];
  const v6 = family === 'v6' ? /\(IPv6: turn (\d{1,15})(, joined)?\)/.exec(ports) : null;
  if (v6 !== null) return { turn: Number(v6[1]), isJoined: v6[2] !== undefined };
  return {
    turn: Number(/\(turn (\d{1,15})\)/.exec(ports)?.[1] ?? 1),
    isJoined: ports.endsWith(JOINED_MARKER),
  };
}

/** Whether lbd has written to the Service's status that it has this VIP. */
export function isGranted({ conditions }: Pick<Service, 'conditions'>, ip: Ip): boolean {
  const allocated = conditions?.[ALLOCATED];
  return allocated?.status === 'True' && isRecordedVip(allocated, ip);
}

/** Returns a test for whether a port is recorded in a Service's status. It gives undefined for a missing or truncated record. */
export function recordedPorts(
  sharingRecord: SharingRecord | undefined,
): (port: ServicePort) => boolean | undefined {
  if (sharingRecord === undefined) return () => undefined;
  const [list = ''] = sharingRecord.split(';');
  const ranges = [...list.matchAll(/([A-Z]+)\/([\d,-]+)/g)].flatMap(([, protocol, numbers = '']) =>
    numbers.split(',').map((range) => {
      const [first = 0, last = first] = range.split('-').map(Number);
      return { protocol, first, last };
    }),
  );
  const unlistedResult = list.includes(TRUNCATED_MARKER) ? undefined : false;
  return ({ protocol, port }) =>
    ranges.some((each) => port >= each.first && port <= each.last && each.protocol === protocol) ||
    unlistedResult;
}

function portList(ports: readonly ServicePort[]): string {
  let text = '';
  for (const protocol of ['TCP', 'UDP', 'SCTP']) {
    let separator = `${text === '' ? '' : ' '}${protocol}/`;
    for (const range of rangesOf(ports.filter((each) => each.protocol === protocol))) {
      if (text.length + separator.length + range.length > MAX_PORT_LIST_LENGTH)
        return `${text} ${TRUNCATED_MARKER}${hashOf(ports)}`;
      text += separator + range;
      separator = ',';
    }
  }
  return text === '' ? 'none' : text;
}

function hashOf(ports: readonly ServicePort[]): string {
  const names = ports.map(({ protocol, port }) => `${protocol}/${port}`).sort();
  return shortDigest(names.join());
}

function* rangesOf(ports: readonly ServicePort[]): Iterable<string> {
  const numbers = Uint16Array.from(ports, ({ port }) => port).sort();
  let first: number | undefined;
  for (const [index, port] of numbers.entries()) {
    first ??= port;
    if ((numbers[index + 1] ?? Number.POSITIVE_INFINITY) <= port + 1) continue;
    yield first === port ? `${port}` : `${first}-${port}`;
    first = undefined;
  }
}
