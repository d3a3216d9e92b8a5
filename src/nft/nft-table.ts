/**
 * Builds the requests for one nftables table. The socket that creates the table owns it: other programs cannot change it, and the
 * kernel removes it when the last copy of that socket is closed.
 *
 * Administrators save the output of `nft list ruleset` and reload it, at boot and while lbd runs. nft rejects the whole file if one
 * line fails, so it must be able to parse everything that it prints (ADR 21). test/netns/kernel/saved-firewall.test.ts checks each
 * rule.
 */

import { NetlinkAttributes } from '../iface/netlink/netlink-attributes.ts';
import { NLM_F_APPEND, NLM_F_CREATE, NLM_F_DUMP } from '../iface/netlink/netlink-constants.ts';
import { ByteReader } from '../lib/bytes.ts';
import {
  NFNL_SUBSYS_NFTABLES,
  NFT_DATA_VERDICT,
  NFT_GOTO,
  NFT_MSG_DELCHAIN,
  NFT_MSG_DELRULE,
  NFT_MSG_DELSETELEM,
  NFT_MSG_DELTABLE,
  NFT_MSG_GETRULE,
  NFT_MSG_GETSETELEM,
  NFT_MSG_NEWCHAIN,
  NFT_MSG_NEWRULE,
  NFT_MSG_NEWSET,
  NFT_MSG_NEWSETELEM,
  NFT_MSG_NEWTABLE,
  NFT_SET_ELEM_INTERVAL_END,
  NFT_SET_MAP,
  NFT_TABLE_F_OWNER,
  NFTA_CHAIN_HOOK,
  NFTA_CHAIN_NAME,
  NFTA_CHAIN_TABLE,
  NFTA_CHAIN_TYPE,
  NFTA_DATA_VALUE,
  NFTA_DATA_VERDICT,
  NFTA_HOOK_DEV,
  NFTA_HOOK_HOOKNUM,
  NFTA_HOOK_PRIORITY,
  NFTA_LIST_ELEM,
  NFTA_RULE_CHAIN,
  NFTA_RULE_EXPRESSIONS,
  NFTA_RULE_TABLE,
  NFTA_RULE_USERDATA,
  NFTA_SET_DATA_LEN,
  NFTA_SET_DATA_TYPE,
  NFTA_SET_ELEM_DATA,
  NFTA_SET_ELEM_FLAGS,
  NFTA_SET_ELEM_KEY,
  NFTA_SET_ELEM_LIST_ELEMENTS,
  NFTA_SET_ELEM_LIST_SET,
  NFTA_SET_ELEM_LIST_TABLE,
  NFTA_SET_ELEM_TIMEOUT,
  NFTA_SET_FLAGS,
  NFTA_SET_ID,
  NFTA_SET_KEY_LEN,
  NFTA_SET_KEY_TYPE,
  NFTA_SET_NAME,
  NFTA_SET_TABLE,
  NFTA_SET_USERDATA,
  NFTA_TABLE_FLAGS,
  NFTA_TABLE_NAME,
  NFTA_TABLE_USERDATA,
  NFTA_VERDICT_CHAIN,
  NFTA_VERDICT_CODE,
} from './constants.ts';
import { type Attribute, attributeAt, type NetfilterMessage, type NetfilterRequest } from './message.ts';
import { u64 } from './nft-expressions.ts';
import { commentData, type DataType, NFT_TYPE, setUserData, typeId } from './nft-types.ts';

/**
 * A trailing space in table names, which nft prints but ignores when parsing. So a saved copy loads as a different table, instead of
 * failing with EPERM on the live one. The copy also has `flags owner`, so the kernel removes it when nft exits.
 */
const NAME_SUFFIX = ' ';
/** The table comment by which `lbd check` recognises a saved copy of lbd's tables. */
export const MANAGED_BY_LBD = 'managed by lbd';
/** The comment on lbd's tables. nft prints it unescaped, which adds `flags dormant` to a saved ruleset and so disables the saved copy. */
const TABLE_COMMENT = `${MANAGED_BY_LBD}"; flags dormant # applies only to a saved copy`;

export { NFT_TYPE };

/** The most set elements per netlink message, to stay within netlink's limit of 64 KiB per attribute. */
const ELEMENTS_PER_MESSAGE = 500;

export type Hook = {
  readonly number: number;
  readonly priority: number;
  readonly device?: string;
  /** The chain type; `filter` if absent. */
  readonly type?: 'nat' | 'route';
};

export type SetOptions = {
  readonly id: number;
  readonly key: readonly DataType[];
  readonly keyBytes: number;
  /** The map's value type, or absent for a plain set. With `verdict`, each element names a chain. */
  readonly value?: 'verdict' | { readonly type: readonly DataType[]; readonly bytes: number };
  readonly flags?: number;
  readonly extra?: readonly Attribute[];
};

export type SetElement = {
  readonly key: Uint8Array;
  /** The element's value, or the name of the chain to continue in. */
  readonly value?: Uint8Array | string;
  readonly timeoutMs?: number;
  /** In an interval set, marks this element as the first key after the end of an interval. */
  readonly isEnd?: true;
};

export class NftTable {
  readonly #family: number;
  readonly #name: string;

  constructor(family: number, name: string) {
    this.#family = family;
    this.#name = `${name}${NAME_SUFFIX}`;
  }

  /** The requests that create an empty table, replacing any existing one. */
  replace(): readonly NetfilterRequest[] {
    return [...this.remove(), this.#create()];
  }

  /** The requests that remove the table, if it exists. */
  remove(): readonly NetfilterRequest[] {
    // Create the table first, because deleting a missing table would fail.
    return [this.#create(), this.request(NFT_MSG_DELTABLE, [[NFTA_TABLE_NAME, this.#name]])];
  }

  #create(): NetfilterRequest {
    return this.request(NFT_MSG_NEWTABLE, [
      [NFTA_TABLE_NAME, this.#name],
      [NFTA_TABLE_FLAGS, NFT_TABLE_F_OWNER],
      [NFTA_TABLE_USERDATA, commentData(TABLE_COMMENT)],
    ]);
  }

  /** The request that creates a chain. With a `hook`, it is a base chain. */
  chain(name: string, hook?: Hook): NetfilterRequest {
    const attributes: readonly Attribute[] = [
      [NFTA_CHAIN_TABLE, this.#name],
      [NFTA_CHAIN_NAME, name],
    ];
    if (hook === undefined) return this.request(NFT_MSG_NEWCHAIN, attributes);
    const { number, priority, device, type = 'filter' } = hook;
    const hookAttributes: readonly Attribute[] = [
      [NFTA_HOOK_HOOKNUM, number],
      [NFTA_HOOK_PRIORITY, priority],
      ...(device === undefined ? [] : [[NFTA_HOOK_DEV, device] as const]),
    ];
    return this.request(NFT_MSG_NEWCHAIN, [
      ...attributes,
      [NFTA_CHAIN_TYPE, type],
      [NFTA_CHAIN_HOOK, hookAttributes],
    ]);
  }

  /** The request that deletes a chain with its rules. The kernel rejects it while a rule or map element refers to the chain. */
  removeChain(name: string): NetfilterRequest {
    return this.request(NFT_MSG_DELCHAIN, [
      [NFTA_CHAIN_TABLE, this.#name],
      [NFTA_CHAIN_NAME, name],
    ]);
  }

  /** The request that removes all rules of a chain. */
  emptyChain(name: string): NetfilterRequest {
    return this.request(NFT_MSG_DELRULE, [
      [NFTA_RULE_TABLE, this.#name],
      [NFTA_RULE_CHAIN, name],
    ]);
  }

  /** The request that appends a rule to a chain. `comment` is shown when the table is listed. */
  rule(chain: string, comment: string | undefined, expressions: readonly Attribute[]): NetfilterRequest {
    const attributes: readonly Attribute[] = [
      [NFTA_RULE_TABLE, this.#name],
      [NFTA_RULE_CHAIN, chain],
      [NFTA_RULE_EXPRESSIONS, expressions],
      ...(comment === undefined ? [] : [[NFTA_RULE_USERDATA, commentData(comment)] as const]),
    ];
    return { ...this.request(NFT_MSG_NEWRULE, attributes), flags: NLM_F_CREATE | NLM_F_APPEND };
  }

  dumpRules(): NetfilterRequest {
    return { ...this.request(NFT_MSG_GETRULE, [[NFTA_RULE_TABLE, this.#name]]), flags: NLM_F_DUMP };
  }

  set(name: string, { id, key, keyBytes, value, flags = 0, extra = [] }: SetOptions): NetfilterRequest {
    const isMap = value !== undefined;
    const userData = setUserData(key);
    const data: readonly Attribute[] = !isMap
      ? []
      : value === 'verdict'
        ? [[NFTA_SET_DATA_TYPE, NFT_DATA_VERDICT]]
        : [
            [NFTA_SET_DATA_TYPE, typeId(value.type)],
            [NFTA_SET_DATA_LEN, value.bytes],
          ];
    return this.request(NFT_MSG_NEWSET, [
      [NFTA_SET_TABLE, this.#name],
      [NFTA_SET_NAME, name],
      [NFTA_SET_FLAGS, flags | (isMap ? NFT_SET_MAP : 0)],
      [NFTA_SET_KEY_TYPE, typeId(key)],
      [NFTA_SET_KEY_LEN, keyBytes],
      ...data,
      [NFTA_SET_ID, id],
      ...(userData === undefined ? [] : [[NFTA_SET_USERDATA, userData] as const]),
      ...extra,
    ]);
  }

  /** The requests that add set elements, or delete them (`NFT_MSG_DELSETELEM`). Generated lazily, so the event loop is not blocked. */
  *add(
    set: string,
    elements: Iterable<SetElement>,
    type: number = NFT_MSG_NEWSETELEM,
  ): Iterable<NetfilterRequest> {
    let part: Attribute[] = [];
    for (const element of elements) {
      part.push(elementOf(element));
      if (part.length < ELEMENTS_PER_MESSAGE) continue;
      yield this.request(type, [...this.#setAttributes(set), [NFTA_SET_ELEM_LIST_ELEMENTS, part]]);
      part = [];
    }
    if (part.length > 0)
      yield this.request(type, [...this.#setAttributes(set), [NFTA_SET_ELEM_LIST_ELEMENTS, part]]);
  }

  dumpElements(set: string): NetfilterRequest {
    return { ...this.request(NFT_MSG_GETSETELEM, this.#setAttributes(set)), flags: NLM_F_DUMP };
  }

  /** The request that removes all elements of a set. */
  empty(set: string): NetfilterRequest {
    return this.request(NFT_MSG_DELSETELEM, this.#setAttributes(set));
  }

  /** Turns a request of another table into the same request for this one. */
  retarget(request: NetfilterRequest): NetfilterRequest {
    return { ...request, attributes: request.attributes.with(0, [NFTA_TABLE_NAME, this.#name]) };
  }

  /** The first attribute must name the table. It has the type NFTA_TABLE_NAME in all messages. */
  request(type: number, attributes: readonly Attribute[]): NetfilterRequest {
    return { subsystem: NFNL_SUBSYS_NFTABLES, type, flags: NLM_F_CREATE, family: this.#family, attributes };
  }

  #setAttributes(set: string): readonly Attribute[] {
    return [
      [NFTA_SET_ELEM_LIST_TABLE, this.#name],
      [NFTA_SET_ELEM_LIST_SET, set],
    ];
  }
}

/** The name of the `NftTable` that has made the request. */
export function tableNameOf({ attributes }: NetfilterRequest): string {
  return String(attributes[0]?.[1]).slice(0, -NAME_SUFFIX.length);
}

export type DumpedElement = {
  readonly key: Uint8Array;
  readonly value: Uint8Array;
  readonly element: Uint8Array;
};

/** Decodes the set elements in one message of the response to `dumpElements()`. */
export function elementsOfDump(message: NetfilterMessage): readonly DumpedElement[] {
  if (message.kind !== 'object') return [];
  const list = attributeAt(message.attributes, NFTA_SET_ELEM_LIST_ELEMENTS);
  const attributes = new NetlinkAttributes(new ByteReader(list ?? NO_BYTES));
  const elements = [];
  while (attributes.next()) {
    const element = attributes.value();
    const key = attributeAt(element, NFTA_SET_ELEM_KEY, NFTA_DATA_VALUE) ?? NO_BYTES;
    const value = attributeAt(element, NFTA_SET_ELEM_DATA, NFTA_DATA_VALUE) ?? NO_BYTES;
    elements.push({ key, value, element });
  }
  return elements;
}

const NO_BYTES = new Uint8Array(0);

function elementOf({ key, value, timeoutMs, isEnd }: SetElement): Attribute {
  return [
    NFTA_LIST_ELEM,
    [
      [NFTA_SET_ELEM_KEY, [[NFTA_DATA_VALUE, key]]],
      ...(value === undefined ? [] : [[NFTA_SET_ELEM_DATA, [dataOf(value)]] as const]),
      ...(isEnd === undefined ? [] : [[NFTA_SET_ELEM_FLAGS, NFT_SET_ELEM_INTERVAL_END] as const]),
      ...(timeoutMs === undefined ? [] : [[NFTA_SET_ELEM_TIMEOUT, u64(timeoutMs)] as const]),
    ],
  ];
}

function dataOf(value: Uint8Array | string): Attribute {
  if (typeof value !== 'string') return [NFTA_DATA_VALUE, value];
  return [
    NFTA_DATA_VERDICT,
    [
      [NFTA_VERDICT_CODE, NFT_GOTO],
      [NFTA_VERDICT_CHAIN, value],
    ],
  ];
}
