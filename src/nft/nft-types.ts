/**
 * The metadata that nft needs to print a set in a form that it can parse again; the kernel only stores it. nft rejects a rule whose
 * lookup key has a different type than the set declares. The numbers are from nft's include/datatype.h and libnftnl/udata.h.
 */

import { u32Host } from './nft-expressions.ts';

/**
 * The data types of set keys and values, which can be concatenated. There is no plain integer, because nft 1.0.2 aborts on one in a
 * concatenation, and misprints its `typeof` declaration. Use `mark` instead.
 */
export const NFT_TYPE = {
  ipv4: 7,
  ipv6: 8,
  mac: 9,
  protocol: 12,
  port: 13,
  /** The packet mark type, used for any 32-bit value in host order. Load it with `asMark()` or `byteAsMark()`. */
  mark: 19,
  /** An interface index. Encode it with `nicBytes()`, and load it with `nicKey()`. */
  nic: 20,
} as const;

export type DataType = (typeof NFT_TYPE)[keyof typeof NFT_TYPE];

/** The number of bits that each type takes in the type ID of a concatenation. */
const TYPE_BITS = 6;
const UDATA_COMMENT = 0;
const UDATA_SET_KEYBYTEORDER = 0;
const BYTEORDER_HOST_ENDIAN = 1;

/** nft's type ID for a concatenation of data types, as used in NFTA_SET_KEY_TYPE and NFTA_SET_DATA_TYPE. */
export function typeId(parts: readonly DataType[]): number {
  return parts.reduce<number>((type, part) => (type << TYPE_BITS) | part, 0);
}

/** The user data that tells nft that a set's key is in host byte order (NFTA_SET_USERDATA); undefined if the set needs none. */
export function setUserData(key: readonly DataType[]): Uint8Array | undefined {
  const isHostOrder = key.length === 1 && key[0] === NFT_TYPE.mark;
  return isHostOrder ? userData(UDATA_SET_KEYBYTEORDER, u32Host(BYTEORDER_HOST_ENDIAN)) : undefined;
}

/** Encodes a comment as the user data of a table or rule. */
export function commentData(comment: string): Uint8Array {
  return userData(UDATA_COMMENT, new TextEncoder().encode(`${comment}\0`));
}

function userData(type: number, value: Uint8Array): Uint8Array {
  return Uint8Array.of(type, value.length, ...value);
}
