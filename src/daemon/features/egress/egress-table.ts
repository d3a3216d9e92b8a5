/**
 * The nftables tables `ip lbd-egress` and `ip6 lbd-egress`, which give pods their Service's VIP as source IP.
 *
 *   out      on the pod's node: SNAT to the VIP, with a source port from a block that only this host owns, on NICs that have
 *            a return path. The CNI's masquerading runs later and finds the connection already translated
 *   back     on every host: forwards replies to the host that owns their port's block. After reassembly, before conntrack
 *   stray    on the pod's node: drops replies to closed connections, which two hosts would otherwise forward to each other
 *
 * Updates change only elements, unless this host's blocks change. NAT is decided on a connection's first packet, so no gap is allowed.
 */

import type { IfIndex } from '../../../iface/types.ts';
import {
  compareIps,
  type Family,
  familyOf,
  type Ip,
  ipFromBytes,
  ipFromNumber,
  ipToBytes,
  ipToNumber,
  type Prefix,
  prefixesOf,
  prefixRange,
} from '../../../lib/ip.ts';
import { PORTS_PER_BLOCK } from '../../../lib/port-ranges.ts';
import {
  NF_ACCEPT,
  NF_DROP,
  NFT_CMP_EQ,
  NFT_CMP_GT,
  NFT_GOTO,
  NFT_META_IIF,
  NFT_META_OIF,
  NFT_META_PRANDOM,
  NFT_PAYLOAD_TRANSPORT_HEADER,
  NFT_REG_1,
  NFT_REG_2,
  NFT_REG_3,
  NFT_REG_4,
  NFT_REG32_01,
  NFT_SET_ELEM_INTERVAL_END,
  NFT_SET_INTERVAL,
  NFT_SET_TIMEOUT,
  NFTA_SET_ELEM_FLAGS,
} from '../../../nft/constants.ts';
import { asMark, byteAsMark } from '../../../nft/mark-keys.ts';
import {
  type Attribute,
  attributeAt,
  type NetfilterMessage,
  type NetfilterRequest,
} from '../../../nft/message.ts';
import {
  bitwise,
  compare,
  counter,
  immediate,
  jumpByMap,
  lookup,
  meta,
  payload,
  sourceNat,
  u32Host,
  verdict,
} from '../../../nft/nft-expressions.ts';
import { elementsOfDump, NFT_TYPE, NftTable, type SetElement } from '../../../nft/nft-table.ts';
import {
  addressOnNic,
  addressOnNicKeyType,
  addressOnNicOf,
  destination,
  destinationAndNic,
  FAMILIES,
  forwardToHost,
  inState,
  keyRegister,
  loadNic,
  MAX_FORWARDED_TTL,
  nicBytes,
  nicFromBytes,
  nicKey,
  ofProtocol,
  STATE_INVALID,
  STATE_NEW,
  setTtl,
  source,
  ttlIs,
} from '../../../nft/passing-rules.ts';
import { IPPROTO_TCP, IPPROTO_UDP } from '../../../sys/constants.ts';
import { type Detour, detourChains, detourElements, detourMap, viaChain } from './detour-rules.ts';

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

/** A mask that rounds a port down to the start of its SNAT port range. */
const BLOCK_MASK = Uint8Array.of((0x10000 - PORTS_PER_BLOCK) >> 8, 0);
const ZERO_XOR = new Uint8Array(2);
/** The size of the map from which a new connection picks its SNAT port range. A power of two, because the index is a bit mask. */
const BLOCK_SLOT_COUNT = 32;

const TABLE = 'lbd-egress';
const TABLES = { v4: new NftTable(FAMILIES.v4.family, TABLE), v6: new NftTable(FAMILIES.v6.family, TABLE) };
/** NF_INET_POST_ROUTING, just before NF_IP_PRI_NAT_SRC. */
const BEFORE_SNAT = { number: 4, priority: 95, type: 'nat' } as const;
/** NF_INET_PRE_ROUTING at NF_IP_PRI_RAW, before conntrack. */
const BEFORE_CONNTRACK = { number: 0, priority: -300 };
/** NF_INET_PRE_ROUTING, just before NF_IP_PRI_MANGLE, where lbd's other tables forward packets that have no conntrack entry. */
const AFTER_CONNTRACK = { number: 0, priority: -151 };

const PROTOCOLS = [IPPROTO_TCP, IPPROTO_UDP];
const ICMP_BYTES = 8;
/** The offset of the source port in the packet that an ICMP error quotes. */
const QUOTED_PORT_AT = { v4: ICMP_BYTES + 20, v6: ICMP_BYTES + 40 } as const;

export function* replaceEgressTable(
  family: Family,
  rules: EgressRules,
  pods: readonly SnatPod[],
  timeoutMs: number,
): Iterable<NetfilterRequest> {
  const table = TABLES[family];
  const { type, bytes } = FAMILIES[family];
  const address = { key: [type], keyBytes: bytes };
  const value = { type: [type], bytes };
  yield* table.replace();
  yield table.set('inside', { id: 1, ...address, flags: NFT_SET_INTERVAL });
  const onNic = addressOnNicKeyType(family);
  yield table.set('pods', { id: 2, ...onNic, value, flags: NFT_SET_TIMEOUT });
  yield table.set('addresses', { id: 3, ...onNic });
  yield table.set('hosts', { id: 4, key: [NFT_TYPE.nic, NFT_TYPE.mark], keyBytes: 8, value });
  yield table.set('left-out', { id: 5, key: [type, NFT_TYPE.port], keyBytes: bytes + 4 });
  yield table.set('own', { id: 6, key: [NFT_TYPE.mark], keyBytes: 4 });
  yield table.set('from', { id: 7, key: [NFT_TYPE.mark], keyBytes: 4, value: 'verdict' });
  for (const block of rules.ownBlocks) yield table.chain(snatChainOf(block));
  yield* detourChains(table, family, rules.ownBlocks, snatChainOf);
  yield* elementsOf(family, rules);
  yield* addPods(family, pods, timeoutMs);
  yield* snatRules(family, rules.ownBlocks);
  yield* replyForwardingRules(family);
  yield* strayReplyRules(family);
}

/** Replaces the elements of all sets and maps except `pods`. The batch is atomic, so no connection sees empty sets. */
export function* changeEgressRules(family: Family, rules: EgressRules): Iterable<NetfilterRequest> {
  for (const set of [
    'inside',
    'addresses',
    'hosts',
    'left-out',
    'own',
    'from',
    ...rules.ownBlocks.map(detourMap),
  ])
    yield TABLES[family].empty(set);
  yield* elementsOf(family, rules);
}

/** Replaces the entries of the `pods` map, which restarts their timeout. Pods that are not listed use the node's IP from now on. */
export function* renewPods(
  family: Family,
  pods: readonly SnatPod[],
  timeoutMs: number,
): Iterable<NetfilterRequest> {
  yield TABLES[family].empty('pods');
  yield* addPods(family, pods, timeoutMs);
}

export function dumpPods(family: Family): NetfilterRequest {
  return TABLES[family].dumpElements('pods');
}

export function decodePods(message: NetfilterMessage): readonly SnatPod[] {
  return elementsOfDump(message).flatMap((dumped) => {
    const [pod, address] = [addressOnNicOf(dumped), ipFromBytes(dumped.value)];
    return pod === undefined || address === undefined ? [] : [{ pod: pod.ip, address, ifIndex: pod.ifIndex }];
  });
}

/** Requests a dump of the `hosts` map, the next hops for replies. */
export function dumpHosts(family: Family): NetfilterRequest {
  return TABLES[family].dumpElements('hosts');
}

/** Decodes, from one message of an nftables dump, which host gets the replies for each SNAT port range. */
export function decodeHosts(message: NetfilterMessage): EgressRules['replyHops'] {
  return elementsOfDump(message).flatMap(({ key, value }) => {
    // The key is the NIC followed by the port's high byte.
    const block = (key[4] ?? 0) << 8;
    const ifIndex = nicFromBytes(key);
    const host = ipFromBytes(value);
    return host === undefined || block % PORTS_PER_BLOCK !== 0 ? [] : [{ block, ifIndex, host }];
  });
}

export function dumpInside(family: Family): NetfilterRequest {
  return TABLES[family].dumpElements('inside');
}

/** One element of an nftables interval set: the first address of an interval, or with `isEnd` the first address after it. */
export type IntervalBound = { readonly ip: Ip; readonly isEnd: boolean };

/** Decodes the starts and ends of the cluster's networks in one message of the reply to `dumpInside()`. */
export function decodeBounds(message: NetfilterMessage): readonly IntervalBound[] {
  return elementsOfDump(message).flatMap(({ key, element }) => {
    const ip = ipFromBytes(key);
    const flags = attributeAt(element, NFTA_SET_ELEM_FLAGS)?.at(-1) ?? 0;
    return ip === undefined ? [] : [{ ip, isEnd: (flags & NFT_SET_ELEM_INTERVAL_END) !== 0 }];
  });
}

export function networksBetween(family: Family, bounds: readonly IntervalBound[]): readonly Prefix[] {
  const ascending = bounds.toSorted((left, right) => compareIps(left.ip, right.ip));
  return ascending.flatMap(({ ip: first, isEnd }, index) => {
    if (isEnd) return [];
    const end = ascending[index + 1]?.ip;
    // An interval that extends to the highest address has no end element.
    const pastEnd = end === undefined ? 1n << BigInt(8 * FAMILIES[family].bytes) : ipToNumber(end);
    return prefixesOf({ first, last: ipFromNumber(family, pastEnd - 1n) });
  });
}

export function removeEgressTables(): readonly NetfilterRequest[] {
  return [...TABLES.v4.remove(), ...TABLES.v6.remove()];
}

function* addPods(family: Family, pods: readonly SnatPod[], timeoutMs: number): Iterable<NetfilterRequest> {
  const ofFamily = pods.filter(({ pod }) => familyOf(pod) === family);
  yield* TABLES[family].add(
    'pods',
    ofFamily.map(({ pod, address, ifIndex }) => ({
      key: addressOnNic({ ip: pod, ifIndex }),
      value: ipToBytes(address),
      timeoutMs,
    })),
  );
}

function* elementsOf(family: Family, rules: EgressRules): Iterable<NetfilterRequest> {
  const { inside, addresses, replyHops, excludedBlocks, ownBlocks, activeBlocks } = rules;
  const table = TABLES[family];
  const hasFamily = ({ ip }: { readonly ip: Ip }): boolean => familyOf(ip) === family;
  yield* table.add('inside', intervalsOf(inside.filter(({ network: ip }) => hasFamily({ ip }))));
  const vipKeys = addresses.filter(hasFamily).map((address) => ({ key: addressOnNic(address) }));
  yield* table.add('addresses', vipKeys);
  yield* table.add(
    'hosts',
    replyHops
      .filter(({ host: ip }) => hasFamily({ ip }))
      .flatMap(({ block, ifIndex, host }) =>
        highBytesOf(block).map((high) => ({
          key: Uint8Array.of(...nicBytes(ifIndex), high, 0, 0, 0),
          value: ipToBytes(host),
        })),
      ),
  );
  yield* table.add(
    'left-out',
    excludedBlocks
      .filter(hasFamily)
      .map(({ ip, block }) => ({ key: Uint8Array.of(...ipToBytes(ip), ...portBytes(block), 0, 0) })),
  );
  yield* table.add(
    'own',
    ownBlocks.flatMap(highBytesOf).map((high) => ({ key: Uint8Array.of(high, 0, 0, 0) })),
  );
  const slots = Array.from({ length: BLOCK_SLOT_COUNT }, (_, slot) => ({
    slot,
    block: activeBlocks[slot % activeBlocks.length],
  }));
  yield* table.add(
    'from',
    slots.flatMap(({ slot, block }) =>
      block === undefined ? [] : [{ key: u32Host(slot), value: viaChain(block) }],
    ),
  );
  yield* detourElements(table, family, rules.detours ?? [], snatChainOf);
}

function snatChainOf(block: number): string {
  return `from-${block}`;
}

/** Encodes sorted `prefixes` as interval elements. Adjacent ones are merged, because an end and a start cannot share a key. */
function intervalsOf(prefixes: readonly Prefix[]): readonly SetElement[] {
  const elements: SetElement[] = [];
  let end: bigint | undefined;
  for (const prefix of prefixes) {
    const { first, last } = prefixRange(prefix);
    const family = familyOf(first);
    if (end !== ipToNumber(first)) elements.push({ key: ipToBytes(first) });
    else elements.pop();
    end = ipToNumber(last) + 1n;
    // An interval that extends to the highest address has no end element.
    if (end < 1n << BigInt(8 * FAMILIES[family].bytes))
      elements.push({ key: ipToBytes(ipFromNumber(family, end)), isEnd: true });
  }
  return elements;
}

function* snatRules(family: Family, blocks: readonly number[]): Iterable<NetfilterRequest> {
  const table = TABLES[family];
  yield table.chain('out', BEFORE_SNAT);
  yield table.rule('out', 'stays in the cluster', [
    payload(destination(family), NFT_REG_1),
    lookup('inside', NFT_REG_1, undefined),
    verdict(NF_ACCEPT),
  ]);
  const randomSlot = [
    meta(NFT_META_PRANDOM, NFT_REG_1),
    bitwise(NFT_REG_1, u32Host(BLOCK_SLOT_COUNT - 1), u32Host(0)),
  ];
  for (const [protocol, slot] of [
    // TCP picks a random SNAT port range. If the range has no free port, the retransmitted SYN picks again.
    [IPPROTO_TCP, [...randomSlot, ...asMark(NFT_REG_1)]],
    // UDP picks the SNAT port range by source port. All servers then see a socket at the same port, as STUN needs (RFC 4787, 4.1).
    [IPPROTO_UDP, byteAsMark(SOURCE_PORT_LOW_BYTE, NFT_REG_1, BLOCK_SLOT_COUNT - 1)],
  ] as const)
    yield table.rule('out', undefined, [...ofProtocol(protocol), ...slot, jumpByMap('from', NFT_REG_1)]);
  // Add one SNAT rule per port range and protocol, because nft accepts a port range only in a rule that names the protocol.
  for (const block of blocks)
    for (const protocol of PROTOCOLS)
      yield table.rule(snatChainOf(block), undefined, [
        ...ofProtocol(protocol),
        ...nicKey(NFT_META_OIF, source(family)),
        lookup('pods', NFT_REG_1, NFT_REG_2),
        immediate(NFT_REG_3, portBytes(block)),
        immediate(NFT_REG_4, portBytes(block + PORTS_PER_BLOCK - 1)),
        sourceNat(NFT_REG_2, FAMILIES[family].family, { first: NFT_REG_3, last: NFT_REG_4 }),
      ]);
}

function* replyForwardingRules(family: Family): Iterable<NetfilterRequest> {
  const table = TABLES[family];
  yield table.chain('back', BEFORE_CONNTRACK);
  yield table.chain('answers');
  yield table.rule('back', undefined, [...matchEgressIp(family), verdict(NFT_GOTO, 'answers')]);
  yield* excludedBlockRules(family, 'answers');
  for (const { port, expressions } of replyMatchers(family))
    for (const { ttlAbove, change } of [
      { ttlAbove: MAX_FORWARDED_TTL, change: setTtl(family, MAX_FORWARDED_TTL) },
      // Also forward a reply that a host without lbd has routed back here. Each hop decrements its TTL, so such a loop ends soon.
      { ttlAbove: 1, change: [] },
    ])
      yield table.rule('answers', undefined, [
        ...expressions,
        ...ttlIs(family, NFT_CMP_GT, ttlAbove),
        ...loadNic(NFT_META_IIF),
        ...byteAsMark(port, NFT_REG32_01),
        lookup('hosts', NFT_REG_1, NFT_REG_3),
        ...change,
        ...forwardToHost(),
      ]);
}

function* strayReplyRules(family: Family): Iterable<NetfilterRequest> {
  const table = TABLES[family];
  yield table.chain('stray', AFTER_CONNTRACK);
  yield table.chain('strays');
  yield table.rule('stray', undefined, [
    ...inState(STATE_NEW | STATE_INVALID),
    ...matchEgressIp(family),
    verdict(NFT_GOTO, 'strays'),
  ]);
  yield* excludedBlockRules(family, 'strays');
  for (const { port, expressions } of replyMatchers(family))
    yield table.rule('strays', undefined, [
      ...expressions,
      ...byteAsMark(port, NFT_REG_1),
      lookup('own', NFT_REG_1, undefined),
      counter(),
      verdict(NF_DROP),
    ]);
}

function matchEgressIp(family: Family): readonly Attribute[] {
  return [...destinationAndNic(family), lookup('addresses', NFT_REG_1, undefined)];
}

/** Rules that exempt the port ranges in which a VIP has a Service port. Packets to those ports are requests, not egress replies. */
function excludedBlockRules(family: Family, chain: string): readonly NetfilterRequest[] {
  return PROTOCOLS.map((protocol) =>
    TABLES[family].rule(chain, 'a Service has a port of this block', [
      ...ofProtocol(protocol),
      payload(destination(family), NFT_REG_1),
      ...blockOf(DESTINATION_PORT, keyRegister(family, 0)),
      lookup('left-out', NFT_REG_1, undefined),
      verdict(NF_ACCEPT),
    ]),
  );
}

const DESTINATION_PORT = { header: NFT_PAYLOAD_TRANSPORT_HEADER, offset: 2, length: 2 };
const SOURCE_PORT_LOW_BYTE = { ...DESTINATION_PORT, offset: 1, length: 1 };

/** Matchers for TCP replies, UDP replies and ICMP errors. `port` is the packet field that holds the egress connection's source port. */
function replyMatchers(family: Family) {
  const { icmp } = FAMILIES[family];
  return [
    ...PROTOCOLS.map((protocol) => ({ port: DESTINATION_PORT, expressions: ofProtocol(protocol) })),
    ...ICMP_ERROR_TYPES[family].map((errorType) => ({
      port: { ...DESTINATION_PORT, offset: QUOTED_PORT_AT[family] },
      expressions: [
        ...ofProtocol(icmp),
        payload({ ...DESTINATION_PORT, offset: 0, length: 1 }, NFT_REG_1),
        compare(NFT_REG_1, NFT_CMP_EQ, Uint8Array.of(errorType)),
      ],
    })),
  ];
}

/** The ICMP types that count as replies: destination unreachable, time exceeded and IPv6's packet too big (RFC 792, RFC 4443). */
const ICMP_ERROR_TYPES = { v4: [3, 11], v6: [1, 2, 3] } as const;

/** Loads a port from the packet into `register`, rounded down to the first port of its block. */
function blockOf(port: typeof DESTINATION_PORT, register: number): readonly Attribute[] {
  return [payload(port, register), bitwise(register, BLOCK_MASK, ZERO_XOR)];
}

/** The high bytes of all ports in a SNAT port range. Sets use these as keys: nft types a whole port differently in TCP and ICMP rules. */
function highBytesOf(block: number): readonly number[] {
  return Array.from({ length: PORTS_PER_BLOCK >> 8 }, (_, index) => (block >> 8) + index);
}

function portBytes(port: number): Uint8Array {
  return Uint8Array.of(port >> 8, port & 0xff);
}
