/** The actions of rules, under nft's names. */

import { wireFamily } from '../iface/netlink/netlink-message.ts';
import type { IfIndex } from '../iface/types.ts';
import { type Family, familyOf, type Ip } from '../lib/ip.ts';
import * as k from './constants.ts';
import { encode, IP, MARK, NIC_INDEX, NIC_INDEX_XOR, PORT, U16 } from './data-types.ts';
import {
  bitwise,
  expression,
  immediate,
  limitBody,
  loadMeta,
  optional,
  registerAt,
  type Statement,
  VALUE_REGISTER,
  verdictData,
} from './expressions.ts';
import { constant, type Operand } from './operand.ts';

function verdict(code: number, chain?: string): Statement {
  return [immediate(k.NFT_REG_VERDICT, verdictData(code, chain))];
}

export const accept = verdict(k.NF_ACCEPT);
export const drop = verdict(k.NF_DROP);
export const returnFromChain = verdict(k.NFT_RETURN);
export const goto = (chain: string) => verdict(k.NFT_GOTO, chain);
export const jump = (chain: string) => verdict(k.NFT_JUMP, chain);

export const counter: Statement = [expression('counter')];
export const notrack: Statement = [expression('notrack')];
export const rejectWithTcpReset: Statement = [
  expression('reject', [k.NFTA_REJECT_TYPE, k.NFT_REJECT_TCP_RST]),
];
/** `masquerade fully-random` */
export const masquerade: Statement = [
  expression('masq', [k.NFTA_MASQ_FLAGS, k.NF_NAT_RANGE_PROTO_RANDOM_FULLY]),
];

/** `limit rate over`, with a burst of one second's packets. */
export function rateOver(packetsPerS: number): Statement {
  return [[k.NFTA_LIST_ELEM, limitBody(packetsPerS, k.NFT_LIMIT_F_INV)]];
}

/** The kind of the TCP option, and where it has its value (RFC 9293 3.2). */
const MSS_OPTION = { kind: 2, valueAt: 2 } as const;

/** `tcp option maxseg size set`. The kernel never raises the value. */
export function clampMss(bytes: number): Statement {
  return [
    ...constant(U16, bytes).load(VALUE_REGISTER),
    expression(
      'exthdr',
      [k.NFTA_EXTHDR_SREG, VALUE_REGISTER],
      [k.NFTA_EXTHDR_TYPE, Uint8Array.of(MSS_OPTION.kind)],
      [k.NFTA_EXTHDR_OFFSET, MSS_OPTION.valueAt],
      [k.NFTA_EXTHDR_LEN, U16.bytes],
      [k.NFTA_EXTHDR_OP, k.NFT_EXTHDR_OP_TCPOPT],
    ),
  ];
}

function loadAddress(address: Ip | Operand<Ip>, register: number): Statement {
  return (typeof address === 'string' ? constant(IP[familyOf(address)], address) : address).load(register);
}

/** Sends a copy of the packet to a next hop. Without a `device`, the host's routes choose the NIC. */
export function dup(to: Ip | Operand<Ip>, device?: 'iif' | 'oif'): Statement {
  return [
    ...loadAddress(to, VALUE_REGISTER),
    ...(device ? [loadMeta(device === 'iif' ? k.NFT_META_IIF : k.NFT_META_OIF, k.NFT_REG_1)] : []),
    expression(
      'dup',
      [k.NFTA_DUP_SREG_ADDR, VALUE_REGISTER],
      ...optional(k.NFTA_DUP_SREG_DEV, device && k.NFT_REG_1),
    ),
  ];
}

/** Forwards the frame to a next hop. This host does not process it further. */
export function fwd(to: Ip, device: IfIndex): Statement {
  return [
    // nft would print a constant index as the NIC's name, so compute it as `iif & 0 ^ (index ^ N) ^ N`.
    loadMeta(k.NFT_META_IIF, k.NFT_REG_1),
    bitwise(k.NFT_REG_1, encode(MARK, 0), encode(NIC_INDEX, device)),
    bitwise(k.NFT_REG_1, encode(MARK, ~0), encode(MARK, NIC_INDEX_XOR)),
    ...loadAddress(to, k.NFT_REG_2),
    expression(
      'fwd',
      [k.NFTA_FWD_SREG_DEV, k.NFT_REG_1],
      [k.NFTA_FWD_SREG_ADDR, k.NFT_REG_2],
      [k.NFTA_FWD_NFPROTO, wireFamily(familyOf(to))],
    ),
  ];
}

/** SNAT to an address, and optionally to a port in a range. */
export function snat(
  family: Family,
  to: Ip | Operand<Ip>,
  ports?: { readonly first: number; readonly last: number },
): Statement {
  if (ports === undefined)
    return [...loadAddress(to, VALUE_REGISTER), nat(k.NFT_NAT_SNAT, family, VALUE_REGISTER)];
  return [
    ...loadAddress(to, k.NFT_REG_2),
    ...constant(PORT, ports.first).load(k.NFT_REG_3),
    ...constant(PORT, ports.last).load(k.NFT_REG_4),
    nat(k.NFT_NAT_SNAT, family, k.NFT_REG_2, k.NFT_REG_3, k.NFT_REG_4),
  ];
}

/** DNAT to an address, or to an address and a port. */
export function dnat(family: Family, to: Operand<Ip> | Operand<readonly [Ip, number]>): Statement {
  const { bytes } = IP[family];
  const port = to.type.bytes > bytes ? registerAt(VALUE_REGISTER, bytes) : undefined;
  return [...to.load(VALUE_REGISTER), nat(k.NFT_NAT_DNAT, family, VALUE_REGISTER, port)];
}

/** The last three arguments are registers. */
function nat(type: number, family: Family, address: number, firstPort?: number, lastPort?: number) {
  return expression(
    'nat',
    [k.NFTA_NAT_TYPE, type],
    [k.NFTA_NAT_FAMILY, wireFamily(family)],
    [k.NFTA_NAT_REG_ADDR_MIN, address],
    ...optional(k.NFTA_NAT_REG_PROTO_MIN, firstPort),
    ...optional(k.NFTA_NAT_REG_PROTO_MAX, lastPort),
  );
}
