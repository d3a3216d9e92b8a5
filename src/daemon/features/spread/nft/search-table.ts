/**
 * The tables `ip lbd-spread` and `ip6 lbd-spread`, which find the host that has a connection after a VIP's set of hosts has changed.
 * A packet without a conntrack entry is forwarded from host to host, in the order of its hash bucket, and the last host resets the
 * connection.
 */

import type { IfIndex } from '../../../../iface/types.ts';
import { BOTH_FAMILIES, type Family, familyOf, type Ip, ipToBytes } from '../../../../lib/ip.ts';
import {
  NF_DROP,
  NFT_CMP_GT,
  NFT_CMP_GTE,
  NFT_CMP_LTE,
  NFT_REG_1,
  NFT_REG_3,
  NFT_SET_TIMEOUT,
} from '../../../../nft/constants.ts';
import type { Attribute, NetfilterRequest } from '../../../../nft/message.ts';
import {
  counter,
  jumpByMap,
  lookup,
  resetConnection,
  u32Host,
  verdict,
} from '../../../../nft/nft-expressions.ts';
import { NFT_TYPE, NftTable, type SetElement } from '../../../../nft/nft-table.ts';
import {
  AFTER_CONNTRACK,
  addressOnNic,
  addressOnNicKeyType,
  destinationAndNic,
  FAMILIES,
  FIRST_HOP_TTL,
  foreignConnectionMatches,
  forwardToHost,
  MAX_FORWARDED_TTL,
  MIN_FORWARDED_TTL,
  ofProtocol,
  relayReset,
  setTtl,
  ttlIs,
} from '../../../../nft/passing-rules.ts';
import { IPPROTO_TCP } from '../../../../sys/constants.ts';
import { bucketChainName, bucketChains } from './spread-table.ts';

export type SearchOrder = {
  readonly family: Family;
  /** The seed for hashing a client to a bucket. It is the same on all hosts. */
  readonly seed: number;
  /** For each hash bucket, the first host to try when a client's packet has no conntrack entry here. Undefined if there is no other host. */
  readonly first: readonly (Ip | undefined)[];
  /** For each hash bucket, the next host to try when a packet that another host forwarded has no conntrack entry here either. */
  readonly next: readonly (Ip | undefined)[];
};

export type SearchedAddress = {
  readonly ip: Ip;
  readonly ifIndex: IfIndex;
  readonly hashBy: 'connection' | 'client';
  /** The order in which hosts are tried for this VIP's unknown connections, as an index into `SearchRules.orders`. */
  readonly orderIndex: number;
  /** The host that last served the VIP alone, if any. Packets without a conntrack entry are forwarded there first. */
  readonly loneHost: Ip | undefined;
};

export type SearchRules = {
  readonly orders: readonly SearchOrder[];
  readonly addresses: readonly SearchedAddress[];
};

/** A searched VIP whose unknown packets are dropped for `timeoutMs`, instead of causing a reset. */
export type DelayedAddress = Pick<SearchedAddress, 'ip' | 'ifIndex'> & { readonly timeoutMs: number };

const TABLE = 'lbd-spread';
const TABLES = { v4: new NftTable(FAMILIES.v4.family, TABLE), v6: new NftTable(FAMILIES.v6.family, TABLE) };
const HOOK_CHAIN = 'prerouting';
/** Runs just before the table `lbd`, which forwards the connections of VIPs that are not active-active to their previous owner. */
const HOOK = { ...AFTER_CONNTRACK, priority: AFTER_CONNTRACK.priority - 1 };

export function removeSearchTables(): readonly NetfilterRequest[] {
  return [...TABLES.v4.remove(), ...TABLES.v6.remove()];
}

/** Replaces the tables of both families. The table of a family without VIPs is removed. */
export function* replaceSearchTables(rules: SearchRules): Iterable<NetfilterRequest> {
  for (const family of BOTH_FAMILIES) {
    const addresses = rules.addresses.filter(({ ip }) => familyOf(ip) === family);
    if (addresses.length === 0) yield* TABLES[family].remove();
    else yield* replaceTable(family, { ...rules, addresses });
  }
}

/** Replaces the delayed VIPs in the tables that exist for `rules`. */
export function* setResetDelays(
  rules: SearchRules,
  delayed: readonly DelayedAddress[],
): Iterable<NetfilterRequest> {
  for (const family of new Set(rules.addresses.map(({ ip }) => familyOf(ip)))) {
    const ofFamily = delayed.values().filter(({ ip }) => familyOf(ip) === family);
    yield TABLES[family].empty('delayed');
    yield* TABLES[family].add(
      'delayed',
      ofFamily.map((each) => ({ key: addressOnNic(each), timeoutMs: each.timeoutMs })),
    );
  }
}

function* replaceTable(family: Family, { orders, addresses }: SearchRules): Iterable<NetfilterRequest> {
  const table = TABLES[family];
  const { type, bytes } = FAMILIES[family];
  const byAddress = { ...addressOnNicKeyType(family), value: 'verdict' } as const;
  let id = 1;
  yield* table.replace();
  yield table.chain(HOOK_CHAIN, HOOK);
  yield table.set('connections', { id: id++, ...byAddress });
  yield table.set('delayed', { id: id++, ...addressOnNicKeyType(family), flags: NFT_SET_TIMEOUT });
  yield table.set('errors', { id: id++, ...byAddress });
  yield table.set('lone-hosts', { id: id++, ...byAddress, value: { type: [type], bytes } });
  for (const { comment, isError, expressions } of foreignConnectionMatches(family))
    yield table.rule(HOOK_CHAIN, comment, [
      ...expressions,
      ...destinationAndNic(family),
      jumpByMap(isError ? 'errors' : 'connections', NFT_REG_1),
    ]);
  yield table.set('addresses', { id: id++, key: byAddress.key, keyBytes: byAddress.keyBytes });
  yield table.rule(
    HOOK_CHAIN,
    'a reset from a host with a bridge',
    relayReset(family, lookup('addresses', NFT_REG_1, undefined)),
  );
  for (const [index, order] of orders.entries()) {
    if (order.family !== family) continue;
    for (const map of ['first', 'next'] as const) {
      const name = `${map}-${index}`;
      yield table.set(name, { id: id++, key: [NFT_TYPE.mark], keyBytes: 4, value: { type: [type], bytes } });
      yield* table.add(name, bucketElements(order[map]));
    }
    for (const { chain, isError, bucket } of bucketChains(family, index, order.seed)) {
      yield table.chain(chain);
      yield* searchRules(table, chain, family, index, bucket);
      if (!isError) yield resetRule(table, chain, family);
    }
  }
  const toElement =
    (where: 'header' | 'quoted') =>
    (address: SearchedAddress): SetElement => ({
      key: addressOnNic(address),
      value: bucketChainName(address.hashBy, where, address.orderIndex),
    });
  const keys = Iterator.from(addresses).map((address) => ({ key: addressOnNic(address) }));
  yield* table.add('addresses', keys);
  yield* table.add('connections', Iterator.from(addresses).map(toElement('header')));
  yield* table.add('errors', Iterator.from(addresses).map(toElement('quoted')));
  yield* table.add(
    'lone-hosts',
    Iterator.from(addresses).flatMap((address) =>
      address.loneHost === undefined
        ? []
        : [{ key: addressOnNic(address), value: ipToBytes(address.loneHost) }],
    ),
  );
}

function searchRules(
  table: NftTable,
  chain: string,
  family: Family,
  index: number,
  bucket: readonly Attribute[],
): readonly NetfilterRequest[] {
  return [
    table.rule(chain, 'first to the host that served the address alone', [
      ...ttlIs(family, NFT_CMP_GT, FIRST_HOP_TTL),
      ...destinationAndNic(family),
      lookup('lone-hosts', NFT_REG_1, NFT_REG_3),
      ...setTtl(family, FIRST_HOP_TTL + 1),
      ...forwardToHost(),
    ]),
    table.rule(chain, 'from a client, or from the owner', [
      ...ttlIs(family, NFT_CMP_GT, MAX_FORWARDED_TTL),
      ...bucket,
      lookup(`first-${index}`, NFT_REG_1, NFT_REG_3),
      ...setTtl(family, MAX_FORWARDED_TTL),
      ...forwardToHost(),
    ]),
    table.rule(chain, 'from a host that does not know the connection either', [
      ...ttlIs(family, NFT_CMP_GTE, MIN_FORWARDED_TTL),
      ...ttlIs(family, NFT_CMP_LTE, MAX_FORWARDED_TTL),
      ...bucket,
      lookup(`next-${index}`, NFT_REG_1, NFT_REG_3),
      ...forwardToHost(),
    ]),
    table.rule(chain, 'its host may return', [
      ...destinationAndNic(family),
      lookup('delayed', NFT_REG_1, undefined),
      counter(),
      verdict(NF_DROP),
    ]),
  ];
}

function resetRule(table: NftTable, chain: string, family: Family): NetfilterRequest {
  return table.rule(chain, 'no host knows it', [
    ...ttlIs(family, NFT_CMP_LTE, MAX_FORWARDED_TTL),
    ...ofProtocol(IPPROTO_TCP),
    counter(),
    resetConnection(),
  ]);
}

export function bucketElements(hosts: readonly (Ip | undefined)[]): readonly SetElement[] {
  return hosts.flatMap((host, bucket) =>
    host === undefined ? [] : [{ key: u32Host(bucket), value: ipToBytes(host) }],
  );
}
