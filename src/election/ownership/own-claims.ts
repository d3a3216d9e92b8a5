import type { Ip } from '../../lib/ip.ts';
import type { Instant } from '../../lib/time.ts';
import type { Effect, Report } from '../effects.ts';
import type { Acquisition, Claim, Grant, LocalState, MemberName } from '../types.ts';
import type { ClaimUpdate } from '../wire/message.ts';
import { Claims } from './claims.ts';
import type { SeenMove } from './move-reasons.ts';

/** `isOwn`: this host has just made the claim. `releasedAt`: when the previous owner lost the VIP. */
type OnMove = (move: Omit<SeenMove, 'decided'>, isOwn: boolean, releasedAt: Instant) => void;

/**
 * Holds the claim table, this host's grants and the kernel state of its VIPs, and publishes each change. `ownership.ts` makes the decisions.
 */
export class OwnClaims {
  readonly claims: Claims;
  readonly #self: MemberName;
  readonly #out: Effect[];
  readonly #broadcast: (update: ClaimUpdate) => void;
  readonly #onMove: OnMove;
  readonly #grants = new Map<Ip, Grant>();
  /** VIPs that are failing over to this host and have not been added yet. */
  readonly #takeOvers = new Set<Ip>();
  /** Granted VIPs that have not been added yet. */
  readonly #untaken = new Set<Ip>();
  /** The state of each VIP on this host, unless it is `absent`. */
  readonly #local = new Map<Ip, LocalState>();
  /** VIPs that other owners have released since the last `flush()`. */
  #released: Ip[] = [];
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

  /** The current claim, if this host is the owner. */
  ownClaim(ip: Ip): Claim | undefined {
    const claim = this.claims.get(ip);
    return claim?.owner === this.#self ? claim : undefined;
  }

  /** Returns a copy, because callers change claims while they iterate. */
  ownAddresses(): readonly Ip[] {
    return [...this.claims.ownedBy(this.#self)];
  }

  /** Merges a claim; returns whether it was newer. */
  learn(claim: Claim, now: Instant, isOwn = false): boolean {
    const { owner: before, epoch: epochBefore = 0 } = this.claims.get(claim.ip) ?? {};
    const last = this.claims.lastOwner(claim.ip);
    const releasedAt = before === undefined ? (this.claims.since(claim.ip) ?? now) : now;
    if (this.claims.merge(claim, now) !== 'newer') return false;
    if (last !== undefined && claim.owner !== undefined && last !== claim.owner) {
      const { ip, owner: to, epoch } = claim;
      const path = before === undefined ? 'released' : epoch === epochBefore + 1 ? 'direct' : 'gap';
      this.#onMove({ ip, from: last, to, epoch, at: now, path }, isOwn, releasedAt);
    }
    if (claim.owner === undefined && before !== undefined && before !== this.#self)
      this.#released.push(claim.ip);
    this.#claimsChanged = true;
    return true;
  }

  passOn(claim: Claim): void {
    this.#broadcast({ kind: 'claim', ...claim });
  }

  /** Claims the VIP for this host, with the next epoch. */
  claim(ip: Ip, now: Instant): Claim {
    const claim = this.#raise(ip, this.#self, now);
    this.report({ kind: 'claimed', claim });
    return claim;
  }

  /** Releases the VIP. Returns false at MAX_EPOCH, where no claim can replace the current one. */
  release(ip: Ip, now: Instant): boolean {
    const claim = this.#raise(ip, undefined, now);
    this.report({ kind: 'released', claim });
    return this.claims.get(ip)?.epoch === claim.epoch;
  }

  /** Claims or releases a port block for this host, without the report that a VIP would cause. */
  setBlock(ip: Ip, isOwn: boolean, now: Instant): void {
    this.#raise(ip, isOwn ? this.#self : undefined, now);
  }

  #raise(ip: Ip, owner: MemberName | undefined, now: Instant): Claim {
    const claim: Claim = { ip, owner, epoch: (this.claims.get(ip)?.epoch ?? this.claims.floor) + 1 };
    this.learn(claim, now, true);
    this.passOn(claim);
    return claim;
  }

  get grants(): ReadonlyMap<Ip, Grant> {
    return this.#grants;
  }

  /** Whether a failover to this host is pending. */
  get isTakingOver(): boolean {
    return this.#takeOvers.size > 0;
  }

  /** Whether this host has held the VIP since it was granted. */
  isServed(ip: Ip): boolean {
    return this.local(ip) === 'held' || (this.#grants.has(ip) && !this.#untaken.has(ip));
  }

  grant(ip: Ip, epoch: number, entry: Acquisition): void {
    this.#grants.set(ip, { ip, epoch, entry });
    if (this.local(ip) !== 'held') this.#untaken.add(ip);
    if (entry.kind === 'take-over') this.#takeOvers.add(ip);
    else this.#takeOvers.delete(ip);
    this.#grantsChanged = true;
  }

  /** This host holds and owns the VIP, so it would reacquire it as `return`. Emits no `grants-changed`: the driver has nothing to do. */
  settled({ ip, epoch }: Claim): void {
    this.#grants.set(ip, { ip, epoch, entry: RETURN });
    this.#takeOvers.delete(ip);
  }

  withdraw(ip: Ip): void {
    this.#takeOvers.delete(ip);
    this.#untaken.delete(ip);
    if (this.#grants.delete(ip)) this.#grantsChanged = true;
  }

  setLocal(ip: Ip, state: LocalState): void {
    if (state === 'absent') this.#local.delete(ip);
    else this.#local.set(ip, state);
    if (state === 'held') this.#untaken.delete(ip);
  }

  local(ip: Ip): LocalState {
    return this.#local.get(ip) ?? 'absent';
  }

  /** Announces these VIPs again, because a machine may have missed the first announcement. */
  announce(ips: readonly Ip[]): void {
    if (ips.length > 0) this.#out.push({ kind: 'announce', ips });
  }

  report(report: Report): void {
    this.#out.push({ kind: 'report', report });
  }

  /** Emits the effects for all changes. Call at the end of a step. */
  flush(): void {
    if (this.#claimsChanged) this.#out.push({ kind: 'persist' });
    if (this.#grantsChanged) this.#out.push({ kind: 'grants-changed' });
    if (this.#released.length > 0) this.#out.push({ kind: 'released', ips: this.#released });
    this.#released = [];
    this.#claimsChanged = false;
    this.#grantsChanged = false;
  }
}

export const RETURN: Acquisition = { kind: 'return' };
