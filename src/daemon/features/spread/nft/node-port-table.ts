/** The `lbd-node-ports` tables let a host without kube-proxy connect to an active-active VIP. They DNAT it to a node's NodePort. */

import { type Family, type Ip, ipToBytes } from '../../../../lib/ip.ts';
import {
  NFT_CT_DST_IP,
  NFT_CT_DST_IP6,
  NFT_META_L4PROTO,
  NFT_PAYLOAD_TRANSPORT_HEADER,
  NFT_REG_1,
  NFT_REG_3,
  NFT_REG_4,
  NFT_REG32_09,
} from '../../../../nft/constants.ts';
import type { NetfilterRequest } from '../../../../nft/message.ts';
import {
  destinationNat,
  lookup,
  meta,
  originalConntrack,
  payload,
  sourceNat,
} from '../../../../nft/nft-expressions.ts';
import { NFT_TYPE, NftTable } from '../../../../nft/nft-table.ts';
import { destination, FAMILIES, keyRegister, portKey } from '../../../../nft/passing-rules.ts';
import { BEFORE_SNAT, OUTPUT_NAT } from './server-table.ts';

export type NodePort = {
  readonly ip: Ip;
  readonly protocol: number;
  readonly port: number;
  /** This host's own IP, used for SNAT. Otherwise the VIP's owner would send from the VIP, and lose the replies when the VIP moves. */
  readonly localIp: Ip;
  readonly node: Ip;
  readonly nodePort: number;
};

const TABLE = 'lbd-node-ports';
const TABLES = { v4: new NftTable(FAMILIES.v4.family, TABLE), v6: new NftTable(FAMILIES.v6.family, TABLE) };
const NODE_PORTS = 'node-ports';
const SNAT_IP_MAP = 'own-address';

export function* replaceNodePorts(family: Family, ports: readonly NodePort[]): Iterable<NetfilterRequest> {
  const table = TABLES[family];
  const { type, bytes, family: nfFamily } = FAMILIES[family];
  // The nftables register in which the map lookup leaves the NodePort, right after the node's IP.
  const portRegister = family === 'v4' ? NFT_REG32_09 : NFT_REG_4;
  yield* table.replace();
  yield table.set(NODE_PORTS, {
    id: 1,
    key: [type, NFT_TYPE.protocol, NFT_TYPE.port],
    keyBytes: bytes + 8,
    value: { type: [type, NFT_TYPE.port], bytes: bytes + 4 },
  });
  yield table.set(SNAT_IP_MAP, { id: 2, key: [type], keyBytes: bytes, value: { type: [type], bytes } });
  yield* addNodePorts(family, ports);
  yield table.chain('output', OUTPUT_NAT);
  yield table.rule('output', undefined, [
    payload(destination(family), NFT_REG_1),
    meta(NFT_META_L4PROTO, keyRegister(family, 0)),
    payload({ header: NFT_PAYLOAD_TRANSPORT_HEADER, offset: 2, length: 2 }, keyRegister(family, 1)),
    lookup(NODE_PORTS, NFT_REG_1, NFT_REG_3),
    destinationNat(NFT_REG_3, nfFamily, portRegister),
  ]);
  yield table.chain('postrouting', BEFORE_SNAT);
  yield table.rule('postrouting', 'answers have to come back also when the address moves', [
    originalConntrack(family === 'v4' ? NFT_CT_DST_IP : NFT_CT_DST_IP6, NFT_REG_1),
    lookup(SNAT_IP_MAP, NFT_REG_1, NFT_REG_3),
    sourceNat(NFT_REG_3, nfFamily),
  ]);
}

/** Replaces the elements of the NodePort maps. The batch is atomic, so no connection sees them empty. */
export function* changeNodePorts(family: Family, ports: readonly NodePort[]): Iterable<NetfilterRequest> {
  yield TABLES[family].empty(NODE_PORTS);
  yield TABLES[family].empty(SNAT_IP_MAP);
  yield* addNodePorts(family, ports);
}

export function removeNodePorts(families: readonly Family[]): readonly NetfilterRequest[] {
  return families.flatMap((family) => TABLES[family].remove());
}

function* addNodePorts(family: Family, ports: readonly NodePort[]): Iterable<NetfilterRequest> {
  yield* TABLES[family].add(
    NODE_PORTS,
    ports.map(({ ip, protocol, port, node, nodePort }) => ({
      key: portKey(ip, protocol, port),
      value: Uint8Array.of(...ipToBytes(node), nodePort >> 8, nodePort & 0xff, 0, 0),
    })),
  );
  yield* TABLES[family].add(
    SNAT_IP_MAP,
    new Map(ports.map(({ ip, localIp }) => [ip, localIp]))
      .entries()
      .map(([ip, localIp]) => ({ key: ipToBytes(ip), value: ipToBytes(localIp) })),
  );
}
