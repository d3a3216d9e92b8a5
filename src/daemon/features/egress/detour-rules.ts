/**
 * The nftables rules that let a pod skip one of this host's SNAT port ranges (blocks). The kernel picks a range from one list for all
 * pods, and jumps to the chain `via-BLOCK`. There, the map `detours-BLOCK` diverts some pods to the SNAT chain of another range.
 */

import { type Family, familyOf, type Ip, ipToBytes } from '../../../lib/ip.ts';
import { NFT_GOTO, NFT_REG_1 } from '../../../nft/constants.ts';
import type { NetfilterRequest } from '../../../nft/message.ts';
import { jumpByMap, payload, verdict } from '../../../nft/nft-expressions.ts';
import type { NftTable } from '../../../nft/nft-table.ts';
import { FAMILIES, source } from '../../../nft/passing-rules.ts';

/** Diverts a pod's connections from the SNAT port range `block` to the range `toBlock`. This host owns both ranges. */
export type Detour = { readonly pod: Ip; readonly block: number; readonly toBlock: number };

/** The netlink ID of the first detour map, above the IDs of the other sets in `lbd-egress`. */
const FIRST_SET_ID = 100;

export function viaChain(block: number): string {
  return `via-${block}`;
}

export function detourMap(block: number): string {
  return `detours-${block}`;
}

/** Creates the chain and map that divert pods, for each SNAT port range in `blocks`. `snatChain` names the chain that does the SNAT. */
export function* detourChains(
  table: NftTable,
  family: Family,
  blocks: readonly number[],
  snatChain: (block: number) => string,
): Iterable<NetfilterRequest> {
  const { type, bytes } = FAMILIES[family];
  for (const [index, block] of blocks.entries()) {
    const [map, chain] = [detourMap(block), viaChain(block)];
    yield table.set(map, { id: FIRST_SET_ID + index, key: [type], keyBytes: bytes, value: 'verdict' });
    yield table.chain(chain);
    yield table.rule(chain, undefined, [payload(source(family), NFT_REG_1), jumpByMap(map, NFT_REG_1)]);
    yield table.rule(chain, undefined, [verdict(NFT_GOTO, snatChain(block))]);
  }
}

export function* detourElements(
  table: NftTable,
  family: Family,
  detours: readonly Detour[],
  snatChain: (block: number) => string,
): Iterable<NetfilterRequest> {
  const ofFamily = detours.filter(({ pod }) => familyOf(pod) === family);
  for (const [block, ofBlock] of Map.groupBy(ofFamily, (detour) => detour.block))
    yield* table.add(
      detourMap(block),
      ofBlock.map(({ pod, toBlock }) => ({ key: ipToBytes(pod), value: snatChain(toBlock) })),
    );
}
