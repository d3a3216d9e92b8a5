/**
 * Builds the requests for one nftables table. The socket that creates the table owns it: other programs cannot change it, and the
 * kernel removes it when the last copy of that socket is closed.
 *
 * Administrators save the output of `nft list ruleset` and reload it, at boot and while lbd runs. nft rejects the whole file if one
 * line fails, so it must be able to parse everything that it prints (ADR 21). test/netns/kernel/saved-firewall.test.ts checks each
 * rule.
 */

import { NLM_F_ACK, NLM_F_APPEND, NLM_F_CREATE, NLM_F_DUMP } from '../iface/netlink/netlink-constants.ts';
import { AF_INET, AF_INET6 } from '../sys/constants.ts';
import * as k from './constants.ts';
import { encode, MARK } from './data-types.ts';
import { expressionBody, limitBody, optional, u64, valueData, verdictData } from './expressions.ts';
import type { Attribute, NetfilterRequest } from './message.ts';
import type { Element, FilledSet } from './sets.ts';
import type { Chain, Table, TableFamily } from './table.ts';

export type Batch = Iterable<NetfilterRequest>;

/**
 * A trailing space in table names, which nft prints but ignores when parsing. So a saved copy loads as a different table, instead of
 * failing with EPERM on the live one. The copy also has `flags owner`, so the kernel removes it when nft exits.
 */
const NAME_SUFFIX = ' ';
/** The table comment by which `lbd check` recognises a saved copy of lbd's tables. */
export const MANAGED_BY_LBD = 'managed by lbd';
/** The comment on lbd's tables. nft prints it unescaped, which adds `flags dormant` to a saved ruleset and so disables the saved copy. */
const TABLE_COMMENT = `${MANAGED_BY_LBD}"; flags dormant # applies only to a saved copy`;
/** The most set elements per netlink message, to stay within netlink's limit of 64 KiB per attribute. */
const ELEMENTS_PER_MESSAGE = 500;

const FAMILY_NUMBERS = {
  v4: AF_INET,
  v6: AF_INET6,
  inet: k.NFPROTO_INET,
  arp: k.NFPROTO_ARP,
  netdev: k.NFPROTO_NETDEV,
};
const HOOK_NUMBERS = { ingress: 0, prerouting: 0, input: 1, forward: 2, output: 3, postrouting: 4 };
/** The `arp` family numbers its hooks differently, and lbd uses only this one. */
const NF_ARP_OUT = 1;
const SET_FLAGS = { dynamic: k.NFT_SET_EVAL, timeout: k.NFT_SET_TIMEOUT, interval: k.NFT_SET_INTERVAL };
/** Tells nft that a set's key is in host byte order (libnftnl/udata.h). */
const KEY_IN_HOST_ORDER = userData(encode(MARK, 1));

export class TableRequests {
  readonly #family: number;
  readonly #name: string;
  /** The kernel wants an ID for each new set in a batch. */
  #setCount = 0;

  /** `family` can also be the number from a request. */
  constructor(family: TableFamily | number, name: string) {
    this.#family = typeof family === 'number' ? family : FAMILY_NUMBERS[family];
    this.#name = `${name}${NAME_SUFFIX}`;
  }

  /** Removes the table if it exists, and then creates `table`, if any. The requests are built lazily, so the event loop is not blocked. */
  *replace(table: Table | undefined): Batch {
    const create = this.#request(k.NFT_MSG_NEWTABLE, [
      [k.NFTA_TABLE_FLAGS, k.NFT_TABLE_F_OWNER],
      [k.NFTA_TABLE_USERDATA, commentData(TABLE_COMMENT)],
    ]);
    // Create the table first, because deleting a missing table would fail.
    yield* [create, this.#request(k.NFT_MSG_DELTABLE, [])];
    if (table === undefined) return;
    yield create;
    yield* this.#create(table);
  }

  /** Each part may refer to the parts before it, and the rest to all of them. */
  *#create({ parts = [], sets = [], chains }: Table): Batch {
    for (const part of parts) yield* this.#create(part);
    for (const set of sets) yield this.createSet(set);
    for (const [name, chain] of Object.entries(chains)) yield this.createChain(name, chain);
    for (const set of sets) yield* this.addElements(set);
    for (const [name, chain] of Object.entries(chains)) yield* this.addRules(name, chain);
  }

  remove(): Batch {
    return this.replace(undefined);
  }

  /** Creates a chain without its rules, which may refer to chains that do not exist yet. */
  createChain(name: string, chain: Chain): NetfilterRequest {
    const [base] = chain.filter((entry) => entry && 'hook' in entry);
    const hook = base && [
      [k.NFTA_HOOK_HOOKNUM, this.#family === k.NFPROTO_ARP ? NF_ARP_OUT : HOOK_NUMBERS[base.hook]] as const,
      [k.NFTA_HOOK_PRIORITY, base.priority] as const,
      ...optional(k.NFTA_HOOK_DEV, base.device),
    ];
    return this.#request(k.NFT_MSG_NEWCHAIN, [
      [k.NFTA_CHAIN_NAME, name],
      ...optional(k.NFTA_CHAIN_TYPE, base && (base.type ?? 'filter')),
      ...optional(k.NFTA_CHAIN_HOOK, hook),
    ]);
  }

  *addRules(name: string, chain: Chain): Batch {
    for (const { comment, expressions } of chain.filter((entry) => entry && 'expressions' in entry)) {
      const attributes: readonly Attribute[] = [
        [k.NFTA_RULE_CHAIN, name],
        [k.NFTA_RULE_EXPRESSIONS, expressions],
        ...optional(k.NFTA_RULE_USERDATA, comment && commentData(comment)),
      ];
      yield this.#request(k.NFT_MSG_NEWRULE, attributes, NLM_F_CREATE | NLM_F_APPEND);
    }
  }

  flushChain(name: string): NetfilterRequest {
    return this.#request(k.NFT_MSG_DELRULE, [[k.NFTA_RULE_CHAIN, name]]);
  }

  /** The kernel rejects this while a rule or an element refers to the chain. */
  deleteChain(name: string): NetfilterRequest {
    return this.#request(k.NFT_MSG_DELCHAIN, [[k.NFTA_CHAIN_NAME, name]]);
  }

  /** The kernel rejects this while a rule refers to the set. */
  deleteSet({ name }: FilledSet): NetfilterRequest {
    return this.#request(k.NFT_MSG_DELSET, [[k.NFTA_SET_NAME, name]]);
  }

  addElements(set: FilledSet, elements = set.elements()): Batch {
    return this.#elementRequests(k.NFT_MSG_NEWSETELEM, set, elements);
  }

  /** The kernel rejects the whole batch if one of the elements does not exist. */
  deleteElements(set: FilledSet, elements = set.elements()): Batch {
    const keys = Iterator.from(elements).map(({ key }) => ({ key }));
    return this.#elementRequests(k.NFT_MSG_DELSETELEM, set, keys);
  }

  /** Replaces all elements, which restarts their timeouts. The batch is atomic, so no packet sees an empty set. */
  *refill(set: FilledSet): Batch {
    yield this.#request(k.NFT_MSG_DELSETELEM, [[k.NFTA_SET_ELEM_LIST_SET, set.name]]);
    yield* this.addElements(set);
  }

  dumpRules(): NetfilterRequest {
    return this.#request(k.NFT_MSG_GETRULE, [], NLM_F_DUMP);
  }

  dumpElements({ name }: FilledSet): NetfilterRequest {
    return this.#request(k.NFT_MSG_GETSETELEM, [[k.NFTA_SET_ELEM_LIST_SET, name]], NLM_F_DUMP);
  }

  getElement(set: FilledSet, key: unknown): NetfilterRequest {
    const attributes: readonly Attribute[] = [
      [k.NFTA_SET_ELEM_LIST_SET, set.name],
      [k.NFTA_SET_ELEM_LIST_ELEMENTS, [encodeElement(set, { key })]],
    ];
    return this.#request(k.NFT_MSG_GETSETELEM, attributes, NLM_F_ACK);
  }

  /** Turns a request of another table into the same request for this one. */
  retarget({ type, attributes, flags }: NetfilterRequest): NetfilterRequest {
    return this.#request(type, attributes.slice(1), flags);
  }

  /** Creates a set without its elements, which may refer to chains that do not exist yet. */
  createSet({ name, keyType, valueType, options }: FilledSet): NetfilterRequest {
    const { flags = [], size, timeoutMs, counter, limitPerS } = options;
    const value = valueType === 'verdict' ? { id: k.NFT_DATA_VERDICT, bytes: undefined } : valueType;
    return this.#request(k.NFT_MSG_NEWSET, [
      [k.NFTA_SET_NAME, name],
      [k.NFTA_SET_FLAGS, flags.reduce((bits, flag) => bits | SET_FLAGS[flag], value ? k.NFT_SET_MAP : 0)],
      [k.NFTA_SET_KEY_TYPE, keyType.id],
      [k.NFTA_SET_KEY_LEN, keyType.bytes],
      ...optional(k.NFTA_SET_DATA_TYPE, value?.id),
      ...optional(k.NFTA_SET_DATA_LEN, value?.bytes),
      [k.NFTA_SET_ID, ++this.#setCount],
      ...optional(k.NFTA_SET_USERDATA, keyType.id === MARK.id && KEY_IN_HOST_ORDER),
      ...optional(k.NFTA_SET_DESC, size && [[k.NFTA_SET_DESC_SIZE, size]]),
      ...optional(k.NFTA_SET_TIMEOUT, timeoutMs && u64(timeoutMs)),
      ...optional(
        k.NFTA_SET_EXPR,
        counter ? expressionBody('counter') : limitPerS && limitBody(limitPerS, 0),
      ),
    ]);
  }

  *#elementRequests(type: number, set: FilledSet, elements: Iterable<Element<unknown, unknown>>): Batch {
    const request = (list: readonly Attribute[]) =>
      this.#request(type, [
        [k.NFTA_SET_ELEM_LIST_SET, set.name],
        [k.NFTA_SET_ELEM_LIST_ELEMENTS, list],
      ]);
    let list: Attribute[] = [];
    for (const element of elements) {
      if (list.push(encodeElement(set, element)) < ELEMENTS_PER_MESSAGE) continue;
      yield request(list);
      list = [];
    }
    if (list.length > 0) yield request(list);
  }

  /** The attribute that names the table has the same type in all messages. */
  #request(type: number, attributes: readonly Attribute[], flags = NLM_F_CREATE): NetfilterRequest {
    return {
      subsystem: k.NFNL_SUBSYS_NFTABLES,
      type,
      flags,
      family: this.#family,
      attributes: [[k.NFTA_TABLE_NAME, this.#name], ...attributes],
    };
  }
}

/** The name of the table that a request is for. */
export function tableNameOf({ attributes }: NetfilterRequest): string {
  return String(attributes[0]?.[1]).slice(0, -NAME_SUFFIX.length);
}

export function isElementDump({ subsystem, type }: NetfilterRequest): boolean {
  return subsystem === k.NFNL_SUBSYS_NFTABLES && type === k.NFT_MSG_GETSETELEM;
}

function encodeElement({ keyType, valueType }: FilledSet, element: Element<unknown, unknown>): Attribute {
  const { key, value, timeoutMs, isEnd } = element;
  const parts: Attribute[] = [[k.NFTA_SET_ELEM_KEY, [valueData(encode(keyType, key))]]];
  if (value !== undefined && valueType !== undefined) {
    const data =
      valueType === 'verdict' ? verdictData(k.NFT_GOTO, String(value)) : valueData(encode(valueType, value));
    parts.push([k.NFTA_SET_ELEM_DATA, [data]]);
  }
  if (isEnd) parts.push([k.NFTA_SET_ELEM_FLAGS, k.NFT_SET_ELEM_INTERVAL_END]);
  if (timeoutMs !== undefined) parts.push([k.NFTA_SET_ELEM_TIMEOUT, u64(timeoutMs)]);
  return [k.NFTA_LIST_ELEM, parts];
}

function commentData(comment: string): Uint8Array {
  return userData(new TextEncoder().encode(`${comment}\0`));
}

/** The user data of type 0, which is the comment of a table or a rule, and the key's byte order of a set. */
function userData(value: Uint8Array): Uint8Array {
  return Uint8Array.of(0, value.length, ...value);
}
