import type { NamedRange } from '../config/types.ts';
import { ALLOCATED, type Condition, type ConditionChanges, type Service } from '../kube/types.ts';
import { formatRange, type Ip, parseIp, parseRange } from '../lib/ip.ts';

/**
 * The pool ranges and DHCP lease of a Service's VIPs. The allocator passes them to other hosts in the message of the
 * `lbd.io/Allocated` condition. An annotation would not do, because a tenant could forge it (safety rule 14). For example:
 *
 *   The Service has 192.0.2.1; source: pool lan 192.0.2.1-192.0.2.9, lease of 192.0.2.1 by 192.0.2.254 for 3600 s.
 *
 * A range that has left its pool is followed by a remark for people. Parsers skip it, like any entry that they do not know.
 */
export type SourceRecord = {
  /** The pool ranges that contain the Service's VIPs. */
  readonly spans: readonly SourceSpan[];
  readonly lease?: RecordedLease | undefined;
};

/** A range of a pool or, with `isFormer`, the part of one that was removed from it (`former-ranges.ts`). */
export type SourceSpan = NamedRange & { readonly isFormer?: true };

/** A DHCP lease with its duration (possibly infinite) instead of its expiry, so that a renewal needs no status write. */
export type RecordedLease = { readonly ip: Ip; readonly server: Ip; readonly leaseMs: number };

/** The most characters for pool ranges and DHCP lease in the size-limited `Allocated` message. Ranges that do not fit are omitted. */
const MAX_RECORD_LENGTH = 400;

/** Matches the VIPs, ports and `source: …` in the `Allocated` message. It matches only the start: tenant input can appear later. */
const MESSAGE_PATTERN = /^(The Service has [^;[]+(?:\[[^\]]*\])?)(?:; source: ([^;]*)\.(?=;|$))?/;

/** Returns the text after `source:` in an `Allocated` condition, which names the VIPs' pool ranges and DHCP lease. */
export function sourceIn(allocated: Condition | undefined): string | undefined {
  return allocated?.status === 'True' ? MESSAGE_PATTERN.exec(allocated.message)?.[2] : undefined;
}

/** Whether a warning follows the records in the message of an `Allocated` condition. */
export function hasWarning({ status, message }: Condition): boolean {
  return status === 'True' && message.replace(MESSAGE_PATTERN, '').startsWith(';');
}

/** Parses the VIPs' pool ranges and DHCP lease from a Service's `Allocated` condition. Skips malformed entries. */
export function recordedSource(service: Pick<Service, 'conditions'> | undefined): SourceRecord {
  const entries = sourceIn(service?.conditions?.[ALLOCATED])?.split(', ') ?? [];
  return { spans: entries.flatMap(parseSpan), lease: entries.flatMap(parseLease)[0] };
}

function parseSpan(entry: string): readonly NamedRange[] {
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

export function sourceText({ spans, lease }: SourceRecord): string {
  const leaseEntries = lease === undefined ? [] : [leaseText(lease)];
  const poolEntries = [...new Set(spans.map(spanText))];
  const joined = () => [...poolEntries, ...leaseEntries].join(', ');
  while (joined().length > MAX_RECORD_LENGTH) poolEntries.pop();
  return joined();
}

function spanText(span: SourceSpan): string {
  return `pool ${span.pool} ${formatRange(span)}${span.isFormer ? ', which was removed from the pool' : ''}`;
}

function leaseText({ ip, server, leaseMs }: RecordedLease): string {
  const duration = Number.isFinite(leaseMs) ? ` for ${Math.ceil(leaseMs / 1_000)} s` : '';
  return `lease of ${ip} by ${server}${duration}`;
}

/** Inserts `text`, the VIPs' pool ranges and DHCP lease, into the message of the `Allocated` condition, if that is `True`. */
export function withSource(conditions: ConditionChanges, text: string, maxLength: number): ConditionChanges {
  const allocated = conditions[ALLOCATED];
  if (text === '' || allocated?.status !== 'True') return conditions;
  const message = allocated.message.replace(
    MESSAGE_PATTERN,
    (_, head: string) => `${head}; source: ${text}.`,
  );
  return {
    ...conditions,
    [ALLOCATED]: { ...allocated, message: message.slice(0, maxLength).toWellFormed() },
  };
}
