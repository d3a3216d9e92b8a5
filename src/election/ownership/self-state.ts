import { segmentKey } from '../segment-key.ts';
import type { MemberMeta, MemberName, SegmentKey } from '../types.ts';
import type { VipPlacement } from './eligibility.ts';

/** This host's metadata, its isolation on each segment, and whether its view of the cluster is fresh. */
export class SelfState {
  readonly name: MemberName;
  /** Whether the data from the API server is current. */
  isClusterFresh = false;
  /** Whether the API server has responded since lbd started. */
  isClusterKnown = false;
  readonly #isolated = new Set<SegmentKey>();
  readonly #isolatedHolding = new Set<SegmentKey>();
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

  /** Returns whether the state changed. */
  setIsolated(segment: SegmentKey, isIsolated: boolean): boolean {
    if (this.#isolated.has(segment) === isIsolated) return false;
    if (isIsolated) this.#isolated.add(segment);
    else this.#isolated.delete(segment);
    return true;
  }

  /** Marks a segment on which this host is isolated but keeps its VIPs. Returns whether the state changed. */
  setIsolatedHolding(segment: SegmentKey, isIsolated: boolean): boolean {
    if (this.#isolatedHolding.has(segment) === isIsolated) return false;
    if (isIsolated) this.#isolatedHolding.add(segment);
    else this.#isolatedHolding.delete(segment);
    return true;
  }

  /** Whether this host's data on the VIP's eligible hosts is current. An [[address]] needs only gossip. */
  isViewFresh({ rule }: VipPlacement): boolean {
    return this.isClusterFresh || rule !== undefined;
  }

  /** Whether this host has known the VIP's eligible hosts at any time since lbd started. */
  hasView({ rule }: VipPlacement): boolean {
    return this.isClusterKnown || rule !== undefined;
  }

  /** Whether this host is isolated, but keeps its VIPs, in all its subnets that contain the VIP. */
  isIsolatedFrom(vip: VipPlacement): boolean {
    return this.segmentsOf(vip).every((key) => this.#isolatedHolding.has(key));
  }

  connectedSegments(): readonly SegmentKey[] {
    return [...this.#segments].filter((key) => !this.#isolated.has(key));
  }

  /** This host's segments that contain the VIP and are not isolated. */
  segmentsOf(vip: VipPlacement): readonly SegmentKey[] {
    const keys: SegmentKey[] = [];
    for (const { key } of vip.groups) if (this.#segments.has(key) && !this.#isolated.has(key)) keys.push(key);
    return keys;
  }

  /** Whether this host has a working, connected NIC in the VIP's subnet. */
  isConnectedTo(vip: VipPlacement): boolean {
    return this.segmentsOf(vip).length > 0;
  }
}
