import type { Ip } from '../../lib/ip.ts';
import { ListedMap } from '../../lib/reuse/listed-map.ts';
import type { Instant } from '../../lib/time.ts';
import type { Effect, Report } from '../effects.ts';
import type { Acquisition, Claim, Grant, MemberName, VipStateOnHost } from '../types.ts';
import type { ClaimUpdate } from '../wire/message.ts';
import { Claims } from './claims.ts';
import type { ObservedMove } from './move-reasons.ts';

/** Called when a VIP changes its owner. `isOwn`: this host made the new claim. `releasedAt`: when the previous owner lost it. */
type OnMove = (move: Omit<ObservedMove, 'ownReason'>, isOwn: boolean, releasedAt: Instant) => void;

/** Stores who owns each VIP (claims), which VIPs this host should hold (grants), and their state here. `ownership.ts` changes them. */
export class OwnClaims {
  readonly claims: Claims;
  readonly #self: MemberName;
  readonly #out: Effect[];
  readonly #broadcast: (update: ClaimUpdate) => void;
  readonly #onMove: OnMove;
  readonly #grants = new ListedMap<Ip, Grant>();
  /** VIPs that are failing over to this host and have not been added yet. */
  readonly #pendingFailovers = new Set<Ip>();
  /** VIPs that this host should hold, but has not added to its NIC yet. */
  readonly #vipsNotYetAdded = new Set<Ip>();
  /** The state of each VIP on this host, unless it is `absent`. */
  readonly #statesOnHost = new Map<Ip, VipStateOnHost>();
  /** VIPs that other owners have released since the last `flush()`. */
  #releasedVips: Ip[] = [];
  #grantsChanged = false;
  #claimsChanged = false;

  constructor(
    self: MemberName,
    out: Effect[],
    broadcast: (update: ClaimUpdate) => void,
    isWanted: (ip: Ip) => boolean,
    onMove: OnMove,
  ) {
    this.#self = self;
    this.#out = out;
    this.#broadcast = broadcast;
    this.#onMove = onMove;
    this.claims = new Claims(self, isWanted);
  }

  ownClaim(ip: Ip): Claim | undefined {
    const claim = this.claims.get(ip);
    return claim?.owner === this.#self ? claim : undefined;
  }

  /** The VIPs that this host claims. Returns a copy, because callers change claims while they iterate. */
  ownVips(): readonly Ip[] {
    return [...this.claims.ownedBy(this.#self)];
  }

  /** Stores a claim if it is newer than the VIP's current one, and returns whether it was. `isOwn`: this host made the claim. */
  mergeClaim(claim: Claim, now: Instant, isOwn = false): boolean {
    const { owner: previousOwner, epoch: previousEpoch = 0 } = this.claims.get(claim.ip) ?? {};
    const lastOwner = this.claims.lastOwner(claim.ip);
    const releasedAt = previousOwner === undefined ? (this.claims.since(claim.ip) ?? now) : now;
    if (this.claims.merge(claim, now) !== 'newer') return false;
    if (lastOwner !== undefined && claim.owner !== undefined && lastOwner !== claim.owner) {
      const { ip, owner: to, epoch } = claim;
      const path = previousOwner === undefined ? 'released' : epoch === previousEpoch + 1 ? 'direct' : 'gap';
      this.#onMove({ ip, from: lastOwner, to, epoch, at: now, path }, isOwn, releasedAt);
    }
    if (claim.owner === undefined && previousOwner !== undefined && previousOwner !== this.#self)
      this.#releasedVips.push(claim.ip);
    this.#claimsChanged = true;
    return true;
  }

  broadcast(claim: Claim): void {
    this.#broadcast({ kind: 'claim', ...claim });
  }

  /** Claims the VIP for this host, with the next epoch. */
  claim(ip: Ip, now: Instant): Claim {
    const claim = this.#raiseEpoch(ip, this.#self, now);
    this.report({ kind: 'claimed', claim });
    return claim;
  }

  /** Releases the VIP. Returns false at MAX_EPOCH, where no claim can replace the current one. */
  release(ip: Ip, now: Instant): boolean {
    const claim = this.#raiseEpoch(ip, undefined, now);
    this.report({ kind: 'released', claim });
    return this.claims.get(ip)?.epoch === claim.epoch;
  }

  /** Claims or releases a block of egress source ports, which `ip` stands for. Unlike a VIP's claim, this is not logged. */
  setPortBlock(ip: Ip, isOwn: boolean, now: Instant): void {
    this.#raiseEpoch(ip, isOwn ? this.#self : undefined, now);
  }

  #raiseEpoch(ip: Ip, owner: MemberName | undefined, now: Instant): Claim {
    const claim: Claim = { ip, owner, epoch: this.claims.nextEpoch(ip) };
    this.mergeClaim(claim, now, true);
    this.broadcast(claim);
    return claim;
  }

  get grants(): ReadonlyMap<Ip, Grant> {
    return this.#grants;
  }

  /** Whether any VIP is failing over to this host and has not been added yet. */
  get hasPendingFailover(): boolean {
    return this.#pendingFailovers.size > 0;
  }

  /** Whether this host holds the VIP, or has held it since the election last assigned the VIP to it. */
  isServed(ip: Ip): boolean {
    return this.stateOnHost(ip) === 'held' || (this.#grants.has(ip) && !this.#vipsNotYetAdded.has(ip));
  }

  grant(ip: Ip, epoch: number, acquisition: Acquisition): void {
    this.#grants.set(ip, { ip, epoch, acquisition });
    if (this.stateOnHost(ip) !== 'held') this.#vipsNotYetAdded.add(ip);
    if (acquisition.kind === 'take-over') this.#pendingFailovers.add(ip);
    else this.#pendingFailovers.delete(ip);
    this.#grantsChanged = true;
  }

  /** Marks a held VIP as owned, so that re-adding it needs only a brief probe. Emits no `grants-changed`, as the VIP stays as it is. */
  markOwned({ ip, epoch }: Claim): void {
    this.#grants.set(ip, { ip, epoch, acquisition: REACQUIRE });
    this.#pendingFailovers.delete(ip);
  }

  withdraw(ip: Ip): void {
    this.#pendingFailovers.delete(ip);
    this.#vipsNotYetAdded.delete(ip);
    if (this.#grants.delete(ip)) this.#grantsChanged = true;
  }

  setStateOnHost(ip: Ip, state: VipStateOnHost): void {
    if (state === 'absent') this.#statesOnHost.delete(ip);
    else this.#statesOnHost.set(ip, state);
    if (state === 'held') this.#vipsNotYetAdded.delete(ip);
  }

  stateOnHost(ip: Ip): VipStateOnHost {
    return this.#statesOnHost.get(ip) ?? 'absent';
  }

  /** Requests gratuitous ARP or NDP for these VIPs again, because a client may have missed the first announcement. */
  announce(ips: readonly Ip[]): void {
    if (ips.length > 0) this.#out.push({ kind: 'announce', ips });
  }

  report(report: Report): void {
    this.#out.push({ kind: 'report', report });
  }

  /** Emits the effects for all changes to claims and grants. Call at the end of each election step. */
  flush(): void {
    if (this.#claimsChanged) this.#out.push({ kind: 'persist' });
    if (this.#grantsChanged) this.#out.push({ kind: 'grants-changed' });
    if (this.#releasedVips.length > 0) this.#out.push({ kind: 'released', ips: this.#releasedVips });
    this.#releasedVips = [];
    this.#claimsChanged = false;
    this.#grantsChanged = false;
  }
}

export const REACQUIRE: Acquisition = { kind: 'return' };
