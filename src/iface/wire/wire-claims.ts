import type { Ip } from '../../lib/ip.ts';
import type { Mac } from '../../lib/mac.ts';
import { MAC_BROADCAST } from '../mac.ts';
import type { ArpMessage } from './arp-codec.ts';
import type { NdMessage } from './nd-codec.ts';

/** What an ARP or NDP frame says about which MAC uses an address. */
export type WireClaim = {
  readonly ip: Ip;
  readonly mac: Mac;
  /** `wants` means that the sender is probing the address, and will use it unless a machine replies (RFC 5227 2.1.1, RFC 4862 5.4.3). */
  readonly kind: 'has' | 'wants';
  /** Set if the frame replies to a request, which proves that the requester's frames get through. */
  readonly isReply?: true;
  /** An advertisement without the Solicited flag: an announcement, or the reply to a probe without a source address. */
  readonly isUnsolicited?: true;
  /** Set if `ip` is the source of a request, which makes it the sender's own address. */
  readonly isSenderAddress?: true;
};

/** Extracts the claim that every valid ARP or NDP message makes about its sender. */
export function claimOf(message: ArpMessage | NdMessage): WireClaim {
  if (message.kind === 'arp') {
    const { operation, senderIp, senderMac: mac, targetIp, ethernetDestination } = message;
    if (senderIp === '0.0.0.0') return { ip: targetIp, mac, kind: 'wants' };
    if (operation === 'request' && senderIp !== targetIp)
      return { ip: senderIp, mac, kind: 'has', isSenderAddress: true };
    const isReply = operation === 'reply' && ethernetDestination !== MAC_BROADCAST;
    return isReply ? { ip: senderIp, mac, kind: 'has', isReply } : { ip: senderIp, mac, kind: 'has' };
  }
  const mac = message.linkLayer ?? message.ethernetSource;
  // An advertisement to all nodes may also be a reply, namely to a solicitation from `::` (RFC 4861 7.2.4).
  if (message.type === 'advertisement') {
    const reply = { ip: message.target, mac, kind: 'has', isReply: true } as const;
    return message.solicited ? reply : { ...reply, isUnsolicited: true };
  }
  if (message.sourceIp === '::') return { ip: message.target, mac, kind: 'wants' };
  return { ip: message.sourceIp, mac, kind: 'has', isSenderAddress: true };
}
