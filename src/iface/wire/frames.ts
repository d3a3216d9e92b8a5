import { ByteWriter } from '../../lib/bytes.ts';
import { familyOf, type Ip } from '../../lib/ip.ts';
import type { Mac } from '../../lib/mac.ts';
import { encodeArpAnnouncement, encodeArpProbe, encodeArpRequest } from './arp-codec.ts';
import { encodeNaAnnouncement, encodeNsProbe, encodeNsRequest } from './nd-codec.ts';

/** Encodes a frame that asks whether any machine uses `ip`: an ARP probe (RFC 5227 1.1) or a DAD solicitation (RFC 4862 5.4). */
export function probeFrame(mac: Mac, ip: Ip): Uint8Array {
  return familyOf(ip) === 'v4' ? encodeArpProbe(mac, ip) : encodeNsProbe(mac, ip);
}

/** The ASCII text "lbd?". In the padding of an ARP probe, it marks the probe as one that other lbd hosts can ignore. */
export const IGNORABLE_PROBE_MARK = 0x6c62_643f;

/**
 * Marks an ARP probe as routine: this host is not trying to acquire the address. Other hosts' socket filters then drop the probe
 * without waking lbd (`io/wire.ts`). IPv6 needs no mark, because a NIC accepts only solicitations for its own multicast groups.
 */
export function routineProbeFrame(mac: Mac, ip: Ip, probe = probeFrame(mac, ip)): Uint8Array {
  if (familyOf(ip) === 'v6') return probe;
  return new ByteWriter(probe.length + 4).bytes(probe).u32(IGNORABLE_PROBE_MARK).finish();
}

/**
 * Probes `ip` at the MAC `to` only. IPv6 uses `source` if possible, because the reply to a solicitation from `::` goes to all nodes
 * (RFC 4861 7.2.4), which is too noisy at one probe every 5 ms. The IPv6 destination is still the solicited-node group, so that a
 * host that no longer has the address ignores the packet instead of forwarding it.
 */
export function unicastProbeFrame(mac: Mac, ip: Ip, to: Mac, source: Ip | undefined): Uint8Array {
  if (familyOf(ip) === 'v4') return encodeArpProbe(mac, ip, to);
  return source === undefined ? encodeNsProbe(mac, ip, to) : encodeNsRequest(mac, source, ip, to);
}

/** An ordinary ARP request or neighbour solicitation for `ip`, sent by broadcast or to the MAC `to`. */
export function requestFrame(mac: Mac, source: Ip, ip: Ip, to?: Mac): Uint8Array {
  return familyOf(ip) === 'v4' ? encodeArpRequest(mac, source, ip, to) : encodeNsRequest(mac, source, ip, to);
}

/** The frames that announce `ip`. IPv6 uses a neighbour advertisement. IPv4 uses a gratuitous ARP request, a reply, or both. */
export function announcementFrames(
  mac: Mac,
  ip: Ip,
  form: 'first' | 'second' | 'both' = 'both',
): readonly Uint8Array[] {
  if (familyOf(ip) === 'v6') return [encodeNaAnnouncement(mac, ip)];
  if (form !== 'both') return [encodeArpAnnouncement(mac, ip, form === 'first' ? 'request' : 'reply')];
  return [encodeArpAnnouncement(mac, ip, 'request'), encodeArpAnnouncement(mac, ip, 'reply')];
}
