/**
 * The nftables tables `ip lbd-mtu` and `ip6 lbd-mtu` copy "fragmentation needed" and "packet too big" to a routed VIP's other hosts.
 *
 *   prerouting   an error with a high TTL, by NIC and VIP (`vips`), within that VIP's rate
 *   └─ hosts-1   one copy for each host
 *      └─ admit  first: checks the rate of all VIPs, and lowers the TTL, so that no host relays a copy again
 *
 * The hook is after DNAT. An error for a connection that kube-proxy has sent to a pod from here is then addressed to that pod, and is not
 * relayed. No rule reads conntrack, because that would turn it on for all traffic of a host that does not use it. So errors for the host's
 * own sockets and for IPVS are relayed too. A host ignores an error for a connection that it does not have.
 */

import { type Family, type Ip, ipToBytes } from '../../../lib/ip.ts';
import {
  NF_ACCEPT,
  NFT_CMP_EQ,
  NFT_CMP_GT,
  NFT_JUMP,
  NFT_MSG_DELSETELEM,
  NFT_PAYLOAD_TRANSPORT_HEADER,
  NFT_REG_1,
  NFT_REG_3,
  NFTA_SET_EXPR,
} from '../../../nft/constants.ts';
import type { Attribute, NetfilterRequest } from '../../../nft/message.ts';
import {
  compare,
  counter,
  exceedsRate,
  immediate,
  jumpByMap,
  payload,
  ratePerElement,
  verdict,
} from '../../../nft/nft-expressions.ts';
import { NftTable } from '../../../nft/nft-table.ts';
import {
  AFTER_DNAT,
  addressOnNic,
  addressOnNicKeyType,
  copyToHost,
  destinationAndNic,
  FAMILIES,
  hasMtuErrorType,
  MAX_FORWARDED_TTL,
  setTtl,
  ttlIs,
} from '../../../nft/passing-rules.ts';
import type { RelayGroup, RelayGroups } from './relay-groups.ts';

/** Errors per second for one VIP on one NIC. A flood uses up only its own VIP's rate (safety rule 14). */
export const MAX_ERRORS_PER_VIP = 100;
/** Errors per second for all VIPs of a family. It bounds the traffic that a flood on a whole pool causes between the hosts. */
export const MAX_ERRORS = 2_000;

/** The code of "destination unreachable" (RFC 792). Other codes are frequent with UDP, and would use up the rate. */
const FRAGMENTATION_NEEDED = 4;
const HOOK_CHAIN = 'prerouting';
const ADMIT_CHAIN = 'admit';
const VIP_MAP = 'vips';

/** One family's table. It remembers what the kernel has, so that a change costs little with thousands of VIPs, and keeps their rates. */
export class RelayTable {
  readonly #family: Family;
  readonly #table: NftTable;
  #installed: ReadonlyMap<string, RelayGroup & { readonly chain: string }> = new Map();
  #chainCount = 0;

  constructor(family: Family) {
    this.#family = family;
    this.#table = new NftTable(FAMILIES[family].family, 'lbd-mtu');
  }

  has(groups: RelayGroups): boolean {
    const isInstalled = ([key, { vips }]: readonly [string, RelayGroup]) => {
      const installed = this.#installed.get(key)?.vips;
      return installed?.size === vips.size && installed.isSubsetOf(vips);
    };
    return groups.size === this.#installed.size && groups.entries().every(isInstalled);
  }

  /** The batch that changes the table to `groups`, and creates it if needed. If the kernel rejects the batch, call `remove()`. */
  *change(groups: RelayGroups): Iterable<NetfilterRequest> {
    const table = this.#table;
    const before = this.#installed;
    const after = new Map(
      groups.entries().map(([key, group]) => {
        const chain = before.get(key)?.chain ?? `hosts-${++this.#chainCount}`;
        return [key, { ...group, chain }];
      }),
    );
    this.#installed = after;
    if (before.size === 0) yield* this.#create();
    // Delete first, because a VIP may move to another group.
    for (const [key, { ifIndex, vips, chain }] of before) {
      const removed = without(vips, after.get(key)).map((ip) => ({ key: addressOnNic({ ip, ifIndex }) }));
      yield* table.add(VIP_MAP, removed, NFT_MSG_DELSETELEM);
      if (!after.has(key)) yield table.removeChain(chain);
    }
    for (const [key, { ifIndex, hosts, vips, chain }] of after) {
      if (!before.has(key)) yield* this.#hostChain(chain, hosts);
      const toElement = (ip: Ip) => ({ key: addressOnNic({ ip, ifIndex }), value: chain });
      yield* table.add(VIP_MAP, without(vips, before.get(key)).map(toElement));
    }
  }

  remove(): readonly NetfilterRequest[] {
    this.#installed = new Map();
    return this.#table.remove();
  }

  #create(): readonly NetfilterRequest[] {
    const [table, family] = [this.#table, this.#family];
    return [
      ...table.replace(),
      table.set(VIP_MAP, {
        id: 1,
        ...addressOnNicKeyType(family),
        value: 'verdict',
        extra: [[NFTA_SET_EXPR, ratePerElement(MAX_ERRORS_PER_VIP)]],
      }),
      table.chain(HOOK_CHAIN, AFTER_DNAT),
      table.rule(HOOK_CHAIN, 'a path MTU error that no host has relayed yet', [
        ...isMtuError(family),
        ...ttlIs(family, NFT_CMP_GT, MAX_FORWARDED_TTL),
        ...destinationAndNic(family),
        jumpByMap(VIP_MAP, NFT_REG_1),
      ]),
      table.chain(ADMIT_CHAIN),
      table.rule(ADMIT_CHAIN, 'not relayed', [exceedsRate(MAX_ERRORS), counter(), verdict(NF_ACCEPT)]),
      table.rule(ADMIT_CHAIN, undefined, setTtl(family, MAX_FORWARDED_TTL)),
    ];
  }

  #hostChain(chain: string, hosts: readonly Ip[]): readonly NetfilterRequest[] {
    const copyTo = (host: Ip) => [immediate(NFT_REG_3, ipToBytes(host)), ...copyToHost()];
    const rules = [[verdict(NFT_JUMP, ADMIT_CHAIN)], ...hosts.map(copyTo)];
    return [this.#table.chain(chain), ...rules.map((rule) => this.#table.rule(chain, undefined, rule))];
  }
}

function without(vips: ReadonlySet<Ip>, group: RelayGroup | undefined): IteratorObject<Ip> {
  return vips.values().filter((ip) => group?.vips.has(ip) !== true);
}

function isMtuError(family: Family): readonly Attribute[] {
  if (family === 'v6') return hasMtuErrorType(family);
  return [
    ...hasMtuErrorType(family),
    payload({ header: NFT_PAYLOAD_TRANSPORT_HEADER, offset: 1, length: 1 }, NFT_REG_1),
    compare(NFT_REG_1, NFT_CMP_EQ, Uint8Array.of(FRAGMENTATION_NEEDED)),
  ];
}
