import { Alarms } from '../../lib/alarms.ts';
import { familyOf, type Ip } from '../../lib/ip.ts';
import type { Mac } from '../../lib/mac.ts';
import { after, earliest, type Instant } from '../../lib/time.ts';
import type { TokenBucket } from '../../lib/token-bucket.ts';
import { ConflictScan } from '../probing/conflict-scan.ts';
import type { ProbeFrame } from '../probing/probing.ts';
import { isInScope, type RenewalScope, ResumeChecks } from '../probing/resume-checks.ts';
import { retryAtAfterFailure } from '../programming/kernel-backoff.ts';
import type { KernelRequests } from '../programming/kernel-requests.ts';
import type { IfIndex } from '../types.ts';
import type { FrameRateLimiter } from '../wire/frame-rate-limit.ts';
import {
  CONFLICT_RECHECK_MS,
  defendAddress,
  hasConflict,
  recheckConflict,
  recordMemberConflict,
} from './address-defence.ts';
import type { AddressStates } from './address-states.ts';
import type { Announcement, AnnouncementScheduler } from './announcing.ts';
import type { AnnouncementFrame, HeldVip, NicAndPrefix, Report, VipOutcome } from './layer2-types.ts';
import {
  addedRenewalAt,
  adoptedRenewalAt,
  lifetimeFor,
  newHeldVip,
  renewDeadline,
  renewRetryMs,
} from './lifetime.ts';
import { isSecondary } from './nic-assignment.ts';
import { maintenanceFor, recordKernelAck, recordRepair } from './renew-or-repair.ts';
import { Renewals } from './renewals.ts';

export type HeldAddressesOptions = {
  readonly vipStates: AddressStates;
  readonly kernel: KernelRequests;
  readonly announcing: AnnouncementScheduler;
  readonly convergeAt: Alarms<Ip>;
  /** The rate limit that all of this host's ARP and NDP probes share. */
  readonly probeBudget: TokenBucket;
  readonly rateLimiter: FrameRateLimiter;
  readonly report: (report: Report) => void;
  /** Called when a held VIP's kernel lifetime has expired, or it is too late to renew it. */
  readonly onExpired: (ip: Ip, vip: HeldVip, now: Instant) => void;
};

/** Renews, repairs, announces and defends the layer 2 VIPs that this host holds. */
export class HeldAddresses {
  readonly #options: HeldAddressesOptions;
  readonly renewals = new Renewals();
  readonly #resumeChecks: ResumeChecks;
  /** The total number of IPv6 addresses on the host. Each one makes an IPv6 renewal cost more CPU time. */
  hostV6Count = 0;
  /** How many VIPs this host should hold, including those that it has yet to add. */
  #wanted = { v4: 0, v6: 0 };
  #configuredLifetimeMs: number;
  #lifetimeMs: number;
  readonly #conflictScan: ConflictScan;
  /** When to check again whether a machine outside the cluster still uses a held VIP, by VIP. */
  readonly #conflictRechecks = new Alarms<Ip>();
  /** VIPs whose announcement was deferred because this host might no longer be their owner. */
  readonly #deferredAnnouncements = new Set<Ip>();

  /** The VIPs that the last round of renewals had to leave out. */
  readonly #skippedRenewals = new Set<Ip>();

  constructor(options: HeldAddressesOptions, configuredMs: number) {
    this.#options = options;
    this.#resumeChecks = new ResumeChecks(options.probeBudget);
    this.#conflictScan = new ConflictScan(options.rateLimiter);
    this.#configuredLifetimeMs = configuredMs;
    this.#lifetimeMs = configuredMs;
  }

  /** The kernel lifetime to give each VIP; 0 is permanent. It grows with the number of VIPs, and shrinks only when all are renewed. */
  get lifetimeMs(): number {
    const minimumMs = this.#options.vipStates.heldCount === 0 ? 0 : this.#lifetimeMs;
    this.#lifetimeMs = Math.max(minimumMs, this.#requiredLifetimeMs());
    return this.#lifetimeMs;
  }

  /** Time until the last VIP's kernel lifetime expires if lbd stops renewing. 0 without VIPs; undefined if a VIP is permanent. */
  lifetimeLeftMs(now: Instant): number | undefined {
    return this.#options.vipStates.heldCount === 0 ? 0 : this.renewals.lifetimeLeftMs(now);
  }

  /** When lbd last sent a request to add or renew a VIP that the kernel then accepted. */
  get lastRenewedAt(): Instant | undefined {
    return this.renewals.lastRenewedAt;
  }

  configure(configuredMs: number): void {
    this.#configuredLifetimeMs = configuredMs;
    this.#lifetimeMs = this.#requiredLifetimeMs();
  }

  /** Call before adding any of these VIPs. The first ones need the lifetime for all, or they expire while lbd adds the others. */
  expect(ips: Iterable<Ip>): void {
    this.#wanted = { v4: 0, v6: 0 };
    for (const ip of ips) this.#wanted[familyOf(ip)] += 1;
  }

  #requiredLifetimeMs(): number {
    const { heldCount, heldV6Count } = this.#options.vipStates;
    const v6 = Math.max(this.#wanted.v6, heldV6Count);
    return lifetimeFor(this.#configuredLifetimeMs, {
      v4: Math.max(this.#wanted.v4, heldCount - heldV6Count),
      v6,
      hostV6Count: v6 + Math.max(0, this.hostV6Count - heldV6Count),
    });
  }

  /** Whether lbd may renew and announce a held VIP. After a stall or isolation, lbd must first confirm its ownership and probe the VIP. */
  mayRenew(ip: Ip, { target: { ifIndex }, since }: HeldVip): boolean {
    return this.renewals.isAllowed(ifIndex, ip) && !this.#resumeChecks.blocksRenewal(ifIndex, ip, since);
  }

  /** Whether lbd may extend the lifetime of a held VIP. While it is in the kernel, that needs less evidence than `mayRenew()`. */
  mayExtend(ip: Ip, vip: HeldVip, now: Instant): boolean {
    if (this.mayRenew(ip, vip)) return true;
    const { ifIndex } = vip.target;
    const isInKernel = this.#options.kernel.get(ip, vip.target) !== undefined;
    // Subnets can overlap. A permit for one must not lift the ban on another.
    return (
      isInKernel &&
      this.renewals.isAllowed(ifIndex, ip) &&
      this.#resumeChecks.permitsRenewal(ifIndex, ip, now)
    );
  }

  /** Allows or forbids renewing the VIPs of a NIC or subnet. Returns true if renewals were forbidden before and are now allowed. */
  allow(allowed: boolean, scope: RenewalScope, now: Instant): boolean {
    if (!this.renewals.allow(allowed, scope)) return false;
    if (!allowed) {
      this.#resumeChecks.interrupt(scope);
      return false;
    }
    const held = this.#heldVipsIn(scope);
    this.#resumeChecks.begin(scope, held, now);
    const mayCatchUp = ({ ip, ifIndex }: (typeof held)[number]) =>
      this.#skippedRenewals.has(ip) && this.#resumeChecks.permitsRenewal(ifIndex, ip, now);
    if (held.some(mayCatchUp)) this.renewals.renewNoLaterThan(now);
    return true;
  }

  /** Returns the urgent probes for held VIPs. They check for a new owner after a stall or isolation, and recheck conflicting machines. */
  takeUrgentProbes(now: Instant): readonly ProbeFrame[] {
    const { vipStates, convergeAt } = this.#options;
    const { frames, endedScopes } = this.#resumeChecks.advance(now);
    for (const scope of endedScopes) for (const { ip } of this.#heldVipsIn(scope)) convergeAt.set(ip, now);
    if (endedScopes.length > 0) {
      this.#announceDeferred(now);
      if (vipStates.heldCount > 0) this.renewals.renewNoLaterThan(now);
    }
    const urgent = [
      ...frames.filter(({ ip }) => vipStates.get(ip)?.status === 'held'),
      ...this.#recheckConflicts(now),
    ];
    for (const { ip, ifIndex } of urgent) this.#options.rateLimiter.recordUrgent(ifIndex, ip, now);
    return urgent;
  }

  /** Returns the routine probes that detect another machine using a held VIP. */
  scanForConflicts(now: Instant): readonly ProbeFrame[] {
    return this.#conflictScan.advance(now, (ip, ifIndex) => {
      const vip = this.#options.vipStates.get(ip);
      if (vip?.status !== 'held' || vip.target.ifIndex !== ifIndex) return undefined;
      return vip.suspendReason === undefined && !hasConflict(vip) && this.mayRenew(ip, vip);
    });
  }

  /** Stops the periodic conflict probes for a VIP that this host has released. */
  forget(ip: Ip): void {
    this.#conflictScan.leave(ip);
  }

  /** The earliest time for the next periodic conflict probes. They may be sent before they are due, to share a wake-up. */
  get scanReadyAt(): Instant {
    return this.#conflictScan.readyAt;
  }

  /** How long one round of the periodic probes takes, which check each held VIP for a duplicate address. */
  get scanPeriodMs(): number {
    return this.#conflictScan.longestPeriodMs;
  }

  /** A cheap test for whether any held VIP may conflict with a machine outside the cluster. `conflictingIps()` gives the exact answer. */
  get hasConflicts(): boolean {
    return this.#conflictRechecks.size > 0;
  }

  /** The held VIPs that a machine outside the cluster also answers ARP or NDP for. */
  conflictingIps(): IteratorObject<Ip> {
    return this.#conflictRechecks.keys().filter((ip) => {
      const vip = this.#options.vipStates.get(ip);
      return vip?.status === 'held' && hasConflict(vip);
    });
  }

  /** Returns unicast probes for the machines that also use a held VIP. Announces the VIP again once such a machine has released it. */
  #recheckConflicts(now: Instant): readonly ProbeFrame[] {
    const { vipStates, probeBudget, announcing } = this.#options;
    const frames: ProbeFrame[] = [];
    for (const ip of this.#conflictRechecks.takeDue(now)) {
      const vip = vipStates.get(ip);
      if (vip?.status !== 'held' || vip.conflict === undefined) continue;
      const { ifIndex } = vip.target;
      const action = recheckConflict(vip, vip.conflict, now, () => probeBudget.take(1, now) === 1);
      if (action.kind === 'gone') {
        announcing.restart(ip, ifIndex, now);
        continue;
      }
      this.#conflictRechecks.set(ip, action.until);
      if (action.kind === 'ask') frames.push({ ip, ifIndex, to: action.to });
    }
    return frames;
  }

  get nextProbeAt(): Instant {
    return earliest(
      this.#resumeChecks.deadline(),
      this.#conflictRechecks.first(),
      this.#conflictScan.deadline(),
    );
  }

  onProbesUnsent(ips: readonly Ip[], now: Instant): void {
    this.#resumeChecks.onUnsent(ips, now);
  }

  #heldVipsIn(scope: RenewalScope): readonly { readonly ip: Ip; readonly ifIndex: IfIndex }[] {
    return [...this.#options.vipStates.all].flatMap(([ip, vip]) => {
      if (vip.status !== 'held' || vip.suspendReason !== undefined) return [];
      const { ifIndex } = vip.target;
      return isInScope(scope, ifIndex, ip) ? [{ ip, ifIndex }] : [];
    });
  }

  /** Starts holding a VIP that lbd has added (`taken`) or found in the kernel (`adopted`). `announceFrom` delays announcing a new VIP. */
  startHolding(
    ip: Ip,
    target: NicAndPrefix,
    validUntil: Instant,
    now: Instant,
    how: 'taken' | 'adopted',
    announceFrom?: Instant,
  ): void {
    const { vipStates, announcing, report } = this.#options;
    const { ifIndex } = target;
    vipStates.set(ip, newHeldVip(target, validUntil, now));
    this.renewals.recordExpiry(validUntil);
    this.#conflictScan.join(ip, ifIndex, now);
    if (how === 'taken' && announceFrom !== undefined) announcing.startForNewVip(ip, ifIndex, announceFrom);
    else if (how === 'taken') announcing.start(ip, ifIndex, now);
    else announcing.announceAtLowPriority(ip, ifIndex, now);
    report({ kind: 'held', ip, ifIndex, how });
    const { lifetimeMs } = this;
    const due = (how === 'adopted' ? adoptedRenewalAt : addedRenewalAt)(now, validUntil, lifetimeMs);
    this.renewals.renewNoLaterThan(due);
  }

  /** Compares a held VIP with the kernel's address, and renews, repairs or releases it as needed. */
  maintain(ip: Ip, vip: HeldVip, now: Instant): void {
    const { kernel, announcing, convergeAt, report, onExpired } = this.#options;
    const { target } = vip;
    const inKernel = kernel.get(ip, target);
    vip.missingSince = inKernel === undefined ? (vip.missingSince ?? now) : undefined;
    const action = maintenanceFor(vip, inKernel, isSecondary(ip, target), this.lifetimeMs, now);
    if (action.kind === 'nothing') return;
    if (action.kind === 'lost') return onExpired(ip, vip, now);
    if (action.kind === 'wait') return convergeAt.set(ip, action.until);
    // This host may have lost the VIP, so leave it alone. It converges again when renewals are allowed.
    if (!(action.kind === 'renew' ? this.mayExtend(ip, vip, now) : this.mayRenew(ip, vip))) return;
    if (action.kind === 'renew') {
      kernel.onAdded({ ip, ...target, validUntil: vip.validUntil });
      return kernel.create('renew', ip, target, this.lifetimeMs, renewDeadline(vip));
    }
    recordRepair(vip, now);
    const { repairs } = vip;
    if (action.kind === 'restore') {
      if (inKernel?.mustBeReadded === true) {
        kernel.remove(ip, target);
        kernel.create('add', ip, target, this.lifetimeMs, renewDeadline(vip));
        return report({ kind: 'repaired', ip, ifIndex: target.ifIndex, was: 'changed', repairs });
      }
      kernel.onAdded({ ip, ...target, validUntil: vip.validUntil });
      kernel.create('renew', ip, target, this.lifetimeMs, renewDeadline(vip));
      return report({ kind: 'repaired', ip, ifIndex: target.ifIndex, was: 'changed', repairs });
    }
    kernel.create('add', ip, target, this.lifetimeMs, renewDeadline(vip));
    announcing.start(ip, target.ifIndex, now);
    report({ kind: 'repaired', ip, ifIndex: target.ifIndex, was: 'removed', repairs });
  }

  /** Changes a held VIP's prefix length without an outage. It first adds the VIP with the new length, and then removes the old address. */
  changePrefix(ip: Ip, vip: HeldVip, target: NicAndPrefix, now: Instant): void {
    const { kernel, convergeAt, onExpired } = this.#options;
    const added = kernel.get(ip, target);
    if (added !== undefined) {
      kernel.remove(ip, vip.target);
      vip.target = target;
      vip.prefixChange = undefined;
      vip.validUntil = earliest(vip.validUntil, added.validUntil);
      this.renewals.recordExpiry(added.validUntil);
      return;
    }
    if (now >= renewDeadline(vip)) return onExpired(ip, vip, now);
    // This host may have lost the VIP, so do not add it. It converges again when renewals are allowed.
    if (!this.mayRenew(ip, vip)) return;
    if (vip.prefixChange === undefined || now >= vip.prefixChange.retryAt) {
      const attempts = (vip.prefixChange?.attempts ?? 0) + 1;
      vip.prefixChange = { target, attempts, retryAt: retryAtAfterFailure(attempts, now) };
      kernel.create('add', ip, target, this.lifetimeMs, renewDeadline(vip));
    }
    convergeAt.set(ip, vip.prefixChange.retryAt);
  }

  /** Adds a suspended VIP to the kernel again. lbd suspends a VIP while the host's own address is missing from the NIC. */
  resume(ip: Ip, vip: HeldVip, now: Instant): void {
    const { kernel, announcing, onExpired } = this.#options;
    const { target } = vip;
    vip.suspendReason = undefined;
    vip.missingSince = undefined;
    if (now >= renewDeadline(vip)) return onExpired(ip, vip, now);
    if (!this.mayRenew(ip, vip)) return;
    kernel.create('add', ip, target, this.lifetimeMs, renewDeadline(vip));
    announcing.start(ip, target.ifIndex, now);
  }

  /** Renews the kernel lifetimes of the held VIPs in one batch. A VIP that is past its renewal deadline is released instead. */
  renewAll(now: Instant): void {
    const { vipStates, kernel, onExpired } = this.#options;
    this.renewals.forgetLastExpiry();
    this.#skippedRenewals.clear();
    this.#lifetimeMs = this.#requiredLifetimeMs();
    for (const [ip, vip] of vipStates.all) {
      if (vip.status !== 'held' || vip.suspendReason !== undefined) continue;
      const deadline = renewDeadline(vip);
      if (now >= deadline) onExpired(ip, vip, now);
      else {
        this.renewals.recordExpiry(vip.validUntil);
        if (this.mayExtend(ip, vip, now)) kernel.create('renew', ip, vip.target, this.lifetimeMs, deadline);
        else this.#skippedRenewals.add(ip);
      }
    }
    this.renewals.onBatchSent(now, this.lifetimeMs, vipStates.heldCount > 0);
  }

  /** Records that the kernel accepted the renewal or repair of a held VIP. Its new lifetime counts from `sentAt`. */
  onRenewed(vip: HeldVip, validUntil: Instant, sentAt: Instant, now: Instant): void {
    recordKernelAck(vip, now);
    vip.validUntil = validUntil;
    vip.renewedAt = sentAt;
    vip.renewError = undefined;
  }

  /** Handles a renewal or repair that the kernel rejected: schedules a retry, or releases the VIP if it is too late to renew. */
  onRenewFailed(ip: Ip, vip: HeldVip, outcome: Extract<VipOutcome, { ok: false }>, now: Instant): void {
    const { convergeAt, report, onExpired } = this.#options;
    if (now >= renewDeadline(vip)) return onExpired(ip, vip, now);
    // The repair found an existing address. The netlink notification that follows shows whether it is lbd's.
    if (outcome.errno === 'EEXIST') return;
    convergeAt.set(ip, after(now, renewRetryMs(this.lifetimeMs)));
    if (vip.renewError !== outcome.message && outcome.errno !== 'ETIME') {
      report({ kind: 'renew-failed', ip, ifIndex: vip.target.ifIndex, reason: outcome.message });
    }
    vip.renewError = outcome.message;
  }

  /**
   * Handles an ARP or NDP frame in which another machine uses a held VIP. lbd defends the VIP only against machines outside the
   * cluster. Between members the election decides, because the VIP may be in a hand-over, or may have failed over while this host was
   * isolated.
   */
  onWireConflict(
    ip: Ip,
    vip: HeldVip,
    sender: { readonly mac: Mac; readonly isMember: boolean; readonly isPreviousOwner: boolean },
    now: Instant,
  ): void {
    const { ifIndex } = vip.target;
    const { mac, isMember, isPreviousOwner } = sender;
    const { announcing } = this.#options;
    if (isMember) {
      // The previous owner announced the VIP after this host did. Announce again, because clients keep the last MAC that they see.
      if (isPreviousOwner) announcing.restart(ip, ifIndex, now);
      else announcing.cancelSeries(ip);
      this.#resumeChecks.onMemberConflict(ifIndex, ip, now);
      if (recordMemberConflict(vip, mac, now))
        this.#options.report({ kind: 'rival-heard', ip, mac, ifIndex });
      return;
    }
    if (!this.renewals.isAllowed(ifIndex, ip)) return;
    const { defend, report } = defendAddress(vip, mac, now);
    if (!this.#conflictRechecks.has(ip)) this.#conflictRechecks.set(ip, after(now, CONFLICT_RECHECK_MS));
    if (report) this.#options.report({ kind: 'rival-heard', ip, mac, ifIndex });
    if (defend) announcing.announceOnce(ip, ifIndex, now);
  }

  announce(ips: readonly Ip[], now: Instant): void {
    const { vipStates, announcing } = this.#options;
    for (const ip of ips) {
      const vip = vipStates.get(ip);
      if (vip?.status === 'held') announcing.restart(ip, vip.target.ifIndex, now);
    }
  }

  /** Returns the announcements to send now. Defers those for VIPs that this host may have lost, so that it does not attract their traffic. */
  announceDue(now: Instant): readonly Announcement[] {
    const { vipStates, announcing } = this.#options;
    return announcing.advance(now).filter((announcement) => {
      const { ip, ifIndex } = announcement;
      vipStates.onAnnounced(ip);
      const vip = vipStates.get(ip);
      const isAllowed =
        vip?.status === 'held' ? this.mayRenew(ip, vip) : this.renewals.isAllowed(ifIndex, ip);
      if (isAllowed) return true;
      announcing.onSkipped(announcement);
      this.#deferredAnnouncements.add(ip);
      return false;
    });
  }

  #announceDeferred(now: Instant): void {
    const { vipStates, announcing } = this.#options;
    for (const ip of this.#deferredAnnouncements) {
      const vip = vipStates.get(ip);
      if (vip?.status === 'held') {
        if (!this.mayRenew(ip, vip)) continue;
        announcing.restart(ip, vip.target.ifIndex, now);
      }
      this.#deferredAnnouncements.delete(ip);
    }
  }

  onAnnouncementsUnsent(frames: readonly AnnouncementFrame[], now: Instant): void {
    const { vipStates, announcing } = this.#options;
    for (const { ip, form } of frames) {
      const vip = vipStates.get(ip);
      if (vip?.status === 'held') announcing.onUnsent(ip, vip.target.ifIndex, form, now);
    }
  }

  /** Sets the interval for periodic announcements of held VIPs; 0 disables them. */
  announceEvery(intervalMs: number, now: Instant): void {
    const { vipStates, announcing } = this.#options;
    const held = [...vipStates.all].flatMap(([ip, vip]) =>
      vip.status === 'held' ? [[ip, vip.target.ifIndex] as const] : [],
    );
    announcing.setPeriod(intervalMs, held, now);
  }

  /**
   * Handles a link that went down and came back. Restores VIPs without backoff, because the kernel removed them, not another program.
   * Announces all VIPs, because neighbours and switches may have forgotten them.
   */
  onLinkBounced(ifIndex: IfIndex, now: Instant): void {
    for (const [ip, vip] of [...this.#options.vipStates.all]) {
      if (vip.status !== 'held' || vip.target.ifIndex !== ifIndex || vip.suspendReason !== undefined)
        continue;
      vip.lastRepair = undefined;
      this.maintain(ip, vip, now);
    }
    this.announceAll(ifIndex, now);
  }

  /** Announces all VIPs on a NIC that has come back up or changed its MAC. */
  announceAll(ifIndex: IfIndex, now: Instant): void {
    const { vipStates, announcing } = this.#options;
    for (const [ip, vip] of vipStates.all) {
      if (vip.status === 'held' && vip.target.ifIndex === ifIndex) announcing.start(ip, ifIndex, now);
    }
  }
}
