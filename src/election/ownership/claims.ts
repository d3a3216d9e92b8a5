import type { Ip } from '../../lib/ip.ts';
import type { Instant } from '../../lib/time.ts';
import type { Claim, MemberName } from '../types.ts';
import { hashText, mix, winsTie } from '../wire/rank.ts';

/**
 * The table of claims: who owns which address. All hosts end up with the same table, in whatever order they hear the
 * claims. Of two claims for one address the higher epoch wins. At equal epochs a claim with an owner wins over a release,
 * and `winsTie()` in `rank.ts` decides between two owners.
 *
 * Two hosts compare digests to see whether they know the same owners. A digest is the XOR of a hash of each claim. There
 * is one for the whole table and one for each owner, and a heartbeat carries both. Released claims are in no digest,
 * because each host forgets them at a time of its own (`claim-expiry.ts`). A host that missed a release still counts the
 * old owner, so its digest differs.
 */

/**
 * When full, a sixteenth of the table is dropped, the oldest claims first: those that no Service wants, then others. This
 * host's own claims are never dropped.
 */
export const CLAIM_LIMIT = 65_536;
/**
 * Limit of wanted addresses, which the plan enforces. So no wanted claim is ever dropped, which would let two hosts claim
 * the address. The rest of the table is for claims that nobody needs any more (`claim-expiry.ts`).
 */
export const WANTED_LIMIT = 50_000;
/** Epochs grow by one per move. A larger one than this is a mistake of its sender, and would leave no room above it. */
export const MAX_EPOCH = 2 ** 40;
/** Limit of the first epoch that is heard for an address: it leaves room for as many moves again. */
const MAX_FIRST_EPOCH = 2 ** 39;
/** Limit of a jump between epochs: more moves than any host could have missed. */
const MAX_EPOCH_JUMP = 2 ** 20;

export type Merge = 'newer' | 'same' | 'older';

type Entry = {
  readonly claim: Claim;
  readonly since: Instant;
  readonly digest: number;
  /** Who owned a released address. */
  readonly former: MemberName | undefined;
};

export class Claims {
  readonly #self: MemberName;
  readonly #isWanted: (ip: Ip) => boolean;
  readonly #entries = new Map<Ip, Entry>();
  readonly #ownedBy = new Map<MemberName, Set<Ip>>();
  readonly #ownerHashes = new Map<MemberName, number>();
  readonly #ownerDigests = new Map<MemberName, number>();
  #digest = 0;
  #floor = 0;
  #list: readonly Claim[] | undefined;

  /** `isWanted` says which claims to keep when the table is full. */
  constructor(self: MemberName, isWanted: (ip: Ip) => boolean) {
    this.#self = self;
    this.#isWanted = isWanted;
  }

  get size(): number {
    return this.#entries.size;
  }

  get(ip: Ip): Claim | undefined {
    return this.#entries.get(ip)?.claim;
  }

  /** When this host learnt of the current claim. */
  since(ip: Ip): Instant | undefined {
    return this.#entries.get(ip)?.since;
  }

  /** The owner, or who released the address. */
  lastOwner(ip: Ip): MemberName | undefined {
    const entry = this.#entries.get(ip);
    return entry?.claim.owner ?? entry?.former;
  }

  /** The addresses of an owner, wanted or not. Not to be held across a `merge()`. */
  ownedBy(name: MemberName): ReadonlySet<Ip> {
    return this.#ownedBy.get(name) ?? NOTHING;
  }

  /** All claims, the oldest first; the same array until one changes, because pushes and pulls ask often. */
  list(): readonly Claim[] {
    this.#list ??= Array.from(this.#entries.values(), ({ claim }) => claim);
    return this.#list;
  }

  /** The highest epoch of any release or dropped claim that this host has known. A first claim for an address goes above it. */
  get floor(): number {
    return this.#floor;
  }

  /** The claims that have stood since `at` or longer, as a copy. */
  until(at: Instant): readonly Claim[] {
    const claims: Claim[] = [];
    for (const { claim, since } of this.#entries.values()) {
      if (since > at) break;
      claims.push(claim);
    }
    return claims;
  }

  /** Forgets a released claim, unless other hosts learn the floor from it. */
  forget(ip: Ip): void {
    const entry = this.#entries.get(ip);
    if (entry === undefined || entry.claim.owner !== undefined || entry.claim.epoch >= this.#floor) return;
    this.#entries.delete(ip);
    this.#list = undefined;
  }

  /** The digest of all claims with an owner; tables of equal owners have equal digests. */
  digest(): number {
    return this.#digest;
  }

  /** The digest of the claims of one owner; 0 when it has none. */
  digestOf(owner: MemberName): number {
    return this.#ownerDigests.get(owner) ?? 0;
  }

  /** How `claim` compares with the current claim for its address; a newer one replaces that. */
  merge(claim: Claim, now: Instant): Merge {
    const before = this.#entries.get(claim.ip);
    // A release that is not above the floor may have been forgotten here. Ignore it: any later claim is above the floor.
    const isReleased = before === undefined && claim.owner === undefined;
    if (isReleased && claim.epoch <= this.#floor && !this.#isWanted(claim.ip)) return 'same';
    const limit = before === undefined ? MAX_FIRST_EPOCH : before.claim.epoch + MAX_EPOCH_JUMP;
    if (!(claim.epoch >= 1 && claim.epoch <= Math.min(limit, MAX_EPOCH))) return 'older';
    const verdict = before === undefined ? 'newer' : compare(claim, before.claim);
    if (verdict !== 'newer') return verdict;
    this.#list = undefined;
    if (before !== undefined) this.#remove(before);
    this.#insert(claim, now, before?.claim.owner ?? before?.former);
    if (this.#entries.size > CLAIM_LIMIT) this.#evict();
    return 'newer';
  }

  #insert({ ip, owner, epoch }: Claim, now: Instant, before: MemberName | undefined): void {
    const digest = mix(mix(hashText(ip) + this.#hashOf(owner)) ^ mix(epoch) ^ Math.floor(epoch / 2 ** 32));
    // Insert again at the end: the map is in the order of age.
    this.#entries.delete(ip);
    const former = owner === undefined ? before : undefined;
    this.#entries.set(ip, { claim: { ip, owner, epoch }, since: now, digest, former });
    if (owner === undefined) {
      this.#raiseFloor(epoch);
      return;
    }
    this.#digest = (this.#digest ^ digest) >>> 0;
    this.#ownerDigests.set(owner, (this.digestOf(owner) ^ digest) >>> 0);
    const owned = this.#ownedBy.get(owner);
    if (owned === undefined) this.#ownedBy.set(owner, new Set([ip]));
    else owned.add(ip);
  }

  #remove({ claim: { ip, owner }, digest }: Entry): void {
    if (owner === undefined) return;
    this.#digest = (this.#digest ^ digest) >>> 0;
    const owned = this.#ownedBy.get(owner);
    owned?.delete(ip);
    if (owned !== undefined && owned.size > 0) {
      this.#ownerDigests.set(owner, (this.digestOf(owner) ^ digest) >>> 0);
      return;
    }
    this.#ownedBy.delete(owner);
    this.#ownerDigests.delete(owner);
    this.#ownerHashes.delete(owner);
  }

  #raiseFloor(epoch: number): void {
    this.#floor = Math.max(this.#floor, Math.min(epoch, MAX_FIRST_EPOCH - 1));
  }

  #hashOf(owner: MemberName | undefined): number {
    if (owner === undefined) return 0;
    const known = this.#ownerHashes.get(owner);
    if (known !== undefined) return known;
    const hash = hashText(owner);
    this.#ownerHashes.set(owner, hash);
    return hash;
  }

  #evict(): void {
    let surplus = this.#entries.size - CLAIM_LIMIT + CLAIM_LIMIT / 16;
    for (const isKept of [(ip: Ip) => this.#isWanted(ip), () => false]) {
      for (const entry of this.#entries.values()) {
        if (surplus <= 0) return;
        const { ip, owner } = entry.claim;
        if (owner === this.#self || isKept(ip)) continue;
        this.#remove(entry);
        this.#entries.delete(ip);
        // Raise the floor, so that a new claim for this address is above what others may still know.
        this.#raiseFloor(entry.claim.epoch);
        surplus -= 1;
      }
    }
  }
}

function compare(claim: Claim, standing: Claim): Merge {
  if (claim.epoch !== standing.epoch) return claim.epoch > standing.epoch ? 'newer' : 'older';
  if (claim.owner === standing.owner) return 'same';
  if (claim.owner === undefined) return 'older';
  if (standing.owner === undefined) return 'newer';
  return winsTie(claim.ip, claim.owner, standing.owner) ? 'newer' : 'older';
}

const NOTHING: ReadonlySet<Ip> = new Set();
