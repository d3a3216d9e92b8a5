import type { Ip } from '../../lib/ip.ts';
import { linkOf, livenessSegmentsOf, networkKey } from '../attachments.ts';
import { segmentKey } from '../segment-key.ts';
import type { IsolatedService, MemberMeta, MemberName, NetworkId, SegmentKey } from '../types.ts';
import type { VipPlacement } from './eligibility.ts';

/** This host's gossip metadata, the subnets in which it is isolated, and whether its data from the API server is current. */
export class SelfState {
  readonly name: MemberName;
  isApiDataFresh = false;
  /** Whether the API server has responded since lbd started. */
  hasApiData = false;
  readonly #isolated = new Set<SegmentKey>();
  readonly #isolatedKeepingVips = new Set<SegmentKey>();
  #segments: ReadonlySet<SegmentKey> = new Set();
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
    this.#segments = new Set(meta.segments.map(({ subnet }) => segmentKey(subnet)));
  }

  /** Marks or unmarks a subnet in which this host is isolated and releases its VIPs. Returns whether the mark changed. */
  setIsolated(segment: SegmentKey, isIsolated: boolean): boolean {
    if (this.#isolated.has(segment) === isIsolated) return false;
    if (isIsolated) this.#isolated.add(segment);
    else this.#isolated.delete(segment);
    return true;
  }

  /** Marks or unmarks a subnet in which this host is isolated but keeps its VIPs. Returns whether the mark changed. */
  setIsolatedHolding(segment: SegmentKey, isIsolated: boolean): boolean {
    if (this.#isolatedKeepingVips.has(segment) === isIsolated) return false;
    if (isIsolated) this.#isolatedKeepingVips.add(segment);
    else this.#isolatedKeepingVips.delete(segment);
    return true;
  }

  /** Whether the API data that decides who may own the VIP is current. Always true for an [[address]], which needs no API data. */
  hasFreshDataFor({ rule }: VipPlacement): boolean {
    return this.isApiDataFresh || rule !== undefined;
  }

  /** Whether the API data that decides who may own the VIP has been loaded. It may be stale. Always true for an [[address]]. */
  hasDataFor({ rule }: VipPlacement): boolean {
    return this.hasApiData || rule !== undefined;
  }

  /** Whether this host is isolated in all of its subnets that contain the VIP. */
  isIsolatedFrom(vip: VipPlacement): boolean {
    if (vip.network !== undefined) return (this.#servedWhileIsolated(vip.network.id) ?? 'all') !== 'all';
    return this.segmentsOf(vip).every((key) => this.#isolatedKeepingVips.has(key));
  }

  connectedSubnets(): readonly SegmentKey[] {
    return [...this.#segments].filter((key) => !this.#isolated.has(key));
  }

  connectedSegments(): readonly SegmentKey[] {
    const ofNetworks = (this.#meta.networks ?? []).flatMap(({ id }) => this.#segmentsOfNetwork(id));
    return [...this.connectedSubnets(), ...ofNetworks];
  }

  /** This host's subnets that contain the VIP, or that stand in for its VIP network. Omits subnets where it has released its VIPs because it is isolated. */
  segmentsOf(vip: VipPlacement): readonly SegmentKey[] {
    if (vip.network !== undefined) return this.#segmentsOfNetwork(vip.network.id, vip.ip);
    const keys: SegmentKey[] = [];
    for (const { key } of vip.groups) if (this.#segments.has(key) && !this.#isolated.has(key)) keys.push(key);
    return keys;
  }

  #segmentsOfNetwork(id: NetworkId, ip?: Ip): readonly SegmentKey[] {
    const link = linkOf(this.#meta, id);
    if (link === undefined || link.state === 'down') return [];
    const vips = this.#servedWhileIsolated(id);
    if (vips === 'none' || (vips !== undefined && ip !== undefined && link.isolated?.except.has(ip)))
      return [];
    const keys = livenessSegmentsOf(link, this.#meta).filter((key) => !this.#isolated.has(key));
    return keys.length > 0 ? keys : [networkKey(id)];
  }

  /** What this host does with its VIPs, if it is isolated in all subnets that stand in for the VIP network. */
  isolationOn(id: NetworkId): 'release' | 'hold' | undefined {
    const link = linkOf(this.#meta, id);
    if (link === undefined) return undefined;
    // A host may gossip without any subnet, as over a tunnel. It is isolated only if it has lost one.
    const isIsolatedIn = (isolated: ReadonlySet<SegmentKey>): boolean =>
      isolated.size > 0 && livenessSegmentsOf(link, this.#meta).every((key) => isolated.has(key));
    if (isIsolatedIn(this.#isolated)) return 'release';
    return isIsolatedIn(this.#isolatedKeepingVips) ? 'hold' : undefined;
  }

  /** Undefined unless this host is isolated. The policy decides until the network check has. */
  #servedWhileIsolated(id: NetworkId): IsolatedService['vips'] | undefined {
    const policy = this.isolationOn(id);
    return policy && (linkOf(this.#meta, id)?.isolated?.vips ?? (policy === 'hold' ? 'own' : 'none'));
  }

  /** Whether this host is isolated, and so may serve the VIP only if it owns it already. */
  onlyKeeps({ network }: VipPlacement): boolean {
    return network !== undefined && this.isolationOn(network.id) === 'release';
  }

  /** Whether this host has a working, connected NIC in the VIP's subnet. */
  isConnectedTo(vip: VipPlacement): boolean {
    return this.segmentsOf(vip).length > 0;
  }
}
