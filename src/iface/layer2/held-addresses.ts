import { Alarms } from '../../lib/alarms.ts';
import type { Ip } from '../../lib/ip.ts';
import type { Mac } from '../../lib/mac.ts';
import { after, earliest, type Instant } from '../../lib/time.ts';
import type { TokenBucket } from '../../lib/token-bucket.ts';
import { HeldRounds } from '../probing/conflict-scan.ts';
import type { ProbeFrame } from '../probing/probing.ts';
import { isIn, ResumeChecks, type Scope } from '../probing/resume-checks.ts';
import { retryAfterRefusal } from '../programming/kernel-backoff.ts';
import type { KernelRequests } from '../programming/kernel-requests.ts';
import type { IfIndex } from '../types.ts';
import type { FramePace } from '../wire/frame-rate-limit.ts';
import { defendAddress, followRival, hearMember, isRivalThere, RIVAL_ASK_MS } from './address-defence.ts';
import type { AddressStates } from './address-states.ts';
import type { Announcement, Announcing } from './announcing.ts';
import type { Announced, Held, Outcome, Report, Target } from './layer2-types.ts';
import {
  adoptedRenewal,
  lifetimeFor,
  newlyHeld,
  nextRenewal,
  renewDeadline,
  renewRetryMs,
} from './lifetime.ts';
import { isSecondary } from './nic-assignment.ts';
import { countDone, countRepair, upkeepOf } from './renew-or-repair.ts';
import { Renewals } from './renewals.ts';

export type HeldAddressesParts = {
  readonly entries: AddressStates;
  readonly kernel: KernelRequests;
  readonly announcing: Announcing;
  /** When to reconcile each VIP again. */
  readonly wakeAt: Alarms<Ip>;
  /** The token bucket that all of the host's probes share. */
  readonly probeBudget: TokenBucket;
  readonly pace: FramePace;
  readonly report: (report: Report) => void;
  /** Called when a held VIP's kernel lifetime has expired, or it is too late to renew it. */
  readonly lost: (ip: Ip, entry: Held, now: Instant) => void;
};

/** Renews, repairs, announces and defends the layer 2 VIPs that this host holds. */
export class HeldAddresses {
  readonly #parts: HeldAddressesParts;
  readonly renewals = new Renewals();
  readonly #checks: ResumeChecks;
  /** The total number of IPv6 addresses on the host. Each one makes an IPv6 renewal cost more CPU time. */
  v6OfHost = 0;
  #configuredMs: number;
  #lifetimeMs: number;
  readonly #rounds: HeldRounds;
  /** When to probe each conflicting machine again, by VIP. */
  readonly #rivals = new Alarms<Ip>();
  /** VIPs whose announcement was deferred because this host might no longer be their owner. */
  readonly #owed = new Set<Ip>();

  constructor(parts: HeldAddressesParts, configuredMs: number) {
    this.#parts = parts;
    this.#checks = new ResumeChecks(parts.probeBudget);
    this.#rounds = new HeldRounds(parts.pace);
    this.#configuredMs = configuredMs;
    this.#lifetimeMs = configuredMs;
  }

  /** The kernel lifetime of each VIP; 0 is permanent. It grows with the number of VIPs at once, but shrinks only when all are renewed. */
  get lifetimeMs(): number {
    this.#lifetimeMs = Math.max(this.#lifetimeMs, this.#neededMs());
    return this.#lifetimeMs;
  }

  /** Time until the kernel removes the last VIP, if none is renewed. 0 if there are no VIPs; undefined if one is permanent. */
  lifetimeLeftMs(now: Instant): number | undefined {
    return this.#parts.entries.heldCount === 0 ? 0 : this.renewals.lifetimeLeftMs(now);
  }

  /** When lbd sent the last renewal or addition that the kernel confirmed. */
  get lastRenewedAt(): Instant | undefined {
    return this.renewals.lastRenewedAt;
  }

  configure(configuredMs: number): void {
    this.#configuredMs = configuredMs;
    this.#lifetimeMs = this.#neededMs();
  }

  #neededMs(): number {
    const { heldCount, heldV6Count: v6 } = this.#parts.entries;
    return lifetimeFor(this.#configuredMs, {
      v4: heldCount - v6,
      v6,
      v6OfHost: Math.max(v6, this.v6OfHost),
    });
  }

  /** Whether lbd may renew and announce a held VIP: renewals are allowed in its subnet, and no resume check is pending. */
  mayRenew(ip: Ip, { target: { ifIndex }, since }: Held): boolean {
    return this.renewals.isAllowed(ifIndex, ip) && !this.#checks.covers(ifIndex, ip, since);
  }

  /** Allows or forbids renewals in `scope`. Returns true if they have just become allowed; lbd then probes the VIPs before it renews. */
  allow(allowed: boolean, scope: Scope, now: Instant): boolean {
    if (!this.renewals.allow(allowed, scope)) return false;
    if (!allowed) this.#checks.interrupt(scope);
    else this.#checks.begin(scope, this.#heldIn(scope), now);
    return allowed;
  }

  /** Returns the probes of resume checks and to conflicting machines that are due. Resumes renewals where a check has ended. */
  checkWire(now: Instant): readonly ProbeFrame[] {
    const { entries, wakeAt } = this.#parts;
    const { frames, ended } = this.#checks.advance(now);
    for (const scope of ended) for (const { ip } of this.#heldIn(scope)) wakeAt.set(ip, now);
    if (ended.length > 0) {
      this.#announceOwed(now);
      if (entries.heldCount > 0) this.renewals.by(now);
    }
    const urgent = [
      ...frames.filter(({ ip }) => entries.get(ip)?.status === 'held'),
      ...this.#askRivals(now),
    ];
    for (const { ip, ifIndex } of urgent) this.#parts.pace.sent(ifIndex, ip, now);
    return urgent;
  }

  /** Returns the routine probes that detect another machine using a held VIP. */
  askOthers(now: Instant): readonly ProbeFrame[] {
    return this.#rounds.advance(now, (ip, ifIndex) => {
      const entry = this.#parts.entries.get(ip);
      if (entry?.status !== 'held' || entry.target.ifIndex !== ifIndex) return undefined;
      return entry.aside === undefined && !isRivalThere(entry) && this.mayRenew(ip, entry);
    });
  }

  /** Removes a released VIP from the conflict scan. */
  forget(ip: Ip): void {
    this.#rounds.leave(ip);
  }

  /** The earliest time at which `scanForConflicts()` returns probes. It may be before `nextProbeAt`. */
  get askOthersAt(): Instant {
    return this.#rounds.readyAt;
  }

  /** The time that the conflict scan takes to probe each held VIP once. */
  get roundMs(): number {
    return this.#rounds.longestMs;
  }

  /** False if `defended()` is certainly empty. Cheap enough to call on every event. */
  get hasRivals(): boolean {
    return this.#rivals.size > 0;
  }

  /** The held VIPs that a machine outside the cluster also claims. */
  defended(): IteratorObject<Ip> {
    return this.#rivals.keys().filter((ip) => {
      const entry = this.#parts.entries.get(ip);
      return entry?.status === 'held' && isRivalThere(entry);
    });
  }

  /** Probes each conflicting machine by unicast, and announces the VIP again once that machine has released it. */
  #askRivals(now: Instant): readonly ProbeFrame[] {
    const { entries, probeBudget, announcing } = this.#parts;
    const frames: ProbeFrame[] = [];
    for (const ip of this.#rivals.takeDue(now)) {
      const entry = entries.get(ip);
      if (entry?.status !== 'held' || entry.rival === undefined) continue;
      const { ifIndex } = entry.target;
      const step = followRival(entry, entry.rival, now, () => probeBudget.take(1, now) === 1);
      if (step.kind === 'gone') {
        announcing.again(ip, ifIndex, now);
        continue;
      }
      this.#rivals.set(ip, step.until);
      if (step.kind === 'ask') frames.push({ ip, ifIndex, to: step.to });
    }
    return frames;
  }

  get checkedAt(): Instant {
    return earliest(this.#checks.deadline(), this.#rivals.first(), this.#rounds.deadline());
  }

  /** Handles probes that the NIC failed to send. */
  unsent(ips: readonly Ip[], now: Instant): void {
    this.#checks.unsent(ips, now);
  }

  #heldIn(scope: Scope): readonly { readonly ip: Ip; readonly ifIndex: IfIndex }[] {
    return [...this.#parts.entries.all].flatMap(([ip, entry]) => {
      if (entry.status !== 'held' || entry.aside !== undefined) return [];
      const { ifIndex } = entry.target;
      return isIn(scope, ifIndex, ip) ? [{ ip, ifIndex }] : [];
    });
  }

  /**
   * Starts holding `ip`, which lbd has just added (`taken`) or found in the kernel (`adopted`). `announceFrom` is set only for a VIP
   * with no recent owner.
   */
  begin(
    ip: Ip,
    target: Target,
    validUntil: Instant,
    now: Instant,
    how: 'taken' | 'adopted',
    freshFrom?: Instant,
  ): void {
    const { entries, announcing, report } = this.#parts;
    const { ifIndex } = target;
    entries.set(ip, newlyHeld(target, validUntil, now));
    this.renewals.found(validUntil);
    this.#rounds.join(ip, ifIndex, now);
    if (how === 'taken' && freshFrom !== undefined) announcing.startFresh(ip, ifIndex, freshFrom);
    else if (how === 'taken') announcing.start(ip, ifIndex, now);
    else announcing.remind(ip, ifIndex, now);
    report({ kind: 'held', ip, ifIndex, how });
    const { lifetimeMs } = this;
    const due =
      how === 'adopted' ? adoptedRenewal(now, validUntil, lifetimeMs) : nextRenewal(now, lifetimeMs);
    this.renewals.by(due);
  }

  /** Compares a held VIP with the kernel's address, and renews, repairs or releases it as needed. */
  keep(ip: Ip, entry: Held, now: Instant): void {
    const { kernel, announcing, wakeAt, report, lost } = this.#parts;
    const { target } = entry;
    const present = kernel.get(ip, target);
    const upkeep = upkeepOf(entry, present, isSecondary(ip, target), this.lifetimeMs, now);
    if (upkeep.kind === 'nothing') return;
    if (upkeep.kind === 'lost') return lost(ip, entry, now);
    if (upkeep.kind === 'wait') return wakeAt.set(ip, upkeep.until);
    // The VIP is reconciled again when renewals are allowed.
    if (!this.mayRenew(ip, entry)) return;
    if (upkeep.kind === 'renew') {
      kernel.appeared({ ip, ...target, validUntil: entry.validUntil });
      return kernel.create('renew', ip, target, this.lifetimeMs, renewDeadline(entry));
    }
    countRepair(entry, now);
    const { repairs } = entry;
    if (upkeep.kind === 'restore') {
      if (present?.mustBeReadded === true) {
        kernel.remove(ip, target);
        kernel.create('add', ip, target, this.lifetimeMs, renewDeadline(entry));
        return report({ kind: 'repaired', ip, ifIndex: target.ifIndex, was: 'changed', repairs });
      }
      kernel.appeared({ ip, ...target, validUntil: entry.validUntil });
      kernel.create('renew', ip, target, this.lifetimeMs, renewDeadline(entry));
      return report({ kind: 'repaired', ip, ifIndex: target.ifIndex, was: 'changed', repairs });
    }
    kernel.create('add', ip, target, this.lifetimeMs, renewDeadline(entry));
    announcing.start(ip, target.ifIndex, now);
    report({ kind: 'repaired', ip, ifIndex: target.ifIndex, was: 'removed', repairs });
  }

  /** Changes a held VIP's prefix length without an outage (`canOverlap()`): adds it at `target`, then removes the old address. */
  move(ip: Ip, entry: Held, target: Target, now: Instant): void {
    const { kernel, wakeAt, lost } = this.#parts;
    const added = kernel.get(ip, target);
    if (added !== undefined) {
      kernel.remove(ip, entry.target);
      entry.target = target;
      entry.move = undefined;
      entry.validUntil = earliest(entry.validUntil, added.validUntil);
      this.renewals.found(added.validUntil);
      return;
    }
    if (now >= renewDeadline(entry)) return lost(ip, entry, now);
    // The VIP is reconciled again when renewals are allowed.
    if (!this.mayRenew(ip, entry)) return;
    if (entry.move === undefined || now >= entry.move.retryAt) {
      const attempts = (entry.move?.attempts ?? 0) + 1;
      entry.move = { target, attempts, retryAt: retryAfterRefusal(attempts, now) };
      kernel.create('add', ip, target, this.lifetimeMs, renewDeadline(entry));
    }
    wakeAt.set(ip, entry.move.retryAt);
  }

  /** Adds a suspended VIP back to the kernel, because the host's own address has returned to the NIC. */
  resume(ip: Ip, entry: Held, now: Instant): void {
    const { kernel, announcing, lost } = this.#parts;
    const { target } = entry;
    entry.aside = undefined;
    entry.missingSince = undefined;
    if (now >= renewDeadline(entry)) return lost(ip, entry, now);
    if (!this.mayRenew(ip, entry)) return;
    kernel.create('add', ip, target, this.lifetimeMs, renewDeadline(entry));
    announcing.start(ip, target.ifIndex, now);
  }

  /** Renews all VIPs that may be renewed in one batch, and releases those that are past their renewal deadline. */
  renewAll(now: Instant): void {
    const { entries, kernel, lost } = this.#parts;
    this.renewals.forgetLifetime();
    this.#lifetimeMs = this.#neededMs();
    for (const [ip, entry] of entries.all) {
      if (entry.status !== 'held' || entry.aside !== undefined) continue;
      const deadline = renewDeadline(entry);
      if (now >= deadline) lost(ip, entry, now);
      else {
        this.renewals.found(entry.validUntil);
        if (this.mayRenew(ip, entry)) kernel.create('renew', ip, entry.target, this.lifetimeMs, deadline);
      }
    }
    this.renewals.done(now, this.lifetimeMs, entries.heldCount > 0);
  }

  /** Handles a successful renewal or repair. The new lifetime counts from `sentAt`. */
  renewed(entry: Held, validUntil: Instant, sentAt: Instant, now: Instant): void {
    countDone(entry, now);
    entry.validUntil = validUntil;
    entry.renewedAt = sentAt;
    entry.failure = undefined;
  }

  /** Handles a failed renewal or repair. */
  notRenewed(ip: Ip, entry: Held, outcome: Extract<Outcome, { ok: false }>, now: Instant): void {
    const { wakeAt, report, lost } = this.#parts;
    if (now >= renewDeadline(entry)) return lost(ip, entry, now);
    // The repair found an existing address. The netlink notification that follows shows whether it is lbd's.
    if (outcome.errno === 'EEXIST') return;
    wakeAt.set(ip, after(now, renewRetryMs(this.lifetimeMs)));
    if (entry.failure !== outcome.message && outcome.errno !== 'ETIME') {
      report({ kind: 'renew-failed', ip, ifIndex: entry.target.ifIndex, reason: outcome.message });
    }
    entry.failure = outcome.message;
  }

  /**
   * Handles another machine's ARP or NDP claim on a held VIP. lbd defends the VIP only against machines outside the cluster. Between
   * members the election decides, because the VIP may be in a hand-over, or may have failed over while this host was isolated.
   */
  rivalHeard(
    ip: Ip,
    entry: Held,
    rival: { readonly mac: Mac; readonly isMember: boolean; readonly isFormerOwner: boolean },
    now: Instant,
  ): void {
    const { ifIndex } = entry.target;
    const { mac, isMember, isFormerOwner } = rival;
    const { announcing } = this.#parts;
    if (isMember) {
      // The previous owner's announcement crossed this host's, and clients keep the last one that they receive.
      if (isFormerOwner) announcing.again(ip, ifIndex, now);
      else announcing.quiet(ip);
      this.#checks.memberHeard(ifIndex, ip, now);
      if (hearMember(entry, mac, now)) this.#parts.report({ kind: 'rival-heard', ip, mac, ifIndex });
      return;
    }
    if (!this.renewals.isAllowed(ifIndex, ip)) return;
    const { defend, report } = defendAddress(entry, mac, now);
    if (!this.#rivals.has(ip)) this.#rivals.set(ip, after(now, RIVAL_ASK_MS));
    if (report) this.#parts.report({ kind: 'rival-heard', ip, mac, ifIndex });
    if (defend) announcing.once(ip, ifIndex, now);
  }

  announce(ips: readonly Ip[], now: Instant): void {
    const { entries, announcing } = this.#parts;
    for (const ip of ips) {
      const entry = entries.get(ip);
      if (entry?.status === 'held') announcing.again(ip, entry.target.ifIndex, now);
    }
  }

  /** Returns the announcements to send now. Defers those for VIPs that this host may have lost, so that it does not attract their traffic. */
  announceDue(now: Instant): readonly Announcement[] {
    const { entries, announcing } = this.#parts;
    return announcing.advance(now).filter((announcement) => {
      const { ip, ifIndex } = announcement;
      entries.announced(ip);
      const entry = entries.get(ip);
      const may = entry?.status === 'held' ? this.mayRenew(ip, entry) : this.renewals.isAllowed(ifIndex, ip);
      if (may) return true;
      announcing.notMade(announcement);
      this.#owed.add(ip);
      return false;
    });
  }

  #announceOwed(now: Instant): void {
    const { entries, announcing } = this.#parts;
    for (const ip of this.#owed) {
      const entry = entries.get(ip);
      if (entry?.status === 'held') {
        if (!this.mayRenew(ip, entry)) continue;
        announcing.again(ip, entry.target.ifIndex, now);
      }
      this.#owed.delete(ip);
    }
  }

  /** Handles announcement frames that the NIC failed to send. */
  notAnnounced(frames: readonly Announced[], now: Instant): void {
    const { entries, announcing } = this.#parts;
    for (const { ip, form } of frames) {
      const entry = entries.get(ip);
      if (entry?.status === 'held') announcing.unsent(ip, entry.target.ifIndex, form, now);
    }
  }

  /** Sets the interval for periodic announcements of held VIPs; 0 disables them. */
  announceEvery(intervalMs: number, now: Instant): void {
    const { entries, announcing } = this.#parts;
    const held = [...entries.all].flatMap(([ip, entry]) =>
      entry.status === 'held' ? [[ip, entry.target.ifIndex] as const] : [],
    );
    announcing.every(intervalMs, held, now);
  }

  /**
   * Handles a link that went down and came back. Restores VIPs without backoff, because the kernel removed them, not another program.
   * Announces all VIPs, because neighbours and switches may have forgotten them.
   */
  bounced(ifIndex: IfIndex, now: Instant): void {
    for (const [ip, entry] of [...this.#parts.entries.all]) {
      if (entry.status !== 'held' || entry.target.ifIndex !== ifIndex || entry.aside !== undefined) continue;
      entry.lastRepair = undefined;
      this.keep(ip, entry, now);
    }
    this.announceAll(ifIndex, now);
  }

  /** Announces all VIPs on a NIC that has come back up or changed its MAC. */
  announceAll(ifIndex: IfIndex, now: Instant): void {
    const { entries, announcing } = this.#parts;
    for (const [ip, entry] of entries.all) {
      if (entry.status === 'held' && entry.target.ifIndex === ifIndex) announcing.start(ip, ifIndex, now);
    }
  }
}
