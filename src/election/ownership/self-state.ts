/**
 * This host's gossip metadata, where it is isolated, and whether its data from the API server is current.
 *
 *   subnet    this host has an IP there and gossips there, so it can detect that it is isolated
 *   network   a VIP network. It carries no gossip, so some of the host's subnets stand in for it (`livenessSegmentsOf()`)
 *   segment   a place from which the host serves a VIP: a subnet, or the network itself if no connected subnet stands in for it
 */

import type { Ip } from '../../lib/ip.ts';
import type { NetworkId } from '../../placement/types.ts';
import { linkOf, livenessSegmentsOf, networkKey } from '../attachments.ts';
import { segmentKey } from '../segment-key.ts';
import type { IsolatedService, MemberMeta, MemberName, SegmentKey } from '../types.ts';
import type { VipPlacement } from './subnet-index.ts';

export class SelfState {
  readonly name: MemberName;
  isApiDataFresh = false;
  /** Whether the API server has responded since lbd started. */
  hasApiData = false;
  /** The subnets in which this host is isolated and releases its VIPs. */
  readonly #releasingSubnets = new Set<SegmentKey>();
  /** The subnets in which this host is isolated but keeps its VIPs. They still count as connected. */
  readonly #holdingSubnets = new Set<SegmentKey>();
  /** The subnets in `#meta`, as keys, because each decision about a VIP looks them up. */
  #subnets: ReadonlySet<SegmentKey> = new Set();
  #meta: MemberMeta;

  constructor(name: MemberName, meta: MemberMeta) {
    this.name = name;
    this.#meta = meta;
    this.setMeta(meta);
  }

  get meta(): MemberMeta {
    return this.#meta;
  }

  setMeta(meta: MemberMeta): void {
    this.#meta = meta;
    this.#subnets = new Set(meta.segments.map(({ subnet }) => segmentKey(subnet)));
  }

  /** Marks or unmarks a subnet in which this host is isolated and releases its VIPs. Returns whether the mark changed. */
  setIsolated(subnet: SegmentKey, isIsolated: boolean): boolean {
    return setMark(this.#releasingSubnets, subnet, isIsolated);
  }

  /** Marks or unmarks a subnet in which this host is isolated but keeps its VIPs. Returns whether the mark changed. */
  setIsolatedHolding(subnet: SegmentKey, isIsolated: boolean): boolean {
    return setMark(this.#holdingSubnets, subnet, isIsolated);
  }

  /** Whether the API data that decides who may own the VIP is current. Always true for an [[address]], which needs no API data. */
  hasFreshDataFor({ rule }: VipPlacement): boolean {
    return this.isApiDataFresh || rule !== undefined;
  }

  /** Whether the API data that decides who may own the VIP has been loaded. It may be stale. Always true for an [[address]]. */
  hasDataFor({ rule }: VipPlacement): boolean {
    return this.hasApiData || rule !== undefined;
  }

  /** Whether this host is isolated in all of its subnets that contain the VIP, or isolation limits what it serves on the VIP's network. */
  isIsolatedFrom(vip: VipPlacement): boolean {
    if (vip.network !== undefined) return !this.#servesAllVipsOn(vip.network.id);
    return this.segmentsOf(vip).every((subnet) => this.#holdingSubnets.has(subnet));
  }

  /** Whether this host has a working, connected NIC in the VIP's subnet or network. */
  isConnectedTo(vip: VipPlacement): boolean {
    return this.segmentsOf(vip).length > 0;
  }

  /** Whether this host is isolated on the VIP's network, and so may serve the VIP only if it owns it already. */
  onlyKeeps({ network }: VipPlacement): boolean {
    return network !== undefined && this.isolationOn(network.id) === 'release';
  }

  connectedSubnets(): readonly SegmentKey[] {
    return [...this.#subnets].filter((subnet) => !this.#releasingSubnets.has(subnet));
  }

  /** The connected subnets, followed by the segments of each network. A subnet may be listed more than once. */
  connectedSegments(): readonly SegmentKey[] {
    const ofNetworks = (this.#meta.networks ?? []).flatMap(({ id }) => this.#segmentsOfNetwork(id));
    return [...this.connectedSubnets(), ...ofNetworks];
  }

  /** The segments from which this host can serve the VIP. Omits subnets where it has released its VIPs because it is isolated. */
  segmentsOf(vip: VipPlacement): readonly SegmentKey[] {
    if (vip.network !== undefined) return this.#segmentsOfNetwork(vip.network.id, vip.ip);
    const subnets: SegmentKey[] = [];
    for (const { key } of vip.groups)
      if (this.#subnets.has(key) && !this.#releasingSubnets.has(key)) subnets.push(key);
    return subnets;
  }

  /** What this host does with its VIPs, if it is isolated in all subnets that stand in for the network. */
  isolationOn(id: NetworkId): 'release' | 'hold' | undefined {
    const link = linkOf(this.#meta, id);
    if (link === undefined) return undefined;
    // A host may gossip without any subnet, as over a tunnel. It is isolated only if it has lost one.
    const isIsolatedIn = (subnets: ReadonlySet<SegmentKey>): boolean =>
      subnets.size > 0 && livenessSegmentsOf(link, this.#meta).every((subnet) => subnets.has(subnet));
    if (isIsolatedIn(this.#releasingSubnets)) return 'release';
    return isIsolatedIn(this.#holdingSubnets) ? 'hold' : undefined;
  }

  /** Empty if this host serves nothing on the network, or if another member has taken the VIP `ip` while this host is isolated. */
  #segmentsOfNetwork(id: NetworkId, ip?: Ip): readonly SegmentKey[] {
    const link = linkOf(this.#meta, id);
    if (link === undefined || link.state === 'down') return [];
    const served = this.#servedWhileIsolated(id);
    const hasLostVip = served !== undefined && ip !== undefined && link.isolated?.except.has(ip);
    if (served === 'none' || hasLostVip) return [];
    const subnets = livenessSegmentsOf(link, this.#meta).filter((key) => !this.#releasingSubnets.has(key));
    return subnets.length > 0 ? subnets : [networkKey(id)];
  }

  #servesAllVipsOn(id: NetworkId): boolean {
    const served = this.#servedWhileIsolated(id);
    return served === undefined || served === 'all';
  }

  /** Which VIPs this host serves on the network, or undefined if it is not isolated there. */
  #servedWhileIsolated(id: NetworkId): IsolatedService['vips'] | undefined {
    const policy = this.isolationOn(id);
    if (policy === undefined) return undefined;
    // The isolation policy applies until the network check has a result.
    const byPolicy = policy === 'hold' ? 'own' : 'none';
    return linkOf(this.#meta, id)?.isolated?.vips ?? byPolicy;
  }
}

function setMark(marked: Set<SegmentKey>, subnet: SegmentKey, isMarked: boolean): boolean {
  if (marked.has(subnet) === isMarked) return false;
  if (isMarked) marked.add(subnet);
  else marked.delete(subnet);
  return true;
}
