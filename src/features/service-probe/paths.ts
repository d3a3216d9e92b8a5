/** Which hosts can send each other probes for a VIP. Pure. */

import { linkOf } from '../../election/attachments.ts';
import type { Peer } from '../../election/peers.ts';
import type { Segment } from '../../election/types.ts';
import { type HostView, selectNic } from '../../iface/host/nic-selection.ts';
import { sourceAddressFor } from '../../iface/host/own-address.ts';
import { familyOf, isSamePrefix, prefixContains } from '../../lib/ip.ts';
import { fail, ok, type Result } from '../../lib/result.ts';
import type { Path, ProbedVip } from './types.ts';

/** The host's own addresses on the NICs on which it would receive the VIP's traffic. */
function segmentsFor({ ip, kind, network }: ProbedVip, { meta }: Peer): readonly Segment[] {
  const ofFamily = meta.segments.filter((segment) => familyOf(segment.ip) === familyOf(ip));
  if (kind === 'routed') return ofFamily;
  if (network === undefined) return ofFamily.filter(({ subnet }) => prefixContains(subnet, ip));
  return ofFamily.filter(({ mac }) => mac === linkOf(meta, network)?.mac);
}

/** The path of a probe from this host through `peer`, or why there is none. */
export function pathTo(peer: Peer, vip: ProbedVip, host: HostView): Result<Path, string> {
  const selection = vip.kind === 'routed' ? undefined : selectNic(vip.ip, host);
  const ownNics = selection?.kind === 'nic' ? [selection.nic] : [];
  for (const nic of selection === undefined ? host.nics : ownNics)
    for (const { ip, mac } of segmentsFor(vip, peer)) {
      const source = sourceAddressFor(host, nic, ip);
      if (source !== undefined)
        return ok({ nic, source, mac, gossip: { ip, port: peer.meta.endpoint.port } });
    }
  return fail(
    vip.network === undefined
      ? 'it is in another subnet than this host'
      : 'the hosts have no addresses of their own on the NICs of this VIP network',
  );
}

/** Those of `hosts` that can send probes through `peer`. */
export function probersOf(peer: Peer, vip: ProbedVip, hosts: readonly Peer[]): readonly Peer[] {
  const segments = segmentsFor(vip, peer);
  const isShared = ({ subnet }: Segment) => segments.some((segment) => isSamePrefix(segment.subnet, subnet));
  return hosts.filter((host) => host.name !== peer.name && segmentsFor(vip, host).some(isShared));
}
