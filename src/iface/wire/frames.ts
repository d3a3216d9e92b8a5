import { ByteWriter } from '../../lib/bytes.ts';
import { familyOf, type Ip } from '../../lib/ip.ts';
import type { Mac } from '../../lib/mac.ts';
import { encodeArpAnnouncement, encodeArpProbe, encodeArpRequest } from './arp-codec.ts';
import { encodeNaAnnouncement, encodeNsProbe, encodeNsRequest } from './nd-codec.ts';

/** Asks whether anybody has `ip`, without claiming it: an ARP probe (RFC 5227 1.1) or a DAD solicitation (RFC 4862 5.4). */
export function probeFrame(mac: Mac, ip: Ip): Uint8Array {
  return familyOf(ip) === 'v4' ? encodeArpProbe(mac, ip) : encodeNsProbe(mac, ip);
}

/** "lbd?" in the padding of an ARP frame, which other stations ignore. */
export const ROUTINE_MARK = 0x6c62_643f;

/**
 * Marks a probe for an address that this host does not mean to take. The mark lets the kernels of the other hosts drop it before it wakes their lbd
 * (`io/wire.ts`). IPv6 needs no mark, because a NIC takes only solicitations for its own groups.
 */
export function routineProbeFrame(mac: Mac, ip: Ip, probe = probeFrame(mac, ip)): Uint8Array {
  if (familyOf(ip) === 'v6') return probe;
  return new ByteWriter(probe.length + 4).bytes(probe).u32(ROUTINE_MARK).finish();
}

/**
 * Asks the station `to` alone whether it has `ip`. For IPv6 the source is this host's address `source`, if it has one:
 * the answer to a solicitation from `::` goes to all nodes (RFC 4861 7.2.4), which is too much when lbd asks every 5 ms.
 * The IPv6 destination is the solicited-node group all the same: a host that no longer has the address ignores the
 * packet and does not forward it.
 */
export function unicastProbeFrame(mac: Mac, ip: Ip, to: Mac, source: Ip | undefined): Uint8Array {
  if (familyOf(ip) === 'v4') return encodeArpProbe(mac, ip, to);
  return source === undefined ? encodeNsProbe(mac, ip, to) : encodeNsRequest(mac, source, ip, to);
}

/** Asks the segment, or only the station `to`, who has `ip`, as any host does that wants to send to it. */
export function requestFrame(mac: Mac, source: Ip, ip: Ip, to?: Mac): Uint8Array {
  return familyOf(ip) === 'v4' ? encodeArpRequest(mac, source, ip, to) : encodeNsRequest(mac, source, ip, to);
}

/**
 * Announces that `mac` has `ip`: a neighbour advertisement, or gratuitous ARP in one form or both, as hosts
 * differ in which they believe.
 */
export function announcementFrames(
  mac: Mac,
  ip: Ip,
  form: 'first' | 'second' | 'both' = 'both',
): readonly Uint8Array[] {
  if (familyOf(ip) === 'v6') return [encodeNaAnnouncement(mac, ip)];
  if (form !== 'both') return [encodeArpAnnouncement(mac, ip, form === 'first' ? 'request' : 'reply')];
  return [encodeArpAnnouncement(mac, ip, 'request'), encodeArpAnnouncement(mac, ip, 'reply')];
}
