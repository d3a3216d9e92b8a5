/**
 * Builds set keys that nft has no type for: hashes, random numbers, and raw packet bytes. nft 1.0.2 cannot list or load sets with
 * such keys, so the value is passed through the packet mark, and the set declares it as `NFT_TYPE.mark` (ADR 21).
 */

import { NFT_META_MARK, NFT_REG_4 } from './constants.ts';
import type { Attribute } from './message.ts';
import { bitwise, type Field, meta, payload, setMeta } from './nft-expressions.ts';

/** Copies `register` to the packet mark and back, so that nft treats the value as a mark. Restores the mark; overwrites NFT_REG_4. */
export function asMark(register: number): readonly Attribute[] {
  return [
    meta(NFT_META_MARK, NFT_REG_4),
    setMeta(NFT_META_MARK, register),
    meta(NFT_META_MARK, register),
    setMeta(NFT_META_MARK, NFT_REG_4),
  ];
}

/** Loads one byte of the packet as a set key of type mark. A mark has 32 bits, so it reads four bytes and masks. Overwrites NFT_REG_4. */
export function byteAsMark(
  field: Omit<Field, 'length'>,
  register: number,
  mask = 0xff,
): readonly Attribute[] {
  return maskedAsMark(field, register, Uint8Array.of(mask, 0, 0, 0));
}

/** The same for the two bytes of a port. */
export function portAsMark(field: Omit<Field, 'length'>, register: number): readonly Attribute[] {
  return maskedAsMark(field, register, Uint8Array.of(0xff, 0xff, 0, 0));
}

function maskedAsMark(
  { header, offset }: Omit<Field, 'length'>,
  register: number,
  mask: Uint8Array,
): readonly Attribute[] {
  return [
    payload({ header, offset, length: 4 }, register),
    bitwise(register, mask, new Uint8Array(4)),
    ...asMark(register),
  ];
}
