import type { NamedRange } from '../config/types.ts';
import { ALLOCATED, type Condition, type ConditionChanges, type Service } from '../kube/types.ts';
import { formatRange, type Ip, parseIp, parseRange } from '../lib/ip.ts';

/**
 * Where the VIPs of a Service came from. The allocator records that in the message of `lbd.io/Allocated`, after the grant (`grant.ts`),
 * for hosts that did not see the allocation:
 *
 *   The Service has 192.0.2.1; source: pool lan 192.0.2.1-192.0.2.9, lease of 192.0.2.1 by 192.0.2.254 for 3600 s.
 *
 * Not an annotation, which a tenant could write (safety rule 14).
 */
export type SourceRecord = {
  /** The ranges that contain its VIPs. */
  readonly spans: readonly NamedRange[];
  readonly lease?: RecordedLease | undefined;
};

/** Has the duration of a DHCP lease instead of its end, so that a renewal needs no write. Infinity: it does not end. */
export type RecordedLease = { readonly ip: Ip; readonly server: Ip; readonly leaseMs: number };

/** Leaves room for the rest of the message. Overflow: the last ranges are left out. */
const MAX_RECORD_LENGTH = 400;

/** The addresses and the grant, then the record. Tenants can influence only the text after these. */
const MESSAGE = /^(The Service has [^;[]+(?:\[[^\]]*\])?)(?:; source: ([^;]*)\.(?=;|$))?/;

/** The text of the record, to compare it; undefined when there is none. */
export function sourceIn(allocated: Condition | undefined): string | undefined {
  return allocated?.status === 'True' ? MESSAGE.exec(allocated.message)?.[2] : undefined;
}

/** Skips entries that it cannot read. */
export function recordedSource(service: Pick<Service, 'conditions'> | undefined): SourceRecord {
  const entries = sourceIn(service?.conditions?.[ALLOCATED])?.split(', ') ?? [];
  return { spans: entries.flatMap(spanIn), lease: entries.flatMap(leaseIn)[0] };
}

function spanIn(entry: string): readonly NamedRange[] {
  const [, pool, text = ''] = /^pool ([a-z0-9.-]+) (\S+)$/.exec(entry) ?? [];
  const range = parseRange(text);
  return pool !== undefined && range.ok ? [{ pool, ...range.value }] : [];
}

function leaseIn(entry: string): readonly RecordedLease[] {
  const [, leased = '', by = '', seconds] = /^lease of (\S+) by (\S+)(?: for (\d+) s)?$/.exec(entry) ?? [];
  const [ip, server] = [parseIp(leased), parseIp(by)];
  const leaseMs = seconds === undefined ? Number.POSITIVE_INFINITY : Number(seconds) * 1_000;
  return ip === undefined || server === undefined ? [] : [{ ip, server, leaseMs }];
}

export function sourceText({ spans, lease }: SourceRecord): string {
  const ofLease = lease === undefined ? [] : [leaseText(lease)];
  const ofPools = [...new Set(spans.map((span) => `pool ${span.pool} ${formatRange(span)}`))];
  const joined = () => [...ofPools, ...ofLease].join(', ');
  while (joined().length > MAX_RECORD_LENGTH) ofPools.pop();
  return joined();
}

function leaseText({ ip, server, leaseMs }: RecordedLease): string {
  const duration = Number.isFinite(leaseMs) ? ` for ${Math.ceil(leaseMs / 1_000)} s` : '';
  return `lease of ${ip} by ${server}${duration}`;
}

/** Adds the result of `sourceText()` to conditions that say that the Service has VIPs. */
export function withSource(conditions: ConditionChanges, text: string, maxLength: number): ConditionChanges {
  const allocated = conditions[ALLOCATED];
  if (text === '' || allocated?.status !== 'True') return conditions;
  const message = allocated.message.replace(MESSAGE, (_, head: string) => `${head}; source: ${text}.`);
  return {
    ...conditions,
    [ALLOCATED]: { ...allocated, message: message.slice(0, maxLength).toWellFormed() },
  };
}
