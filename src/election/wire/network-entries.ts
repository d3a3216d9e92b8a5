/**
 * VIP networks in the frame of a member's metadata, for senders and readers without typed fields. An entry is a host prefix among the
 * isolated subnets. It stands for up to three networks on one NIC, and has that NIC's MAC and a link-local IP, which no member gossips:
 *
 *   fe bc     2 bytes
 *   segment   2 bytes    the position of the member's subnet on the same NIC, from 1; 0 for none
 *   networks  3 × 4      29 bits of id, then 3 bits of state, from 1; 0 for none
 */

import { hostPrefixOf, type Ip, ipFromBytes, ipToBytes } from '../../lib/ip.ts';
import { NETWORK_STATES, type NetworkId, type NetworkLink, type Segment } from '../types.ts';

const PREFIX = 0xfebc;
const SEGMENT_OFFSET = 2;
const NETWORK_OFFSETS = [4, 8, 12];
const STATE_BITS = 3;

export function isNetworkEntry({ ip }: Segment): boolean {
  return ip.startsWith(`${PREFIX.toString(16)}:`);
}

/** Encodes the links. Those of one NIC share entries if they are adjacent. */
export function networkEntries(
  links: readonly NetworkLink[],
  segments: readonly Segment[],
): readonly Segment[] {
  const groups: [NetworkLink, ...NetworkLink[]][] = [];
  for (const link of links) {
    const last = groups.at(-1);
    const isSameNic = last?.[0].mac === link.mac && last[0].ip === link.ip;
    if (isSameNic && last.length < NETWORK_OFFSETS.length) last.push(link);
    else groups.push([link]);
  }
  return groups.map((group) => {
    const view = new DataView(new ArrayBuffer(16));
    const [{ mac, ip }] = group;
    view.setUint16(0, PREFIX);
    view.setUint16(SEGMENT_OFFSET, segments.findIndex((segment) => segment.ip === ip) + 1);
    for (const [index, { id, state }] of group.entries())
      view.setUint32(NETWORK_OFFSETS[index] ?? 0, (id << STATE_BITS) | (NETWORK_STATES.indexOf(state) + 1));
    const entry = ipFromBytes(new Uint8Array(view.buffer)) as Ip;
    return { subnet: hostPrefixOf(entry), ip: entry, mac };
  });
}

/** Decodes entries. Skips what is invalid. */
export function networkLinks(
  entries: readonly Segment[],
  segments: readonly Segment[],
): readonly NetworkLink[] {
  return entries.flatMap(({ ip: entry, mac }) => {
    const view = new DataView(Uint8Array.from(ipToBytes(entry)).buffer);
    const ip = segments[view.getUint16(SEGMENT_OFFSET) - 1]?.ip;
    return NETWORK_OFFSETS.flatMap((offset) => {
      const word = view.getUint32(offset);
      const state = NETWORK_STATES[(word % 2 ** STATE_BITS) - 1];
      return state === undefined
        ? []
        : { id: (word >>> STATE_BITS) as NetworkId, mac, state, ...(ip && { ip }) };
    });
  });
}
