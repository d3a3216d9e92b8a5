/**
 * The tables `ip lbd-servers` and `ip6 lbd-servers`, which do for an active-active `[[address]]` what kube-proxy does for Services.
 *
 * DNAT sends each connection to the host's own IP, where its server listens. The owner does this too, so that connections survive a
 * change of owner. While the local server fails its check, new connections go to another host's server.
 * The host's firewall must decide before DNAT, because firewalld accepts every connection with DNAT. So the first packet passes twice:
 *
 *   prerouting ─► INPUT chains of the host ─► after-firewall ─► a copy: track ─► output (DNAT) ─► postrouting
 */

import { type Family, type Ip, ipToBytes } from '../../../../lib/ip.ts';
import {
  NF_DROP,
  NFT_CT_DST_IP,
  NFT_CT_DST_IP6,
  NFT_CT_PROTO_DST,
  NFT_CT_ZONE,
  NFT_META_OIF,
  NFT_REG_1,
  NFT_REG_3,
} from '../../../../nft/constants.ts';
import type { Attribute, NetfilterRequest } from '../../../../nft/message.ts';
import {
  destinationNat,
  duplicate,
  immediate,
  lookup,
  originalConntrack,
  payload,
  setConntrack,
  sourceNat,
  verdict,
} from '../../../../nft/nft-expressions.ts';
import { NFT_TYPE, NftTable } from '../../../../nft/nft-table.ts';
import {
  byLoopback,
  FAMILIES,
  inState,
  isFirstTrackedPacket,
  isToThisHost,
  keyRegister,
  ofProtocol,
  STATE_UNTRACKED,
  setDestination,
  source,
  tcpDestination,
} from '../../../../nft/passing-rules.ts';
import { IPPROTO_TCP } from '../../../../sys/constants.ts';
import { addressAndPort } from './spread-table.ts';

export type ServedAddress = {
  readonly ip: Ip;
  readonly port: number;
  /** This host's own IP in the VIP's subnet. */
  readonly localIp: Ip;
  /** The DNAT target: this host's IP, or that of a host whose server is healthy. */
  readonly server: Ip;
};

const TABLE = 'lbd-servers';
const TABLES = { v4: new NftTable(FAMILIES.v4.family, TABLE), v6: new NftTable(FAMILIES.v6.family, TABLE) };
/** NF_INET_PRE_ROUTING and NF_INET_LOCAL_OUT, with NF_IP_PRI_NAT_DST. */
const PREROUTING_NAT = { number: 0, priority: -100, type: 'nat' } as const;
export const OUTPUT_NAT = { number: 3, priority: -100, type: 'nat' } as const;
/** NF_INET_POST_ROUTING, just before NF_IP_PRI_NAT_SRC, where CNIs masquerade pod IPs. */
export const BEFORE_SNAT = { number: 4, priority: 95, type: 'nat' } as const;
/** NF_INET_LOCAL_IN, after all firewalls but before conntrack confirms the connection (at priority INT_MAX - 1 for IPv6). */
const AFTER_FIREWALL = { number: 1, priority: 2_000_000_000 };
/** NF_INET_LOCAL_OUT with NF_IP_PRI_RAW. */
const BEFORE_CONNTRACK = { number: 3, priority: -300 };
const ORIGINAL_ADDRESS = { v4: NFT_CT_DST_IP, v6: NFT_CT_DST_IP6 };

export function* replaceServers(
  family: Family,
  served: readonly ServedAddress[],
): Iterable<NetfilterRequest> {
  const table = TABLES[family];
  const { type, bytes, family: nfFamily } = FAMILIES[family];
  const byPort = { key: [type, NFT_TYPE.port], keyBytes: bytes + 4, value: { type: [type], bytes } };
  yield* table.replace();
  yield table.set('servers', { id: 1, ...byPort });
  yield table.set('own-address', { id: 2, ...byPort });
  yield table.set('ports', { id: 3, key: byPort.key, keyBytes: byPort.keyBytes });
  yield table.set('addresses', { id: 4, key: [type], keyBytes: bytes });
  yield* addServers(family, served);
  yield* firewallPass(family);
  yield table.chain('output', OUTPUT_NAT);
  yield table.rule('output', undefined, [
    ...tcpDestination(family),
    lookup('servers', NFT_REG_1, NFT_REG_3),
    destinationNat(NFT_REG_3, nfFamily),
  ]);
  yield table.chain('postrouting', BEFORE_SNAT);
  const snatToLocalIp = [
    ...originalDestination(family),
    lookup('own-address', NFT_REG_1, NFT_REG_3),
    sourceNat(NFT_REG_3, nfFamily),
  ];
  yield table.rule('postrouting', 'the VIP may move away from a local client', [
    payload(source(family), NFT_REG_1),
    lookup('addresses', NFT_REG_1, undefined),
    ...snatToLocalIp,
  ]);
  yield table.rule('postrouting', 'the server of this host sees the client, whatever a CNI masquerades', [
    ...byLoopback(NFT_META_OIF),
    ...originalDestination(family),
    lookup('ports', NFT_REG_1, undefined),
    payload(source(family), NFT_REG_3),
    sourceNat(NFT_REG_3, nfFamily),
  ]);
  yield table.rule('postrouting', 'answers have to come back through this host', snatToLocalIp);
}

/** Passes each connection's first packet through the host's firewall, and reinjects it into `output` if it is accepted. */
function* firewallPass(family: Family): Iterable<NetfilterRequest> {
  const table = TABLES[family];
  yield table.chain('prerouting', PREROUTING_NAT);
  // Rewrite the destination from another host's VIP to this host's IP, because ufw drops packets whose destination is not local.
  yield table.rule('prerouting', 'another host has the VIP', [
    ...tcpDestination(family),
    lookup('ports', NFT_REG_1, undefined),
    ...isToThisHost(false),
    ...tcpDestination(family),
    lookup('own-address', NFT_REG_1, NFT_REG_3),
    setDestination(family, NFT_REG_3),
  ]);
  yield table.chain('after-firewall', AFTER_FIREWALL);
  yield table.rule('after-firewall', 'accepted: a copy begins the connection', [
    ...isFirstTrackedPacket(),
    ...originalDestination(family),
    lookup('ports', NFT_REG_1, undefined),
    originalConntrack(ORIGINAL_ADDRESS[family], NFT_REG_1),
    setDestination(family, NFT_REG_1),
    ...tcpDestination(family),
    lookup('own-address', NFT_REG_1, NFT_REG_3),
    duplicate(NFT_REG_3),
    verdict(NF_DROP),
  ]);
  yield table.chain('track', BEFORE_CONNTRACK);
  yield table.rule('track', 'the kernel marks a copy as untracked; setting a zone undoes that', [
    ...inState(STATE_UNTRACKED),
    // Match only the copy that is reinjected through loopback, not those that lbd forwards to other hosts.
    ...byLoopback(NFT_META_OIF),
    ...tcpDestination(family),
    lookup('ports', NFT_REG_1, undefined),
    immediate(NFT_REG_1, Uint8Array.of(0, 0)),
    setConntrack(NFT_CT_ZONE, NFT_REG_1),
  ]);
}

/** Replaces the elements of the `lbd-servers` sets and maps. The batch is atomic, so no connection sees them empty. */
export function* changeServers(family: Family, served: readonly ServedAddress[]): Iterable<NetfilterRequest> {
  for (const set of ['servers', 'own-address', 'ports', 'addresses']) yield TABLES[family].empty(set);
  yield* addServers(family, served);
}

export function removeServerTables(families: readonly Family[]): readonly NetfilterRequest[] {
  return families.flatMap((family) => TABLES[family].remove());
}

function* addServers(family: Family, served: readonly ServedAddress[]): Iterable<NetfilterRequest> {
  const table = TABLES[family];
  const elements = (value: 'server' | 'localIp') =>
    served.map((entry) => ({ key: addressAndPort(entry), value: ipToBytes(entry[value]) }));
  yield* table.add('servers', elements('server'));
  yield* table.add('own-address', elements('localIp'));
  const ports = served.map((entry) => ({ key: addressAndPort(entry) }));
  yield* table.add('ports', ports);
  const vips = served.map(({ ip }) => ({ key: ipToBytes(ip) }));
  yield* table.add('addresses', vips);
}

/** Loads the destination IP and port from before DNAT into NFT_REG_1 and the following registers. */
function originalDestination(family: Family): readonly Attribute[] {
  return [
    ...ofProtocol(IPPROTO_TCP),
    originalConntrack(ORIGINAL_ADDRESS[family], NFT_REG_1),
    originalConntrack(NFT_CT_PROTO_DST, keyRegister(family, 0)),
  ];
}
