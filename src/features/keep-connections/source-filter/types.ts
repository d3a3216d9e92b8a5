import type { Peer } from '../../../election/peers.ts';
import type { Nic } from '../../../iface/host/nic.ts';
import type { Family, Ip } from '../../../lib/ip.ts';
import type { Mac } from '../../../lib/mac.ts';

/** A client, the VIP and port that it uses, and the NIC on which its packets reach this host. */
export type Sample = {
  readonly nic: Nic;
  readonly client: Ip;
  readonly vip: Ip;
  readonly port: number;
  /** No connection shows a real client, so `client` is an address that no machine has. */
  readonly isMadeUp: boolean;
};

/** `planned`: hosts are about to forward packets. `in-use`: they already do, so there is something to test even without a connection. */
export type Cause = 'planned' | 'in-use';

/** The subject in the fact `filteredSenders` for another host's NIC. */
export function senderSubject(mac: Mac, family: Family): string {
  return `${mac} ${family}`;
}

/** Whether `receiver` has found that the packets that this host forwards on `nic` do not reach it. */
export function isFilteredTo(receiver: Pick<Peer, 'facts'>, nic: Pick<Nic, 'mac'>, family: Family): boolean {
  return receiver.facts.filteredSenders?.has(senderSubject(nic.mac, family)) === true;
}

export const FILTER_TEXT =
  'the network drops the packets that hosts forward to each other, as a source address filter does';
