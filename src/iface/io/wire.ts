/** Packet sockets for ARP and NDP on the NICs that carry layer 2 VIPs. */

import { ETH_P_ARP, ETH_P_IPV6 } from '../../sys/constants.ts';
import {
  assemble,
  DROP,
  JUMP_AT_LEAST,
  JUMP_EQUAL,
  JUMP_EQUAL_INDEX,
  KEEP_ALL,
  LOAD_HALF,
  LOAD_LENGTH,
  LOAD_WORD,
  RETURN,
  TO_INDEX,
} from '../../sys/sockets/bpf.ts';
import { ARPOP_REQUEST, type ArpMessage, decodeArp } from '../wire/arp-codec.ts';
import { IGNORABLE_PROBE_MARK } from '../wire/frames.ts';
import { decodeNd, type NdMessage } from '../wire/nd-codec.ts';
import {
  DROP_OTHER_HOST,
  type FrameProtocol,
  FrameSockets,
  type FrameSocketsOptions,
  icmpv6Filter,
} from './frame-sockets.ts';

export type WireOptions = Omit<FrameSocketsOptions<ArpMessage | NdMessage>, 'protocols'>;

export class Wire extends FrameSockets<ArpMessage | NdMessage> {
  constructor(options: WireOptions) {
    super({ ...options, protocols: [ARP, ORDINARY_ARP_REQUESTS, NEIGHBOR_DISCOVERY] });
  }
}

const ARP: FrameProtocol<ArpMessage> = {
  name: 'arp',
  etherType: ETH_P_ARP,
  filter: arpFilter({ lookups: DROP, others: KEEP_ALL }),
  decode: decodeArp,
};

/**
 * Ordinary ARP requests, which are most of a large subnet's ARP traffic and never urgent for lbd. They get their own low-priority
 * socket, so that a storm of them cannot displace replies and announcements.
 */
const ORDINARY_ARP_REQUESTS: FrameProtocol<ArpMessage> = {
  ...ARP,
  filter: arpFilter({ lookups: KEEP_ALL, others: DROP }),
  isLowPriority: true,
};

/**
 * A BPF filter for ARP. `lookups` is the action for ordinary requests, and `others` for probes, announcements and replies. Requests
 * with `IGNORABLE_PROBE_MARK` are dropped. The mark is ignored in replies and announcements, because they may copy a probe's padding.
 */
function arpFilter(actions: { readonly lookups: number; readonly others: number }): Uint8Array {
  const [operation, senderIp, targetIp, length] = [20, 28, 38, 42];
  return assemble([
    ...DROP_OTHER_HOST,
    [LOAD_LENGTH, 0, 0, 0],
    [JUMP_AT_LEAST, 0, 14, length],
    [LOAD_HALF, 0, 0, operation],
    [JUMP_EQUAL, 0, 12, ARPOP_REQUEST],
    [LOAD_WORD, 0, 0, senderIp],
    [TO_INDEX, 0, 0, 0],
    [LOAD_WORD, 0, 0, targetIp],
    [JUMP_EQUAL_INDEX, 8, 0, 0],

    [LOAD_LENGTH, 0, 0, 0],
    [JUMP_AT_LEAST, 0, 3, length + 4],
    [LOAD_WORD, 0, 0, length],
    [JUMP_EQUAL, 0, 1, IGNORABLE_PROBE_MARK],
    [RETURN, 0, 0, DROP],

    [LOAD_WORD, 0, 0, senderIp],
    [JUMP_EQUAL, 1, 0, 0],
    [RETURN, 0, 0, actions.lookups],
    [RETURN, 0, 0, actions.others],
  ]);
}

const NEIGHBOR_DISCOVERY: FrameProtocol<NdMessage> = {
  name: 'nd',
  etherType: ETH_P_IPV6,
  filter: icmpv6Filter(135, 136),
  decode: decodeNd,
};
