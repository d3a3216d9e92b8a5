/**
 * The tables `ip lbd-ebpf` and `ip6 lbd-ebpf`, which stay with the gate while lbd restarts. They drop a redirected SYN that
 * `lbd-dead-nodes` has not translated, as just after a crash. It would otherwise be refused, or reach a process of the host. The gate
 * gives its retransmission to Cilium. A NAT chain also keeps the kernel translating the connections that were redirected earlier.
 */

import { NF_DROP, NFT_CMP_EQ, NFT_META_MARK, NFT_REG_1 } from '../../../nft/constants.ts';
import type { NetfilterRequest } from '../../../nft/message.ts';
import { bitwise, compare, counter, meta, u32Host, verdict } from '../../../nft/nft-expressions.ts';
import { NftTable } from '../../../nft/nft-table.ts';
import { AFTER_DNAT, FAMILIES, inState, ofProtocol, STATE_NEW } from '../../../nft/passing-rules.ts';
import { IPPROTO_TCP } from '../../../sys/constants.ts';

/** The gate sets kube-proxy's masquerade bit. Cilium uses that bit only together with others of this byte. */
export const REDIRECT_MARK = 0x4000;
const MARK_MASK = 0xff00;

const TABLES = [FAMILIES.v4, FAMILIES.v6].map(({ family }) => new NftTable(family, 'lbd-ebpf'));

export function replaceGuardTables(): readonly NetfilterRequest[] {
  return TABLES.flatMap((table) => [
    ...table.replace(),
    // The kernel skips a NAT chain if an earlier one has translated the packet.
    table.chain('prerouting', { ...AFTER_DNAT, type: 'nat' }),
    table.rule('prerouting', 'bypassed Cilium, but no pod was chosen', [
      meta(NFT_META_MARK, NFT_REG_1),
      bitwise(NFT_REG_1, u32Host(MARK_MASK), u32Host(0)),
      compare(NFT_REG_1, NFT_CMP_EQ, u32Host(REDIRECT_MARK)),
      ...ofProtocol(IPPROTO_TCP),
      ...inState(STATE_NEW),
      counter(),
      verdict(NF_DROP),
    ]),
  ]);
}

export function removeGuardTables(): readonly NetfilterRequest[] {
  return TABLES.flatMap((table) => table.remove());
}
