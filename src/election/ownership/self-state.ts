import { segmentKey } from '../segment-key.ts';
import type { MemberMeta, MemberName, SegmentKey } from '../types.ts';
import type { AddressPlacement } from './eligibility.ts';

/** This host's metadata, the segments on which it hears others, and whether its view of the cluster is fresh. */
export class SelfState {
  readonly name: MemberName;
  /** Whether what the API server said is still current. */
  isClusterFresh = false;
  /** Whether the API server has said anything since lbd started. */
  isClusterKnown = false;
  readonly #isolated = new Set<SegmentKey>();
  readonly #deaf = new Set<SegmentKey>();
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

  /** Returns whether that is news. */
  setIsolated(segment: SegmentKey, isIsolated: boolean): boolean {
    if (this.#isolated.has(segment) === isIsolated) return false;
    if (isIsolated) this.#isolated.add(segment);
    else this.#isolated.delete(segment);
    return true;
  }

  /** This host hears nobody there and keeps its addresses. Returns whether that is news. */
  setDeaf(segment: SegmentKey, isDeaf: boolean): boolean {
    if (this.#deaf.has(segment) === isDeaf) return false;
    if (isDeaf) this.#deaf.add(segment);
    else this.#deaf.delete(segment);
    return true;
  }

  /** Whether this host knows which hosts may have the address now. For an address of [[address]], gossip tells all of it. */
  isViewFresh({ rule }: AddressPlacement): boolean {
    return this.isClusterFresh || rule !== undefined;
  }

  /** Whether it ever knew that, since lbd started. */
  hasView({ rule }: AddressPlacement): boolean {
    return this.isClusterKnown || rule !== undefined;
  }

  /** Whether this host is deaf in all its subnets that contain the address. */
  isDeafTo(place: AddressPlacement): boolean {
    return this.segmentsOf(place).every((key) => this.#deaf.has(key));
  }

  /** Its subnets on which it hears somebody. */
  heard(): readonly SegmentKey[] {
    return [...this.#segments].filter((key) => !this.#isolated.has(key));
  }

  /** Those that contain the address. */
  segmentsOf(place: AddressPlacement): readonly SegmentKey[] {
    const keys: SegmentKey[] = [];
    for (const { key } of place.groups)
      if (this.#segments.has(key) && !this.#isolated.has(key)) keys.push(key);
    return keys;
  }

  /** A NIC of this host that is up and hears somebody is in the address's subnet. */
  reaches(place: AddressPlacement): boolean {
    return this.segmentsOf(place).length > 0;
  }
}
