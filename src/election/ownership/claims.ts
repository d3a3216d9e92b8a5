/**
 * The claim table: which member owns which VIP. All hosts converge, in whatever order claims arrive. The higher epoch wins. At equal
 * epochs an owner wins over a release, and `winsTie()` decides between two owners.
 *
 * Heartbeats carry digests, the XOR of the claims' hashes, of the whole table and of the sender's claims. Released claims are in no
 * digest, because each host forgets them at a different time. A host that missed a release still counts the old owner, so its digest
 * differs.
 */

import type { Ip } from '../../lib/ip.ts';
import type { Instant } from '../../lib/time.ts';
import { hashText, mix, winsTie } from '../../placement/rendezvous.ts';
import type { Claim, MemberName } from '../types.ts';

/** The size of the VIP claim table. When it is full, the oldest sixteenth is evicted, unused VIPs first. Our own claims stay. */
export const MAX_CLAIMS = 65_536;
/** The most VIPs in use; `daemon/plan` enforces it. It is below MAX_CLAIMS, because evicting a used VIP's claim allows two owners. */
export const MAX_WANTED_VIPS = 50_000;
/** The highest valid epoch of a VIP claim. Epochs grow by one per move, so only a bug exceeds it. No host could outbid that claim. */
export const MAX_EPOCH = 2 ** 40;
/** The highest epoch accepted in the first claim seen for a VIP. It is half of MAX_EPOCH, which leaves room for later moves. */
const MAX_FIRST_EPOCH = 2 ** 39;
/** The largest accepted increase over a VIP's epoch and `baseEpoch`: more moves than any host could have missed. */
const MAX_EPOCH_JUMP = 2 ** 20;

export type MergeResult = 'newer' | 'same' | 'older';

type ClaimEntry = {
  readonly claim: Claim;
  readonly since: Instant;
  readonly digest: number;
  readonly lastOwner: MemberName | undefined;
};

export class Claims {
  readonly #self: MemberName;
  readonly #isWanted: (ip: Ip) => boolean;
  readonly #claimByVip = new Map<Ip, ClaimEntry>();
  readonly #vipsByOwner = new Map<MemberName, Set<Ip>>();
  readonly #ownerHashes = new Map<MemberName, number>();
  readonly #ownerDigests = new Map<MemberName, number>();
  #tableDigest = 0;
  #releaseCount = 0;
  #baseEpoch = 0;
  /** The VIP whose claim has set `baseEpoch`. */
  #baseVip: Ip | undefined;
  #cachedList: readonly Claim[] | undefined;

  /** `isWanted`: whether a VIP is in use. When the table is full, the claims of such VIPs are evicted last. */
  constructor(self: MemberName, isWanted: (ip: Ip) => boolean) {
    this.#self = self;
    this.#isWanted = isWanted;
  }

  get size(): number {
    return this.#claimByVip.size;
  }

  /** The number of claims without an owner. */
  get releaseCount(): number {
    return this.#releaseCount;
  }

  get ownerCount(): number {
    return this.#vipsByOwner.size;
  }

  get(ip: Ip): Claim | undefined {
    return this.#claimByVip.get(ip)?.claim;
  }

  /** When this host learned of the VIP's current claim. */
  since(ip: Ip): Instant | undefined {
    return this.#claimByVip.get(ip)?.since;
  }

  /** The VIP's owner, or the member that released it. */
  lastOwner(ip: Ip): MemberName | undefined {
    const entry = this.#claimByVip.get(ip);
    return entry?.claim.owner ?? entry?.lastOwner;
  }

  /** The VIPs that a member claims, including unused ones. Do not keep the set across a `merge()`. */
  ownedBy(name: MemberName): ReadonlySet<Ip> {
    return this.#vipsByOwner.get(name) ?? NO_VIPS;
  }

  /** All claims, oldest first. Cached until one changes, because every full state exchange sends them. */
  list(): readonly Claim[] {
    this.#cachedList ??= Array.from(this.#claimByVip.values(), ({ claim }) => claim);
    return this.#cachedList;
  }

  /** No release that any host may have forgotten has a higher epoch. A claim may have replaced a release, so the epoch before it counts. */
  get baseEpoch(): number {
    return this.#baseEpoch;
  }

  /** The epoch of this host's next claim or release. A VIP without an owner may have had a later release that this host has forgotten. */
  nextEpoch(ip: Ip): number {
    const { owner, epoch = 0 } = this.get(ip) ?? {};
    return (owner === undefined ? Math.max(epoch, this.#baseEpoch) : epoch) + 1;
  }

  /** A copy of the claims that have not changed since `at`. */
  unchangedSince(at: Instant): readonly Claim[] {
    const claims: Claim[] = [];
    for (const { claim, since } of this.#claimByVip.values()) {
      if (since > at) break;
      claims.push(claim);
    }
    return claims;
  }

  /** Forgets the claim of a released VIP. The one that has set `baseEpoch` is kept, so that joining hosts learn that epoch. */
  forget(ip: Ip): void {
    const entry = this.#claimByVip.get(ip);
    if (entry === undefined || entry.claim.owner !== undefined || ip === this.#baseVip) return;
    this.#remove(entry);
    this.#claimByVip.delete(ip);
    this.#cachedList = undefined;
  }

  /** A hash of all claims that have an owner. Neighbours compare it to detect that their tables differ. */
  digest(): number {
    return this.#tableDigest;
  }

  /** A hash of one owner's claims; 0 if it has none. */
  digestOf(owner: MemberName): number {
    return this.#ownerDigests.get(owner) ?? 0;
  }

  /** Compares `claim` with the VIP's current claim, and stores it if it is newer. */
  merge(claim: Claim, now: Instant): MergeResult {
    const previous = this.#claimByVip.get(claim.ip);
    // Ignore an old release of an unused VIP: this host may have forgotten it on purpose. A new claim gets a higher epoch anyway.
    const isReleased = previous === undefined && claim.owner === undefined;
    if (isReleased && claim.epoch <= this.#baseEpoch && !this.#isWanted(claim.ip)) return 'same';
    const maxEpoch =
      previous === undefined
        ? MAX_FIRST_EPOCH
        : Math.max(previous.claim.epoch, this.#baseEpoch) + MAX_EPOCH_JUMP;
    if (!(claim.epoch >= 1 && claim.epoch <= Math.min(maxEpoch, MAX_EPOCH))) return 'older';
    const result = previous === undefined ? 'newer' : compare(claim, previous.claim);
    if (result !== 'newer') return result;
    this.#cachedList = undefined;
    if (previous !== undefined) this.#remove(previous);
    this.#insert(claim, now, previous?.claim.owner ?? previous?.lastOwner);
    if (this.#claimByVip.size > MAX_CLAIMS) this.#evict();
    return 'newer';
  }

  #insert({ ip, owner, epoch }: Claim, now: Instant, previous: MemberName | undefined): void {
    const digest = mix(mix(hashText(ip) + this.#hashOf(owner)) ^ mix(epoch) ^ Math.floor(epoch / 2 ** 32));
    // Delete and insert, to keep the map ordered by age.
    this.#claimByVip.delete(ip);
    const lastOwner = owner === undefined ? previous : undefined;
    this.#claimByVip.set(ip, { claim: { ip, owner, epoch }, since: now, digest, lastOwner });
    this.#raiseBaseEpoch(ip, owner === undefined ? epoch : epoch - 1);
    if (owner === undefined) {
      this.#releaseCount += 1;
      return;
    }
    this.#tableDigest = (this.#tableDigest ^ digest) >>> 0;
    this.#ownerDigests.set(owner, (this.digestOf(owner) ^ digest) >>> 0);
    const owned = this.#vipsByOwner.get(owner);
    if (owned === undefined) this.#vipsByOwner.set(owner, new Set([ip]));
    else owned.add(ip);
  }

  #remove({ claim: { ip, owner }, digest }: ClaimEntry): void {
    if (owner === undefined) {
      this.#releaseCount -= 1;
      return;
    }
    this.#tableDigest = (this.#tableDigest ^ digest) >>> 0;
    const owned = this.#vipsByOwner.get(owner);
    owned?.delete(ip);
    if (owned !== undefined && owned.size > 0) {
      this.#ownerDigests.set(owner, (this.digestOf(owner) ^ digest) >>> 0);
      return;
    }
    this.#vipsByOwner.delete(owner);
    this.#ownerDigests.delete(owner);
    this.#ownerHashes.delete(owner);
  }

  #raiseBaseEpoch(ip: Ip, epoch: number): void {
    const baseEpoch = Math.min(epoch, MAX_FIRST_EPOCH - 1);
    if (baseEpoch > this.#baseEpoch) [this.#baseEpoch, this.#baseVip] = [baseEpoch, ip];
  }

  #hashOf(owner: MemberName | undefined): number {
    if (owner === undefined) return 0;
    const cachedHash = this.#ownerHashes.get(owner);
    if (cachedHash !== undefined) return cachedHash;
    const hash = hashText(owner);
    this.#ownerHashes.set(owner, hash);
    return hash;
  }

  #evict(): void {
    let evictCount = this.#claimByVip.size - MAX_CLAIMS + MAX_CLAIMS / 16;
    for (const isKept of [(ip: Ip) => this.#isWanted(ip), () => false]) {
      for (const entry of this.#claimByVip.values()) {
        if (evictCount <= 0) return;
        const { ip, owner } = entry.claim;
        if (owner === this.#self || isKept(ip)) continue;
        this.#remove(entry);
        this.#claimByVip.delete(ip);
        // A new claim for this VIP must start above the epoch that other hosts may still know.
        this.#raiseBaseEpoch(ip, entry.claim.epoch);
        evictCount -= 1;
      }
    }
  }
}

function compare(claim: Claim, current: Claim): MergeResult {
  if (claim.epoch !== current.epoch) return claim.epoch > current.epoch ? 'newer' : 'older';
  if (claim.owner === current.owner) return 'same';
  if (claim.owner === undefined) return 'older';
  if (current.owner === undefined) return 'newer';
  return winsTie(claim.ip, claim.owner, current.owner) ? 'newer' : 'older';
}

const NO_VIPS: ReadonlySet<Ip> = new Set();
