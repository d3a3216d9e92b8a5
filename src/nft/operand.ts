/** Operands are what a rule matches, looks up or sets. `fields.ts` has those of packets and connections. This file combines them. */

import { type Ip, type IpRange, ipToBytes, type Prefix } from '../lib/ip.ts';
import * as k from './constants.ts';
import { concatenation, type DataType, encode, MARK } from './data-types.ts';
import {
  bitwise,
  compare,
  expression,
  immediate,
  KEY_REGISTER,
  loadMeta,
  registerAt,
  SCRATCH_REGISTER,
  type Statement,
  storeMeta,
  VALUE_REGISTER,
  valueData,
} from './expressions.ts';

type Access = (register: number) => Statement;

export class Operand<Value> {
  readonly type: DataType<Value>;
  /** The match that the operand implies, as `tcp dport` implies `meta l4proto tcp`. */
  readonly implied: Statement;
  readonly #load: Access;

  constructor(type: DataType<Value>, load: Access, implied: Statement = []) {
    this.type = type;
    this.implied = implied;
    this.#load = load;
  }

  /** For the rule language only. `implied` is left out where it would overwrite the earlier parts of a concatenation. */
  load(register: number, implied = this.implied): Statement {
    return [...implied, ...this.#load(register)];
  }

  is(value: Value): Statement {
    return this.#match(k.NFT_CMP_EQ, value);
  }

  isNot(value: Value): Statement {
    return this.#match(k.NFT_CMP_NEQ, value);
  }

  above(value: Value): Statement {
    return this.#match(k.NFT_CMP_GT, value);
  }

  atLeast(value: Value): Statement {
    return this.#match(k.NFT_CMP_GTE, value);
  }

  atMost(value: Value): Statement {
    return this.#match(k.NFT_CMP_LTE, value);
  }

  between(first: Value, last: Value): Statement {
    return [...this.atLeast(first), compare(k.NFT_CMP_LTE, encode(this.type, last))];
  }

  inRange(this: Operand<Ip>, { first, last }: IpRange): Statement {
    return first === last ? this.is(first) : this.between(first, last);
  }

  inPrefix(this: Operand<Ip>, { network, length }: Prefix): Statement {
    const mask = ipToBytes(network).map((_, at) => 0xff00 >> Math.min(8, Math.max(0, length - 8 * at)));
    return this.#then((register) => [bitwise(register, mask)]).is(network);
  }

  /** `operand & mask` */
  and(this: Operand<number>, mask: number): Operand<number> {
    return this.#then((register) => [bitwise(register, encode(this.type, mask))]);
  }

  hasAny(this: Operand<number>, bits: number): Statement {
    return this.and(bits).isNot(0);
  }

  hasNone(this: Operand<number>, bits: number): Statement {
    return this.and(bits).is(0);
  }

  /**
   * Makes 32 bits usable as a key. nft 1.0.2 cannot list or load a set whose key is a hash, a random number or raw bytes, so the value
   * passes through the packet mark, which is then restored (ADR 21).
   */
  asMark(): Operand<Value> {
    return new Operand(
      { ...this.type, id: MARK.id, bytes: MARK.bytes },
      (register) => [
        ...this.#load(register),
        loadMeta(k.NFT_META_MARK, SCRATCH_REGISTER),
        storeMeta(k.NFT_META_MARK, register),
        loadMeta(k.NFT_META_MARK, register),
        storeMeta(k.NFT_META_MARK, SCRATCH_REGISTER),
      ],
      this.implied,
    );
  }

  /** The same operand with a match in front, which nft needs to recognise it. */
  implying(match: Statement): Operand<Value> {
    return new Operand(this.type, this.#load, match);
  }

  #match(operator: number, value: Value): Statement {
    return [...this.load(KEY_REGISTER), compare(operator, encode(this.type, value))];
  }

  #then(next: Access): Operand<Value> {
    return new Operand(this.type, (register) => [...this.#load(register), ...next(register)], this.implied);
  }
}

export class SettableOperand<Value> extends Operand<Value> {
  readonly #store: Access;

  constructor(type: DataType<Value>, load: Access, store: Access) {
    super(type, load);
    this.#store = store;
  }

  set(value: Value | Operand<Value>): Statement {
    if (value instanceof Operand) return [...value.load(VALUE_REGISTER), ...this.#store(VALUE_REGISTER)];
    return [...constant(this.type, value).load(KEY_REGISTER), ...this.#store(KEY_REGISTER)];
  }

  /** Sets the bits of `mask` to those of `value`, and leaves the others alone. */
  setBits(this: SettableOperand<number>, mask: number, value: number): Statement {
    const change = bitwise(KEY_REGISTER, encode(this.type, ~mask), encode(this.type, value));
    return [...this.load(KEY_REGISTER), change, ...this.#store(KEY_REGISTER)];
  }
}

export function constant<Value>(type: DataType<Value>, value: Value): Operand<Value> {
  return new Operand(type, (register) => [immediate(register, valueData(encode(type, value)))]);
}

/** `a . b . c`, whose values are tuples. Put a NIC first: after `dup to` and `snat to`, nft parses its XOR only there. */
export function concat<const Values extends readonly unknown[]>(
  ...parts: { readonly [Index in keyof Values]: Operand<Values[Index]> }
): Operand<Readonly<Values>> {
  const type = concatenation(parts.map((part) => part.type));
  return new Operand(
    type as DataType<unknown> as DataType<Values>,
    (register) => parts.flatMap((part, at) => part.load(registerAt(register, type.offsets[at] ?? 0), [])),
    [...new Set(parts.map((part) => part.implied))].flat(),
  );
}

/** `jhash input mod modulus seed seed`, as a key. In a concatenation it must come first, because it overwrites the later parts. */
export function jhash<Value>(input: Operand<Value>, modulus: number, seed: number): Operand<number> {
  const hash = (register: number) =>
    expression(
      'hash',
      [k.NFTA_HASH_SREG, k.NFT_REG_2],
      [k.NFTA_HASH_DREG, register],
      [k.NFTA_HASH_LEN, input.type.bytes],
      [k.NFTA_HASH_MODULUS, modulus],
      [k.NFTA_HASH_SEED, seed],
      [k.NFTA_HASH_TYPE, k.NFT_HASH_JENKINS],
    );
  return new Operand(MARK, (register) => [...input.load(k.NFT_REG_2), hash(register)]).asMark();
}

/** `numgen random mod modulus` */
export function randomBelow(modulus: number): Operand<number> {
  return new Operand(MARK, (register) => [
    expression(
      'numgen',
      [k.NFTA_NG_DREG, register],
      [k.NFTA_NG_MODULUS, modulus],
      [k.NFTA_NG_TYPE, k.NFT_NG_RANDOM],
    ),
  ]).asMark();
}
