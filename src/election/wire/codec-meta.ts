/**
 * Codec of a member's metadata: a frame (`meta-frame.ts`) with two extension fields, the capability and the typed fields. A host
 * forwards other members' metadata as the bytes that it received, so fields of later versions reach all hosts.
 */

import { assert } from '../../lib/assert.ts';
import type { MemberMeta } from '../types.ts';
import { CAPABILITY, MIN_CAPABILITY, TYPED_FIELDS_CAPABILITY } from './capability.ts';
import { FieldReader } from './codec-fields.ts';
import { capabilityOf, freeEntries, fromOldForm, toOldForm } from './legacy/old-form.ts';
import { MAX_META_BYTES } from './message.ts';
import { encodeFrame, type MetaFrame, readFrame } from './meta-frame.ts';
import { encodeTypedFields, readTypedFields } from './typed-fields.ts';

const CAPABILITY_FIELD = 0;
const TYPED_FIELDS = 1;

/** The bytes of each metadata object that this host has received or encoded. The objects are immutable. */
const encodings = new WeakMap<MemberMeta, Uint8Array>();

/** Encodes metadata that came from `readMeta()` or `fitMeta()`. */
export function encodeMeta(meta: MemberMeta): Uint8Array {
  const bytes = encodings.get(meta) ?? tryEncodeMeta(meta);
  assert(bytes !== undefined, `the metadata of ${meta.node} exceeds its limits`);
  encodings.set(meta, bytes);
  return bytes;
}

/** Encodes metadata so that its `oldestReader` and all later versions understand it. Undefined if it exceeds a limit. */
export function tryEncodeMeta(meta: MemberMeta): Uint8Array | undefined {
  const { oldestReader = CAPABILITY } = meta;
  // This limit applies in both forms, so that a host does not leave a VIP network when an older host joins.
  if (freeEntries(meta) < 0) return undefined;
  const hasOldForm = oldestReader < TYPED_FIELDS_CAPABILITY;
  const frame = hasOldForm ? toOldForm(meta) : { fixed: meta, legacy: [] };
  // Hosts outside the support window may drop messages with extensions. They would then consider this host dead, and take its VIPs.
  if (oldestReader < MIN_CAPABILITY) return encodeFrame({ ...frame, extensions: new Map() });
  const extensions = new Map<number, Uint8Array>([[CAPABILITY_FIELD, Uint8Array.of(meta.capability)]]);
  const withTyped = new Map(extensions).set(TYPED_FIELDS, encodeTypedFields(meta, frame.fixed));
  const bytes = encodeFrame({ ...frame, extensions: withTyped });
  return bytes ?? (hasOldForm ? encodeFrame({ ...frame, extensions }) : undefined);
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
      ? fromOldForm(frame)
      : reader.within(typed, (inner) => readTypedFields(inner, frame.fixed));
  const capability = frame.extensions.get(CAPABILITY_FIELD)?.[0] ?? capabilityOf(meta.version);
  if (meta.isolatedSegments?.length === 0) Reflect.deleteProperty(meta, 'isolatedSegments');
  // Avoid a spread, which is slow, because a state exchange can have thousands of members.
  return Object.assign(meta, { capability });
}

/** Any member's metadata, reduced to what a host outside the support window accepts. */
export function withoutExtensions(meta: MemberMeta): MemberMeta {
  const frame = readFrame(new FieldReader(encodeMeta(meta)));
  const bytes = encodeFrame({ ...frame, extensions: new Map() });
  return bytes === undefined ? meta : readMeta(new FieldReader(bytes));
}

/** Whether two versions of a member's metadata have the same encoding, and so look the same to other members. */
export function hasSameEncoding(one: MemberMeta, other: MemberMeta): boolean {
  return one === other || Buffer.compare(encodeMeta(one), encodeMeta(other)) === 0;
}
