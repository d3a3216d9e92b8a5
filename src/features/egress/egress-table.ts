/**
 * The nftables tables `ip lbd-egress` and `ip6 lbd-egress`, which give pods their Service's VIP as source IP.
 *
 *   out      on the pod's node: SNAT to the VIP, with a source port from a block that only this host owns, on NICs that have
 *            a return path. The CNI's masquerading runs later and finds the connection already translated
 *   ├─ via-BLOCK    all pods pick from one list of blocks. Here, `detours-BLOCK` diverts some pods to another block
 *   └─ from-BLOCK   the SNAT
 *   back     on every host: forwards replies to the host that owns their port's block. After reassembly, and before conntrack,
 *            which does not know these connections
 *   stray    on the pod's node: drops replies to closed connections, which two hosts would otherwise forward to each other
 *
 * Updates change only elements, unless this host's blocks change. NAT is decided on a connection's first packet, so no gap is allowed.
 *
 * A block that contains a port of a Service is excluded for that Service's VIPs. The detours exist so that no tenant can shorten the list of
 * blocks for others. A VIP also stops using a block that has run out of ports for one server, as long as other blocks have room. Until then,
 * TCP picks again when it retransmits, and UDP has to wait. Blocks fill evenly, so one runs out only when all are almost full, or when it
 * was in use long before the others.
 */

import type { IfIndex } from '../../iface/types.ts';
import { BOTH_FAMILIES, type Family, familyOf, type Ip, type Prefix } from '../../lib/ip.ts';
import { PORTS_PER_BLOCK } from '../../lib/port-ranges.ts';
import { U8 } from '../../nft/data-types.ts';
import { TableDefinition } from '../../nft/definition.ts';
import {
  ct,
  ICMP_HEADER_BYTES,
  INVALID,
  IP_FIELDS,
  IP_HEADER,
  isTcp,
  meta,
  NEW,
  th,
} from '../../nft/fields.ts';
import { boundsOf } from '../../nft/intervals.ts';
import { concat } from '../../nft/operand.ts';
import { type FilledSet, NftMap, NftSet, VerdictMap } from '../../nft/sets.ts';
import { accept, counter, drop, goto, snat } from '../../nft/statements.ts';
import { MANGLE, RAW, rule, SRCNAT, type Table } from '../../nft/table.ts';
import { IPPROTO_TCP, IPPROTO_UDP } from '../../sys/constants.ts';
import { forwardTo, MAX_FORWARDED_TTL } from '../common/passing-rules.ts';

/** Diverts a pod's connections from the SNAT port range `block` to the range `toBlock`. This host owns both ranges. */
export type Detour = { readonly pod: Ip; readonly block: number; readonly toBlock: number };

export type EgressRules = {
  /** The SNAT port ranges that this host owns, each identified by its first port. */
  readonly ownBlocks: readonly number[];
  /** Those of this host's SNAT port ranges that new connections may use. */
  readonly activeBlocks: readonly number[];
  /** The pods that must skip a SNAT port range, each with the range to use instead. */
  readonly detours?: readonly Detour[];
  /** The cluster's networks. Connections to them get no SNAT. They must not overlap. */
  readonly inside: readonly Prefix[];
  /** The egress IPs of all hosts, each with the NICs on which replies arrive. */
  readonly addresses: readonly { readonly ip: Ip; readonly ifIndex: IfIndex }[];
  /** The next hops for replies to other hosts' pods: for each SNAT port range and incoming NIC, the IP of the host that owns the range. */
  readonly replyHops: readonly { readonly block: number; readonly ifIndex: IfIndex; readonly host: Ip }[];
  /** The SNAT port ranges that a VIP cannot use for egress, because they contain a port of its Service. */
  readonly excludedBlocks: readonly { readonly ip: Ip; readonly block: number }[];
};

/** A pod and its egress IP, which applies only to connections that leave through `ifIndex`. */
export type SnatPod = { readonly pod: Ip; readonly address: Ip; readonly ifIndex: IfIndex };

/** Each update of the table restarts the timeout of the `pods`. A pod that is not listed uses the node's IP from then on. */
export type EgressState = EgressRules & { readonly pods: readonly SnatPod[]; readonly timeoutMs: number };

/** The size of the map from which a new connection picks its SNAT port range. A power of two, because the index is a bit mask. */
const BLOCK_SLOT_COUNT = 32;
const PROTOCOLS = [IPPROTO_TCP, IPPROTO_UDP];
/** The ICMP types that count as replies: destination unreachable, time exceeded and IPv6's packet too big (RFC 792, RFC 4443). */
const ICMP_ERROR_TYPES = { v4: [3, 11], v6: [1, 2, 3] } as const;

export const EGRESS_TABLE = new TableDefinition('lbd-egress', BOTH_FAMILIES, egressTable);

/** Sets have only the high byte of a port as their key, because nft types a whole port differently in TCP and ICMP rules. */
const highByteAt = (offset: number) => th.keyAt(offset, U8);
const DPORT_AT = 2;

export function egressSets(family: Family) {
  const ip = IP_FIELDS[family];
  return {
    inside: new NftSet('inside', ip.daddr, { flags: ['interval'] }),
    pods: new NftMap('pods', concat(meta.oif, ip.saddr), ip.saddr, { flags: ['timeout'] }),
    addresses: new NftSet('addresses', concat(meta.iif, ip.daddr)),
    hosts: new NftMap('hosts', concat(meta.iif, highByteAt(DPORT_AT)), ip.daddr),
    leftOut: new NftSet('left-out', concat(ip.daddr, th.dport.and(-PORTS_PER_BLOCK))),
    own: new NftSet('own', highByteAt(DPORT_AT)),
    from: new VerdictMap('from', meta.random.and(BLOCK_SLOT_COUNT - 1).asMark()),
    detoursOf: (block: number) => new VerdictMap(`detours-${block}`, ip.saddr),
  };
}

function egressTable(family: Family, state: EgressState): Table {
  const ip = IP_FIELDS[family];
  const { inside, pods, addresses, hosts, leftOut, own, from, detoursOf } = egressSets(family);
  // Packets to a block in which a VIP has a Service port are requests, not egress replies.
  const skipLeftOut = PROTOCOLS.map((protocol) =>
    rule('a Service has a port of this block', meta.l4proto.is(protocol), leftOut.has(), accept),
  );
  // `port` is the source port of the egress connection, which an ICMP error has in the quoted packet.
  const replies = [
    ...PROTOCOLS.map((protocol) => ({ isReply: meta.l4proto.is(protocol), port: highByteAt(DPORT_AT) })),
    ...ICMP_ERROR_TYPES[family].map((type) => ({
      isReply: ip.icmpType.is(type),
      port: highByteAt(ICMP_HEADER_BYTES + IP_HEADER[family].bytes),
    })),
  ];
  const blockChains = state.ownBlocks.flatMap((block) => {
    const ports = { first: block, last: block + PORTS_PER_BLOCK - 1 };
    return [
      [`via-${block}`, [rule(detoursOf(block).goto()), rule(goto(`from-${block}`))]],
      // nft accepts a port range only in a rule that names the protocol.
      [
        `from-${block}`,
        PROTOCOLS.map((protocol) => rule(meta.l4proto.is(protocol), snat(family, pods.get(), ports))),
      ],
    ];
  });
  return {
    sets: filledSets(family, state),
    chains: {
      out: [
        { hook: 'postrouting', priority: SRCNAT - 5, type: 'nat' },
        rule('stays in the cluster', inside.has(), accept),
        // TCP picks a random SNAT port range. If the range has no free port, the retransmitted SYN picks again.
        rule(isTcp, from.goto()),
        // UDP picks it by the low byte of the source port. All servers then see a socket at the same port, as STUN needs (RFC 4787, 4.1).
        rule(meta.l4proto.is(IPPROTO_UDP), from.goto(th.keyAt(1, U8, BLOCK_SLOT_COUNT - 1))),
      ],
      ...Object.fromEntries(blockChains),
      back: [{ hook: 'prerouting', priority: RAW }, rule(addresses.has(), goto('answers'))],
      answers: [
        ...skipLeftOut,
        ...replies.flatMap(({ isReply, port }) => {
          const hasHost = hosts.has(concat(meta.iif, port));
          return [
            rule(
              isReply,
              ip.ttl.above(MAX_FORWARDED_TTL),
              hasHost,
              ip.setTtl(MAX_FORWARDED_TTL),
              forwardTo(hosts.found),
            ),
            // Also forward a reply that a host without lbd has routed back here. Each hop decrements its TTL, so such a loop ends soon.
            rule(isReply, ip.ttl.above(1), hasHost, forwardTo(hosts.found)),
          ];
        }),
      ],
      stray: [
        // Just before lbd's other tables forward packets that have no conntrack entry.
        { hook: 'prerouting', priority: MANGLE - 1 },
        rule(ct.state.hasAny(NEW | INVALID), addresses.has(), goto('strays')),
      ],
      strays: [
        ...skipLeftOut,
        ...replies.map(({ isReply, port }) => rule(isReply, own.has(port), counter, drop)),
      ],
    },
  };
}

function filledSets(family: Family, state: EgressState): readonly FilledSet[] {
  const { inside, pods, addresses, hosts, leftOut, own, from, detoursOf } = egressSets(family);
  const { ownBlocks, activeBlocks, detours = [], timeoutMs } = state;
  const isOurs = (ip: Ip) => familyOf(ip) === family;
  const slots = Array.from({ length: activeBlocks.length > 0 ? BLOCK_SLOT_COUNT : 0 }, (_, slot) => slot);
  return [
    inside.with(boundsOf(state.inside.filter(({ network }) => isOurs(network))), (bound) => bound),
    pods.with(state.pods, ({ ifIndex, pod, address }) =>
      isOurs(pod) ? { key: [ifIndex, pod], value: address, timeoutMs } : [],
    ),
    addresses.with(state.addresses, ({ ifIndex, ip }) => (isOurs(ip) ? { key: [ifIndex, ip] } : [])),
    hosts.with(state.replyHops, ({ ifIndex, block, host }) =>
      isOurs(host) ? highBytesOf(block).map((high) => ({ key: [ifIndex, high], value: host })) : [],
    ),
    leftOut.with(state.excludedBlocks, ({ ip, block }) => (isOurs(ip) ? { key: [ip, block] } : [])),
    own.with(ownBlocks.flatMap(highBytesOf), (key) => ({ key })),
    from.with(slots, (slot) => ({ key: slot, value: `via-${activeBlocks[slot % activeBlocks.length]}` })),
    ...ownBlocks.map((block) =>
      detoursOf(block).with(detours, (each) =>
        each.block === block && isOurs(each.pod) ? { key: each.pod, value: `from-${each.toBlock}` } : [],
      ),
    ),
  ];
}

/** The high bytes of all ports in a SNAT port range. */
function highBytesOf(block: number): readonly number[] {
  return Array.from({ length: PORTS_PER_BLOCK >> 8 }, (_, index) => (block >> 8) + index);
}
