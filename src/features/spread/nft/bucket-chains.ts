/** How the rules hash a packet to a bucket. All tables of active-active VIPs, on all hosts and in all versions, must agree on it. */

import type { Family, Ip } from '../../../lib/ip.ts';
import { IP, PORT } from '../../../nft/data-types.ts';
import { ICMP_HEADER_BYTES, IP_FIELDS, IP_HEADER, meta, tcp, th } from '../../../nft/fields.ts';
import { concat, jhash, type Operand } from '../../../nft/operand.ts';
import { NftMap } from '../../../nft/sets.ts';

/** The number of hash buckets: a prime, far above the number of hosts that serve one VIP. */
export const BUCKETS = 1021;

/** `connection`: the client's IP and port. `client`: only its IP, so it always gets one host. */
export type HashBy = 'connection' | 'client';
/** `quoted`: the client is the destination of the packet inside an ICMP error. */
export type PacketPart = 'header' | 'quoted';

/** `index` identifies the set of hosts. */
export function bucketChainName(hashBy: HashBy, part: PacketPart, index: number): string {
  return part === 'header' ? `${hashBy}s-${index}` : `${hashBy}-errors-${index}`;
}

/** The chain for each kind of packet, with the packet's hash bucket. */
export function bucketChains(family: Family, index: number, seed: number) {
  return (['connection', 'client'] as const).flatMap((hashBy) =>
    (['header', 'quoted'] as const).map((part) => ({
      chain: bucketChainName(hashBy, part, index),
      isError: part === 'quoted',
      bucket: bucketOf(family, hashBy, part, seed),
    })),
  );
}

export function bucketOf(family: Family, hashBy: HashBy, part: PacketPart, seed: number): Operand<number> {
  const ip = IP_FIELDS[family];
  const hash = <Value>(client: Operand<Value>) => jhash(client, BUCKETS, seed);
  if (part === 'header') return hashBy === 'client' ? hash(ip.saddr) : hash(concat(ip.saddr, tcp.sport));
  const addressAt = ICMP_HEADER_BYTES + IP_HEADER[family].destinationAt;
  if (hashBy === 'client') return hash(th.at(addressAt, IP[family]));
  // A workaround for nft 1.0.2, which cannot parse a concatenation of fields inside an ICMP error. Load the address with the length
  // of the whole hash key, so that nft prints one field. The port then overwrites the extra bytes, so the hash is unchanged.
  const address = th.at(addressAt, IP[family], IP[family].bytes + 4).implying(ip.isIcmp);
  return hash(concat(address, th.at(ICMP_HEADER_BYTES + IP_HEADER[family].bytes + 2, PORT)));
}

/** Maps each hash bucket to a host. Its rules pass the bucket of their kind of packet. */
export function bucketMap(name: string, family: Family): NftMap<number, Ip> {
  return new NftMap(name, meta.mark, IP_FIELDS[family].daddr);
}

/** The elements of a `bucketMap()`. Buckets without a host have none. */
export function toBucketElement(host: Ip | undefined, bucket: number) {
  return host === undefined ? [] : { key: bucket, value: host };
}
