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
 */

import { macToBytes } from '../../../iface/mac.ts';
import type { IfIndex } from '../../../iface/types.ts';
import { type Family, type Ip, ipToBytes } from '../../../lib/ip.ts';
import type { Mac } from '../../../lib/mac.ts';
import {
  NF_ACCEPT,
  NFT_CMP_EQ,
  NFT_CMP_GT,
  NFT_CMP_LTE,
  NFT_GOTO,
  NFT_JUMP,
  NFT_META_IIF,
  NFT_MSG_DELSETELEM,
  NFT_PAYLOAD_LL_HEADER,
  NFT_REG_1,
  NFT_REG_3,
  NFT_RETURN,
  NFT_SET_EVAL,
  NFT_SET_TIMEOUT,
  NFTA_SET_EXPR,
  NFTA_SET_TIMEOUT,
} from '../../../nft/constants.ts';
import type { Attribute, NetfilterRequest } from '../../../nft/message.ts';
import {
  compare,
  counter,
  immediate,
  lookup,
  payload,
  ratePerElement,
  renewInSet,
  resetConnection,
  u64,
  verdict,
} from '../../../nft/nft-expressions.ts';
import { NFT_TYPE, NftTable } from '../../../nft/nft-table.ts';
import {
  AFTER_CONNTRACK,
  DELIVERED_TTL,
  FAMILIES,
  foreignConnectionMatches,
  forwardToHost,
  inState,
  isToThisHost,
  loadNic,
  MIN_FORWARDED_TTL,
  nicBytes,
  ofProtocol,
  STATE_ESTABLISHED,
  STATE_INVALID,
  STATE_NEW,
  setTtl,
  tcpDestination,
  ttlIs,
} from '../../../nft/passing-rules.ts';
import { IPPROTO_TCP } from '../../../sys/constants.ts';
import type { ServicePorts } from './service-ports.ts';

export const MAX_RING_HOSTS = 16;
/** Packets per second that one host sends around the ring in vain, for one port of one VIP (safety rule 14). */
export const MAX_UNKNOWN_PER_S = 5_000;

const HOME_TTL = 160;
const BELOW_RING_TTL = 128;
const FLOOD_PAUSE_MS = 1_000;

/** Before the table `lbd-migration`, which then delays only the packets that no host knows. */
const HOOK = { ...AFTER_CONNTRACK, priority: AFTER_CONNTRACK.priority - 1 };
const SOURCE_MAC = { header: NFT_PAYLOAD_LL_HEADER, offset: 6, length: 6 };
const RING_CHAINS = ['stray', 'first-hop', 'next-hop'];
/** Each of these chains has one counter, which outlasts changes of the ring. */
export const OUTCOMES = ['forwarded', 'delivered', 'unknown', 'limited'] as const;
export type Outcome = (typeof OUTCOMES)[number];
/** No rule reads this set. It tells the next lbd process what to gossip. */
export const JOINED_SET = 'joined';

/** `peers` are the ring's other hosts, in the order in which a packet from this host visits them. */
export type Ring = {
  readonly ifIndex: IfIndex;
  readonly peers: readonly { readonly name: string; readonly ip: Ip; readonly mac: Mac }[];
};

export type RingRules = {
  readonly ports: ServicePorts;
  readonly rings: readonly Ring[];
  /** This host's addresses at which it accepts the ring's packets. */
  readonly joined: readonly Ip[];
};

export function ringTable(family: Family): NftTable {
  return new NftTable(FAMILIES[family].family, 'lbd-ring');
}

/** The batch that changes the table from `installed` to `wanted`. Without `installed`, it replaces the table. */
export function* changeRingTable(
  family: Family,
  wanted: RingRules,
  installed?: RingRules,
): Iterable<NetfilterRequest> {
  const table = ringTable(family);
  if (installed === undefined) yield* createTable(family);
  for (const set of ['ports', 'rates']) {
    yield* table.add(set, portsOnlyIn(installed, wanted), NFT_MSG_DELSETELEM);
    yield* table.add(set, portsOnlyIn(wanted, installed));
  }
  yield table.empty(JOINED_SET);
  yield* table.add(
    JOINED_SET,
    wanted.joined.map((ip) => ({ key: ipToBytes(ip) })),
  );
  for (const chain of RING_CHAINS) yield table.emptyChain(chain);
  for (const ring of wanted.rings) yield* rulesOfRing(family, ring);
}

function* portsOnlyIn(rules: RingRules | undefined, other: RingRules | undefined) {
  for (const [name, { ip, port }] of rules?.ports ?? [])
    if (!other?.ports.has(name)) yield { key: Uint8Array.of(...ipToBytes(ip), port >> 8, port & 0xff, 0, 0) };
}

function* rulesOfRing(family: Family, { ifIndex, peers }: Ring): Iterable<NetfilterRequest> {
  const [next] = peers;
  if (next === undefined) return;
  const isOnNic = [...loadNic(NFT_META_IIF), compare(NFT_REG_1, NFT_CMP_EQ, nicBytes(ifIndex))];
  const rule = (chain: string, ...expressions: readonly Attribute[]) =>
    ringTable(family).rule(chain, undefined, [...isOnNic, ...expressions]);
  // A peer's packet is forwarded whatever its destination, because this host may not know the Service yet.
  for (const { mac } of peers.toReversed()) {
    const isFromPeer = [payload(SOURCE_MAC, NFT_REG_1), compare(NFT_REG_1, NFT_CMP_EQ, macToBytes(mac))];
    yield rule('stray', ...isOnItsWay(family), ...isFromPeer, goTo('forwarded'));
  }
  yield rule('stray', ...isPortIn(family, 'ports'), goTo('service'));
  yield rule('first-hop', ...setTtl(family, HOME_TTL + peers.length + 1), goTo('forwarded'));
  yield rule('next-hop', immediate(NFT_REG_3, ipToBytes(next.ip)), ...forwardToHost());
}

function createTable(family: Family): readonly NetfilterRequest[] {
  const table = ringTable(family);
  const { type, bytes } = FAMILIES[family];
  const byPort = { key: [type, NFT_TYPE.port], keyBytes: bytes + 4 };
  return [
    ...table.replace(),
    table.set('ports', { id: 1, ...byPort }),
    table.set('rates', { id: 2, ...byPort, extra: [[NFTA_SET_EXPR, ratePerElement(MAX_UNKNOWN_PER_S)]] }),
    table.set('flooded', {
      id: 3,
      ...byPort,
      flags: NFT_SET_EVAL | NFT_SET_TIMEOUT,
      extra: [[NFTA_SET_TIMEOUT, u64(FLOOD_PAUSE_MS)]],
    }),
    table.set(JOINED_SET, { id: 4, key: [type], keyBytes: bytes }),
    table.chain('prerouting', HOOK),
    ...['no-entry', 'service', 'flood', ...RING_CHAINS, ...OUTCOMES].map((chain) => table.chain(chain)),
    ...OUTCOMES.map((chain) => table.rule(chain, undefined, [counter()])),
    ...Object.entries(fixedRules(family)).flatMap(([chain, rules]) =>
      rules.map((rule) => table.rule(chain, undefined, rule)),
    ),
  ];
}

function fixedRules(family: Family): Readonly<Record<string, readonly (readonly Attribute[])[]>> {
  const isWithinRate = isPortIn(family, 'rates');
  return {
    prerouting: [
      [...inState(STATE_NEW | STATE_INVALID), goTo('no-entry')],
      [
        ...isTtlIn(family, BELOW_RING_TTL, HOME_TTL + MAX_RING_HOSTS),
        ...inState(STATE_ESTABLISHED),
        ...isPortIn(family, 'ports'),
        goTo('delivered'),
      ],
    ],
    'no-entry': foreignConnectionMatches(family)
      .filter(({ isError }) => !isError)
      .map(({ expressions }) => [...expressions, goTo('stray')]),
    service: [
      [...ttlIs(family, NFT_CMP_LTE, MIN_FORWARDED_TTL), verdict(NF_ACCEPT)],
      [...isTtlIn(family, BELOW_RING_TTL, HOME_TTL), goTo('unknown')],
      // The sender is a host that has just joined, or a client that imitates one.
      [...isOnItsWay(family), ...isWithinRate, goTo('forwarded')],
      [...isOnItsWay(family), goTo('limited')],
      [...isPortIn(family, 'flooded'), goTo('limited')],
      [goTo('first-hop')],
    ],
    forwarded: [[goTo('next-hop')]],
    // The pod's node must not mistake the packet for one that is still on its way.
    delivered: [setTtl(family, DELIVERED_TTL)],
    unknown: [
      setTtl(family, MIN_FORWARDED_TTL),
      [verdict(NFT_JUMP, 'flood')],
      // If hosts disagree on the ring, a round can end on a host without an endpoint, whose kube-proxy would drop the packet silently.
      [...inState(STATE_NEW), ...isToThisHost(false), ...ofProtocol(IPPROTO_TCP), resetConnection()],
    ],
    flood: [
      [...isWithinRate, verdict(NFT_RETURN)],
      [...tcpDestination(family), renewInSet('flooded', NFT_REG_1)],
    ],
  };
}

function isOnItsWay(family: Family): readonly Attribute[] {
  return isTtlIn(family, HOME_TTL, HOME_TTL + MAX_RING_HOSTS);
}

function isTtlIn(family: Family, above: number, atMost: number): readonly Attribute[] {
  return [...ttlIs(family, NFT_CMP_GT, above), ...ttlIs(family, NFT_CMP_LTE, atMost)];
}

function isPortIn(family: Family, set: string): readonly Attribute[] {
  return [...tcpDestination(family), lookup(set, NFT_REG_1, undefined)];
}

function goTo(chain: string): Attribute {
  return verdict(NFT_GOTO, chain);
}
