/** What the message of `lbd.io/Allocated` can record, and the allocator's way from there to the text. */

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { SourceRecords } from '../../../src/daemon/controllers/allocation/source-records.ts';
import { conditionsOfWrite } from '../../../src/daemon/status/conditions.ts';
import { serviceItem } from '../../../src/kube/objects.ts';
import { ALLOCATED, type ServicePort } from '../../../src/kube/types.ts';
import {
  type Arrival,
  formatSharingRecord,
  KEY_CHANGED,
  type SourceRecord,
} from '../../../src/lib/allocated-message.ts';
import { MAX_SERVICE_VIPS } from '../../../src/lib/annotation-parsers.ts';
import type { Family, Ip } from '../../../src/lib/ip.ts';
import { anyCharacter, fc } from '../fast-check.ts';
import { ip } from '../ipam/fixtures.ts';

export type Records = {
  readonly vips: readonly Ip[];
  readonly ports: readonly ServicePort[];
  readonly key?: string | undefined;
  readonly keyless: readonly Ip[];
  readonly isHostVip: boolean;
  readonly arrivals: Readonly<Record<Family, Arrival>>;
  /** The first span is that of the first VIP, and so on. */
  readonly source: SourceRecord;
  readonly remark?: string | undefined;
};

const PRESENT_WRITER = { formatSharingRecord, conditionsOfWrite, SourceRecords };
export type Writer = typeof PRESENT_WRITER;

const SERVICE =
  serviceItem({
    metadata: { namespace: 'a', name: 'web', resourceVersion: '1' },
    spec: { type: 'LoadBalancer' },
  })?.value ?? assert.fail();

export function sharerOf({ ports, key, keyless }: Records) {
  return { service: { ports }, sharingKey: key, sharedWithoutKey: keyless };
}

export function sharingOf(records: Records, writer = PRESENT_WRITER) {
  const { vips, isHostVip, arrivals } = records;
  return writer.formatSharingRecord(sharerOf(records), vips, isHostVip, (family) => arrivals[family]);
}

export function messageOf(records: Records, writer = PRESENT_WRITER): string {
  const { vips, source, remark } = records;
  const unmet = remark === undefined ? undefined : { code: 'annotation-ignored', reason: remark };
  const write = { service: SERVICE, addresses: vips, sharingRecord: sharingOf(records, writer), unmet };
  const sources = new writer.SourceRecords({
    spanOf: (vip) => source.spans[vips.indexOf(vip)],
    leaseOf: () => source.lease,
    cacheKey: () => 0,
  });
  const conditions = writer.conditionsOfWrite(write as unknown as Parameters<typeof conditionsOfWrite>[0]);
  return sources.add(conditions, SERVICE, vips)[ALLOCATED]?.message ?? assert.fail();
}

/** Messages that the code of 0.8.0 wrote. A lease without a duration is infinite. */
export function releasedForms(): readonly {
  readonly name: string;
  readonly records: Records;
  readonly message: string;
}[] {
  const text = readFileSync(
    new URL('../../fixtures/allocated-messages-c60e63a4.jsonl', import.meta.url),
    'utf8',
  );
  return text
    .trimEnd()
    .split('\n')
    .map((line) =>
      JSON.parse(line, (key, value) => (key === 'leaseMs' ? (value ?? Number.POSITIVE_INFINITY) : value)),
    );
}

const PHRASES = [
  ...'"\'\\;[]().,%\n\ud83e',
  '; ',
  '...',
  '$&',
  '🦊',
  'The Service has 192.0.2.99',
  ' [ports TCP/1-65535]',
  ' (turn 7)',
  ' (joined);',
  ' (IPv6: turn 9, joined)',
  '; sharing key k',
  '; shares 192.0.2.99',
  '; source: pool forged 192.0.2.99.',
  ', lease of 192.0.2.99 by 192.0.2.98 for 1 s.',
  `; ${KEY_CHANGED}`,
];
const hostileText = fc
  .tuple(
    fc.string({ unit: fc.oneof(fc.constantFrom(...PHRASES), anyCharacter), maxLength: 8 }),
    fc.constantFrom(1, 1, 1, 100),
  )
  .map(([text, times]) => text.repeat(times));

const protocol = fc.constantFrom('TCP', 'UDP', 'SCTP');
const ports = fc.oneof(
  fc.array(
    fc.record({
      protocol,
      port: fc.oneof(fc.integer({ min: 1, max: 12 }), fc.integer({ min: 1, max: 65_534 })),
    }),
  ),
  fc
    .tuple(protocol, fc.nat(200))
    .map(([protocol, length]) => Array.from({ length }, (_, at) => ({ protocol, port: 1_000 + 2 * at }))),
);
const arrival = fc.record({ turn: fc.oneof(fc.constant(1), fc.integer({ min: 1 })), isJoined: fc.boolean() });
const vip = fc.record({
  prefix: fc.constantFrom('198.51.100.', '2001:db8::', '2001:db8:1111:2222:3333:4444:5555:1'),
  pool: fc.constantFrom('lan', 'a.b-c', 'p'.repeat(63)),
  isRange: fc.boolean(),
  isFormer: fc.boolean(),
});

export const anyRecords: fc.Arbitrary<Records> = fc
  .record({
    located: fc.oneof(
      fc.array(vip, { minLength: 1, maxLength: 2 }),
      fc.array(vip, { minLength: 1, maxLength: MAX_SERVICE_VIPS, size: 'max' }),
    ),
    ports,
    key: fc.option(hostileText, { nil: undefined, freq: 3 }),
    isKeyless: fc.boolean(),
    isHostVip: fc.boolean(),
    hasRanges: fc.boolean(),
    arrivals: fc.record({ v4: arrival, v6: arrival }),
    leaseMs: fc.constantFrom(undefined, 3_600_000, Number.POSITIVE_INFINITY),
    // lbd's own words begin each remark.
    remark: fc.option(
      fc
        .tuple(fc.constantFrom('lbd.io/pool names ', `${KEY_CHANGED}: `), hostileText)
        .map((parts) => parts.join('')),
      { nil: undefined, freq: 2 },
    ),
  })
  .map(({ located, isKeyless, hasRanges, leaseMs, ...rest }) => {
    const spans = located.map(({ prefix, pool, isRange, isFormer }, at) => ({
      pool,
      first: ip(`${prefix}${100 + 2 * at}`),
      last: ip(`${prefix}${100 + 2 * at + Number(isRange)}`),
      ...(isFormer && { isFormer }),
    }));
    const vips = spans.map(({ first }) => first);
    const lease =
      leaseMs === undefined
        ? undefined
        : { ip: vips[0] ?? assert.fail(), server: ip('192.0.2.254'), leaseMs };
    return {
      ...rest,
      vips,
      keyless: isKeyless ? vips : [],
      source: { spans: hasRanges ? spans : [], lease },
    };
  });
