/** Decodes the kernel's dumps of rules and elements. The decoders never throw, whatever the bytes. */

import { NetlinkAttributes } from '../iface/netlink/netlink-attributes.ts';
import { ByteReader } from '../lib/bytes.ts';
import * as k from './constants.ts';
import { type DataType, decode } from './data-types.ts';
import { attributeAt, countAt, type NetfilterMessage, textAt } from './message.ts';
import type { FilledSet } from './sets.ts';

export type DumpedElement<Key, Value> = {
  readonly key: Key;
  /** Undefined, unless the set is a map of data. */
  readonly value: Value;
  readonly isEnd: boolean;
  /** 0 if the element has no counter. */
  readonly packets: number;
  /** The time since a rule added or updated the element; 0 if its set has no timeout. */
  readonly ageMs: number;
};

export type RuleCounter = {
  readonly chain: string;
  readonly packets: number;
  readonly bytes: number;
  /** True if other expressions precede the counter, so it may not count every packet in the chain. */
  readonly isConditional: boolean;
};

/** The elements in one message of a dump. Those that do not have the set's types are left out. */
export function elementsOfDump<Key, Value>(
  { keyType, valueType, options }: FilledSet<Key, Value>,
  message: NetfilterMessage,
): readonly DumpedElement<Key, Value>[] {
  return listAt(message, k.NFTA_SET_ELEM_LIST_ELEMENTS).flatMap((element) => {
    const read = <Data>(type: DataType<Data>, attribute: number) =>
      decode(type, attributeAt(element, attribute, k.NFTA_DATA_VALUE));
    const hasValue = typeof valueType === 'object';
    const key = read(keyType, k.NFTA_SET_ELEM_KEY);
    const value = hasValue ? read(valueType, k.NFTA_SET_ELEM_DATA) : undefined;
    if (key === undefined || (hasValue && value === undefined)) return [];
    const flags = attributeAt(element, k.NFTA_SET_ELEM_FLAGS)?.at(-1) ?? 0;
    const packets = countAt(element, k.NFTA_SET_ELEM_EXPR, k.NFTA_EXPR_DATA, k.NFTA_COUNTER_PACKETS);
    const ageMs = options.timeoutMs ? options.timeoutMs - countAt(element, k.NFTA_SET_ELEM_EXPIRATION) : 0;
    return { key, value: value as Value, isEnd: (flags & k.NFT_SET_ELEM_INTERVAL_END) !== 0, packets, ageMs };
  });
}

/** The first counter of a dumped rule, if it has one. */
export function counterOfRule(message: NetfilterMessage): RuleCounter | undefined {
  const expressions = listAt(message, k.NFTA_RULE_EXPRESSIONS);
  const counter = expressions.find((expression) => textAt(expression, k.NFTA_EXPR_NAME) === 'counter');
  if (message.kind !== 'object' || counter === undefined) return undefined;
  return {
    chain: textAt(message.attributes, k.NFTA_RULE_CHAIN),
    packets: countAt(counter, k.NFTA_EXPR_DATA, k.NFTA_COUNTER_PACKETS),
    bytes: countAt(counter, k.NFTA_EXPR_DATA, k.NFTA_COUNTER_BYTES),
    isConditional: counter !== expressions[0],
  };
}

function listAt(message: NetfilterMessage, type: number): readonly Uint8Array[] {
  const list = message.kind === 'object' ? attributeAt(message.attributes, type) : undefined;
  const attributes = new NetlinkAttributes(new ByteReader(list ?? new Uint8Array(0)));
  const values: Uint8Array[] = [];
  while (attributes.next()) values.push(attributes.value());
  return values;
}
