/**
 * Builders for the nf_tables expressions that lbd uses. An expression reads and writes nftables registers, and a failed match ends
 * the rule. `nft --debug=netlink list ruleset` shows a host's rules in the same form.
 */

import { ByteWriter } from '../lib/bytes.ts';
import {
  NF_NAT_RANGE_PROTO_RANDOM_FULLY,
  NFT_CMP_EQ,
  NFT_CMP_NEQ,
  NFT_DYNSET_OP_ADD,
  NFT_DYNSET_OP_DELETE,
  NFT_DYNSET_OP_UPDATE,
  NFT_FIB_RESULT_ADDRTYPE,
  NFT_FIB_RESULT_OIFNAME,
  NFT_HASH_JENKINS,
  NFT_LIMIT_F_INV,
  NFT_NAT_DNAT,
  NFT_NAT_SNAT,
  NFT_NG_RANDOM,
  NFT_PAYLOAD_CSUM_INET,
  NFT_PAYLOAD_CSUM_NONE,
  NFT_PAYLOAD_L4CSUM_PSEUDOHDR,
  NFT_PAYLOAD_NETWORK_HEADER,
  NFT_REG_VERDICT,
  NFT_REJECT_TCP_RST,
  NFTA_BITWISE_DREG,
  NFTA_BITWISE_LEN,
  NFTA_BITWISE_MASK,
  NFTA_BITWISE_SREG,
  NFTA_BITWISE_XOR,
  NFTA_CMP_DATA,
  NFTA_CMP_OP,
  NFTA_CMP_SREG,
  NFTA_CT_DIRECTION,
  NFTA_CT_DREG,
  NFTA_CT_KEY,
  NFTA_CT_SREG,
  NFTA_DATA_VALUE,
  NFTA_DATA_VERDICT,
  NFTA_DUP_SREG_ADDR,
  NFTA_DUP_SREG_DEV,
  NFTA_DYNSET_EXPR,
  NFTA_DYNSET_OP,
  NFTA_DYNSET_SET_NAME,
  NFTA_DYNSET_SREG_KEY,
  NFTA_EXPR_DATA,
  NFTA_EXPR_NAME,
  NFTA_FIB_DREG,
  NFTA_FIB_F_DADDR,
  NFTA_FIB_F_IIF,
  NFTA_FIB_F_SADDR,
  NFTA_FIB_FLAGS,
  NFTA_FIB_RESULT,
  NFTA_FWD_NFPROTO,
  NFTA_FWD_SREG_ADDR,
  NFTA_FWD_SREG_DEV,
  NFTA_HASH_DREG,
  NFTA_HASH_LEN,
  NFTA_HASH_MODULUS,
  NFTA_HASH_SEED,
  NFTA_HASH_SREG,
  NFTA_HASH_TYPE,
  NFTA_IMMEDIATE_DATA,
  NFTA_IMMEDIATE_DREG,
  NFTA_LIMIT_BURST,
  NFTA_LIMIT_FLAGS,
  NFTA_LIMIT_RATE,
  NFTA_LIMIT_UNIT,
  NFTA_LIST_ELEM,
  NFTA_LOOKUP_DREG,
  NFTA_LOOKUP_SET,
  NFTA_LOOKUP_SREG,
  NFTA_MASQ_FLAGS,
  NFTA_META_DREG,
  NFTA_META_KEY,
  NFTA_META_SREG,
  NFTA_NAT_FAMILY,
  NFTA_NAT_REG_ADDR_MIN,
  NFTA_NAT_REG_PROTO_MAX,
  NFTA_NAT_REG_PROTO_MIN,
  NFTA_NAT_TYPE,
  NFTA_NG_DREG,
  NFTA_NG_MODULUS,
  NFTA_NG_TYPE,
  NFTA_PAYLOAD_BASE,
  NFTA_PAYLOAD_CSUM_FLAGS,
  NFTA_PAYLOAD_CSUM_OFFSET,
  NFTA_PAYLOAD_CSUM_TYPE,
  NFTA_PAYLOAD_DREG,
  NFTA_PAYLOAD_LEN,
  NFTA_PAYLOAD_OFFSET,
  NFTA_PAYLOAD_SREG,
  NFTA_REJECT_TYPE,
  NFTA_VERDICT_CHAIN,
  NFTA_VERDICT_CODE,
} from './constants.ts';
import type { Attribute } from './message.ts';

/** The position of a field in a packet, for `payload()`. */
export type Field = { readonly header: number; readonly offset: number; readonly length: number };

export function meta(key: number, register: number): Attribute {
  return expression('meta', [NFTA_META_DREG, register], [NFTA_META_KEY, key]);
}

export function setMeta(key: number, register: number): Attribute {
  return expression('meta', [NFTA_META_SREG, register], [NFTA_META_KEY, key]);
}

export function conntrack(key: number, register: number): Attribute {
  return expression('ct', [NFTA_CT_DREG, register], [NFTA_CT_KEY, key]);
}

export function setConntrack(key: number, register: number): Attribute {
  return expression('ct', [NFTA_CT_SREG, register], [NFTA_CT_KEY, key]);
}

/** Loads a conntrack value of the connection's original direction, as it was in the client's first packet. */
export function originalConntrack(key: number, register: number): Attribute {
  const original = Uint8Array.of(0);
  return expression('ct', [NFTA_CT_DREG, register], [NFTA_CT_KEY, key], [NFTA_CT_DIRECTION, original]);
}

/** Loads the name of the NIC that the packet would be forwarded through; empty if the packet is for this host. */
export function outgoingNic(register: number): Attribute {
  return routeNicFor(NFTA_FIB_F_DADDR, register);
}

/** Loads the name of the NIC on the route back to the packet's source. */
export function nicOfSource(register: number): Attribute {
  return routeNicFor(NFTA_FIB_F_SADDR, register);
}

/** Loads the route type (RTN_*) of the packet's destination. */
export function destinationType(register: number): Attribute {
  return routeTypeFor(NFTA_FIB_F_DADDR, register);
}

/** Like `destinationType()`, but only an address of the input NIC is RTN_LOCAL. */
export function destinationTypeOnNic(register: number): Attribute {
  return routeTypeFor(NFTA_FIB_F_DADDR | NFTA_FIB_F_IIF, register);
}

function routeTypeFor(fibFlags: number, register: number): Attribute {
  return expression(
    'fib',
    [NFTA_FIB_DREG, register],
    [NFTA_FIB_RESULT, NFT_FIB_RESULT_ADDRTYPE],
    [NFTA_FIB_FLAGS, fibFlags],
  );
}

function routeNicFor(fibFlag: number, register: number): Attribute {
  return expression(
    'fib',
    [NFTA_FIB_DREG, register],
    [NFTA_FIB_RESULT, NFT_FIB_RESULT_OIFNAME],
    [NFTA_FIB_FLAGS, fibFlag],
  );
}

export function payload({ header, offset, length }: Field, register: number): Attribute {
  return expression(
    'payload',
    [NFTA_PAYLOAD_DREG, register],
    [NFTA_PAYLOAD_BASE, header],
    [NFTA_PAYLOAD_OFFSET, offset],
    [NFTA_PAYLOAD_LEN, length],
  );
}

/** Writes an IP header field, and updates the header checksum at offset `checksumAt`. `isAddress` also updates the TCP or UDP checksum. */
export function setPayload(
  { offset, length }: Field,
  register: number,
  checksumAt: number | undefined,
  isAddress = false,
): Attribute {
  return expression(
    'payload',
    [NFTA_PAYLOAD_SREG, register],
    [NFTA_PAYLOAD_BASE, NFT_PAYLOAD_NETWORK_HEADER],
    [NFTA_PAYLOAD_OFFSET, offset],
    [NFTA_PAYLOAD_LEN, length],
    [NFTA_PAYLOAD_CSUM_TYPE, checksumAt === undefined ? NFT_PAYLOAD_CSUM_NONE : NFT_PAYLOAD_CSUM_INET],
    [NFTA_PAYLOAD_CSUM_OFFSET, checksumAt ?? 0],
    [NFTA_PAYLOAD_CSUM_FLAGS, isAddress ? NFT_PAYLOAD_L4CSUM_PSEUDOHDR : 0],
  );
}

/** The expression that computes `register = (register & mask) ^ xor`. */
export function bitwise(register: number, mask: Uint8Array, xor: Uint8Array): Attribute {
  return expression(
    'bitwise',
    [NFTA_BITWISE_SREG, register],
    [NFTA_BITWISE_DREG, register],
    [NFTA_BITWISE_LEN, mask.length],
    [NFTA_BITWISE_MASK, [[NFTA_DATA_VALUE, mask]]],
    [NFTA_BITWISE_XOR, [[NFTA_DATA_VALUE, xor]]],
  );
}

export function compare(register: number, operator: number, value: Uint8Array): Attribute {
  return expression(
    'cmp',
    [NFTA_CMP_SREG, register],
    [NFTA_CMP_OP, operator],
    [NFTA_CMP_DATA, [[NFTA_DATA_VALUE, value]]],
  );
}

/** Matches if `register` has any bit of `mask` set. `isSet = false` inverts the match. */
export function hasBits(register: number, mask: Uint8Array, isSet: boolean): readonly Attribute[] {
  const zero = new Uint8Array(mask.length);
  return [bitwise(register, mask, zero), compare(register, isSet ? NFT_CMP_NEQ : NFT_CMP_EQ, zero)];
}

/** Looks up the key in register `from` in a map, and stores the value in `to`. Without `to`, it only matches if the key exists. */
export function lookup(map: string, from: number, to: number | undefined): Attribute {
  const value: readonly Attribute[] = to === undefined ? [] : [[NFTA_LOOKUP_DREG, to]];
  return expression('lookup', [NFTA_LOOKUP_SET, map], [NFTA_LOOKUP_SREG, from], ...value);
}

export function immediate(register: number, value: Uint8Array): Attribute {
  return expression(
    'immediate',
    [NFTA_IMMEDIATE_DREG, register],
    [NFTA_IMMEDIATE_DATA, [[NFTA_DATA_VALUE, value]]],
  );
}

/** Ends the rule with NF_DROP, or with NFT_GOTO or NFT_JUMP and a chain. */
export function verdict(code: number, chain?: string): Attribute {
  const target: readonly Attribute[] = chain === undefined ? [] : [[NFTA_VERDICT_CHAIN, chain]];
  return expression(
    'immediate',
    [NFTA_IMMEDIATE_DREG, NFT_REG_VERDICT],
    [NFTA_IMMEDIATE_DATA, [[NFTA_DATA_VERDICT, [[NFTA_VERDICT_CODE, code], ...target]]]],
  );
}

/** Sends a copy of the packet to the next hop in register `address`. The optional register `nic` holds the outgoing interface. */
export function duplicate(ipRegister: number, nic?: number): Attribute {
  const device: readonly Attribute[] = nic === undefined ? [] : [[NFTA_DUP_SREG_DEV, nic]];
  return expression('dup', [NFTA_DUP_SREG_ADDR, ipRegister], ...device);
}

/** Forwards the frame to the next hop in register `address`, through the NIC in register `nic`. This host does not process it further. */
export function forward(ipRegister: number, nic: number, family: number): Attribute {
  return expression(
    'fwd',
    [NFTA_FWD_SREG_DEV, nic],
    [NFTA_FWD_SREG_ADDR, ipRegister],
    [NFTA_FWD_NFPROTO, family],
  );
}

/** SNAT to the IP in register `address`, optionally with a port in the range held by registers `first` and `last`. */
export function sourceNat(
  address: number,
  family: number,
  ports?: { readonly first: number; readonly last: number },
): Attribute {
  return nat(NFT_NAT_SNAT, address, family, ports?.first, ports?.last);
}

/** DNAT to the IP in register `address`, and optionally to the port in register `port`. */
export function destinationNat(address: number, family: number, port?: number): Attribute {
  return nat(NFT_NAT_DNAT, address, family, port);
}

/** The expression for SNAT or DNAT. Registers `first` and `last` hold the port range; without `last`, it is a single port. */
function nat(type: number, address: number, family: number, first?: number, last?: number): Attribute {
  return expression(
    'nat',
    [NFTA_NAT_TYPE, type],
    [NFTA_NAT_FAMILY, family],
    [NFTA_NAT_REG_ADDR_MIN, address],
    ...(first === undefined ? [] : [[NFTA_NAT_REG_PROTO_MIN, first] as const]),
    ...(last === undefined ? [] : [[NFTA_NAT_REG_PROTO_MAX, last] as const]),
  );
}

/** Hashes `length` bytes from register `from`, and stores the result modulo `modulus` in register `to`. */
export function hash(from: number, length: number, to: number, modulus: number, seed: number): Attribute {
  return expression(
    'hash',
    [NFTA_HASH_SREG, from],
    [NFTA_HASH_DREG, to],
    [NFTA_HASH_LEN, length],
    [NFTA_HASH_MODULUS, modulus],
    [NFTA_HASH_SEED, seed],
    [NFTA_HASH_TYPE, NFT_HASH_JENKINS],
  );
}

export function randomBelow(modulus: number, register: number): Attribute {
  return expression(
    'numgen',
    [NFTA_NG_DREG, register],
    [NFTA_NG_MODULUS, modulus],
    [NFTA_NG_TYPE, NFT_NG_RANDOM],
  );
}

/** SNAT to the outgoing NIC's address, with a random port. */
export function masquerade(): Attribute {
  return expression('masq', [NFTA_MASQ_FLAGS, NF_NAT_RANGE_PROTO_RANDOM_FULLY]);
}

/** Continues in the chain that the map returns for the key in register `from`. */
export function jumpByMap(map: string, from: number): Attribute {
  return lookup(map, from, NFT_REG_VERDICT);
}

/** Drops the packet, and replies with a TCP reset. */
export function resetConnection(): Attribute {
  return expression('reject', [NFTA_REJECT_TYPE, NFT_REJECT_TCP_RST]);
}

export function counter(): Attribute {
  return expression('counter');
}

/** Counts the packet in the set element for the key in register `key`, and adds the element if it is missing. */
export function countInSet(set: string, key: number): Attribute {
  return expression(
    'dynset',
    [NFTA_DYNSET_SET_NAME, set],
    [NFTA_DYNSET_OP, NFT_DYNSET_OP_ADD],
    [NFTA_DYNSET_SREG_KEY, key],
    [NFTA_DYNSET_EXPR, expressionBody('counter')],
  );
}

/** Adds the key in register `key` to a set, or resets the timeout of its element. */
export function renewInSet(set: string, key: number): Attribute {
  return expression(
    'dynset',
    [NFTA_DYNSET_SET_NAME, set],
    [NFTA_DYNSET_OP, NFT_DYNSET_OP_UPDATE],
    [NFTA_DYNSET_SREG_KEY, key],
  );
}

export function deleteFromSet(set: string, key: number): Attribute {
  return expression(
    'dynset',
    [NFTA_DYNSET_SET_NAME, set],
    [NFTA_DYNSET_OP, NFT_DYNSET_OP_DELETE],
    [NFTA_DYNSET_SREG_KEY, key],
  );
}

/** Matches the packets above a rate. A burst of one second's packets is within the rate. */
export function exceedsRate(packetsPerS: number): Attribute {
  return [NFTA_LIST_ELEM, limitBody(packetsPerS, NFT_LIMIT_F_INV)];
}

/** A rate limit for each element of a set (NFTA_SET_EXPR). Above the rate, a lookup does not find the element. */
export function ratePerElement(packetsPerS: number): readonly Attribute[] {
  return limitBody(packetsPerS, 0);
}

function limitBody(packetsPerS: number, flags: number): readonly Attribute[] {
  return expressionBody(
    'limit',
    [NFTA_LIMIT_RATE, u64(packetsPerS)],
    [NFTA_LIMIT_UNIT, u64(1)],
    [NFTA_LIMIT_BURST, packetsPerS],
    [NFTA_LIMIT_FLAGS, flags],
  );
}

export function noTracking(): Attribute {
  return expression('notrack');
}

function expression(name: string, ...data: readonly Attribute[]): Attribute {
  return [NFTA_LIST_ELEM, expressionBody(name, ...data)];
}

/** Encodes a number in host byte order, as nftables registers hold it. */
export function u32Host(value: number): Uint8Array {
  return new Uint8Array(Uint32Array.of(value).buffer);
}

/** Encodes a 64-bit attribute, in network byte order. */
export function u64(value: number): Uint8Array {
  return new ByteWriter(8)
    .u32(Math.floor(value / 2 ** 32))
    .u32(value >>> 0)
    .finish();
}

/** Encodes an nftables expression without its list element wrapper. Set elements need this form. */
export function expressionBody(name: string, ...data: readonly Attribute[]): readonly Attribute[] {
  return [
    [NFTA_EXPR_NAME, name],
    [NFTA_EXPR_DATA, data],
  ];
}
