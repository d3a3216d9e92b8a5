import type { Ip } from '../../lib/ip.ts';
import type { Mac } from '../../lib/mac.ts';
import { MAC_BROADCAST } from '../mac.ts';
import type { ArpMessage } from './arp-codec.ts';
import type { NdMessage } from './nd-codec.ts';

/** The sender of an ARP or NDP frame: its MAC, and the IP that it uses or probes. */
export type ArpNdpSender = {
  readonly ip: Ip;
  readonly mac: Mac;
  /** `has`: the sender uses the IP. `wants`: it is probing the IP, and will use it unless a machine replies (RFC 5227, RFC 4862). */
  readonly kind: 'has' | 'wants';
  /** Set if the frame is a reply. A reply proves that the requesting host's frames get through. */
  readonly isReply?: true;
  /** Set for an advertisement without the Solicited flag: an announcement, or the reply to a probe without a source address. */
  readonly isUnsolicited?: true;
  /** The target of a request. `ip` is then its source, and so the sender's own address. */
  readonly asksFor?: Ip;
};

/** Returns the IP that the sender of an ARP or NDP message uses or probes, with the sender's MAC. */
export function arpNdpSenderOf(message: ArpMessage | NdMessage): ArpNdpSender {
  if (message.kind === 'arp') {
    const { operation, senderIp, senderMac: mac, targetIp, ethernetDestination } = message;
    if (senderIp === '0.0.0.0') return { ip: targetIp, mac, kind: 'wants' };
    if (operation === 'request' && senderIp !== targetIp)
      return { ip: senderIp, mac, kind: 'has', asksFor: targetIp };
    const isReply = operation === 'reply' && ethernetDestination !== MAC_BROADCAST;
    return isReply ? { ip: senderIp, mac, kind: 'has', isReply } : { ip: senderIp, mac, kind: 'has' };
  }
  const mac = message.linkLayer ?? message.ethernetSource;
  // An advertisement to all nodes can also be a reply: it answers a solicitation from `::` (RFC 4861 7.2.4).
  if (message.type === 'advertisement') {
    const reply = { ip: message.target, mac, kind: 'has', isReply: true } as const;
    return message.solicited ? reply : { ...reply, isUnsolicited: true };
  }
  if (message.sourceIp === '::') return { ip: message.target, mac, kind: 'wants' };
  return { ip: message.sourceIp, mac, kind: 'has', asksFor: message.target };
}
