/** Sets and maps. Their key is an operand, from which follow the declared type, the lookup in rules and the encoding of elements. */

import * as k from './constants.ts';
import type { DataType } from './data-types.ts';
import {
  expression,
  expressionBody,
  KEY_REGISTER,
  optional,
  type Statement,
  VALUE_REGISTER,
} from './expressions.ts';
import type { Attribute } from './message.ts';
import { Operand } from './operand.ts';

export type SetOptions = {
  /** `dynamic`: rules add the elements. Otherwise, `timeout` means that each change of the table sends all elements with a new timeout. */
  readonly flags?: readonly ('dynamic' | 'timeout' | 'interval')[];
  /** The timeout of the elements that rules add. */
  readonly timeoutMs?: number;
  /** The most elements. For a dynamic set, the kernel's default is 65,535. */
  readonly size?: number;
  /** Each element counts the lookups that find it. */
  readonly counter?: true;
  /** Each element has this rate limit. Above it, a lookup does not find the element. */
  readonly limitPerS?: number;
  /** The set is flushed when this number changes. */
  readonly revision?: number;
};

export type Element<Key, Value> = {
  readonly key: Key;
  readonly value?: Value | undefined;
  readonly timeoutMs?: number | undefined;
  /** In an interval set, marks the first key after an interval. */
  readonly isEnd?: boolean;
};

/** Converts an item to any number of elements, as in `flatMap()`. It runs only when the elements are compared or sent. */
type ToElements<Item, Key, Value> = (
  item: Item,
  index: number,
) => Element<Key, Value> | readonly Element<Key, Value>[];

/** Items that are compared by their keys in a collection, without conversion. The same `id` and key must mean the same element. */
export type KeyedItems<Item, Key, Value> = {
  readonly id?: string;
  readonly items: ReadonlyMap<unknown, Item> | ReadonlySet<Item>;
  toElement(item: Item): Element<Key, Value>;
};

/** A set or map with its elements. `Value` is the name of a chain for a verdict map. */
export type FilledSet<Key = unknown, Value = unknown> = {
  readonly name: string;
  readonly keyType: DataType<Key>;
  readonly valueType: DataType<Value> | 'verdict' | undefined;
  readonly options: SetOptions;
  readonly keyed?: readonly KeyedItems<unknown, Key, Value>[];
  elements(): Iterable<Element<Key, Value>>;
};

/** Create one for each value of a table. Its statements load the set's own key, unless they get another of the same type. */
export class NftSet<Key, Value = never> implements FilledSet<Key, Value> {
  readonly name: string;
  readonly keyType: DataType<Key>;
  readonly valueType: DataType<Value> | 'verdict' | undefined = undefined;
  readonly options: SetOptions;
  keyed?: readonly KeyedItems<unknown, Key, Value>[];
  elements: () => Iterable<Element<Key, Value>> = () => [];
  readonly #key: Operand<Key>;

  constructor(name: string, key: Operand<Key>, options: SetOptions = {}) {
    this.name = name;
    this.keyType = key.type;
    this.options = options;
    this.#key = key;
  }

  /** `key @set` */
  has(key: Operand<Key> = this.#key): Statement {
    return this.lookupInto(undefined, key);
  }

  /** `update @set { key }`: adds the key, or resets its timeout. */
  update(key: Operand<Key> = this.#key): Statement {
    return this.#change(k.NFT_DYNSET_OP_UPDATE, key);
  }

  /** `add @set { key }`: adds the key, and leaves the timeout of an existing one alone. */
  add(key: Operand<Key> = this.#key): Statement {
    return this.#change(k.NFT_DYNSET_OP_ADD, key);
  }

  /** `add @set { key counter }` */
  count(key: Operand<Key> = this.#key): Statement {
    return this.#change(k.NFT_DYNSET_OP_ADD, key, [k.NFTA_DYNSET_EXPR, expressionBody('counter')]);
  }

  /** `delete @set { key }` */
  delete(key: Operand<Key> = this.#key): Statement {
    return this.#change(k.NFT_DYNSET_OP_DELETE, key);
  }

  /** Gives the set its elements, and returns it. `items` must not change afterwards. */
  with<Item>(items: readonly Item[], toElements: ToElements<Item, Key, Value>): this {
    this.elements = () => items.values().flatMap((item, index) => listOf(toElements(item, index)));
    return this;
  }

  /** The same for thousands of elements that are compared often. */
  withKeyed<Item>(keyed: readonly KeyedItems<Item, Key, Value>[]): this {
    this.keyed = keyed;
    this.elements = () => keyed.values().flatMap(({ items, toElement }) => items.values().map(toElement));
    return this;
  }

  protected lookupInto(register: number | undefined, key: Operand<Key> = this.#key): Statement {
    return [
      ...key.load(KEY_REGISTER),
      expression(
        'lookup',
        [k.NFTA_LOOKUP_SET, this.name],
        [k.NFTA_LOOKUP_SREG, KEY_REGISTER],
        ...optional(k.NFTA_LOOKUP_DREG, register),
      ),
    ];
  }

  #change(operation: number, key: Operand<Key>, ...more: readonly Attribute[]): Statement {
    return [
      ...key.load(KEY_REGISTER),
      expression(
        'dynset',
        [k.NFTA_DYNSET_SET_NAME, this.name],
        [k.NFTA_DYNSET_OP, operation],
        [k.NFTA_DYNSET_SREG_KEY, KEY_REGISTER],
        ...more,
      ),
    ];
  }
}

/** A map whose values have the type of the operand `value`. */
export class NftMap<Key, Value> extends NftSet<Key, Value> {
  override readonly valueType: DataType<Value>;
  /** The value that `has()` has found earlier in the rule. The statements in between run only if the key exists. */
  readonly found: Operand<Value>;

  constructor(name: string, key: Operand<Key>, value: Operand<Value>, options?: SetOptions) {
    super(name, key, options);
    this.valueType = value.type;
    this.found = new Operand(value.type, () => []);
  }

  /** Linux before 6.5 rejects a map lookup that discards the value. nft does not print the lookup unless the rule uses `found`. */
  override has(key?: Operand<Key>): Statement {
    return this.lookupInto(VALUE_REGISTER, key);
  }

  /** `key map @map`. The rule ends if the key is missing. */
  get(key?: Operand<Key>): Operand<Value> {
    return new Operand(this.valueType, (register) => this.lookupInto(register, key));
  }
}

/** A map whose values are `goto` a chain. */
export class VerdictMap<Key> extends NftSet<Key, string> {
  override readonly valueType = 'verdict';

  /** `key vmap @map` */
  goto(key?: Operand<Key>): Statement {
    return this.lookupInto(k.NFT_REG_VERDICT, key);
  }
}

function listOf<Item>(oneOrMany: Item | readonly Item[]): readonly Item[] {
  return Array.isArray(oneOrMany) ? oneOrMany : [oneOrMany as Item];
}
