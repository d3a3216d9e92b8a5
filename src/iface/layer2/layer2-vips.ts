import type { LocalState } from '../../election/types.ts';
import { Alarms } from '../../lib/alarms.ts';
import type { Ip } from '../../lib/ip.ts';
import { after, earliest, type Instant, instant, NEVER } from '../../lib/time.ts';
import type { HostView, NicSelection } from '../host/nic-selection.ts';
import { AddressProbes, FIRST } from '../probing/address-probes.ts';
import type { Hearing, TakeOverState } from '../probing/failover-probes.ts';
import { ProbeAhead } from '../probing/probe-ahead.ts';
import { CONFLICT_RETRY_MS, probeBudget } from '../probing/probing.ts';
import { isIn } from '../probing/resume-checks.ts';
import { samePlace } from '../programming/kernel-addresses.ts';
import { RETRY_FIRST_MS, retryAfterRefusal } from '../programming/kernel-backoff.ts';
import { KernelRequests } from '../programming/kernel-requests.ts';
import type {
  AddressStatus,
  Candidate,
  DesiredAddress,
  IfIndex,
  KernelAddress,
  WireEvidence,
} from '../types.ts';
import { FramePace } from '../wire/frame-rate-limit.ts';
import { AddressStates, localState } from './address-states.ts';
import { Announcing } from './announcing.ts';
import { HeldAddresses } from './held-addresses.ts';
import type {
  Effect,
  Entry,
  Event,
  Held,
  LocalSettings,
  Outcome,
  Placed,
  Program,
  Report,
  Target,
} from './layer2-types.ts';
import { canOverlap, isSecondary, NicAssignment } from './nic-assignment.ts';

/**
 * The state machine for one host's layer 2 VIPs. For each VIP it selects the NIC, probes the segment, adds the address with a kernel
 * lifetime, and then renews and announces it. It is level-triggered: an event only says which VIPs to pass to `#reconcile()`.
 *
 *   waiting ──NIC found──► probing ──no reply──► adding ──done──► held ──renewed too late──► probing
 *                             └──reply──► conflict   └──error──► failed
 *
 * `conflict` and `failed` are retried. Any state goes to `waiting` if the NIC disappears, or if the host uses the address for
 * something else. If only the subnet disappears, a held VIP first waits for `SUBNET_GRACE_MS`. At startup, lbd adopts the VIPs that
 * it finds in the kernel, without probing. A VIP that is no longer wanted is removed in any state.
 *
 * The state is mutable, because a host may hold 10,000 VIPs. It is still deterministic: the same events and times give the same effects.
 */

/** How long lbd keeps a VIP while its NIC is up but has no host address in the subnet, for example while a DHCP client restarts. */
export const SUBNET_GRACE_MS = 5_000;

export class LocalAddresses {
  #settings: LocalSettings;
  readonly #nicAssignment = new NicAssignment();
  readonly #addressStates = new AddressStates();
  readonly #kernel = new KernelRequests();
  readonly #probeBudget = probeBudget();
  readonly #questions: AddressProbes;
  /** Counts all outgoing frames, to keep each NIC below 15 ARP frames per second. */
  readonly #pace = new FramePace();
  readonly #announcing = new Announcing(this.#pace);
  /** Undefined until the Services are known. Until then, lbd keeps renewing all the VIPs that it finds in the kernel. */
  #desired: Map<Ip, DesiredAddress> | undefined;
  readonly #probeAhead: ProbeAhead;
  /** When to reconcile each VIP again, for retries, grace periods and repairs. */
  readonly #wakeAt = new Alarms<Ip>();
  #effects: Effect[] = [];
  readonly #held: HeldAddresses;

  constructor(settings: LocalSettings, hearing?: Hearing) {
    this.#settings = settings;
    this.#questions = new AddressProbes(this.#probeBudget, hearing, this.#pace);
    this.#probeAhead = new ProbeAhead(
      this.#questions.probing,
      (ip) => this.select(ip),
      (ip, ifIndex, now) => this.#questions.paceFor(ip, ifIndex, now),
    );
    this.#held = new HeldAddresses(
      {
        entries: this.#addressStates,
        kernel: this.#kernel,
        announcing: this.#announcing,
        wakeAt: this.#wakeAt,
        probeBudget: this.#probeBudget,
        pace: this.#pace,
        report: (report) => this.#report(report),
        lost: (ip, entry, now) => this.#takeAnew(ip, entry, now),
      },
      settings.lifetimeMs,
    );
    this.#announcing.every(settings.announceIntervalMs ?? 0, [], instant(0));
  }

  step(event: Event, now: Instant): readonly Effect[] {
    this.#effects = [];
    this.#handle(event, now);
    this.#advance(now);
    for (const [ip, state] of this.#addressStates.takeChanges()) {
      this.#effects.push({ kind: 'state-changed', ip, state });
    }
    const programs = this.#kernel.take();
    // Kernel requests go first: lbd adds an address before it announces it.
    return programs.length === 0 ? this.#effects : [...programs, ...this.#effects];
  }

  /** When the next `time-passed` event is due. */
  deadline(): Instant {
    return earliest(
      this.#held.renewals.at,
      this.#held.checkedAt,
      this.#wakeAt.first(),
      this.#probeAhead.deadline(),
      this.#questions.deadline(),
      this.#announcing.deadline(),
      this.#kernel.keptUntil,
    );
  }

  entries(): ReadonlyMap<Ip, Entry> {
    return this.#addressStates.all;
  }

  /** The state of `ip` as the election sees it. */
  state(ip: Ip): LocalState {
    return localState(this.#addressStates.get(ip));
  }

  get defence(): Pick<HeldAddresses, 'hasRivals' | 'defended'> {
    return this.#held;
  }

  /** Exposed so that other senders of ARP and NDP frames share the same rate limit. */
  get pace(): FramePace {
    return this.#pace;
  }

  /** The kernel lifetimes of the VIPs, and the period of the conflict scan. */
  get lifetimes(): Pick<HeldAddresses, 'lifetimeMs' | 'lifetimeLeftMs' | 'lastRenewedAt' | 'roundMs'> {
    return this.#held;
  }

  /** Whether a `time-passed` event could do optional work now, and so save a later wake-up. */
  hasEarlyWork(now: Instant): boolean {
    return this.#held.askOthersAt <= now;
  }

  /** Whether a queued kernel request is still valid. A stale one must not reach the kernel (safety rule 4). */
  isMeant(request: Program): boolean {
    if (request.op === 'remove') return true;
    const entry = this.#addressStates.get(request.ip);
    if (entry?.status !== 'held' && entry?.status !== 'adding') return false;
    if (entry.status === 'held' && entry.aside !== undefined) return false;
    if (!samePlace(entry.target, request) && !isMove(entry, request)) return false;
    if (entry.status === 'held') return this.#held.mayRenew(request.ip, entry);
    return this.#held.renewals.isAllowed(request.ifIndex, request.ip);
  }

  host(): HostView {
    return this.#nicAssignment.host;
  }

  desired(ip: Ip): DesiredAddress | undefined {
    return this.#desired?.get(ip);
  }

  announcements(ip: Ip): Pick<AddressStatus, 'announcements' | 'unsentFrames'> {
    return { announcements: this.#announcing.count(ip), unsentFrames: this.#announcing.unsentCount(ip) };
  }

  /** Whether an ARP or NDP claim on `ip`, received on this NIC, could change any state. */
  isInterestedIn(ip: Ip, ifIndex: IfIndex): boolean {
    if (this.#questions.isInterestedIn(ip, ifIndex)) return true;
    const entry = this.#addressStates.get(ip);
    if (entry === undefined && !this.#probeAhead.has(ip)) return false;
    if (entry !== undefined && 'target' in entry) return entry.target.ifIndex === ifIndex;
    return this.#nicAssignment.nicOf(ip) === ifIndex;
  }

  /** The cached probe result for `ip`, unless it has expired. */
  evidence(ip: Ip, now: Instant): WireEvidence | undefined {
    return this.#questions.probing.evidence(ip, now);
  }

  /** Whether `ip` may already be written to a Service's status, although lbd is still waiting for late replies. */
  isPresumedFree(ip: Ip): boolean {
    return this.#questions.probing.isPresumedFree(ip);
  }

  /**
   * Whether another machine uses `ip`, which this host is acquiring or has just allocated. A member counts only if the VIP had no
   * recent owner, and never with `ignoreMembers`.
   */
  isTakenByOther(ip: Ip, { ignoreMembers = false } = {}): boolean {
    const entry = this.#addressStates.get(ip);
    if (entry === undefined) return this.#questions.probing.isRefuted(ip);
    if (entry.status !== 'conflict' || this.#questions.isLeftOver(entry.mac)) return false;
    if (!this.#questions.isMember(entry.mac)) return true;
    return !ignoreMembers && (this.desired(ip)?.entry ?? FIRST).kind === 'first';
  }

  /** The failover state of a VIP that is waiting for its previous owner to stop answering. */
  takeOver(ip: Ip): TakeOverState | undefined {
    return this.#questions.takeOver(ip);
  }

  select(ip: Ip): NicSelection {
    return this.#nicAssignment.select(ip);
  }

  #handle(event: Event, now: Instant): void {
    switch (event.kind) {
      case 'desired-changed':
        return this.#onDesired(event.addresses, event.candidates, now);
      case 'host-changed':
        return this.#onHost(event.host, now);
      case 'link-bounced':
        return this.#held.bounced(event.ifIndex, now);
      case 'addresses-changed':
        this.#held.v6OfHost = event.v6OfHost ?? this.#held.v6OfHost;
        return this.#onKernel(event.present, event.gone, now);
      case 'withdraw':
        return this.#onWithdraw(event.ips, now);
      case 'announce':
        return this.#held.announce(event.ips, now);
      case 'released':
        return this.#onReleased(event.ips, now);
      case 'allocated':
        return this.#onGiven(event.ips, now);
      case 'renewals':
        return this.#onRenewals(event, now);
      case 'claim-heard':
        return this.#onClaim(event, now);
      case 'probes-unsent':
        this.#held.unsent(event.ips, now);
        return this.#questions.unsent(event.ips, now);
      case 'announcements-unsent':
        return this.#held.notAnnounced(event.frames, now);
      case 'programmed':
        return this.#onProgrammed(event.outcomes, event.sentAt, now);
      case 'settings-changed':
        return this.#onSettings(event.settings, now);
      case 'stopped':
        return this.#removeAll(now);
      case 'time-passed':
        return;
      default:
        event satisfies never;
    }
  }

  // --- events -------------------------------------------------------------------------------------------------

  #onDesired(addresses: readonly DesiredAddress[], candidates: readonly Candidate[], now: Instant): void {
    const before = this.#desired;
    this.#desired = new Map(addresses.map((address) => [address.ip, address]));
    this.#probeAhead.replace(candidates);
    this.#nicAssignment.keepOnly((ip) => this.#desired?.has(ip) === true || this.#probeAhead.has(ip));
    for (const [ip, { entry }] of this.#desired) {
      const known = this.#addressStates.get(ip);
      const isNews = this.#questions.entitle(ip, entry ?? FIRST, known?.status === 'held');
      if (isNews || before?.has(ip) !== true || known === undefined) this.#settle(ip, now);
    }
    for (const ip of [...this.entries().keys()]) if (!this.#desired.has(ip)) this.#settle(ip, now);
    if (before === undefined) this.#removeOrphans(this.#kernel.all());
  }

  /** Removes the VIPs and discards their probe results, because another host may hold them now. */
  #onWithdraw(ips: readonly Ip[], now: Instant): void {
    for (const ip of ips) {
      this.#desired?.delete(ip);
      this.#drop(ip, now);
      this.#questions.forget(ip);
    }
  }

  #onReleased(ips: readonly Ip[], now: Instant): void {
    if (!this.#probeAhead.released(ips, now)) return;
    this.#effects.push({ kind: 'evidence-changed' });
  }

  /** Sends confirmation probes during the status write, because a machine may have appeared since the addresses were probed. */
  #onGiven(ips: readonly Ip[], now: Instant): void {
    for (const ip of ips) {
      const selection = this.#addressStates.get(ip) === undefined ? this.select(ip) : undefined;
      if (selection?.kind === 'nic') this.#questions.probing.confirm(ip, selection.nic.ifIndex, now);
    }
  }

  #onRenewals(event: Extract<Event, { kind: 'renewals' }>, now: Instant): void {
    if (!this.#held.allow(event.allowed, event, now)) return;
    this.#questions.probing.doubt((ifIndex, ip) => isIn(event, ifIndex, ip), now);
    this.#probeAhead.schedule(now);
    for (const [ip, entry] of [...this.entries()])
      if ('target' in entry && this.#held.renewals.isAllowed(entry.target.ifIndex, ip)) this.#settle(ip, now);
  }

  #onHost(host: HostView, now: Instant): void {
    const renewed = this.#nicAssignment.replace(host);
    if (renewed === undefined) return;
    for (const ifIndex of renewed) this.#held.announceAll(ifIndex, now);
    this.#questions.keepOnly((ip) => this.#nicAssignment.nicOf(ip));
    for (const ip of this.#desired?.keys() ?? []) this.#settle(ip, now);
    for (const ip of [...this.entries().keys()]) if (this.#desired?.has(ip) !== true) this.#settle(ip, now);
    for (const { ip } of this.#kernel.all())
      if (this.#addressStates.get(ip) === undefined) this.#settle(ip, now);
    this.#probeAhead.schedule(now);
  }

  #onSettings(settings: LocalSettings, now: Instant): void {
    this.#settings = settings;
    this.#held.configure(settings.lifetimeMs);
    this.#held.announceEvery(settings.announceIntervalMs ?? 0, now);
    for (const ip of [...this.entries().keys()]) this.#settle(ip, now);
    this.#held.renewals.by(now);
  }

  #onKernel(present: readonly KernelAddress[], gone: readonly Placed[], now: Instant): void {
    for (const address of gone) this.#kernel.vanished(address.ip, address);
    for (const address of present) this.#kernel.noticed(address, now);
    for (const address of gone) this.#settle(address.ip, now);
    for (const address of present) this.#settle(address.ip, now);
    if (this.#desired !== undefined) this.#removeOrphans(present);
  }

  #onClaim(event: Extract<Event, { kind: 'claim-heard' }>, now: Instant): void {
    const { claim, ifIndex, member } = event;
    const { ip, mac } = claim;
    if (this.#nicAssignment.host.macs.has(mac) || !this.isInterestedIn(ip, ifIndex)) return;
    const entry = this.#addressStates.get(ip);
    if (entry?.status === 'held') {
      if (claim.kind === 'wants') return;
      const grant = this.desired(ip)?.entry;
      if (member === undefined && claim.isReply && this.#questions.answeredLate(ip, ifIndex, mac, now))
        return this.#giveBack(ip, entry, now);
      if (member === undefined && this.desired(ip)?.isLost === true) return this.#giveBack(ip, entry, now);
      const isFormerOwner = grant?.kind === 'hand-over' && now <= grant.until;
      return this.#held.rivalHeard(ip, entry, { mac, isMember: member !== undefined, isFormerOwner }, now);
    }
    const { probing } = this.#questions;
    // A machine outside the cluster has answered the confirmation probe. The owner's announcement, earlier or later, does not override that.
    if (member !== undefined && probing.isRefuted(ip)) return;
    if (member === undefined && claim.isReply && probing.refute(ip) && entry === undefined) {
      probing.answered(ip, ifIndex, mac, now, CONFLICT_RETRY_MS);
      this.#effects.push({ kind: 'evidence-changed' });
      return;
    }
    const before = this.evidence(ip, now);
    const isGiven = probing.isConfirming(ip);
    const ownMac = this.#nicAssignment.macOf(ifIndex);
    if (!this.#questions.heard(claim, ifIndex, ownMac, member === 'ended', now)) return;
    const isReleased = member !== undefined && entry === undefined;
    if (isReleased) this.#probeAhead.memberAnswered(ip, before, now);
    if ((before?.kind !== 'answered' || isReleased) && (isGiven || this.#probeAhead.has(ip)))
      this.#effects.push({ kind: 'evidence-changed' });
    this.#settle(ip, now);
  }

  #onProgrammed(outcomes: readonly Outcome[], sentAt: Instant, now: Instant): void {
    for (const outcome of outcomes) {
      const { request } = outcome;
      if (request.op === 'remove') {
        this.#onRemoved(outcome, now);
        continue;
      }
      if (!outcome.ok) {
        const entry = this.#addressStates.at(request.ip, request);
        if (entry !== undefined) this.#onProgramFailed(entry, outcome, now);
        else this.#onMoveFailed(outcome);
        continue;
      }
      const validUntil = after(sentAt, request.lifetimeMs === 0 ? NEVER : request.lifetimeMs);
      const { ip, ifIndex, prefixLength } = request;
      const address = { ip, ifIndex, prefixLength, validUntil };
      if (request.op === 'add') this.#kernel.appeared(address);
      else this.#kernel.renewed(address);
      // Finish a prefix length change first, so that its add request counts as a renewal.
      if (isMove(this.#addressStates.get(ip), request)) this.#settle(ip, now);
      const entry = this.#addressStates.at(ip, request);
      if (entry === undefined) {
        this.#settle(request.ip, now);
        this.#removeOrphans([request]);
        continue;
      }
      this.#held.renewals.confirmed(validUntil, sentAt);
      if (entry.status === 'adding' && this.#questions.isFoundTaken(ip, now)) {
        this.#giveBack(ip, entry, now);
      } else if (entry.status === 'adding') {
        this.#hold(request.ip, entry.target, validUntil, now, 'taken');
      } else if (entry.status === 'held') {
        this.#held.renewed(entry, validUntil, sentAt, now);
      }
    }
  }

  #onRemoved(outcome: Outcome, now: Instant): void {
    if (outcome.ok) return;
    const { ip, ifIndex } = outcome.request;
    if (outcome.errno === 'EADDRNOTAVAIL' || outcome.errno === 'ENODEV')
      return this.#kernel.vanished(ip, outcome.request);
    this.#kernel.kept(ip, outcome.request, now);
    this.#report({ kind: 'remove-failed', ip, ifIndex, reason: outcome.message });
  }

  /** Reports a failed prefix length change. The old address still answers, and `HeldAddresses.changePrefix()` retries. */
  #onMoveFailed({ request, errno, message }: Extract<Outcome, { ok: false }>): void {
    const { ip, ifIndex } = request;
    if (errno === 'ETIME' || errno === 'EEXIST' || !isMove(this.#addressStates.get(ip), request)) return;
    this.#report({ kind: 'add-failed', ip, ifIndex, reason: message });
  }

  #onProgramFailed(entry: Entry, outcome: Extract<Outcome, { ok: false }>, now: Instant): void {
    const { ip, ifIndex } = outcome.request;
    if (entry.status === 'held') return this.#held.notRenewed(ip, entry, outcome, now);
    if (entry.status !== 'adding') return;
    if (outcome.errno === 'ETIME') {
      this.#questions.late(ip);
      return this.#probe(ip, entry.target, entry.attempts, now);
    }
    if (outcome.errno === 'EEXIST') {
      // Another program added the address first. Treat it as foreign until the netlink notification shows whose it is.
      this.#wait(ip, 'foreign', `${ip} is already on this NIC and was not added by lbd`);
      this.#wakeAt.set(ip, after(now, RETRY_FIRST_MS));
      return;
    }
    const attempts = entry.attempts + 1;
    const retryAt = retryAfterRefusal(attempts, now);
    this.#addressStates.set(ip, { status: 'failed', reason: outcome.message, attempts, retryAt });
    this.#wakeAt.set(ip, retryAt);
    this.#report({ kind: 'add-failed', ip, ifIndex, reason: outcome.message });
  }

  // --- one VIP ------------------------------------------------------------------------------------------------

  /** Compares one VIP's desired state with the host and the kernel, and takes the next step. Safe to call at any time. */
  #settle(ip: Ip, now: Instant): void {
    this.#wakeAt.cancel(ip);
    const entry = this.#addressStates.get(ip);
    if (this.#desired === undefined ? !this.#kernel.has(ip) : !this.#desired.has(ip))
      return this.#drop(ip, now);
    const heldOn = entry?.status === 'held' ? entry.target.ifIndex : undefined;
    const place = this.#nicAssignment.of(ip, this.#settings.prefix, heldOn);
    if (place.kind === 'blocked') return this.#wait(ip, 'foreign', place.reason);
    if (place.kind === 'none') return this.#withoutNic(ip, entry, place.reason, now);
    const { target } = place;
    if (entry?.status === 'held') {
      if (this.#settleHeld(ip, entry, target, now)) return;
      this.#kernel.remove(ip, entry.target);
      this.#forget(ip);
    }
    if (entry?.status === 'adding' && samePlace(entry.target, target)) return;
    const present = this.#kernel.get(ip, target);
    if (present !== undefined) return this.#hold(ip, target, present.validUntil, now, 'adopted');
    const former = this.#kernel.placesOf(ip).find((place) => canOverlap(ip, place, target));
    if (former === undefined) return this.#approach(ip, target, now);
    // An earlier lbd process left the VIP with a different prefix length.
    const { ifIndex, prefixLength, validUntil } = former;
    this.#hold(ip, { ifIndex, prefixLength }, validUntil, now, 'adopted');
    this.#settle(ip, now);
  }

  /** Keeps a held VIP at `target`, or moves it there. Returns false if the VIP must be removed and probed first. */
  #settleHeld(ip: Ip, entry: Held, target: Target, now: Instant): boolean {
    entry.graceUntil = undefined;
    if (samePlace(entry.target, target)) {
      entry.move = undefined;
      if (entry.aside === undefined) this.#held.keep(ip, entry, now);
      else this.#held.resume(ip, entry, now);
      return true;
    }
    if (!canOverlap(ip, entry.target, target) || !this.#kernel.has(ip)) return false;
    this.#held.move(ip, entry, target, now);
    return true;
  }

  /** Takes the next step towards holding `ip`: probe, wait or add, depending on the probe result. */
  #approach(ip: Ip, target: Target, now: Instant): void {
    const entry = this.#addressStates.get(ip);
    if (entry?.status === 'failed' && now < entry.retryAt) {
      this.#wakeAt.set(ip, entry.retryAt);
      return;
    }
    const attempts = entry !== undefined && 'attempts' in entry ? entry.attempts : 0;
    const outcome = this.#questions.ask(ip, target.ifIndex, now);
    if (outcome.kind === 'answered') {
      const isKnown = entry?.status === 'conflict' && entry.mac === outcome.mac;
      this.#addressStates.set(ip, { status: 'conflict', target, mac: outcome.mac, retryAt: outcome.retryAt });
      this.#wakeAt.set(ip, outcome.retryAt);
      if (isKnown) return;
      this.#report({ kind: 'conflict', ip, mac: outcome.mac, ifIndex: target.ifIndex });
      this.#effects.push({ kind: 'evidence-changed' });
    } else if (outcome.kind === 'free' && this.#held.renewals.isAllowed(target.ifIndex, ip)) {
      this.#addressStates.set(ip, { status: 'adding', target, attempts });
      const deadline = this.#questions.addUntil(ip, now);
      this.#kernel.create('add', ip, target, this.#held.lifetimeMs, deadline);
    } else if (entry?.status !== 'conflict') {
      this.#addressStates.set(ip, { status: 'probing', target, attempts });
    }
  }

  /** Resets `ip` to `probing`, from any state. */
  #probe(ip: Ip, target: Target, attempts: number, now: Instant): void {
    this.#addressStates.set(ip, { status: 'probing', target, attempts });
    this.#approach(ip, target, now);
  }

  #hold(ip: Ip, target: Target, validUntil: Instant, now: Instant, how: 'taken' | 'adopted'): void {
    const isFresh = (this.desired(ip)?.entry ?? FIRST).kind === 'first';
    const freshFrom = isFresh ? this.#questions.probing.confirmedAt(ip, now) : undefined;
    this.#held.begin(ip, target, validUntil, now, how, freshFrom);
    if (how === 'taken' && this.desired(ip)?.entry?.kind === 'hand-over') this.#addressStates.keepBack(ip);
    this.#questions.spend(ip);
    if (how === 'taken') this.#questions.taken(ip, now);
  }

  #withoutNic(ip: Ip, entry: Entry | undefined, reason: string, now: Instant): void {
    if (entry?.status === 'held' && this.#nicAssignment.isUp(entry.target.ifIndex)) {
      entry.graceUntil ??= after(now, SUBNET_GRACE_MS);
      if (now < entry.graceUntil) {
        this.#wakeAt.set(ip, entry.graceUntil);
        if (!isSecondary(ip, entry.target)) return this.#held.keep(ip, entry, now);
        entry.aside = reason;
        return this.#kernel.removeAllOf(ip);
      }
    }
    this.#wait(ip, 'no-interface', reason);
  }

  /** Removes `ip` from the kernel, and waits for the host's network configuration to change. */
  #wait(ip: Ip, why: 'no-interface' | 'foreign', reason: string): void {
    const entry = this.#addressStates.get(ip);
    this.#kernel.removeAllOf(ip);
    if (entry?.status === 'waiting' && entry.reason === reason) return;
    this.#forget(ip);
    this.#addressStates.set(ip, { status: 'waiting', why, reason });
    // A NIC goes down in steps, each with its own reason. Status shows the last reason, and the log shows the first.
    if (entry?.status === 'waiting' && entry.why === why) return;
    this.#report({ kind: 'waiting', ip, why, reason, wasHeld: entry?.status === 'held' });
  }

  /** Handles a missed renewal deadline. Another host may hold the VIP by now, so lbd removes it and probes before adding it again. */
  #takeAnew(ip: Ip, entry: Held, now: Instant): void {
    this.#announcing.stop(ip);
    this.#questions.spend(ip);
    this.#kernel.remove(ip, entry.target);
    this.#report({ kind: 'lost', ip, ifIndex: entry.target.ifIndex });
    this.#probe(ip, entry.target, 0, now);
  }

  /**
   * Removes the VIP and probes again, because another machine has a better right to it: it replied late to a probe, or has the DHCP lease.
   */
  #giveBack(ip: Ip, { target }: Pick<Held, 'target'>, now: Instant): void {
    this.#announcing.stop(ip);
    this.#kernel.remove(ip, target);
    this.#probe(ip, target, 0, now);
  }

  #drop(ip: Ip, now: Instant): void {
    this.#kernel.removeAllOf(ip);
    this.#questions.revoke(ip);
    const entry = this.#addressStates.get(ip);
    if (entry === undefined) return;
    this.#forget(ip);
    // While holding the VIP, this host would have seen any other machine's claim. So a Service can get it again without a probe.
    if (entry.status === 'held' && entry.rival === undefined && entry.member === undefined)
      this.#questions.probing.trust(ip, entry.target.ifIndex, now);
    this.#report({ kind: 'dropped', ip, wasHeld: entry.status === 'held' });
  }

  #forget(ip: Ip): void {
    this.#addressStates.delete(ip);
    this.#wakeAt.cancel(ip);
    this.#announcing.stop(ip);
    this.#held.forget(ip);
    this.#questions.forget(ip);
  }

  // --- the kernel ---------------------------------------------------------------------------------------------

  /** Removes lbd's addresses that match no VIP's NIC and prefix length: leftovers of an earlier configuration or process. */
  #removeOrphans(addresses: readonly Placed[]): void {
    for (const address of addresses)
      if (this.#addressStates.at(address.ip, address) === undefined) this.#kernel.remove(address.ip, address);
  }

  #removeAll(now: Instant): void {
    for (const address of this.#kernel.all()) this.#kernel.remove(address.ip, address);
    for (const ip of [...this.entries().keys()]) this.#drop(ip, now);
    this.#desired = new Map();
    this.#probeAhead.replace([]);
    this.#held.renewals.done(now, 0, false);
  }

  // --- time ---------------------------------------------------------------------------------------------------

  #advance(now: Instant): void {
    const checked = this.#held.checkWire(now);
    for (const ip of this.#wakeAt.takeDue(now)) this.#settle(ip, now);
    if (this.#kernel.keptUntil <= now) this.#removeOrphans(this.#kernel.takeKept(now));
    if (this.#held.renewals.at <= now) this.#held.renewAll(now);
    // Announcements go before background probes, so that VIPs with clients have priority under the rate limit.
    const announcements = this.#held.announceDue(now);
    this.#probeAhead.advance(now, (ip) => this.#addressStates.get(ip) !== undefined);
    const round = this.#questions.advance(now);
    for (const ip of round.concluded) this.#settle(ip, now);
    if (round.concluded.length > 0) this.#probeAhead.schedule(now);
    if (round.presumed.some((ip) => this.#probeAhead.has(ip)))
      this.#effects.push({ kind: 'evidence-changed', isSilence: true });
    for (const served of round.served) this.#report({ kind: 'still-served', ...served });
    for (const { ip, ifIndex, to } of [...checked, ...round.frames])
      this.#effects.push({ kind: 'send', frame: 'probe', ip, ifIndex, to });
    for (const { ip, ifIndex } of this.#held.askOthers(now))
      this.#effects.push({ kind: 'send', frame: 'probe', ip, ifIndex, to: undefined, isRoutine: true });
    for (const { ip, ifIndex, form } of announcements)
      this.#effects.push({ kind: 'send', frame: 'announce', ip, ifIndex, to: undefined, form });
  }

  #report(report: Report): void {
    this.#effects.push({ kind: 'report', report });
  }
}

/** Whether the request adds a held VIP with its new prefix length. */
function isMove(entry: Entry | undefined, request: Program): boolean {
  const move = entry?.status === 'held' ? entry.move : undefined;
  return move !== undefined && request.op === 'add' && samePlace(move.target, request);
}
