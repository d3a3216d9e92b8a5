/**
 * The table `netdev lbd`, with which a VIP's owner distributes traffic among hosts. It sees frames before routing and conntrack.
 *
 *   chain nic-2         frames to an active-active VIP
 *   └─ v4               by VIP, protocol and port
 *      └─ connections-0 the client's IP and port hash to a bucket, and `hosts-0` maps each bucket to a host
 *         └─ to-10.0.0.12
 *
 * UDP, fragments and `sessionAffinity: ClientIP` hash the client's IP alone (`clients-0`). "Fragmentation needed" hashes the client
 * in the quoted packet (`connection-errors-0`). Frames from other hosts have already been forwarded once, so they stay here.
 *
 * If a VIP's ports go to different hosts, its ICMP errors are looked up by the quoted port (`port-errors-v4-6`), and its fragmented
 * datagrams are left to datagram-table.ts.
 */

import { macToBytes } from '../../../../iface/mac.ts';
import type { IfIndex } from '../../../../iface/types.ts';
import { BOTH_FAMILIES, type Family, familyOf, type Ip, ipToBytes } from '../../../../lib/ip.ts';
import type { Mac } from '../../../../lib/mac.ts';
import {
  NF_ACCEPT,
  NFPROTO_NETDEV,
  NFT_CMP_EQ,
  NFT_CMP_GT,
  NFT_CMP_NEQ,
  NFT_GOTO,
  NFT_META_IIFTYPE,
  NFT_META_L4PROTO,
  NFT_META_PKTTYPE,
  NFT_META_PROTOCOL,
  NFT_PAYLOAD_LL_HEADER,
  NFT_PAYLOAD_NETWORK_HEADER,
  NFT_PAYLOAD_TRANSPORT_HEADER,
  NFT_REG_1,
  NFT_REG_2,
  NFT_REG_3,
  NFT_REG32_05,
  NFT_SET_TIMEOUT,
} from '../../../../nft/constants.ts';
import { asMark, byteAsMark, portAsMark } from '../../../../nft/mark-keys.ts';
import type { Attribute, NetfilterRequest } from '../../../../nft/message.ts';
import {
  compare,
  counter,
  forward,
  hasBits,
  hash,
  immediate,
  jumpByMap,
  lookup,
  meta,
  payload,
  u32Host,
  verdict,
} from '../../../../nft/nft-expressions.ts';
import { NFT_TYPE, NftTable, type SetElement } from '../../../../nft/nft-table.ts';
import {
  destination,
  FAMILIES,
  hasMtuErrorType,
  keyRegister,
  MAX_FORWARDED_TTL,
  nicIndex,
  ofProtocol,
  portKey,
  ttlIs,
} from '../../../../nft/passing-rules.ts';
import { ETH_P_IP, ETH_P_IPV6, IPPROTO_TCP } from '../../../../sys/constants.ts';
import { countByVip, countingSet, matchSyn } from './connection-counts.ts';

/** The number of hash buckets: a prime, far above the number of hosts that serve one VIP. */
export const BUCKETS = 1021;

/** Which host gets each hash bucket of connections. VIPs with the same serving hosts share one such mapping. */
export type BucketAssignment = {
  readonly family: Family;
  readonly ifIndex: IfIndex;
  /** For each hash bucket, the IP of the host that gets its connections. Undefined means this host. */
  readonly buckets: readonly (Ip | undefined)[];
};

export type SpreadPortEntry = {
  readonly ip: Ip;
  readonly protocol: number;
  readonly port: number;
  /** What is hashed to choose the host. `connection`: the client's IP and port. `client`: only its IP, so it always gets one host. */
  readonly hashBy: 'connection' | 'client';
  /** The mapping from hash buckets to hosts that this port uses, as an index into `SpreadRules.shares`. */
  readonly mappingIndex: number;
  /** Set if other ports of the VIP go to other hosts. Fragments and ICMP errors then cannot be distributed by VIP and protocol alone. */
  readonly isByPort?: true;
};

export type SpreadAddressEntry = {
  readonly ip: Ip;
  /** How long the kernel keeps distributing the VIP's traffic among hosts if lbd does not renew this entry. */
  readonly timeoutMs: number;
};

/** A port of a VIP that is reserved for the connectivity tests of `host`. Packets to it are forwarded there. */
export type TestPort = {
  readonly ip: Ip;
  readonly ifIndex: IfIndex;
  readonly port: number;
  readonly host: Ip;
};

type SpreadNic = {
  readonly ifIndex: IfIndex;
  readonly name: string;
  readonly bridge?: { readonly mac: Mac; readonly ports: readonly string[] };
};

export type SpreadRules = {
  /** The seed for hashing clients to buckets. It is the same on all hosts, and secret from clients. */
  readonly seed: number;
  readonly nics: readonly SpreadNic[];
  /** The MACs of the other hosts. Frames from them have already been forwarded once, and are not distributed again. */
  readonly macs: readonly Mac[];
  readonly bucketMappings: readonly BucketAssignment[];
  readonly ports: readonly SpreadPortEntry[];
  readonly testPorts: readonly TestPort[];
};

const TABLE = new NftTable(NFPROTO_NETDEV, 'lbd');
/** NF_NETDEV_INGRESS (linux/netfilter.h). */
const INGRESS = { number: 0, priority: 0 };
const MAC_BYTES = 6;
const SOURCE_MAC_AT = 6;
const PACKET_HOST = 0;
/** ARPHRD_ETHER, 16 bits in host order. */
const ARPHRD_ETHER_BYTES = new Uint8Array(Uint16Array.of(1).buffer);
const ICMP_BYTES = 8;
/** An empty chain, which keeps a fragment on this host. Without it, a first fragment would match its port and leave alone. */
const REASSEMBLY_CHAIN = 'reassembly';

/** IP header sizes and offsets, per family. `fragmentedAt` is the offset at which a fragment carries its packet's protocol. */
const HEADERS = {
  v4: {
    etherType: ETH_P_IP,
    bytes: 20,
    protocolAt: 9,
    fragmentedAt: 9,
    hashBytes: 8,
    portRegister: NFT_REG32_05,
  },
  v6: {
    etherType: ETH_P_IPV6,
    bytes: 40,
    protocolAt: 6,
    fragmentedAt: 40,
    hashBytes: 20,
    portRegister: NFT_REG_3,
  },
} as const;

export function removeSpreadTable(): readonly NetfilterRequest[] {
  return TABLE.remove();
}

export function* replaceSpreadTable(
  rules: SpreadRules,
  addresses: readonly SpreadAddressEntry[],
): Iterable<NetfilterRequest> {
  const { macs, nics, bucketMappings, ports, testPorts, seed } = rules;
  yield* TABLE.replace();
  let id = 1;
  yield* hostMacSet(TABLE, id++, macs);
  for (const family of BOTH_FAMILIES) {
    const { type, bytes } = FAMILIES[family];
    const verdicts = { value: 'verdict' } as const;
    const flags = NFT_SET_TIMEOUT;
    yield TABLE.set(`addresses-${family}`, { id: id++, key: [type], keyBytes: bytes, flags });
    const byPort = { key: [type, NFT_TYPE.protocol, NFT_TYPE.port], keyBytes: bytes + 8, ...verdicts };
    yield TABLE.set(`ports-${family}`, { id: id++, ...byPort });
    const byTestPort = { key: [type, NFT_TYPE.port], keyBytes: bytes + 4, ...verdicts };
    yield TABLE.set(`trials-${family}`, { id: id++, ...byTestPort });
    const byProtocol = { key: [type, NFT_TYPE.mark], keyBytes: bytes + 4, ...verdicts };
    yield TABLE.set(`errors-${family}`, { id: id++, ...byProtocol });
    // For IPv6, give the protocol the type `mark`, a plain number, because nft has no name for that field of the fragment header.
    const key = [type, family === 'v4' ? NFT_TYPE.protocol : NFT_TYPE.mark];
    yield TABLE.set(`fragments-${family}`, { id: id++, ...byProtocol, key });
    yield TABLE.chain(family);
    yield* rulesOf(family);
  }
  yield* addAddresses(addresses);
  yield* hostChains(
    () => id++,
    [
      ...bucketMappings.flatMap(({ family, ifIndex, buckets }) =>
        [...new Set(buckets)].map((host) => ({ family, ifIndex, host })),
      ),
      ...testPorts.map(({ ip, ifIndex, host }) => ({ family: familyOf(ip), ifIndex, host })),
    ],
  );
  for (const [index, { family, buckets }] of bucketMappings.entries()) {
    const [only, ...others] = new Set(buckets);
    if (others.length === 0) {
      for (const { chain } of bucketChains(family, index, seed)) {
        yield TABLE.chain(chain);
        yield TABLE.rule(chain, undefined, [verdict(NFT_GOTO, chainTo(only))]);
      }
      continue;
    }
    const map = `hosts-${index}`;
    yield TABLE.set(map, { id: id++, key: [NFT_TYPE.mark], keyBytes: 4, value: 'verdict' });
    const elements = buckets.map((host, bucket) => ({ key: u32Host(bucket), value: chainTo(host) }));
    yield* TABLE.add(map, elements);
    for (const { chain, bucket } of bucketChains(family, index, seed)) {
      yield TABLE.chain(chain);
      yield TABLE.rule(chain, undefined, [...matchFamily(family), ...bucket, jumpByMap(map, NFT_REG_1)]);
    }
  }
  if (ports.some(needsReassembly)) yield TABLE.chain(REASSEMBLY_CHAIN);
  for (const family of BOTH_FAMILIES) {
    const ofFamily = ports.filter(({ ip }) => familyOf(ip) === family);
    yield* TABLE.add(`ports-${family}`, Iterator.from(ofFamily).map(toPortElement));
    const tests = testPorts.filter(({ ip }) => familyOf(ip) === family);
    yield* TABLE.add(
      `trials-${family}`,
      tests.map(({ ip, port, host }) => ({ key: addressAndPort({ ip, port }), value: chainTo(host) })),
    );
    const byPort = ofFamily.filter(({ isByPort }) => isByPort);
    for (const [protocol, entries] of Map.groupBy(byPort, (port) => port.protocol))
      yield* portErrorChain(family, protocol, id++, entries);
    yield* TABLE.add(
      `errors-${family}`,
      toProtocolElements(ofFamily, ({ isByPort, protocol, hashBy, mappingIndex }) =>
        isByPort ? portErrorChainName(family, protocol) : bucketChainName(hashBy, 'quoted', mappingIndex),
      ),
    );
    // Hash fragments by client IP, because they have no port. A wrong host reassembles a TCP packet and forwards it to the right one.
    yield* TABLE.add(
      `fragments-${family}`,
      toProtocolElements(ofFamily, (port) =>
        needsReassembly(port) ? REASSEMBLY_CHAIN : bucketChainName('client', 'header', port.mappingIndex),
      ),
    );
  }
  for (const nic of nics) yield* nicChain(nic);
}

/** Restarts the timeout of each VIP's nftables entry. Traffic to a VIP that is not listed stops being distributed at once. */
export function* renewAddresses(addresses: readonly SpreadAddressEntry[]): Iterable<NetfilterRequest> {
  for (const family of BOTH_FAMILIES) yield TABLE.empty(`addresses-${family}`);
  yield* addAddresses(addresses);
}

function* addAddresses(addresses: readonly SpreadAddressEntry[]): Iterable<NetfilterRequest> {
  for (const family of BOTH_FAMILIES)
    yield* TABLE.add(`addresses-${family}`, addressElements(family, addresses));
}

export function addressElements(
  family: Family,
  addresses: readonly SpreadAddressEntry[],
): readonly SetElement[] {
  return addresses
    .filter(({ ip }) => familyOf(ip) === family)
    .map(({ ip, timeoutMs }) => ({ key: ipToBytes(ip), timeoutMs }));
}

/** Whether fragments to the port must be reassembled before their host is chosen. TCP has the search for a connection's host instead. */
export function needsReassembly({ isByPort, protocol }: SpreadPortEntry): boolean {
  return isByPort === true && protocol !== IPPROTO_TCP;
}

function portErrorChainName(family: Family, protocol: number): string {
  return `port-errors-${family}-${protocol}`;
}

/** Distributes ICMP errors by the source port of the quoted packet, which is the Service's port. */
function* portErrorChain(
  family: Family,
  protocol: number,
  id: number,
  ports: readonly SpreadPortEntry[],
): Iterable<NetfilterRequest> {
  const { type, bytes, icmp } = FAMILIES[family];
  const name = portErrorChainName(family, protocol);
  const quotedPort = { header: NFT_PAYLOAD_TRANSPORT_HEADER, offset: ICMP_BYTES + HEADERS[family].bytes };
  yield TABLE.set(name, { id, key: [type, NFT_TYPE.mark], keyBytes: bytes + 4, value: 'verdict' });
  yield* TABLE.add(
    name,
    Iterator.from(ports).map((port) => ({
      key: addressAndPort(port),
      value: bucketChainName(port.hashBy, 'quoted', port.mappingIndex),
    })),
  );
  yield TABLE.chain(name);
  yield TABLE.rule(name, undefined, [
    ...matchFamily(family),
    ...ofProtocol(icmp),
    payload(destination(family), NFT_REG_1),
    ...portAsMark(quotedPort, keyRegister(family, 0)),
    jumpByMap(name, NFT_REG_1),
  ]);
}

/** Creates the NIC's chain, and hooks it to the frames that are addressed to this host. */
function nicHooks(name: string, { name: device, bridge }: SpreadNic): readonly NetfilterRequest[] {
  if (bridge === undefined)
    return [
      TABLE.chain(name, { ...INGRESS, device }),
      TABLE.rule(name, 'a switch that forgot a MAC floods: the frame is for another host', [
        meta(NFT_META_PKTTYPE, NFT_REG_1),
        compare(NFT_REG_1, NFT_CMP_NEQ, Uint8Array.of(PACKET_HOST)),
        verdict(NF_ACCEPT),
      ]),
    ];
  // Hook the bridge's ports, not the bridge: with bridge-nf-call-iptables, kube-proxy's DNAT runs before the bridge's own hook.
  const ports = bridge.ports.flatMap((port, index) => [
    TABLE.chain(`${name}-port-${index}`, { ...INGRESS, device: port }),
    TABLE.rule(`${name}-port-${index}`, 'for this host, not through the bridge', [
      ...matchDestinationMac(bridge.mac),
      verdict(NFT_GOTO, name),
    ]),
  ]);
  return [TABLE.chain(name), ...ports];
}

function nicChain(nic: SpreadNic): readonly NetfilterRequest[] {
  // Name the chain by interface index, because nft cannot parse every NIC name as a chain name, for example `10g0` or `bridge`.
  const name = `nic-${nic.ifIndex}`;
  return [
    ...nicHooks(name, nic),
    ...BOTH_FAMILIES.map((family) =>
      TABLE.rule(name, 'a host tries whether its answers to clients arrive', [
        ...matchFamily(family),
        // A host returns a packet that is no reply to its test, but belongs to an egress block of this host.
        ...ttlIs(family, NFT_CMP_GT, MAX_FORWARDED_TTL),
        ...ofProtocol(IPPROTO_TCP),
        payload(destination(family), NFT_REG_1),
        payload({ header: NFT_PAYLOAD_TRANSPORT_HEADER, offset: 2, length: 2 }, keyRegister(family, 0)),
        jumpByMap(`trials-${family}`, NFT_REG_1),
      ]),
    ),
    keepForwarded(TABLE, name),
    ...BOTH_FAMILIES.map((family) =>
      TABLE.rule(name, undefined, [
        ...matchFamily(family),
        payload(destination(family), NFT_REG_1),
        lookup(`addresses-${family}`, NFT_REG_1, undefined),
        verdict(NFT_GOTO, family),
      ]),
    ),
  ];
}

/** Creates the set of the other hosts' MACs, which `keepForwarded()` needs. */
export function* hostMacSet(table: NftTable, id: number, macs: readonly Mac[]): Iterable<NetfilterRequest> {
  yield table.set('hosts', { id, key: [NFT_TYPE.mac], keyBytes: MAC_BYTES });
  const keys = macs.map((mac) => ({ key: macToBytes(mac) }));
  yield* table.add('hosts', keys);
}

/** The rule that keeps frames from other hosts here, so that hosts which disagree cause no loop. */
export function keepForwarded(table: NftTable, chain: string): NetfilterRequest {
  const sourceMac = { header: NFT_PAYLOAD_LL_HEADER, offset: SOURCE_MAC_AT, length: MAC_BYTES };
  return table.rule(chain, 'passed on once already', [
    ...matchEthernet(),
    payload(sourceMac, NFT_REG_1),
    lookup('hosts', NFT_REG_1, undefined),
    verdict(NF_ACCEPT),
  ]);
}

/** Loads the packet's destination address, protocol and port as a set key, starting at NFT_REG_1. */
export function loadPortKey(family: Family): readonly Attribute[] {
  return [
    payload(destination(family), NFT_REG_1),
    meta(NFT_META_L4PROTO, keyRegister(family, 0)),
    payload({ header: NFT_PAYLOAD_TRANSPORT_HEADER, offset: 2, length: 2 }, keyRegister(family, 1)),
  ];
}

function rulesOf(family: Family): readonly NetfilterRequest[] {
  const { protocolAt, fragmentedAt } = HEADERS[family];
  const protocolField = { header: NFT_PAYLOAD_NETWORK_HEADER, offset: fragmentedAt, length: 1 };
  const quotedProtocol = { header: NFT_PAYLOAD_TRANSPORT_HEADER, offset: ICMP_BYTES + protocolAt };
  return [
    TABLE.rule(family, 'fragments, of which only the first has a port', [
      ...matchFamily(family),
      ...matchFragment(family),
      payload(destination(family), NFT_REG_1),
      ...(family === 'v4'
        ? [payload(protocolField, keyRegister(family, 0))]
        : byteAsMark(protocolField, keyRegister(family, 0))),
      jumpByMap(`fragments-${family}`, NFT_REG_1),
    ]),
    TABLE.rule(family, undefined, [
      ...matchFamily(family),
      ...loadPortKey(family),
      jumpByMap(`ports-${family}`, NFT_REG_1),
    ]),
    TABLE.rule(family, 'a router says that packets to a client are too big', [
      ...matchFamily(family),
      ...hasMtuErrorType(family),
      payload(destination(family), NFT_REG_1),
      ...byteAsMark(quotedProtocol, keyRegister(family, 0)),
      jumpByMap(`errors-${family}`, NFT_REG_1),
    ]),
  ];
}

export function addressAndPort({ ip, port }: { readonly ip: Ip; readonly port: number }): Uint8Array {
  return Uint8Array.of(...ipToBytes(ip), port >> 8, port & 0xff, 0, 0);
}

/** The chain for each kind of packet, with the expressions that compute its hash bucket. `index` identifies the set of hosts. */
export function bucketChains(
  family: Family,
  index: number,
  seed: number,
): readonly { readonly chain: string; readonly isError: boolean; readonly bucket: readonly Attribute[] }[] {
  return (['connection', 'client'] as const).flatMap((hashBy) =>
    (['header', 'quoted'] as const).map((packetPart) => ({
      chain: bucketChainName(hashBy, packetPart, index),
      isError: packetPart === 'quoted',
      bucket: bucketOf(family, hashBy, packetPart, seed),
    })),
  );
}

/** Hashes the client's IP and port to a bucket in NFT_REG_1. `quoted` reads them from the packet inside an ICMP error. */
export function bucketOf(
  family: Family,
  hashBy: 'connection' | 'client',
  packetPart: 'header' | 'quoted',
  seed: number,
): readonly Attribute[] {
  const { bytes: length, sourceAt, destinationAt, icmp } = FAMILIES[family];
  const { bytes: headerBytes, portRegister, hashBytes } = HEADERS[family];
  const isQuoted = packetPart === 'quoted';
  const client = isQuoted
    ? { header: NFT_PAYLOAD_TRANSPORT_HEADER, offset: ICMP_BYTES + destinationAt, length }
    : { header: NFT_PAYLOAD_NETWORK_HEADER, offset: sourceAt, length };
  const portOffset = isQuoted ? ICMP_BYTES + headerBytes + 2 : 0;
  const port = { header: NFT_PAYLOAD_TRANSPORT_HEADER, offset: portOffset, length: 2 };
  const toBucket = (bytes: number) => [
    hash(NFT_REG_2, bytes, NFT_REG_1, BUCKETS, seed),
    ...asMark(NFT_REG_1),
  ];
  if (hashBy === 'client') return [payload(client, NFT_REG_2), ...toBucket(length)];
  return [
    ...ofProtocol(isQuoted ? icmp : IPPROTO_TCP),
    // A workaround for nft 1.0.2, which cannot parse a concatenation of fields inside an ICMP error. Load the address with the length
    // of the whole hash key, so that nft prints one field. The port then overwrites the extra bytes, so the hash is unchanged.
    payload(isQuoted ? { ...client, length: hashBytes } : client, NFT_REG_2),
    payload(port, portRegister),
    ...toBucket(hashBytes),
  ];
}

/** Requests a dump of the rules of `netdev lbd`, whose counters show how much traffic each host gets. */
export function dumpSpreadTable(): NetfilterRequest {
  return TABLE.dumpRules();
}

/** Requests a dump of how many connections one host has received, per VIP. `chain` is the host's chain (`chainTo()`). */
export function dumpHostCounts(chain: string): NetfilterRequest {
  return TABLE.dumpElements(chain);
}

type NextHop = { readonly family: Family; readonly ifIndex: IfIndex; readonly host: Ip | undefined };

function* hostChains(nextId: () => number, hops: readonly NextHop[]): Iterable<NetfilterRequest> {
  const createdChains = new Set<string>();
  for (const { family, ifIndex, host } of hops) {
    const chain = chainTo(host);
    if (createdChains.has(chain)) continue;
    createdChains.add(chain);
    yield TABLE.chain(chain);
    if (host !== undefined) yield countingSet(TABLE, chain, nextId(), family);
    const byVip = host === undefined ? [] : [...matchFamily(family), ...countByVip(chain, family)];
    yield TABLE.rule(chain, 'new connections', [...matchSyn(), counter(), ...byVip]);
    const action = host === undefined ? [verdict(NF_ACCEPT)] : forwardTo(host, family, ifIndex);
    yield TABLE.rule(chain, undefined, [counter(), ...action]);
  }
}

function forwardTo(host: Ip, family: Family, ifIndex: IfIndex): readonly Attribute[] {
  return [
    ...nicIndex(ifIndex, NFT_REG_1),
    immediate(NFT_REG_2, ipToBytes(host)),
    forward(NFT_REG_2, NFT_REG_1, FAMILIES[family].family),
  ];
}

/** The name of the chain that counts and forwards a host's traffic. nft allows no colon in a name. */
export function chainTo(host: Ip | undefined): string {
  return host === undefined ? 'here' : `to-${host.replaceAll(':', '-')}`;
}

export function bucketChainName(
  hashBy: 'connection' | 'client',
  packetPart: 'header' | 'quoted',
  mappingIndex: number,
): string {
  return packetPart === 'header' ? `${hashBy}s-${mappingIndex}` : `${hashBy}-errors-${mappingIndex}`;
}

export function toPortElement({ ip, protocol, port, hashBy, mappingIndex }: SpreadPortEntry): SetElement {
  return { key: portKey(ip, protocol, port), value: bucketChainName(hashBy, 'header', mappingIndex) };
}

/** Builds one map element per VIP and protocol, for packets without a port. If several ports have that protocol, the first wins. */
function toProtocolElements(
  ports: readonly SpreadPortEntry[],
  chainOf: (port: SpreadPortEntry) => string,
): readonly SetElement[] {
  const elements = new Map<string, SetElement>();
  for (const port of ports) {
    const id = `${port.ip} ${port.protocol}`;
    if (elements.has(id)) continue;
    const key = Uint8Array.of(...ipToBytes(port.ip), port.protocol, 0, 0, 0);
    elements.set(id, { key, value: chainOf(port) });
  }
  return [...elements.values()];
}

/** Matches Ethernet NICs. Without this match, nft does not recognise a field as a MAC, and cannot parse its own output. */
function matchEthernet(): readonly Attribute[] {
  return [meta(NFT_META_IIFTYPE, NFT_REG_1), compare(NFT_REG_1, NFT_CMP_EQ, ARPHRD_ETHER_BYTES)];
}

export function matchDestinationMac(mac: Mac): readonly Attribute[] {
  return [
    ...matchEthernet(),
    payload({ header: NFT_PAYLOAD_LL_HEADER, offset: 0, length: MAC_BYTES }, NFT_REG_1),
    compare(NFT_REG_1, NFT_CMP_EQ, macToBytes(mac)),
  ];
}

function matchFamily(family: Family): readonly Attribute[] {
  const { etherType } = HEADERS[family];
  return [
    meta(NFT_META_PROTOCOL, NFT_REG_1),
    compare(NFT_REG_1, NFT_CMP_EQ, Uint8Array.of(etherType >> 8, etherType & 0xff)),
  ];
}

function matchFragment(family: Family): readonly Attribute[] {
  const header = NFT_PAYLOAD_NETWORK_HEADER;
  // An IPv4 packet is a fragment if the "more fragments" flag is set or the offset is not 0.
  if (family === 'v4')
    return [
      payload({ header, offset: 6, length: 2 }, NFT_REG_1),
      ...hasBits(NFT_REG_1, Uint8Array.of(0x3f, 0xff), true),
    ];
  return [
    payload({ header, offset: HEADERS.v6.protocolAt, length: 1 }, NFT_REG_1),
    compare(NFT_REG_1, NFT_CMP_EQ, Uint8Array.of(IPPROTO_FRAGMENT)),
  ];
}

const IPPROTO_FRAGMENT = 44;
