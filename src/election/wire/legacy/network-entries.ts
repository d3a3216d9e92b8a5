/**
 * lbd 0.3 sends VIP networks as further IPs of the member. These are link-local, which a member's real IPs never are. Each stands
 * for up to three networks on one NIC, and comes with that NIC's MAC:
 *
 *   fe bc     2 bytes
 *   segment   2 bytes    the position of the member's subnet on the same NIC, from 1; 0 for none
 *   networks  3 × 4      29 bits of id, then 3 bits of state, from 1; 0 for none
 */

import { type Ip, ipFromBytes, ipToBytes } from '../../../lib/ip.ts';
import { NETWORK_STATES, type NetworkId, type NetworkLink, type Segment } from '../../types.ts';

const PREFIX = 0xfebc;
const SEGMENT_OFFSET = 2;
const NETWORK_OFFSETS = [4, 8, 12];
const STATE_BITS = 3;

type Entry = Pick<Segment, 'ip' | 'mac'>;

export function isNetworkEntry({ ip }: Entry): boolean {
  return ip.startsWith(`${PREFIX.toString(16)}:`);
}

/** Encodes the links. Those of one NIC share entries if they are adjacent. */
export function networkEntries(
  links: readonly NetworkLink[],
  segments: readonly Segment[],
): readonly Entry[] {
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
    return { ip: ipFromBytes(new Uint8Array(view.buffer)) as Ip, mac };
  });
}

/** Decodes entries. Skips what is invalid. */
export function networkLinks(
  entries: readonly Entry[],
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
