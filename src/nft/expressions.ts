/**
 * The kernel's nf_tables expressions, as `nft --debug=netlink list ruleset` shows them. An expression reads and writes registers, and
 * a failed match ends the rule. The rule language uses the four registers of 16 bytes like this:
 *
 *   1 and 2   the operand of a match, or the key of a lookup. A key of more than 32 bytes runs on into 3
 *   3         the value that a lookup has found, or the address for a statement
 *   4         scratch space of the operations that must leave the others alone
 */

import { ByteWriter } from '../lib/bytes.ts';
import * as k from './constants.ts';
import type { Attribute } from './message.ts';

/** A match or an action in a rule. It consists of the kernel's expressions. */
export type Statement = readonly Attribute[];

export const KEY_REGISTER = k.NFT_REG_1;
export const VALUE_REGISTER = k.NFT_REG_3;
export const SCRATCH_REGISTER = k.NFT_REG_4;

/** The register that lies `offset` bytes after the start of one of the four large registers. */
export function registerAt(register: number, offset: number): number {
  return offset === 0 ? register : k.NFT_REG32_00 + 4 * (register - k.NFT_REG_1) + offset / 4;
}

export function expression(name: string, ...data: readonly Attribute[]): Attribute {
  return [k.NFTA_LIST_ELEM, expressionBody(name, ...data)];
}

/** An expression without its list element wrapper. Sets need this form. */
export function expressionBody(name: string, ...data: readonly Attribute[]): readonly Attribute[] {
  return [
    [k.NFTA_EXPR_NAME, name],
    [k.NFTA_EXPR_DATA, data],
  ];
}

export function loadMeta(key: number, register: number): Attribute {
  return expression('meta', [k.NFTA_META_DREG, register], [k.NFTA_META_KEY, key]);
}

export function storeMeta(key: number, register: number): Attribute {
  return expression('meta', [k.NFTA_META_SREG, register], [k.NFTA_META_KEY, key]);
}

export function loadPayload(header: number, offset: number, length: number, register: number): Attribute {
  return expression(
    'payload',
    [k.NFTA_PAYLOAD_DREG, register],
    [k.NFTA_PAYLOAD_BASE, header],
    [k.NFTA_PAYLOAD_OFFSET, offset],
    [k.NFTA_PAYLOAD_LEN, length],
  );
}

/** The checksums that cover a field of the network header: the header's own at an offset, and that of TCP or UDP. */
export type Checksums = { readonly headerAt?: number | undefined; readonly isInPseudoHeader?: true };

export function storePayload(offset: number, length: number, register: number, sums: Checksums): Attribute {
  return expression(
    'payload',
    [k.NFTA_PAYLOAD_SREG, register],
    [k.NFTA_PAYLOAD_BASE, k.NFT_PAYLOAD_NETWORK_HEADER],
    [k.NFTA_PAYLOAD_OFFSET, offset],
    [k.NFTA_PAYLOAD_LEN, length],
    [k.NFTA_PAYLOAD_CSUM_TYPE, sums.headerAt ? k.NFT_PAYLOAD_CSUM_INET : k.NFT_PAYLOAD_CSUM_NONE],
    [k.NFTA_PAYLOAD_CSUM_OFFSET, sums.headerAt ?? 0],
    [k.NFTA_PAYLOAD_CSUM_FLAGS, sums.isInPseudoHeader ? k.NFT_PAYLOAD_L4CSUM_PSEUDOHDR : 0],
  );
}

/** Computes `register = (register & mask) ^ xor`. */
export function bitwise(
  register: number,
  mask: Uint8Array,
  xor: Uint8Array = new Uint8Array(mask.length),
): Attribute {
  return expression(
    'bitwise',
    [k.NFTA_BITWISE_SREG, register],
    [k.NFTA_BITWISE_DREG, register],
    [k.NFTA_BITWISE_LEN, mask.length],
    [k.NFTA_BITWISE_MASK, [[k.NFTA_DATA_VALUE, mask]]],
    [k.NFTA_BITWISE_XOR, [[k.NFTA_DATA_VALUE, xor]]],
  );
}

export function compare(operator: number, value: Uint8Array): Attribute {
  return expression(
    'cmp',
    [k.NFTA_CMP_SREG, KEY_REGISTER],
    [k.NFTA_CMP_OP, operator],
    [k.NFTA_CMP_DATA, [[k.NFTA_DATA_VALUE, value]]],
  );
}

export function immediate(register: number, data: Attribute): Attribute {
  return expression('immediate', [k.NFTA_IMMEDIATE_DREG, register], [k.NFTA_IMMEDIATE_DATA, [data]]);
}

export function valueData(value: Uint8Array): Attribute {
  return [k.NFTA_DATA_VALUE, value];
}

export function verdictData(code: number, chain?: string): Attribute {
  return [k.NFTA_DATA_VERDICT, [[k.NFTA_VERDICT_CODE, code], ...optional(k.NFTA_VERDICT_CHAIN, chain)]];
}

/** A rate limit with a burst of one second's packets. With NFT_LIMIT_F_INV, it matches the packets above the rate. */
export function limitBody(packetsPerS: number, flags: number): readonly Attribute[] {
  return expressionBody(
    'limit',
    [k.NFTA_LIMIT_RATE, u64(packetsPerS)],
    [k.NFTA_LIMIT_UNIT, u64(1)],
    [k.NFTA_LIMIT_BURST, packetsPerS],
    [k.NFTA_LIMIT_FLAGS, flags],
  );
}

/** The attribute, or none if it has no value. */
export function optional(type: number, value: Attribute[1] | undefined | false): readonly Attribute[] {
  return value === undefined || value === false ? [] : [[type, value]];
}

/** Encodes a 64-bit attribute, in network byte order. */
export function u64(value: number): Uint8Array {
  return new ByteWriter(8)
    .u32(Math.floor(value / 2 ** 32))
    .u32(value >>> 0)
    .finish();
}
