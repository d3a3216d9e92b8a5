import { NLM_F_DUMP } from '../../iface/netlink/netlink-constants.ts';
import type { Family } from '../../lib/ip.ts';
import { AF_INET, AF_INET6 } from '../../sys/constants.ts';
import { NFNL_SUBSYS_NFTABLES, NFT_MSG_GETRULE, NFTA_RULE_CHAIN, NFTA_RULE_TABLE } from '../constants.ts';
import { NetfilterSocket } from './netfilter-socket.ts';

/** Chains that kube-proxy always fills, with a few rules however many Services there are: in nftables mode, and in the other modes. */
const CHAINS = [
  { table: 'kube-proxy', chain: 'nat-prerouting' },
  { table: 'nat', chain: 'KUBE-POSTROUTING' },
] as const;

/** Looks for kube-proxy's rules in nf_tables. It does not see those of iptables-legacy. */
export class KubeProxyRules {
  #socket: NetfilterSocket | undefined;
  #isClosed = false;
  readonly #lastFound = new Map<Family, (typeof CHAINS)[number] | undefined>();

  /** Never rejects. If the kernel cannot be asked, the last answer stands. */
  async exist(family: Family): Promise<boolean> {
    const last = this.#lastFound.get(family);
    const found = await this.#find(family, new Set(last ? [last, ...CHAINS] : CHAINS)).catch(() => last);
    this.#lastFound.set(family, found);
    return found !== undefined;
  }

  async close(): Promise<void> {
    this.#isClosed = true;
    await this.#socket?.close();
  }

  async #find(family: Family, chains: Iterable<(typeof CHAINS)[number]>) {
    for (const each of chains) {
      if (this.#isClosed) break;
      this.#socket ??= NetfilterSocket.open();
      let ruleCount = 0;
      const request = {
        subsystem: NFNL_SUBSYS_NFTABLES,
        type: NFT_MSG_GETRULE,
        flags: NLM_F_DUMP,
        family: family === 'v4' ? AF_INET : AF_INET6,
        attributes: [
          [NFTA_RULE_TABLE, each.table],
          [NFTA_RULE_CHAIN, each.chain],
        ],
      } as const;
      const errno = await this.#socket.query(request, () => ruleCount++);
      if (errno !== undefined) return this.#lastFound.get(family);
      if (ruleCount > 0) return each;
    }
    return undefined;
  }
}
