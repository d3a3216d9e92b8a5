/**
 * The tables `ip lbd-ebpf` and `ip6 lbd-ebpf`, which stay with the gate while lbd restarts. They drop a redirected SYN that
 * `lbd-dead-nodes` has not translated, as just after a crash. It would otherwise be refused, or reach a process of the host. The gate
 * gives its retransmission to Cilium. A NAT chain also keeps the kernel translating the connections that were redirected earlier.
 */

import { BOTH_FAMILIES } from '../../lib/ip.ts';
import { TableDefinition } from '../../nft/definition.ts';
import { ct, isTcp, meta, NEW } from '../../nft/fields.ts';
import { counter, drop } from '../../nft/statements.ts';
import { DSTNAT, rule } from '../../nft/table.ts';

/** The gate sets kube-proxy's masquerade bit. Cilium uses that bit only together with others of this byte. */
export const REDIRECT_MARK = 0x4000;
const MARK_MASK = 0xff00;

export const GUARD_TABLE = new TableDefinition('lbd-ebpf', BOTH_FAMILIES, (_, _isWanted: true) => ({
  chains: {
    prerouting: [
      // The kernel skips a NAT chain if an earlier one has translated the packet.
      { hook: 'prerouting', priority: DSTNAT + 1, type: 'nat' },
      rule(
        'bypassed Cilium, but no pod was chosen',
        meta.mark.and(MARK_MASK).is(REDIRECT_MARK),
        isTcp,
        ct.state.hasAny(NEW),
        counter,
        drop,
      ),
    ],
  },
}));
