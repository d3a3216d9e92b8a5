import {
  NFT_CT_DST_IP,
  NFT_CT_DST_IP6,
  NFT_CT_PROTO_DST,
  NFT_PAYLOAD_TRANSPORT_HEADER,
  NFT_REG_1,
  NFT_REG_3,
} from '../../../../iface/netfilter/netfilter-constants.ts';
import type { Attribute, NetfilterRequest } from '../../../../iface/netfilter/netfilter-message.ts';
import {
  destinationNat,
  lookup,
  originalConntrack,
  payload,
  sourceNat,
} from '../../../../iface/netfilter/nft-expressions.ts';
import { NftTable, TYPE } from '../../../../iface/netfilter/nft-table.ts';
import { destination, FAMILIES, keyRegister, ofProtocol } from '../../../../iface/netfilter/passing-rules.ts';
import { type Family, type Ip, ipToBytes } from '../../../../lib/ip.ts';
import { IPPROTO_TCP } from '../../../../sys/constants.ts';
import { addressAndPort } from './spread-table.ts';

/**
 * The table by which a host serves connections to an [[address]] that hosts share: `nft list table ip lbd-servers`, and `ip6 lbd-servers`. For
 * Services, kube-proxy does that.
 *
 * Each connection goes to the host's own address, where its server listens, also on the owner: so it goes on when the owner changes. While
 * that server fails, new connections go to the server of another host.
 *
 * Change the elements, never the table: a connection that begins without its rule ends when the owner changes.
 */

export type ServedAddress = {
  readonly ip: Ip;
  readonly port: number;
  /** The own address of this host. */
  readonly here: Ip;
  /** The same, or the own address of a host whose server works. */
  readonly server: Ip;
};

const TABLES = {
  v4: new NftTable(FAMILIES.v4.family, 'lbd-servers'),
  v6: new NftTable(FAMILIES.v6.family, 'lbd-servers'),
};
/** NF_INET_PRE_ROUTING and NF_INET_LOCAL_OUT, with NF_IP_PRI_NAT_DST. */
const ARRIVING = { number: 0, priority: -100, type: 'nat' } as const;
export const OF_THIS_HOST = { number: 3, priority: -100, type: 'nat' } as const;
/** NF_INET_POST_ROUTING; shortly before NF_IP_PRI_NAT_SRC, where network plugins hide the addresses of pods. */
export const LEAVING = { number: 4, priority: 95, type: 'nat' } as const;

export function* replaceServerTable(
  family: Family,
  served: readonly ServedAddress[],
): Iterable<NetfilterRequest> {
  const table = TABLES[family];
  const { type, bytes, family: number } = FAMILIES[family];
  const byPort = { key: [type, TYPE.port], keyBytes: bytes + 4, value: { type: [type], bytes } };
  yield* table.replace();
  yield table.set('servers', { id: 1, ...byPort });
  yield table.set('own-address', { id: 2, ...byPort });
  yield* addServers(family, served);
  for (const [chain, hook] of [
    ['prerouting', ARRIVING],
    ['output', OF_THIS_HOST],
  ] as const) {
    yield table.chain(chain, hook);
    yield table.rule(chain, undefined, [
      ...ofProtocol(IPPROTO_TCP),
      payload(destination(family), NFT_REG_1),
      payload({ header: NFT_PAYLOAD_TRANSPORT_HEADER, offset: 2, length: 2 }, keyRegister(family, 0)),
      lookup('servers', NFT_REG_1, NFT_REG_3),
      destinationNat(NFT_REG_3, number),
    ]);
  }
  yield table.chain('postrouting', LEAVING);
  yield table.rule('postrouting', 'answers have to come back through this host', [
    ...ofProtocol(IPPROTO_TCP),
    ...originalDestination(family),
    lookup('own-address', NFT_REG_1, NFT_REG_3),
    sourceNat(NFT_REG_3, number),
  ]);
}

/** Replaces the elements. The kernel makes all changes at once, so no connection misses them. */
export function* changeServers(family: Family, served: readonly ServedAddress[]): Iterable<NetfilterRequest> {
  yield TABLES[family].empty('servers');
  yield TABLES[family].empty('own-address');
  yield* addServers(family, served);
}

export function removeServerTables(): readonly NetfilterRequest[] {
  return [...TABLES.v4.remove(), ...TABLES.v6.remove()];
}

function* addServers(family: Family, served: readonly ServedAddress[]): Iterable<NetfilterRequest> {
  const table = TABLES[family];
  const elements = (value: 'server' | 'here') =>
    served.map((one) => ({ key: addressAndPort(one), value: ipToBytes(one[value]) }));
  yield* table.add('servers', elements('server'));
  yield* table.add('own-address', elements('here'));
}

/** Puts the address and the port that the client asked for into NFT_REG_1 and behind it. */
function originalDestination(family: Family): readonly Attribute[] {
  return [
    originalConntrack(family === 'v4' ? NFT_CT_DST_IP : NFT_CT_DST_IP6, NFT_REG_1),
    originalConntrack(NFT_CT_PROTO_DST, keyRegister(family, 0)),
  ];
}
