/**
 * Codec of the extension fields that end a member's metadata: a count, then type, length and value of each. Types ascend, so that
 * there is only one encoding. This version defines no type, and forwards all fields like BGP's optional transitive attributes (RFC
 * 4271 5). docs/internals/gossip-format.md says when a later version may send them.
 */

import { assert } from '../../lib/assert.ts';
import type { ByteWriter } from '../../lib/bytes.ts';
import type { MetaExtension } from '../types.ts';
import { type FieldReader, varintBytes, writeVarint } from './codec-fields.ts';
import { MAX_EXTENSIONS, MAX_META_BYTES } from './message.ts';

export function extensionsBytes(extensions: readonly MetaExtension[]): number {
  return extensions.reduce((bytes, { value }) => bytes + 1 + varintBytes(value.length) + value.length, 1);
}

export function writeExtensions(out: ByteWriter, extensions: readonly MetaExtension[]): void {
  assert(extensions.length <= MAX_EXTENSIONS, `${extensions.length} extension fields`);
  out.u8(extensions.length);
  let previousType = -1;
  for (const { type, value } of extensions) {
    assert(type > previousType, `extension field ${type} after ${previousType}`);
    previousType = type;
    out.u8(type);
    writeVarint(out, value.length);
    out.bytes(value);
  }
}

/** Reads the extension fields of a member's metadata. The caller checks that the whole metadata is within MAX_META_BYTES. */
export function readExtensions(reader: FieldReader): readonly MetaExtension[] {
  const count = reader.u8();
  if (count < 1 || count > MAX_EXTENSIONS)
    reader.reject('limit', `${count} extension fields, expected 1 to ${MAX_EXTENSIONS}`);
  const extensions: MetaExtension[] = [];
  for (let index = 0; index < count && reader.malformed === undefined; index++) {
    const type = reader.u8();
    if (type <= (extensions.at(-1)?.type ?? -1))
      reader.reject('value', `extension field ${type} repeated or out of order`);
    const length = reader.varint(MAX_META_BYTES, 'length of an extension field');
    extensions.push({ type, value: reader.bytes(length) });
  }
  return extensions;
}
