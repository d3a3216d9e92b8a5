/**
 * Writes and parses the message of a true `lbd.io/Allocated` condition, which is the allocator's memory (ADR 2). It reads as English,
 * but it is a stored format: the previous release must write the same bytes, and no other file may match this text.
 *
 *   message  "The Service has " VIP *(", " VIP) [" [" sharing "]"] ["; source: " entry *(", " entry) "."] ["; " remark]
 *   sharing  "ports " ports arrival ["; sharing key " KEY] ["; shares " VIP *(" " VIP)]
 *   ports    "none", or as in "TCP/80,443,8000-8010 UDP/53". A long list ends with " ..." and a hash
 *   arrival  [" (IPv6: turn " N [", joined"] ")"] [" (turn " N ")"] [" (joined)"]
 *   entry    "pool " NAME " " RANGE, or "lease of " VIP " by " SERVER [" for " N " s"]. Parsers skip any other entry
 *   remark   a warning for people. Only one that begins with `KEY_CHANGED` has a meaning
 *
 * `sharing` has the ports and key with which lbd let the Service use a shareable VIP, so that every host can tell which Service was
 * edited (`ipam/conflicts.ts`). The source has the pool ranges and the DHCP lease. An annotation would not do for either, because a
 * tenant could forge it (safety rule 14). A remark can quote a tenant, so every parser is anchored at the start of the message.
 *
 * The writer cuts a message at its length limit. A cut source keeps its whole entries. A cut sharing record counts as missing, and
 * the source then precedes it.
 */

import { MAX_SERVICE_VIPS } from './annotation-parsers.ts';
import { shortDigest } from './digest.ts';
import { type Family, familyOf, formatRange, type Ip, type IpRange, parseIp, parseRange } from './ip.ts';

/** The most characters of a port list in a Service's status. A longer list is truncated, and a hash is added to detect edits. */
export const MAX_PORT_LIST_LENGTH = 512;
/** The sharing key in a Service's status is truncated to this length, so an edit beyond it goes unnoticed. */
const MAX_KEY_LENGTH = 128;
const TRUNCATED_MARKER = '...';
const JOINED_MARKER = ' (joined)';

/** The most characters for pool ranges and DHCP lease. Ranges that do not fit are omitted. */
const MAX_SOURCE_LENGTH = 400;
/** Starts the remark that reports a wait. The condition's reason cannot show it, because `TakenOver` comes first. */
export const KEY_CHANGED = 'its sharing key has changed';

/** The ports and sharing key that a Service had when lbd let it use a shareable VIP, as text in its status. */
export type SharingRecord = string & { readonly __brand: 'SharingRecord' };

type Condition = { readonly status: string; readonly message: string };
type ServicePort = { readonly protocol: string; readonly port: number };

/** When a Service got a shared VIP, relative to the others on it (`ipam/deciding-services.ts`). */
export type Arrival = {
  /** Services of a lower turn had the VIP earlier. Within one turn, older Services did. */
  readonly turn: number;
  /** Another namespace had the VIP first. */
  readonly isJoined: boolean;
};

export const FIRST_ARRIVAL: Arrival = { turn: 1, isJoined: false };

type SharingService = {
  readonly service: { readonly ports: readonly ServicePort[] };
  readonly sharingKey: string | undefined;
  readonly sharedWithoutKey: readonly Ip[];
};

export type SourceRecord = {
  /** The pool ranges that contain the Service's VIPs. */
  readonly spans: readonly SourceSpan[];
  readonly lease?: RecordedLease | undefined;
};

/** A range of a pool or, with `isFormer`, the part of one that was removed from it (`ipam/former-ranges.ts`). */
export type SourceSpan = IpRange & { readonly pool: string; readonly isFormer?: true };

/** A DHCP lease with its duration (possibly infinite) instead of its expiry, so that a renewal needs no status write. */
export type RecordedLease = { readonly ip: Ip; readonly server: Ip; readonly leaseMs: number };

// The whole message.

/** Formats a message without its source, which `withSource()` inserts. */
export function allocatedMessage(
  addresses: readonly Ip[],
  sharingRecord: SharingRecord | undefined,
  remark?: string,
): string {
  const sharing = sharingRecord === undefined ? '' : ` [${sharingRecord}]`;
  return `The Service has ${addresses.join(', ')}${sharing}${remark === undefined ? '' : `; ${remark}`}`;
}

/** Inserts the result of `sourceText()` into a message that has no source yet, and cuts the message to `maxLength`. */
export function withSource(message: string, text: string, maxLength: number): string {
  return message
    .replace(HEAD, (head) => `${head}; source: ${text}.`)
    .slice(0, maxLength)
    .toWellFormed();
}

/** Matches the VIPs and the sharing record. */
const HEAD = /^The Service has ([^;[]+)(?:\[([^\]]*)\])?/;
/** Matches what follows `HEAD`: a whole source, or the whole entries of a cut one, and then the remark. */
const TAIL = /^(?:; source: (?:([^;[]*)\.(?=[;[]|$)|(?:([^;[]*), )?[^;[]*$))?(?:; ?(.*))?/s;

/** Whether the message lists `ip` as a VIP. */
export function isRecordedVip({ message }: Condition, ip: Ip): boolean {
  return HEAD.exec(message)?.[1]?.trimEnd().split(', ').includes(ip) === true;
}

export function sharingRecordIn(allocated: Condition | undefined): SharingRecord | undefined {
  const record = allocated?.status === 'True' ? HEAD.exec(allocated.message)?.[2] : undefined;
  return record?.startsWith('ports ') ? (record as SharingRecord) : undefined;
}

/** Returns the text after `source:`, which names the VIPs' pool ranges and DHCP lease. */
export function sourceIn(allocated: Condition | undefined): string | undefined {
  const [, whole, cut] = tailOf(allocated);
  return whole ?? cut;
}

/** Whether a warning follows the records. */
export function hasWarning(allocated: Condition): boolean {
  return tailOf(allocated)[3] !== undefined;
}

/** Whether the Service waits for the others on its VIP to get its new sharing key (`ipam/key-renames.ts`). */
export function awaitsKeyRename(allocated: Condition | undefined): boolean {
  return tailOf(allocated)[3]?.startsWith(KEY_CHANGED) === true;
}

function tailOf(allocated: Condition | undefined): readonly (string | undefined)[] {
  if (allocated?.status !== 'True') return [];
  const head = HEAD.exec(allocated.message);
  return (head && TAIL.exec(allocated.message.slice(head[0].length))) ?? [];
}

// The sharing record.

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

/** Like `arrivalIn()` for the condition's record. Each plan reads this for all Services that share a VIP, and few have a marker. */
export function recordedArrival(allocated: Condition | undefined, family: Family): Arrival {
  return allocated?.message.includes(');') ? arrivalIn(sharingRecordIn(allocated), family) : FIRST_ARRIVAL;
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

// The source.

export function sourceText({ spans, lease }: SourceRecord): string {
  const leaseEntries = lease === undefined ? [] : [leaseText(lease)];
  const poolEntries = [...new Set(spans.map(spanText))];
  const joined = () => [...poolEntries, ...leaseEntries].join(', ');
  while (joined().length > MAX_SOURCE_LENGTH) poolEntries.pop();
  return joined();
}

function spanText(span: SourceSpan): string {
  return `pool ${span.pool} ${formatRange(span)}${span.isFormer ? ', which was removed from the pool' : ''}`;
}

function leaseText({ ip, server, leaseMs }: RecordedLease): string {
  const duration = Number.isFinite(leaseMs) ? ` for ${Math.ceil(leaseMs / 1_000)} s` : '';
  return `lease of ${ip} by ${server}${duration}`;
}

/** Parses the VIPs' pool ranges and DHCP lease. Skips malformed entries. */
export function sourceRecordIn(allocated: Condition | undefined): SourceRecord {
  const entries = sourceIn(allocated)?.split(', ') ?? [];
  return { spans: entries.flatMap(parseSpan), lease: entries.flatMap(parseLease)[0] };
}

function parseSpan(entry: string): readonly SourceSpan[] {
  const [, pool, text = ''] = /^pool ([a-z0-9.-]+) (\S+)$/.exec(entry) ?? [];
  const range = parseRange(text);
  return pool !== undefined && range.ok ? [{ pool, ...range.value }] : [];
}

function parseLease(entry: string): readonly RecordedLease[] {
  const [, leased = '', serverText = '', seconds] =
    /^lease of (\S+) by (\S+)(?: for (\d+) s)?$/.exec(entry) ?? [];
  const [ip, server] = [parseIp(leased), parseIp(serverText)];
  const leaseMs = seconds === undefined ? Number.POSITIVE_INFINITY : Number(seconds) * 1_000;
  return ip === undefined || server === undefined ? [] : [{ ip, server, leaseMs }];
}
