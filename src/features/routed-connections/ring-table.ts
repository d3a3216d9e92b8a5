/**
 * The nftables tables `ip lbd-ring` and `ip6 lbd-ring`. A TCP packet to a routed VIP without a conntrack entry visits each host of the
 * subnet, until one has its connection. Otherwise it returns to the first host, whose kube-proxy gets it.
 *
 * The TTL says where a packet is. Clients start at 64, 128 or 255, so they do not arrive with a TTL in the ring's range.
 *
 *   161 to 176   on its way: each host decrements the TTL
 *   129 to 160   back at the first host, which lowers the TTL to 8
 *   up to 8      never forwarded, so a routing loop cannot start a second round
 *   any other    from a client: it gets 160 plus the number of hosts
 *
 * Only packets that return count as a flood, so the rate limit never slows a real connection.
 *
 * While a NIC is in the set `delayed`, packets that kube-proxy would get in the end are dropped (`ring-delays.ts`). The element has a
 * timeout, so that the delay ends without lbd.
 *
 * Beside Cilium, `gate.bpf.c` knows the connections in conntrack's place, and has the same TTLs and limits.
 */

import type { IfIndex } from '../../iface/types.ts';
import { BOTH_FAMILIES, type Family, type Ip } from '../../lib/ip.ts';
import type { Mac } from '../../lib/mac.ts';
import type { Instant } from '../../lib/time.ts';
import { TableDefinition } from '../../nft/definition.ts';
import {
  ct,
  ESTABLISHED,
  fib,
  INVALID,
  IP_FIELDS,
  isTcp,
  LOCAL,
  ll,
  meta,
  NEW,
  tcp,
} from '../../nft/fields.ts';
import { concat } from '../../nft/operand.ts';
import { NftSet } from '../../nft/sets.ts';
import {
  accept,
  counter,
  drop,
  goto,
  jump,
  rejectWithTcpReset,
  returnFromChain,
} from '../../nft/statements.ts';
import { all, MANGLE, rule, type Table } from '../../nft/table.ts';
import { IPPROTO_TCP } from '../../sys/constants.ts';
import { DELIVERED_TTL, foreignPackets, forwardTo, MIN_FORWARDED_TTL } from '../common/passing-rules.ts';
import { elementTimeoutMs } from '../keep-connections/reset-delay.ts';
import type { ServicePorts, VipPort } from './service-ports.ts';

export const MAX_RING_HOSTS = 16;
/** Packets per second that one host sends around the ring in vain, for one port of one VIP (safety rule 14). */
export const MAX_UNKNOWN_PER_S = 5_000;

const HOME_TTL = 160;
const BELOW_RING_TTL = 128;
const FLOOD_PAUSE_MS = 1_000;

/** Each of these chains has one counter, which outlasts changes of the ring. */
export const OUTCOMES = ['forwarded', 'delivered', 'unknown', 'limited'] as const;
export type Outcome = (typeof OUTCOMES)[number];

/** `peers` are the ring's other hosts, in the order in which a packet from this host visits them. */
export type Ring = {
  readonly ifIndex: IfIndex;
  readonly peers: readonly { readonly name: string; readonly ip: Ip; readonly mac: Mac }[];
};

/** The ring of this NIC resets no connection before `until`. */
export type Delay = { readonly ifIndex: IfIndex; readonly until: Instant };

export type RingRules = {
  readonly ports: ServicePorts;
  readonly rings: readonly Ring[];
  /** This host's addresses at which it accepts the ring's packets. */
  readonly joined: readonly Ip[];
  readonly delays: readonly (Delay & { readonly remainingMs: number })[];
  /** Cilium serves the connections, and lbd's eBPF program passes the unknown packets to this table. */
  readonly isBehindGate?: boolean;
};

export const RING_TABLE = new TableDefinition('lbd-ring', BOTH_FAMILIES, ringTable);

/** No rule reads these sets. They tell the next lbd process what to gossip, who was in the rings, and when their delays end. */
export function recordSets(family: Family) {
  const { daddr } = IP_FIELDS[family];
  return {
    joined: new NftSet('joined', daddr),
    peers: new NftSet('peers', concat(meta.iif, daddr)),
    /** In seconds since the boot, because the key has 32 bits. */
    delayEnds: new NftSet('delay-ends', concat(meta.iif, meta.mark)),
  };
}

function ringTable(family: Family, wanted: RingRules): Table {
  const ip = IP_FIELDS[family];
  const vipAndPort = concat(ip.daddr, tcp.dport);
  const ports = new NftSet('ports', vipAndPort);
  const rates = new NftSet('rates', vipAndPort, { limitPerS: MAX_UNKNOWN_PER_S });
  const flooded = new NftSet('flooded', vipAndPort, {
    flags: ['dynamic', 'timeout'],
    timeoutMs: FLOOD_PAUSE_MS,
  });
  // nft prints a NIC index that is a key by itself in the wrong byte order, and cannot reload a saved ruleset then.
  const delayed = new NftSet('delayed', concat(meta.iif, meta.l4proto), { flags: ['timeout'] });
  const records = recordSets(family);
  const servicePorts = [
    { items: wanted.ports, toElement: (each: VipPort) => ({ key: [each.ip, each.port] as const }) },
  ];
  const ttlIn = (above: number, atMost: number) => all(ip.ttl.above(above), ip.ttl.atMost(atMost));
  const isOnItsWay = ttlIn(HOME_TTL, HOME_TTL + MAX_RING_HOSTS);
  // Cilium translates the packets of its connections before this table, and conntrack may never see their replies.
  const isUntranslated = wanted.isBehindGate ? ports.has() : [];
  const rings = wanted.rings.flatMap(({ ifIndex, peers }) =>
    peers[0] ? { isOnNic: meta.iif.is(ifIndex), peers, next: peers[0].ip } : [],
  );
  return {
    isEditedInPlace: true,
    sets: [
      ports.withKeyed(servicePorts),
      rates.withKeyed(servicePorts),
      flooded,
      delayed.with(wanted.delays, (each) => ({
        key: [each.ifIndex, IPPROTO_TCP],
        timeoutMs: elementTimeoutMs(each.remainingMs),
      })),
      records.joined.with(wanted.joined, (key) => ({ key })),
      records.peers.with(wanted.rings, ({ ifIndex, peers }) =>
        peers.map((peer) => ({ key: [ifIndex, peer.ip] })),
      ),
      records.delayEnds.with(wanted.delays, ({ ifIndex, until }) => ({
        key: [ifIndex, Math.ceil(until / 1_000)],
      })),
    ],
    chains: {
      prerouting: [
        // Before the table `lbd-migration`, which then delays only the packets that no host knows.
        { hook: 'prerouting', priority: MANGLE - 1 },
        rule(ct.state.hasAny(NEW | INVALID), goto('no-entry')),
        rule(
          ttlIn(BELOW_RING_TTL, HOME_TTL + MAX_RING_HOSTS),
          ct.state.hasAny(ESTABLISHED),
          ports.has(),
          goto('delivered'),
        ),
      ],
      'no-entry': foreignPackets(family).map(({ isError, match }) => !isError && rule(match, goto('stray'))),
      stray: [
        ...rings.flatMap(({ isOnNic, peers }) => [
          // A peer's packet is forwarded whatever its destination, because this host may not know the Service yet.
          ...peers
            .toReversed()
            .map(({ mac }) => rule(isOnNic, isOnItsWay, ll.saddr.is(mac), isUntranslated, goto('forwarded'))),
          rule(isOnNic, ports.has(), goto('service')),
        ]),
        // A ring that has lost all its peers has no rule above.
        rule(delayed.has(), ports.has(), drop),
      ],
      service: [
        rule(ip.ttl.atMost(MIN_FORWARDED_TTL), accept),
        rule(ttlIn(BELOW_RING_TTL, HOME_TTL), goto('unknown')),
        // The sender is a host that has just joined, or a client that imitates one.
        rule(isOnItsWay, rates.has(), goto('forwarded')),
        rule(isOnItsWay, goto('limited')),
        rule(flooded.has(), goto('limited')),
        rule(goto('first-hop')),
      ],
      'first-hop': rings.map(({ isOnNic, peers }) =>
        rule(isOnNic, ip.setTtl(HOME_TTL + peers.length + 1), goto('forwarded')),
      ),
      forwarded: [rule(counter), rule(goto('next-hop'))],
      'next-hop': rings.map(({ isOnNic, next }) => rule(isOnNic, forwardTo(next))),
      // The pod's node must not mistake the packet for one that is still on its way.
      delivered: [rule(counter), rule(ip.setTtl(DELIVERED_TTL))],
      unknown: [
        rule(counter),
        rule(ip.setTtl(MIN_FORWARDED_TTL)),
        rule(jump('flood')),
        rule(delayed.has(), drop),
        // If hosts disagree on the ring, a round can end on a host without an endpoint, whose kube-proxy would drop the packet silently.
        rule(ct.state.hasAny(NEW), fib.daddrType.isNot(LOCAL), isTcp, rejectWithTcpReset),
      ],
      flood: [rule(rates.has(), returnFromChain), rule(flooded.update())],
      // The retransmissions of a busy host's clients look like a flood.
      limited: [rule(counter), rule(delayed.has(), drop)],
    },
  };
}
