import type { Family, Ip } from '../../../lib/ip.ts';
import { ACK, IP_FIELDS, SYN, tcp } from '../../../nft/fields.ts';
import { NftSet } from '../../../nft/sets.ts';

/** The first packet of a TCP connection. */
export const isNewConnection = tcp.flags.and(SYN | ACK).is(SYN);

/** A set in which the kernel counts new TCP connections per VIP. Bounded by the VIPs, and by the kernel at 65,535. */
export function countingSet(family: Family, name = 'connections'): NftSet<Ip> {
  return new NftSet(name, IP_FIELDS[family].daddr, { flags: ['dynamic'] });
}
