/**
 * Codec of a member's metadata: a frame (`meta-frame.ts`) with two extension fields, the capability and the typed fields. A host
 * forwards other members' metadata as the bytes that it received, so fields of later versions reach all hosts.
 */

import { assert } from '../../lib/assert.ts';
import { hostPrefixOf } from '../../lib/ip.ts';
import { FACTS_WHEN_FULL } from '../facts/facts.ts';
import type { MemberMeta, Segment } from '../types.ts';
import type { FieldReader } from './codec-fields.ts';
import { MAX_META_BYTES, MAX_SEGMENTS } from './message.ts';
import { encodeFrame, type FixedMeta, type MetaFrame, readFrame } from './meta-frame.ts';
import { isNetworkEntry, networkEntries, networkLinks } from './network-entries.ts';
import { encodeTypedFields, readTypedFields } from './typed-fields.ts';

const CAPABILITY_FIELD = 0;
const TYPED_FIELDS = 1;
/** The version and the rest of the digest, with other data in between: `0.3.0@1a2b3c4d=default,public#89abcdef`. */
const UNTYPED_VERSION = /^([^@=#]*).*#([0-9a-f]{8})$/;

/** The bytes of each metadata object that this host has received or encoded. The objects are immutable. */
const encodings = new WeakMap<MemberMeta, Uint8Array>();

/** Encodes metadata that came from `readMeta()` or `fitMeta()`. */
export function encodeMeta(meta: MemberMeta): Uint8Array {
  const bytes = encodings.get(meta) ?? tryEncodeMeta(meta);
  assert(bytes !== undefined, `the metadata of ${meta.node} exceeds its limits`);
  encodings.set(meta, bytes);
  return bytes;
}

/** Undefined if the metadata exceeds a limit. */
export function tryEncodeMeta(meta: MemberMeta): Uint8Array | undefined {
  const { segments, isolatedSegments = [], networks = [], others = [], needed = [] } = meta;
  const entries = networkEntries(networks, segments);
  if ([segments, isolatedSegments, entries, others, needed].flat().length > MAX_SEGMENTS) return undefined;
  if (entries.length === 0) return encodeWith(meta, meta);
  // Repeat the VIP networks in the frame if there is room. lbd 0.3 claims the VIPs of an owner that it does not see on their network.
  const fixed = { ...meta, isolatedSegments: [...isolatedSegments, ...entries] };
  return encodeWith(meta, fixed) ?? encodeWith(meta, meta);
}

function encodeWith(meta: MemberMeta, fixed: FixedMeta): Uint8Array | undefined {
  const extensions = new Map([
    [CAPABILITY_FIELD, Uint8Array.of(meta.capability)],
    [TYPED_FIELDS, encodeTypedFields(meta, fixed)],
  ]);
  return encodeFrame({ fixed, extensions });
}

export function readMeta(reader: FieldReader): MemberMeta {
  const start = reader.offset;
  const frame = readFrame(reader);
  const bytes = reader.bytesSince(start);
  if (bytes.length > MAX_META_BYTES)
    reader.reject('limit', `meta of ${bytes.length} bytes, at most ${MAX_META_BYTES}`);
  const meta = interpret(frame, reader);
  encodings.set(meta, bytes);
  return meta;
}

function interpret(frame: MetaFrame, reader: FieldReader): MemberMeta {
  const typed = frame.extensions.get(TYPED_FIELDS);
  const meta =
    typed === undefined
      ? readUntyped(frame.fixed)
      : reader.within(typed, (inner) => readTypedFields(inner, frame.fixed));
  const capability = frame.extensions.get(CAPABILITY_FIELD)?.[0] ?? 0;
  if (meta.isolatedSegments?.length === 0) Reflect.deleteProperty(meta, 'isolatedSegments');
  // Avoid a spread, which is slow, because a state exchange can have thousands of members.
  return Object.assign(meta, { capability });
}

/** Reads metadata without typed fields, which only a member outside the support window sends. */
function readUntyped(fixed: FixedMeta): Omit<MemberMeta, 'capability'> {
  const [, version = fixed.version, digestRest = ''] = UNTYPED_VERSION.exec(fixed.version) ?? [];
  const { isolated = [], needed, others, networks } = Object.groupBy(fixed.isolatedSegments ?? [], meaningOf);
  return {
    ...fixed,
    version,
    configDigest: fixed.configDigest + digestRest,
    isolatedSegments: isolated,
    facts: FACTS_WHEN_FULL,
    ...(needed && { needed: needed.map(({ subnet }) => subnet.network) }),
    ...(others && { others: others.map(({ ip, mac }) => ({ ip, mac })) }),
    ...(networks && { networks: networkLinks(networks, fixed.segments) }),
  };
}

function meaningOf(entry: Segment): 'isolated' | 'needed' | 'others' | 'networks' {
  if (entry.subnet.length < hostPrefixOf(entry.ip).length) return 'isolated';
  if (entry.subnet.network !== entry.ip) return 'needed';
  return isNetworkEntry(entry) ? 'networks' : 'others';
}

/** Whether two versions of a member's metadata have the same encoding, and so look the same to other members. */
export function hasSameEncoding(one: MemberMeta, other: MemberMeta): boolean {
  return one === other || Buffer.compare(encodeMeta(one), encodeMeta(other)) === 0;
}
