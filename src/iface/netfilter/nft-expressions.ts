import {
  NF_NAT_RANGE_PROTO_RANDOM_FULLY,
  NFT_CMP_EQ,
  NFT_CMP_NEQ,
  NFT_DYNSET_OP_ADD,
  NFT_DYNSET_OP_UPDATE,
  NFT_FIB_RESULT_ADDRTYPE,
  NFT_FIB_RESULT_OIFNAME,
  NFT_HASH_JENKINS,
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
} from './netfilter-constants.ts';
import type { Attribute } from './netfilter-message.ts';

/**
 * The expressions of nf_tables rules that lbd uses. An expression reads registers and writes others, and one that does not match
 * ends its rule. `nft --debug=netlink list ruleset` shows the rules of a host in the same form.
 */

/** Where `payload()` reads. */
export type Field = {
  readonly header: number;
  readonly offset: number;
  readonly length: number;
};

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

/** Reads a value that each direction has: that of the packets that the client sends, as it sent the first one. */
export function originalConntrack(key: number, register: number): Attribute {
  const original = Uint8Array.of(0);
  return expression('ct', [NFTA_CT_DREG, register], [NFTA_CT_KEY, key], [NFTA_CT_DIRECTION, original]);
}

/** The name of the NIC by which the host would send the packet on; empty for a packet to the host itself. */
export function outgoingNic(register: number): Attribute {
  return nicTo(NFTA_FIB_F_DADDR, register);
}

/** The name of the NIC by which the host would send to the packet's source. */
export function nicOfSource(register: number): Attribute {
  return nicTo(NFTA_FIB_F_SADDR, register);
}

/** The RTN_* type of the packet's destination. */
export function destinationType(register: number): Attribute {
  return expression(
    'fib',
    [NFTA_FIB_DREG, register],
    [NFTA_FIB_RESULT, NFT_FIB_RESULT_ADDRTYPE],
    [NFTA_FIB_FLAGS, NFTA_FIB_F_DADDR],
  );
}

function nicTo(address: number, register: number): Attribute {
  return expression(
    'fib',
    [NFTA_FIB_DREG, register],
    [NFTA_FIB_RESULT, NFT_FIB_RESULT_OIFNAME],
    [NFTA_FIB_FLAGS, address],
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

/**
 * Writes into the network header. `checksumAt`: where its checksum is, if it has one. `isAddress`: the checksum of TCP or UDP covers the
 * field, too.
 */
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

/** register = (register & mask) ^ xor */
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

/** Whether one of the bits of `mask` is set, or none of them. */
export function hasBits(register: number, mask: Uint8Array, isSet: boolean): readonly Attribute[] {
  const zero = new Uint8Array(mask.length);
  return [bitwise(register, mask, zero), compare(register, isSet ? NFT_CMP_NEQ : NFT_CMP_EQ, zero)];
}

/** Looks the key in register `from` up in a map. Without `to`, only whether it is there counts. */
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

/** Ends the rule with NF_DROP, or with NFT_GOTO and a chain. */
export function verdict(code: number, chain?: string): Attribute {
  const target: readonly Attribute[] = chain === undefined ? [] : [[NFTA_VERDICT_CHAIN, chain]];
  return expression(
    'immediate',
    [NFTA_IMMEDIATE_DREG, NFT_REG_VERDICT],
    [NFTA_IMMEDIATE_DATA, [[NFTA_DATA_VERDICT, [[NFTA_VERDICT_CODE, code], ...target]]]],
  );
}

/** Sends a copy of the packet to the station with the address in one register, over the NIC in the other, or else by its route. */
export function duplicate(address: number, nic?: number): Attribute {
  const device: readonly Attribute[] = nic === undefined ? [] : [[NFTA_DUP_SREG_DEV, nic]];
  return expression('dup', [NFTA_DUP_SREG_ADDR, address], ...device);
}

/** Sends the frame on to the station with the address in one register, over the NIC in the other, and ends its way here. */
export function forward(address: number, nic: number, family: number): Attribute {
  return expression(
    'fwd',
    [NFTA_FWD_SREG_DEV, nic],
    [NFTA_FWD_SREG_ADDR, address],
    [NFTA_FWD_NFPROTO, family],
  );
}

/** Gives the connection the source address in this register, and one of the ports from that in the register `first` to that in `last`. */
export function sourceNat(
  address: number,
  family: number,
  ports?: { readonly first: number; readonly last: number },
): Attribute {
  return nat(NFT_NAT_SNAT, address, family, ports?.first, ports?.last);
}

/** Sends the connection to the address in this register, and to the port in the other one if there is one. */
export function destinationNat(address: number, family: number, port?: number): Attribute {
  return nat(NFT_NAT_DNAT, address, family, port);
}

/** The registers `first` and `last` have the ports; without `last` there is one port. */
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

/** Puts a number below `modulus` into the register `to`, made of `length` bytes from the register `from`. */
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

/** Puts a random number below `modulus` into the register. */
export function randomBelow(modulus: number, register: number): Attribute {
  return expression(
    'numgen',
    [NFTA_NG_DREG, register],
    [NFTA_NG_MODULUS, modulus],
    [NFTA_NG_TYPE, NFT_NG_RANDOM],
  );
}

/** Gives the connection the source address of the outgoing NIC, and a random port. */
export function masquerade(): Attribute {
  return expression('masq', [NFTA_MASQ_FLAGS, NF_NAT_RANGE_PROTO_RANDOM_FULLY]);
}

/** Goes on in the chain that the map has for the key in this register. */
export function jumpBy(map: string, from: number): Attribute {
  return lookup(map, from, NFT_REG_VERDICT);
}

/** Answers with a reset, and drops the packet. */
export function resetConnection(): Attribute {
  return expression('reject', [NFTA_REJECT_TYPE, NFT_REJECT_TCP_RST]);
}

export function counter(): Attribute {
  return expression('counter');
}

/** Counts the packet at the element of the set that has the key in this register, and adds that element if it is missing. */
export function countIn(set: string, key: number): Attribute {
  return expression(
    'dynset',
    [NFTA_DYNSET_SET_NAME, set],
    [NFTA_DYNSET_OP, NFT_DYNSET_OP_ADD],
    [NFTA_DYNSET_SREG_KEY, key],
    [NFTA_DYNSET_EXPR, expressionBody('counter')],
  );
}

/** Adds the key in this register to a set with a timeout, or renews it. */
export function renewIn(set: string, key: number): Attribute {
  return expression(
    'dynset',
    [NFTA_DYNSET_SET_NAME, set],
    [NFTA_DYNSET_OP, NFT_DYNSET_OP_UPDATE],
    [NFTA_DYNSET_SREG_KEY, key],
  );
}

/** Exempts the packet from conntrack. */
export function noTracking(): Attribute {
  return expression('notrack');
}

function expression(name: string, ...data: readonly Attribute[]): Attribute {
  return [NFTA_LIST_ELEM, expressionBody(name, ...data)];
}

/** Registers have numbers in host order. */
export function u32Host(value: number): Uint8Array {
  return new Uint8Array(Uint32Array.of(value).buffer);
}

/** An expression that each element of a map has. */
export function expressionBody(name: string, ...data: readonly Attribute[]): readonly Attribute[] {
  return [
    [NFTA_EXPR_NAME, name],
    [NFTA_EXPR_DATA, data],
  ];
}
