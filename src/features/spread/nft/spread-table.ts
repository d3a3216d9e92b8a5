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
 *
 * The names in a listing, where those for IPv6 end in `v6`:
 *
 *   `nic-2`                                    gets each frame of NIC 2. Those from other `hosts` stay. Those to `addresses-v4` go on
 *   `v4`                                       looks the Service up in `ports-v4`. `trials-v4` has the ports of connectivity tests
 *   `connections-0`, `clients-0`               look the host up in `hosts-0`. VIPs with the same hosts share them
 *   `connection-errors-0`, `client-errors-0`   do the same for `errors-v4`
 *   `port-errors-v4-6`                         looks an error up by the quoted port of protocol 6 (TCP)
 *   `reassembly`                               keeps `fragments-v4` for `lbd-datagrams`, if the VIP's ports have different hosts
 *   `to-10.0.0.12`, `here`                     count what the owner forwards to that host, and what it keeps
 */

import type { IfIndex } from '../../../iface/types.ts';
import { BOTH_FAMILIES, type Family, familyOf, type Ip } from '../../../lib/ip.ts';
import type { Mac } from '../../../lib/mac.ts';
import { PORT, PROTOCOL, U8, U16 } from '../../../nft/data-types.ts';
import { TableDefinition } from '../../../nft/definition.ts';
import { ether, ICMP_HEADER_BYTES, IP_FIELDS, IP_HEADER, meta, nh, tcp, th } from '../../../nft/fields.ts';
import { concat } from '../../../nft/operand.ts';
import type { Batch } from '../../../nft/requests.ts';
import { NftSet, VerdictMap } from '../../../nft/sets.ts';
import { accept, counter, fwd, goto } from '../../../nft/statements.ts';
import { type Chain, FILTER, type Rule, rule, type Table } from '../../../nft/table.ts';
import { ETH_P_IP, ETH_P_IPV6, IPPROTO_TCP } from '../../../sys/constants.ts';
import { isMtuError, MAX_FORWARDED_TTL } from '../../common/passing-rules.ts';
import { bucketChainName, bucketChains, type HashBy } from './bucket-chains.ts';
import { countingSet, isNewConnection } from './connection-counts.ts';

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
  readonly hashBy: HashBy;
  /** The mapping from hash buckets to hosts that this port uses, as an index into `SpreadRules.bucketMappings`. */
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

const PACKET_HOST = 0;
const IPPROTO_FRAGMENT = 44;
/** The "more fragments" flag and the offset, at this position in the IPv4 header. */
const IPV4_FRAGMENT_BITS = { offset: 6, mask: 0x3fff };
/** An empty chain, which keeps a fragment on this host. Without it, a first fragment would match its port and leave alone. */
const REASSEMBLY_CHAIN = 'reassembly';

/** This table sees both families, so each rule that reads an IP header needs one of these matches. */
const IS_OF_FAMILY = { v4: meta.protocol.is(ETH_P_IP), v6: meta.protocol.is(ETH_P_IPV6) };

type SpreadState = SpreadRules & { readonly addresses: readonly SpreadAddressEntry[] };

export const SPREAD_TABLE = new TableDefinition('lbd', ['netdev'], (_, state: SpreadState) => ({
  parts: partsOf(state),
  chains: {},
}));

/** From the last chains that a frame passes to the first. */
function* partsOf(state: SpreadState): Iterable<Table> {
  yield {
    sets: [hostMacSet(state.macs)],
    chains: state.ports.some(needsReassembly) ? { [REASSEMBLY_CHAIN]: [] } : {},
  };
  yield* hostChains(state);
  for (const [index, mapping] of state.bucketMappings.entries())
    yield mappingChains(mapping, index, state.seed);
  for (const family of BOTH_FAMILIES) yield familyChain(family, state);
  yield* state.nics.map(nicChains);
}

/** Restarts the timeout of each VIP's nftables entry. Traffic to a VIP that is not listed stops being distributed at once. */
export function* renewAddresses(addresses: readonly SpreadAddressEntry[]): Batch {
  for (const family of BOTH_FAMILIES)
    yield* SPREAD_TABLE.in('netdev').refill(addressSet(`addresses-${family}`, family, addresses));
}

function testPortMap(family: Family) {
  return new VerdictMap(`trials-${family}`, concat(IP_FIELDS[family].daddr, tcp.dport));
}

/** The NIC's chain gets the frames that are addressed to this host. */
function nicChains({ ifIndex, name: device, bridge }: SpreadNic): Table {
  // Name the chain by interface index, because nft cannot parse every NIC name as a chain name, for example `10g0` or `bridge`.
  const name = `nic-${ifIndex}`;
  // Hook a bridge's ports, not the bridge: with bridge-nf-call-iptables, kube-proxy's DNAT runs before the bridge's own hook.
  const portChains = bridge?.ports.map((port, index): [string, Chain] => [
    `${name}-port-${index}`,
    [
      { hook: 'ingress', priority: FILTER, device: port },
      rule('for this host, not through the bridge', ether.daddr.is(bridge.mac), goto(name)),
    ],
  ]);
  return {
    chains: {
      ...Object.fromEntries(portChains ?? []),
      [name]: [
        !bridge && { hook: 'ingress', priority: FILTER, device },
        !bridge &&
          rule(
            'a switch that forgot a MAC floods: the frame is for another host',
            meta.pkttype.isNot(PACKET_HOST),
            accept,
          ),
        ...BOTH_FAMILIES.map((family) =>
          rule(
            'a host tries whether its answers to clients arrive',
            IS_OF_FAMILY[family],
            // A host returns a packet that is no reply to its test, but belongs to an egress block of this host.
            IP_FIELDS[family].ttl.above(MAX_FORWARDED_TTL),
            testPortMap(family).goto(),
          ),
        ),
        keepForwarded(),
        ...BOTH_FAMILIES.map((family) =>
          rule(IS_OF_FAMILY[family], addressSet(`addresses-${family}`, family).has(), goto(family)),
        ),
      ],
    },
  };
}

/** The chain `v4` or `v6` finds the chain that hashes the packet. */
function familyChain(family: Family, state: SpreadState): Table {
  const [ip, header, isOfFamily] = [IP_FIELDS[family], IP_HEADER[family], IS_OF_FAMILY[family]];
  const ownPorts = state.ports.filter((port) => familyOf(port.ip) === family);
  const [isFragment, fragmentProtocol] =
    family === 'v4'
      ? [
          nh.at(IPV4_FRAGMENT_BITS.offset, U16).hasAny(IPV4_FRAGMENT_BITS.mask),
          nh.at(header.protocolAt, PROTOCOL),
        ]
      : // nft has no name for the first field of the fragment header.
        [nh.at(header.protocolAt, U8).is(IPPROTO_FRAGMENT), nh.keyAt(header.bytes, U8)];
  const ports = portMap(`ports-${family}`, family, ownPorts);
  const fragments = new VerdictMap(`fragments-${family}`, concat(ip.daddr, fragmentProtocol));
  const errors = new VerdictMap(
    `errors-${family}`,
    concat(ip.daddr, th.keyAt(ICMP_HEADER_BYTES + header.protocolAt, U8)),
  );
  const portErrorChain = (protocol: number) => `port-errors-${family}-${protocol}`;
  // Distribute ICMP errors by the source port of the quoted packet, which is the Service's port.
  const portErrorChains = [
    ...Map.groupBy(
      ownPorts.filter(({ isByPort }) => isByPort),
      ({ protocol }) => protocol,
    ),
  ].map(([protocol, entries]) => {
    const map = new VerdictMap(
      portErrorChain(protocol),
      concat(ip.daddr, th.keyAt(ICMP_HEADER_BYTES + header.bytes, PORT)),
    );
    return {
      sets: [
        map.with(entries, (port) => ({
          key: [port.ip, port.port],
          value: bucketChainName(port.hashBy, 'quoted', port.mappingIndex),
        })),
      ],
      chains: { [map.name]: [rule(isOfFamily, ip.isIcmp, map.goto())] },
    };
  });
  // Packets without a port are looked up by VIP and protocol. If several ports have that protocol, the first wins.
  const firstPorts = [
    ...new Map(ownPorts.toReversed().map((port) => [`${port.ip} ${port.protocol}`, port])).values(),
  ];
  return {
    parts: portErrorChains,
    sets: [
      addressSet(`addresses-${family}`, family, state.addresses),
      ports,
      testPortMap(family).with(state.testPorts, (test) =>
        familyOf(test.ip) === family ? { key: [test.ip, test.port], value: chainTo(test.host) } : [],
      ),
      errors.with(firstPorts, (port) => ({
        key: [port.ip, port.protocol],
        value: port.isByPort
          ? portErrorChain(port.protocol)
          : bucketChainName(port.hashBy, 'quoted', port.mappingIndex),
      })),
      // Hash fragments by client IP, because they have no port. A wrong host reassembles a TCP packet and forwards it to the right one.
      fragments.with(firstPorts, (port) => ({
        key: [port.ip, port.protocol],
        value: needsReassembly(port)
          ? REASSEMBLY_CHAIN
          : bucketChainName('client', 'header', port.mappingIndex),
      })),
    ],
    chains: {
      [family]: [
        rule('fragments, of which only the first has a port', isOfFamily, isFragment, fragments.goto()),
        rule(isOfFamily, ports.goto()),
        rule(
          'a router says that packets to a client are too big',
          isOfFamily,
          isMtuError(family),
          errors.goto(),
        ),
      ],
    },
  };
}

/** The chains that hash a packet and continue in the chain of its host. A single host needs no hash. */
function mappingChains({ family, buckets }: BucketAssignment, index: number, seed: number): Table {
  const [only] = buckets;
  const hasOneHost = buckets.every((host) => host === only);
  const hosts = new VerdictMap(`hosts-${index}`, meta.mark);
  return {
    sets: hasOneHost ? [] : [hosts.with(buckets, (host, bucket) => ({ key: bucket, value: chainTo(host) }))],
    chains: Object.fromEntries(
      bucketChains(family, index, seed).map(({ chain, bucket }) => [
        chain,
        [hasOneHost ? rule(goto(chainTo(only))) : rule(IS_OF_FAMILY[family], hosts.goto(bucket))],
      ]),
    ),
  };
}

/** A chain for each host counts its traffic and forwards it. If a host is behind several NICs, the first wins. */
function hostChains({ bucketMappings, testPorts }: SpreadRules): readonly Table[] {
  const hops = [
    ...bucketMappings.flatMap(({ ifIndex, buckets }) =>
      [...new Set(buckets)].map((host) => ({ ifIndex, host })),
    ),
    ...testPorts,
  ];
  return [...new Map(hops.toReversed().map(({ host, ifIndex }) => [host, ifIndex]))].map(
    ([host, ifIndex]) => {
      const name = chainTo(host);
      if (host === undefined)
        return {
          chains: { [name]: [rule('new connections', isNewConnection, counter), rule(counter, accept)] },
        };
      const byVip = countingSet(familyOf(host), name);
      const count = rule(
        'new connections',
        isNewConnection,
        counter,
        IS_OF_FAMILY[familyOf(host)],
        byVip.count(),
      );
      return { sets: [byVip], chains: { [name]: [count, rule(counter, fwd(host, ifIndex))] } };
    },
  );
}

/** The name of the chain that counts and forwards a host's traffic. nft allows no colon in a name. */
export function chainTo(host: Ip | undefined): string {
  return host === undefined ? 'here' : `to-${host.replaceAll(':', '-')}`;
}

/** Whether fragments to the port must be reassembled before their host is chosen. TCP has the search for a connection's host instead. */
export function needsReassembly({ isByPort, protocol }: SpreadPortEntry): boolean {
  return isByPort === true && protocol !== IPPROTO_TCP;
}

/** The VIPs whose traffic is distributed. */
export function addressSet(name: string, family: Family, addresses: readonly SpreadAddressEntry[] = []) {
  return new NftSet(name, IP_FIELDS[family].daddr, { flags: ['timeout'] }).with(
    addresses,
    ({ ip, timeoutMs }) => (familyOf(ip) === family ? { key: ip, timeoutMs } : []),
  );
}

/** Leads from each port to the chain that hashes its packets. */
export function portMap(name: string, family: Family, ports: readonly SpreadPortEntry[]) {
  return new VerdictMap(name, concat(IP_FIELDS[family].daddr, meta.l4proto, th.dport)).with(
    ports,
    (each) => ({
      key: [each.ip, each.protocol, each.port],
      value: bucketChainName(each.hashBy, 'header', each.mappingIndex),
    }),
  );
}

export function hostMacSet(macs: readonly Mac[] = []) {
  return new NftSet('hosts', ether.saddr).with(macs, (key) => ({ key }));
}

/** Keeps frames from other hosts here, so that hosts which disagree cause no loop. */
export function keepForwarded(): Rule {
  return rule('passed on once already', hostMacSet().has(), accept);
}
