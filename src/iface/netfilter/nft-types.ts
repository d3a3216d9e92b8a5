import { NFT_META_IIF, NFT_META_L4PROTO, NFT_META_MARK, NFT_NG_RANDOM } from './netfilter-constants.ts';
import { u32Host } from './nft-expressions.ts';

/**
 * What nft needs to print a set so that it can parse it again. The kernel only stores this data. nft refuses a rule that looks up a value of
 * another type than the set declares, and plain integers have no type name: a set with one is declared by `typeof` and example expressions.
 *
 * The numbers are those of nft's include/datatype.h, expression.h and proto.h, and of libnftnl/udata.h.
 */

/** Type, length and value: a number is a u32 in host order, and a list is nested. */
type UserData = readonly (readonly [type: number, value: number | Uint8Array | UserData])[];
type Example = { readonly kind: number; readonly data: UserData };

export type DataType = { readonly id: number; readonly example: Example };

const EXPR = { verdict: 1, payload: 7, meta: 9, concat: 13, numgen: 23 } as const;
const PROTO_DESC = { unknown: 0, th: 11, ip: 12, ip6: 13, ether: 17 } as const;
const UDATA_SET = { keyByteOrder: 0, keyTypeof: 3, dataTypeof: 4 } as const;
const PROTO_BASE_TRANSPORT_HDR = 3;
const BYTEORDER_HOST_ENDIAN = 1;
const TYPE_INTEGER = 4;
/** Each type takes so many bits in the type of a concatenation. */
const TYPE_BITS = 6;

/** The attributes of an expression are numbered from 0. */
function example(kind: number, ...attributes: readonly number[]): Example {
  return { kind, data: attributes.map((value, type) => [type, value]) };
}

/** The types of keys and values. Both can have several parts. */
export const TYPE = {
  /** `ip daddr` */
  ipv4: { id: 7, example: example(EXPR.payload, PROTO_DESC.ip, 12) },
  /** `ip6 daddr` */
  ipv6: { id: 8, example: example(EXPR.payload, PROTO_DESC.ip6, 9) },
  /** `ether saddr` */
  mac: { id: 9, example: example(EXPR.payload, PROTO_DESC.ether, 2) },
  protocol: { id: 12, example: example(EXPR.meta, NFT_META_L4PROTO) },
  /** `th dport` */
  port: { id: 13, example: example(EXPR.payload, PROTO_DESC.th, 2) },
  mark: { id: 19, example: example(EXPR.meta, NFT_META_MARK) },
  /** Write it with `nicBytes()` and load it with `nicKey()`. */
  nic: { id: 20, example: example(EXPR.meta, NFT_META_IIF) },
  /** A hash or a random number, 32 bits in host order: `numgen random mod 1`. */
  number: { id: TYPE_INTEGER, example: example(EXPR.numgen, NFT_NG_RANDOM, 1, 0) },
  /** One byte of a packet for which nft has no name: `@th,0,8`. */
  byte: {
    id: TYPE_INTEGER,
    example: example(EXPR.payload, PROTO_DESC.unknown, 0, PROTO_BASE_TRANSPORT_HDR, 0, 8),
  },
} as const satisfies Record<string, DataType>;

/** The value of NFTA_SET_KEY_TYPE and NFTA_SET_DATA_TYPE. */
export function typeId(parts: readonly DataType[]): number {
  return parts.reduce((type, { id }) => (type << TYPE_BITS) | id, 0);
}

/** The value of NFTA_SET_USERDATA; undefined when a set needs none. `value`: undefined for a set that is not a map. */
export function setUserData(
  key: readonly DataType[],
  value: readonly DataType[] | 'verdict' | undefined,
): Uint8Array | undefined {
  const isHostOrder = key.length === 1 && (key[0] === TYPE.number || key[0] === TYPE.mark);
  const data: UserData[number][] = isHostOrder ? [[UDATA_SET.keyByteOrder, BYTEORDER_HOST_ENDIAN]] : [];
  if (key.some(({ id }) => id === TYPE_INTEGER)) {
    data.push([UDATA_SET.keyTypeof, nested(exampleOf(key))]);
    if (value !== undefined)
      data.push([
        UDATA_SET.dataTypeof,
        nested(value === 'verdict' ? example(EXPR.verdict) : exampleOf(value)),
      ]);
  }
  return data.length === 0 ? undefined : encode(data);
}

/** The user data of a table or a rule with this comment. */
export function commentData(comment: string): Uint8Array {
  return encode([[0, new TextEncoder().encode(`${comment}\0`)]]);
}

function exampleOf(parts: readonly DataType[]): Example {
  const [only] = parts;
  if (only !== undefined && parts.length === 1) return only.example;
  return { kind: EXPR.concat, data: parts.map((part, index) => [index, nested(part.example)]) };
}

function nested({ kind, data }: Example): UserData {
  return [
    [0, kind],
    [1, data],
  ];
}

function encode(data: UserData): Uint8Array {
  return Uint8Array.from(
    data.flatMap(([type, value]) => {
      const bytes =
        typeof value === 'number' ? u32Host(value) : value instanceof Uint8Array ? value : encode(value);
      return [type, bytes.length, ...bytes];
    }),
  );
}
