/**
 * The tables `ip lbd-stalled` and `ip6 lbd-stalled`, which exist only while this host is known not to forward. Other hosts go on
 * sending it the packets of its connections, which hang if it cannot reach their pods. These rules reset exactly those connections:
 *
 *   the client sends data                        the connection enters the sets `unanswered` and `recent`
 *   any packet goes back to the client           it leaves `unanswered`
 *   another host forwards a packet, and the
 *   connection is unanswered but not recent      reset
 *
 * So connections that still work, and idle ones, are not affected. Packets that came straight from a client are left to kube-proxy.
 */

import { BOTH_FAMILIES, type Family } from '../../lib/ip.ts';
import { U16 } from '../../nft/data-types.ts';
import { TableDefinition } from '../../nft/definition.ts';
import { ct, ESTABLISHED, FIN, IP_FIELDS, isTcp, nh, PSH, tcp } from '../../nft/fields.ts';
import { concat } from '../../nft/operand.ts';
import { NftSet } from '../../nft/sets.ts';
import { accept, counter, goto, rejectWithTcpReset } from '../../nft/statements.ts';
import { MANGLE, rule, SRCNAT, type Table } from '../../nft/table.ts';
import { DELIVERED_TTL } from '../common/passing-rules.ts';

/** How long data may go unanswered. A pod's kernel acknowledges it within 0.5 s (RFC 9293 3.8.6.3), even if the application hangs. */
const MAX_UNANSWERED_MS = 3_000;
/** Longer than the longest interval between two retransmissions, 120 s. */
const FORGET_AFTER_MS = 180_000;
/** Further connections are watched when these have been answered or forgotten. */
const MAX_WATCHED_CONNECTIONS = 65_536;

/** The offset of the IP header's length field, and its largest value for a segment without data. */
const LENGTH_FIELD = { v4: { offset: 2, withoutData: 80 }, v6: { offset: 4, withoutData: 60 } };

export const STALLED_TABLE = new TableDefinition('lbd-stalled', BOTH_FAMILIES, stalledTable);

function stalledTable(family: Family, failingFamilies: readonly Family[]): Table | undefined {
  if (!failingFamilies.includes(family)) return undefined;
  const ip = IP_FIELDS[family];
  const request = concat(ip.saddr, tcp.sport, tcp.dport, ip.daddr);
  const reply = concat(ip.daddr, tcp.dport, tcp.sport, ip.saddr);
  const options = { flags: ['dynamic', 'timeout'], size: MAX_WATCHED_CONNECTIONS } as const;
  const unanswered = new NftSet('unanswered', request, { ...options, timeoutMs: FORGET_AFTER_MS });
  const recent = new NftSet('recent', request, { ...options, timeoutMs: MAX_UNANSWERED_MS });
  const isForwarded = ip.ttl.atMost(DELIVERED_TTL);
  const { offset, withoutData } = LENGTH_FIELD[family];
  return {
    sets: [unanswered, recent],
    chains: {
      prerouting: [
        { hook: 'prerouting', priority: MANGLE },
        rule(ct.state.hasAny(ESTABLISHED), isForwarded, goto('request')),
        // Watch a Service's connections even before their VIP has left, because each retransmission doubles the wait for the next.
        rule(ct.state.hasAny(ESTABLISHED), ct.isDnat, goto('request')),
      ],
      request: [
        rule(unanswered.has(), goto('waiting')),
        // A bare ACK gets no answer, so only data and a FIN count.
        rule(tcp.flags.hasAny(FIN | PSH), recent.update(), unanswered.update()),
        rule(nh.at(offset, U16).above(withoutData), recent.update(), unanswered.update()),
      ],
      waiting: [rule(recent.has(), accept), rule(isForwarded, isTcp, counter, rejectWithTcpReset)],
      // This runs after SNAT has restored the VIP.
      postrouting: [{ hook: 'postrouting', priority: SRCNAT + 100 }, rule(unanswered.delete(reply))],
    },
  };
}
