import { type HostView, selectNic } from '../../../iface/host/nic-selection.ts';
import { ownAddress } from '../../../iface/host/own-address.ts';
import type { IfIndex } from '../../../iface/types.ts';
import { requestFrame, unicastProbeFrame } from '../../../iface/wire/frames.ts';
import type { Ip } from '../../../lib/ip.ts';
import type { Mac } from '../../../lib/mac.ts';

export type SendFrame = (ifIndex: IfIndex, frame: Uint8Array) => void;

/**
 * Asks a host in a subnet of this one for its MAC. To the host alone if that is known: switches may answer for a host that is off when the
 * question is for everybody.
 */
export function askHost(ip: Ip, mac: Mac | undefined, host: HostView, send: SendFrame): void {
  const selection = selectNic(ip, host);
  if (selection.kind !== 'nic') return;
  const { nic } = selection;
  const source = ownAddress(host, nic, ip);
  if (source === undefined) return;
  const frame =
    mac === undefined ? requestFrame(nic.mac, source, ip) : unicastProbeFrame(nic.mac, ip, mac, source);
  send(nic.ifIndex, frame);
}
