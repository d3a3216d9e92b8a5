import { segmentKey } from '../election/segment-key.ts';
import type { Segment, SegmentKey } from '../election/types.ts';
import { MAX_SEGMENTS } from '../election/wire/message.ts';
import { canHoldVips, type Nic } from '../iface/host/nic.ts';
import type { HostView } from '../iface/host/nic-selection.ts';
import { sourceAddressFor } from '../iface/host/own-address.ts';
import type { IfIndex } from '../iface/types.ts';
import { compareIps, familyOf, type Prefix, prefixContains } from '../lib/ip.ts';

/** A subnet in which this host may hold layer 2 VIPs, with its NIC and its own IP there. */
export type OwnSegment = { readonly segment: Segment; readonly ifIndex: IfIndex };

/** A subnet of this host that is not gossiped, because `gossip.bind` excludes it or the host has more than `MAX_SEGMENTS`. */
export type OmittedSegment = OwnSegment & { readonly why: 'bind' | 'limit' };

export type OwnSegments = {
  /** The subnets that this host gossips, sorted, and at most `MAX_SEGMENTS`. */
  readonly segments: ReadonlyMap<SegmentKey, OwnSegment>;
  readonly omitted: readonly OmittedSegment[];
};

/**
 * Chooses the subnets that this host gossips. Above the limit, it omits those with the highest addresses, as all hosts do. Each
 * subnet costs heartbeats. So IPv6 subnets are included only if a Service uses IPv6, or a NIC has no IPv4 subnet. Pure.
 */
export function chooseSegments(
  host: HostView,
  nics: readonly Nic[],
  bind: readonly Prefix[],
  usesV6: boolean,
): OwnSegments {
  const isBound = ({ segment }: OwnSegment): boolean =>
    bind.length === 0 || bind.some((prefix) => prefixContains(prefix, segment.ip));
  const all = [...allSegments(host, nics)].sort(([, left], [, right]) =>
    compareIps(left.segment.subnet.network, right.segment.subnet.network),
  );
  const v4 = all.filter(([, { segment }]) => familyOf(segment.ip) === 'v4');
  const monitoredNics = new Set(v4.flatMap(([, own]) => (isBound(own) ? own.ifIndex : [])));
  const needsV6 = usesV6 || all.some(([, own]) => isBound(own) && !monitoredNics.has(own.ifIndex));
  const neededSubnets = needsV6 ? all : v4;
  const bound = neededSubnets.filter(([, own]) => isBound(own));
  const omitted = (why: OmittedSegment['why'], entries: typeof neededSubnets): readonly OmittedSegment[] =>
    entries.map(([, own]) => ({ ...own, why }));
  return {
    segments: new Map(bound.slice(0, MAX_SEGMENTS)),
    omitted: [
      ...omitted(
        'bind',
        neededSubnets.filter(([, own]) => !isBound(own)),
      ),
      ...omitted('limit', bound.slice(MAX_SEGMENTS)),
    ],
  };
}

function allSegments(host: HostView, nics: readonly Nic[]): ReadonlyMap<SegmentKey, OwnSegment> {
  const segments = new Map<SegmentKey, OwnSegment>();
  for (const nic of nics.filter(canHoldVips).sort((left, right) => Number(right.up) - Number(left.up))) {
    for (const subnet of nic.subnets) {
      const ip = sourceAddressFor(host, nic, subnet.network);
      const key = segmentKey(subnet);
      if (ip === undefined || !isSelected(host, nic, subnet) || segments.has(key)) continue;
      segments.set(key, { segment: { subnet, ip, mac: nic.mac }, ifIndex: nic.ifIndex });
    }
  }
  return segments;
}

/** Whether the configuration selects the NIC for layer 2 VIPs, globally or in a pool's `interfaces`. */
function isSelected({ selected, pools = [] }: HostView, { ifIndex }: Nic, { network }: Prefix): boolean {
  const family = familyOf(network);
  return selected[family].has(ifIndex) || pools.some((pool) => pool.selected[family].has(ifIndex));
}
