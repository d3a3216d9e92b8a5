import { NFT_META_MARK, NFT_REG_4 } from './netfilter-constants.ts';
import type { Attribute } from './netfilter-message.ts';
import { bitwise, type Field, meta, payload, setMeta } from './nft-expressions.ts';

/**
 * Keys for which nft has no type: hashes, random numbers, and bytes outside the headers that it knows. nft 1.0.2 cannot list or load sets with
 * such keys. So the value passes through the packet mark, and the set declares it as `TYPE.mark` (ADR 21).
 */

/** Leaves the value of the register and the packet's mark as they were. Uses NFT_REG_4. */
export function asMark(register: number): readonly Attribute[] {
  return [
    meta(NFT_META_MARK, NFT_REG_4),
    setMeta(NFT_META_MARK, register),
    meta(NFT_META_MARK, register),
    setMeta(NFT_META_MARK, NFT_REG_4),
  ];
}

/**
 * Puts the `mask` bits of one byte of the packet into the register, followed by three zeros. The packet must have three more bytes, because
 * nft sets a mark only from a field of 32 bits. Uses NFT_REG_4.
 */
export function byteAsMark(
  { header, offset }: Omit<Field, 'length'>,
  register: number,
  mask = 0xff,
): readonly Attribute[] {
  return [
    payload({ header, offset, length: 4 }, register),
    bitwise(register, Uint8Array.of(mask, 0, 0, 0), new Uint8Array(4)),
    ...asMark(register),
  ];
}
