import type { MemberName } from '../../../election/types.ts';
import { type Ip, type Prefix, prefixContains } from '../../../lib/ip.ts';

/** Which machines help a host to try whether clients get its packets with the address of another host. Pure. */

/** DNS: many gateways take connections there. Others refuse them, which is an answer, too, but only to the first packet. */
const GATEWAY_PORT = 53;

/** `isHost`: it runs lbd. Another machine may refuse the connection, which shows that one packet arrives each way. */
export type Third = { readonly ip: Ip; readonly port: number; readonly isHost: boolean };

/** What trials have shown: whether clients in a subnet get this host's packets with an address of that owner. */
export type WayState = 'untried' | 'works' | 'blocked';

/** An owner of shared addresses in one subnet. */
export type TrialOwner = {
  readonly name: MemberName;
  /** One of its addresses. */
  readonly as: Ip;
  /** Another one, which takes turns with `as` while trials fail. */
  readonly spare?: Ip | undefined;
  /** This host's own address there. */
  readonly from: Ip;
  readonly ports: readonly number[];
  /** Third machines that take connections. */
  readonly thirds: readonly Third[];
};

/** The network may block the way to an owner in one subnet only. */
export function wayKey(subnet: Prefix, owner: MemberName): string {
  return `${subnet.network} ${owner}`;
}

/** `members`: other hosts with lbd than this one and the owner. Without any in the subnet, its gateways are asked. */
export function thirdsIn(
  subnet: Prefix,
  members: Iterable<Omit<Third, 'isHost'>>,
  gateways: Iterable<Ip>,
): readonly Third[] {
  const near = [...members].filter(({ ip }) => prefixContains(subnet, ip));
  if (near.length > 0) return near.map(({ ip, port }) => ({ ip, port, isHost: true }));
  return [...gateways]
    .filter((ip) => prefixContains(subnet, ip))
    .map((ip) => ({ ip, port: GATEWAY_PORT, isHost: false }));
}
