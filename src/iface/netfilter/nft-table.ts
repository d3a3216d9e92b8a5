import { ByteReader, ByteWriter } from '../../lib/bytes.ts';
import { NetlinkAttributes } from '../netlink/netlink-attributes.ts';
import { NLM_F_APPEND, NLM_F_CREATE, NLM_F_DUMP } from '../netlink/netlink-constants.ts';
import {
  NFNL_SUBSYS_NFTABLES,
  NFT_DATA_VERDICT,
  NFT_GOTO,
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
} from './netfilter-constants.ts';
import {
  type Attribute,
  attributeAt,
  type NetfilterMessage,
  type NetfilterRequest,
  textAt,
} from './netfilter-message.ts';
import { commentData, type DataType, setUserData, TYPE, typeId } from './nft-types.ts';

/**
 * Requests for one table of nf_tables. The table belongs to the socket that creates it: other programs cannot change it, and the kernel
 * removes it when no process has the socket open any more.
 *
 * Administrators save the output of `nft list ruleset` and load it again, at boot and while lbd runs. nft refuses the whole file if one line
 * fails, so it must be able to parse everything that it prints of a table (ADR 21). test/netns/kernel/saved-firewall.test.ts checks each rule.
 */

/**
 * nft prints this space and ignores it when it parses the name. So a saved copy is another table, and loading it does not fail with EPERM
 * on the live one. The copy has `flags owner` too, so the kernel removes it when nft exits.
 */
export const NAME_SUFFIX = ' ';
/** `lbd check` recognises a saved copy by it. */
export const MANAGED_BY_LBD = 'managed by lbd';
/** nft prints a comment without escaping it. So the copy is dormant, and its outdated rules see no packet while nft runs. */
const TABLE_COMMENT = `${MANAGED_BY_LBD}"; flags dormant # applies only to a saved copy`;

export { TYPE };

/** One attribute has at most 64 KiB. */
const ELEMENTS_PER_MESSAGE = 500;

export type Hook = {
  readonly number: number;
  readonly priority: number;
  readonly device?: string;
  /** Default: `filter`. */
  readonly type?: 'nat';
};

export type SetOptions = {
  readonly id: number;
  readonly key: readonly DataType[];
  readonly keyBytes: number;
  /** `verdict`: each element names a chain. Without a value it is a set. */
  readonly value?: 'verdict' | { readonly type: readonly DataType[]; readonly bytes: number };
  readonly flags?: number;
  readonly more?: readonly Attribute[];
};

export type SetElement = {
  readonly key: Uint8Array;
  /** The value, or the chain where the packet goes on. */
  readonly value?: Uint8Array | string;
  readonly timeoutMs?: number;
  /** The first key behind an interval. */
  readonly isEnd?: true;
};

export class NftTable {
  readonly #family: number;
  readonly #name: string;

  constructor(family: number, name: string) {
    this.#family = family;
    this.#name = `${name}${NAME_SUFFIX}`;
  }

  /** Creates the table, without what an earlier one had. */
  replace(): readonly NetfilterRequest[] {
    return [...this.remove(), this.#create()];
  }

  /** Removes the table if there is one. */
  remove(): readonly NetfilterRequest[] {
    // Deleting a table that does not exist would fail.
    return [this.#create(), this.request(NFT_MSG_DELTABLE, [[NFTA_TABLE_NAME, this.#name]])];
  }

  #create(): NetfilterRequest {
    return this.request(NFT_MSG_NEWTABLE, [
      [NFTA_TABLE_NAME, this.#name],
      [NFTA_TABLE_FLAGS, NFT_TABLE_F_OWNER],
      [NFTA_TABLE_USERDATA, commentData(TABLE_COMMENT)],
    ]);
  }

  /** With a hook, packets begin there. */
  chain(name: string, hook?: Hook): NetfilterRequest {
    const attributes: readonly Attribute[] = [
      [NFTA_CHAIN_TABLE, this.#name],
      [NFTA_CHAIN_NAME, name],
    ];
    if (hook === undefined) return this.request(NFT_MSG_NEWCHAIN, attributes);
    const { number, priority, device, type = 'filter' } = hook;
    const place: readonly Attribute[] = [
      [NFTA_HOOK_HOOKNUM, number],
      [NFTA_HOOK_PRIORITY, priority],
      ...(device === undefined ? [] : [[NFTA_HOOK_DEV, device] as const]),
    ];
    return this.request(NFT_MSG_NEWCHAIN, [...attributes, [NFTA_CHAIN_TYPE, type], [NFTA_CHAIN_HOOK, place]]);
  }

  /** Adds a rule to the end of a chain. `comment` is for people who list the table. */
  rule(chain: string, comment: string | undefined, expressions: readonly Attribute[]): NetfilterRequest {
    const attributes: readonly Attribute[] = [
      [NFTA_RULE_TABLE, this.#name],
      [NFTA_RULE_CHAIN, chain],
      [NFTA_RULE_EXPRESSIONS, expressions],
      ...(comment === undefined ? [] : [[NFTA_RULE_USERDATA, commentData(comment)] as const]),
    ];
    return { ...this.request(NFT_MSG_NEWRULE, attributes), flags: NLM_F_CREATE | NLM_F_APPEND };
  }

  /** Asks for all rules, with their counters. */
  dumpRules(): NetfilterRequest {
    return { ...this.request(NFT_MSG_GETRULE, [[NFTA_RULE_TABLE, this.#name]]), flags: NLM_F_DUMP };
  }

  set(name: string, { id, key, keyBytes, value, flags = 0, more = [] }: SetOptions): NetfilterRequest {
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
      ...more,
    ]);
  }

  /**
   * Adds elements, or with `NFT_MSG_DELSETELEM` removes those with these keys. Makes each request when it is asked for, so that the event
   * loop can have its turn in between.
   */
  *add(
    set: string,
    elements: Iterable<SetElement>,
    type: number = NFT_MSG_NEWSETELEM,
  ): Iterable<NetfilterRequest> {
    let part: Attribute[] = [];
    for (const element of elements) {
      part.push(elementOf(element));
      if (part.length < ELEMENTS_PER_MESSAGE) continue;
      yield this.request(type, [...this.#of(set), [NFTA_SET_ELEM_LIST_ELEMENTS, part]]);
      part = [];
    }
    if (part.length > 0) yield this.request(type, [...this.#of(set), [NFTA_SET_ELEM_LIST_ELEMENTS, part]]);
  }

  /** Asks for all elements of a set. */
  dumpElements(set: string): NetfilterRequest {
    return { ...this.request(NFT_MSG_GETSETELEM, this.#of(set)), flags: NLM_F_DUMP };
  }

  /** Removes all elements of a set. */
  empty(set: string): NetfilterRequest {
    return this.request(NFT_MSG_DELSETELEM, this.#of(set));
  }

  request(type: number, attributes: readonly Attribute[]): NetfilterRequest {
    return { subsystem: NFNL_SUBSYS_NFTABLES, type, flags: NLM_F_CREATE, family: this.#family, attributes };
  }

  #of(set: string): readonly Attribute[] {
    return [
      [NFTA_SET_ELEM_LIST_TABLE, this.#name],
      [NFTA_SET_ELEM_LIST_SET, set],
    ];
  }
}

export type DumpedElement = {
  readonly key: Uint8Array;
  readonly value: Uint8Array;
  readonly element: Uint8Array;
  /** From a table that an older version left (`legacy-tables.ts`). Its keys may have another layout. */
  readonly isLegacy: boolean;
};

/** The elements in a part of the answer to `dumpElements()`. */
export function elementsOfDump(message: NetfilterMessage): readonly DumpedElement[] {
  if (message.kind !== 'object') return [];
  const isLegacy = !textAt(message.attributes, NFTA_SET_ELEM_LIST_TABLE).endsWith(NAME_SUFFIX);
  const list = attributeAt(message.attributes, NFTA_SET_ELEM_LIST_ELEMENTS);
  const attributes = new NetlinkAttributes(new ByteReader(list ?? NOTHING));
  const found = [];
  while (attributes.next()) {
    const element = attributes.value();
    const key = attributeAt(element, NFTA_SET_ELEM_KEY, NFTA_DATA_VALUE) ?? NOTHING;
    const value = attributeAt(element, NFTA_SET_ELEM_DATA, NFTA_DATA_VALUE) ?? NOTHING;
    found.push({ key, value, element, isLegacy });
  }
  return found;
}

const NOTHING = new Uint8Array(0);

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

function u64(value: number): Uint8Array {
  return new ByteWriter(8)
    .u32(Math.floor(value / 2 ** 32))
    .u32(value >>> 0)
    .finish();
}
