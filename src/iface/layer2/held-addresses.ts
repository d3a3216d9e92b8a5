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
  /** When to look at an address again. */
  readonly wakeAt: Alarms<Ip>;
  /** Frame budget that all probes of the host share. */
  readonly probeBudget: TokenBucket;
  readonly pace: FramePace;
  readonly report: (report: Report) => void;
  /** Called when the lifetime of a held address has run out, or nearly. */
  readonly lost: (ip: Ip, entry: Held, now: Instant) => void;
};

/** Renews, repairs, announces and defends the addresses that this host holds. */
export class HeldAddresses {
  readonly #parts: HeldAddressesParts;
  readonly renewals = new Renewals();
  readonly #checks: ResumeChecks;
  /** Number of all IPv6 addresses of the host. The more there are, the more CPU time an IPv6 renewal takes. */
  v6OfHost = 0;
  #configuredMs: number;
  #lifetimeMs: number;
  readonly #rounds: HeldRounds;
  /** When to ask the rival of an address again. */
  readonly #rivals = new Alarms<Ip>();
  /** Announcements that lbd held back when they were due, because this host might not be the owner any more. */
  readonly #owed = new Set<Ip>();

  constructor(parts: HeldAddressesParts, configuredMs: number) {
    this.#parts = parts;
    this.#checks = new ResumeChecks(parts.probeBudget);
    this.#rounds = new HeldRounds(parts.pace);
    this.#configuredMs = configuredMs;
    this.#lifetimeMs = configuredMs;
  }

  /**
   * Kernel lifetime of each address; 0 is permanent. It grows at once with the number of addresses, and shrinks when all
   * are renewed.
   */
  get lifetimeMs(): number {
    this.#lifetimeMs = Math.max(this.#lifetimeMs, this.#neededMs());
    return this.#lifetimeMs;
  }

  /**
   * Time until the kernel has removed all of lbd's addresses, if none is renewed: 0 when it has none, undefined when one is
   * permanent.
   */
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

  /** Whether lbd may renew and announce a held address now: renewals are allowed there, and the check of the wire has ended. */
  mayRenew(ip: Ip, { target: { ifIndex }, since }: Held): boolean {
    return this.renewals.isAllowed(ifIndex, ip) && !this.#checks.covers(ifIndex, ip, since);
  }

  /**
   * Allows or forbids renewals in `scope`. Returns whether more is allowed than before; lbd then checks the wire before it
   * renews.
   */
  allow(allowed: boolean, scope: Scope, now: Instant): boolean {
    if (!this.renewals.allow(allowed, scope)) return false;
    if (!allowed) this.#checks.interrupt(scope);
    else this.#checks.begin(scope, this.#heldIn(scope), now);
    return allowed;
  }

  /** Returns the probes that are due for held addresses. When a check has ended, lbd looks at its addresses again. */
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

  /** The questions whether another machine has taken an address that this host holds. */
  askOthers(now: Instant): readonly ProbeFrame[] {
    return this.#rounds.advance(now, (ip, ifIndex) => {
      const entry = this.#parts.entries.get(ip);
      if (entry?.status !== 'held' || entry.target.ifIndex !== ifIndex) return undefined;
      return entry.aside === undefined && !isRivalThere(entry) && this.mayRenew(ip, entry);
    });
  }

  /** Takes an address that is not wanted any more out of the round of `askOthers()`. */
  forget(ip: Ip): void {
    this.#rounds.leave(ip);
  }

  /** The earliest time at which `askOthers()` returns probes. It may be before `checkedAt`. */
  get askOthersAt(): Instant {
    return this.#rounds.readyAt;
  }

  /** How long it takes to ask for each held address once. */
  get roundMs(): number {
    return this.#rounds.longestMs;
  }

  /** False when `defended()` is surely empty. Cheap enough for each step. */
  get hasRivals(): boolean {
    return this.#rivals.size > 0;
  }

  /** The held addresses that machines outside the cluster claim, too. */
  defended(): IteratorObject<Ip> {
    return this.#rivals.keys().filter((ip) => {
      const entry = this.#parts.entries.get(ip);
      return entry?.status === 'held' && isRivalThere(entry);
    });
  }

  /** Asks each rival, by unicast, whether it still has the address, and announces the address when it has let go. */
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

  /** The NIC did not send the probes for these. */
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
   * Starts to hold `ip`. `taken`: lbd has just added it. `adopted`: lbd found it in the kernel. `freshFrom`: nobody had the
   * address lately, so it is announced from then on.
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

  /** Renews, repairs or gives up one address, by what the kernel has of it. */
  keep(ip: Ip, entry: Held, now: Instant): void {
    const { kernel, announcing, wakeAt, report, lost } = this.#parts;
    const { target } = entry;
    const present = kernel.get(ip, target);
    const upkeep = upkeepOf(entry, present, isSecondary(ip, target), this.lifetimeMs, now);
    if (upkeep.kind === 'nothing') return;
    if (upkeep.kind === 'lost') return lost(ip, entry, now);
    if (upkeep.kind === 'wait') return wakeAt.set(ip, upkeep.until);
    // lbd looks at it again when renewals are allowed.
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

  /**
   * Gives a held VIP another prefix length without an interruption (`canOverlap()`): adds it at `target`, and removes it from
   * its old place once the kernel has both. Until then it is held at the old place.
   */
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
    // lbd looks at it again when renewals are allowed.
    if (!this.mayRenew(ip, entry)) return;
    if (entry.move === undefined || now >= entry.move.retryAt) {
      const attempts = (entry.move?.attempts ?? 0) + 1;
      entry.move = { target, attempts, retryAt: retryAfterRefusal(attempts, now) };
      kernel.create('add', ip, target, this.lifetimeMs, renewDeadline(entry));
    }
    wakeAt.set(ip, entry.move.retryAt);
  }

  /** The host's own address is back, so lbd puts `ip` back where it was. */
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

  /** Renews all addresses in one batch where that is allowed, and gives up those past their deadline. */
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

  /** The kernel renewed or repaired the address. Its new lifetime counts from `sentAt`. */
  renewed(entry: Held, validUntil: Instant, sentAt: Instant, now: Instant): void {
    countDone(entry, now);
    entry.validUntil = validUntil;
    entry.renewedAt = sentAt;
    entry.failure = undefined;
  }

  /** The kernel did not renew or repair the address. */
  notRenewed(ip: Ip, entry: Held, outcome: Extract<Outcome, { ok: false }>, now: Instant): void {
    const { wakeAt, report, lost } = this.#parts;
    if (now >= renewDeadline(entry)) return lost(ip, entry, now);
    // The repair found an address in this place. The notification that follows says whose it is.
    if (outcome.errno === 'EEXIST') return;
    wakeAt.set(ip, after(now, renewRetryMs(this.lifetimeMs)));
    if (entry.failure !== outcome.message && outcome.errno !== 'ETIME') {
      report({ kind: 'renew-failed', ip, ifIndex: entry.target.ifIndex, reason: outcome.message });
    }
    entry.failure = outcome.message;
  }

  /**
   * Another station claims an address that is held here. Between cluster members the election decides: the address may be
   * on its way to that member, or the member took it while this host was cut off. If the election confirms this host, it
   * announces the address then.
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
      // The announcement of the former owner crossed the one of this host. Clients believe the last one.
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

  /**
   * Returns the announcements to make now. A host that may have lost an address must not draw clients to itself. It
   * announces the address later, when it may again.
   */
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

  /** The NIC did not send these frames of announcements. */
  notAnnounced(frames: readonly Announced[], now: Instant): void {
    const { entries, announcing } = this.#parts;
    for (const { ip, form } of frames) {
      const entry = entries.get(ip);
      if (entry?.status === 'held') announcing.unsent(ip, entry.target.ifIndex, form, now);
    }
  }

  /** Announces each held address every `intervalMs` from now on; 0 is never. */
  announceEvery(intervalMs: number, now: Instant): void {
    const { entries, announcing } = this.#parts;
    const held = [...entries.all].flatMap(([ip, entry]) =>
      entry.status === 'held' ? [[ip, entry.target.ifIndex] as const] : [],
    );
    announcing.every(intervalMs, held, now);
  }

  /**
   * The link went down and came back. The kernel removed addresses with it, no other program did, so lbd repairs them at
   * once. It announces all, because neighbours and switches may have forgotten them.
   */
  bounced(ifIndex: IfIndex, now: Instant): void {
    for (const [ip, entry] of [...this.#parts.entries.all]) {
      if (entry.status !== 'held' || entry.target.ifIndex !== ifIndex || entry.aside !== undefined) continue;
      entry.lastRepair = undefined;
      this.keep(ip, entry, now);
    }
    this.announceAll(ifIndex, now);
  }

  /** The NIC came back, or has another MAC. */
  announceAll(ifIndex: IfIndex, now: Instant): void {
    const { entries, announcing } = this.#parts;
    for (const [ip, entry] of entries.all) {
      if (entry.status === 'held' && entry.target.ifIndex === ifIndex) announcing.start(ip, ifIndex, now);
    }
  }
}
