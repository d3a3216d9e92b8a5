/**
 * The state machine for one host's layer 2 VIPs. For each VIP it selects the NIC, probes the subnet, adds the address with a kernel
 * lifetime, and then renews and announces it. It is level-triggered: an event only says which VIPs to pass to `#converge()`.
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

import type { VipStateOnHost } from '../../election/types.ts';
import { Alarms } from '../../lib/alarms.ts';
import type { Ip } from '../../lib/ip.ts';
import { after, earliest, type Instant, instant, NEVER } from '../../lib/time.ts';
import { type HostView, type NicSelection, nicOf } from '../host/nic-selection.ts';
import { AddressProbes, NEW_VIP_ACQUISITION, type Precedence } from '../probing/address-probes.ts';
import type { FailoverState, SubnetKnowledge } from '../probing/failover-probes.ts';
import { ProbeAhead } from '../probing/probe-ahead.ts';
import { CONFLICT_RETRY_MS, probeBudget } from '../probing/probing.ts';
import { isInScope } from '../probing/resume-checks.ts';
import { isSameTarget } from '../programming/kernel-addresses.ts';
import { RETRY_FIRST_MS, retryAtAfterFailure } from '../programming/kernel-backoff.ts';
import { KernelRequests } from '../programming/kernel-requests.ts';
import type {
  AddressStatus,
  DesiredAddress,
  IfIndex,
  KernelAddress,
  ProbeCandidate,
  ProbeResult,
} from '../types.ts';
import { FrameRateLimiter } from '../wire/frame-rate-limit.ts';
import { AddressStates, electionStateOf } from './address-states.ts';
import { AnnouncementScheduler } from './announcing.ts';
import { HeldAddresses } from './held-addresses.ts';
import type {
  Effect,
  Event,
  HeldVip,
  Layer2Settings,
  Layer2VipState,
  NicAndPrefix,
  PlacedAddress,
  Report,
  VipOutcome,
  VipRequest,
} from './layer2-types.ts';
import { canHaveBothPrefixes, isSecondary, NicAssignment } from './nic-assignment.ts';
import type { ClusterVips } from './slow-round.ts';

/** How long lbd keeps a VIP while its NIC is up but has no host address in the subnet, for example while a DHCP client restarts. */
export const SUBNET_GRACE_MS = 5_000;

/** For this long after the carrier returns, a VIP that was kept without it yields to a machine that has taken the address meanwhile. */
const YIELD_AFTER_CARRIER_MS = 5_000;

export class Layer2Vips {
  #settings: Layer2Settings;
  readonly #nicAssignment = new NicAssignment();
  readonly #addressStates = new AddressStates();
  readonly #kernel = new KernelRequests();
  readonly #probeBudget = probeBudget();
  readonly #probes: AddressProbes;
  /** Counts all outgoing frames, to keep each NIC below 15 ARP frames per second. */
  readonly #rateLimiter = new FrameRateLimiter();
  readonly #announcer: AnnouncementScheduler;
  /** The VIPs that this host should hold. Undefined until the Services are known; lbd renews the VIPs in the kernel meanwhile. */
  #desired: Map<Ip, DesiredAddress> | undefined;
  /** The list that `#desired` was built from. */
  #desiredList: readonly DesiredAddress[] | undefined;
  readonly #probeAhead: ProbeAhead;
  /** When to run `#converge()` for each VIP again, for retries, grace periods and repairs. */
  readonly #convergeAt = new Alarms<Ip>();
  #effects: Effect[] = [];
  readonly #heldVips: HeldAddresses;
  readonly #precedence: Precedence | undefined;

  constructor(
    settings: Layer2Settings,
    subnetInfo?: SubnetKnowledge,
    cluster?: ClusterVips,
    precedence?: Precedence,
  ) {
    this.#precedence = precedence;
    this.#settings = settings;
    this.#announcer = new AnnouncementScheduler(this.#rateLimiter, cluster);
    this.#probes = new AddressProbes(
      this.#probeBudget,
      subnetInfo,
      this.#rateLimiter,
      (ifIndex, ip) => this.#heldVips.renewals.isAllowed(ifIndex, ip),
      precedence,
    );
    this.#probeAhead = new ProbeAhead(
      this.#probes.probing,
      (ip) => this.selectNic(ip),
      (ip, ifIndex, now) => this.#probes.timingFor(ip, ifIndex, now),
    );
    this.#heldVips = new HeldAddresses(
      {
        vipStates: this.#addressStates,
        kernel: this.#kernel,
        announcing: this.#announcer,
        convergeAt: this.#convergeAt,
        probeBudget: this.#probeBudget,
        rateLimiter: this.#rateLimiter,
        report: (report) => this.#report(report),
        onExpired: (ip, vip, now) => this.#reacquire(ip, vip, now),
      },
      settings.lifetimeMs,
    );
    this.#announcer.setPeriod(settings.announceIntervalMs ?? 0, [], instant(0));
  }

  step(event: Event, now: Instant): readonly Effect[] {
    this.#effects = [];
    this.#handle(event, now);
    this.#advance(now);
    for (const [ip, state] of this.#addressStates.takeChanges()) {
      this.#effects.push({ kind: 'state-changed', ip, state });
    }
    const kernelEffects = this.#kernel.take();
    // Kernel requests go before frames. A new VIP is announced only after the kernel's response (`#onKernelResponses()`).
    return kernelEffects.length === 0 ? this.#effects : [...kernelEffects, ...this.#effects];
  }

  deadline(): Instant {
    return earliest(
      this.#heldVips.renewals.nextAt,
      this.#heldVips.nextProbeAt,
      this.#convergeAt.first(),
      this.#probeAhead.deadline(),
      this.#probes.deadline(),
      this.#announcer.deadline(),
      this.#kernel.nextRetryAt,
    );
  }

  entries(): ReadonlyMap<Ip, Layer2VipState> {
    return this.#addressStates.all;
  }

  /** The state of the VIP `ip` on this host, in the coarser form that the election uses. */
  state(ip: Ip): VipStateOnHost {
    return electionStateOf(this.#addressStates.get(ip));
  }

  get conflicts(): Pick<HeldAddresses, 'hasConflicts' | 'conflictingIps'> {
    return this.#heldVips;
  }

  /** The ARP and NDP rate limit of each NIC, exposed so that lbd's other senders share it. */
  get rateLimiter(): FrameRateLimiter {
    return this.#rateLimiter;
  }

  /** Read-only access to the VIPs' kernel lifetimes, and to the period of their duplicate address probes. */
  get lifetimes(): Pick<HeldAddresses, 'lifetimeMs' | 'lifetimeLeftMs' | 'lastRenewedAt' | 'scanPeriodMs'> {
    return this.#heldVips;
  }

  /** Whether conflict probes could be sent now, ahead of schedule. Sending them while lbd is awake anyway saves a wake-up. */
  canScanEarly(now: Instant): boolean {
    return this.#heldVips.scanReadyAt <= now;
  }

  /** Whether a queued kernel request still matches the VIP's state. A stale add or renewal could restore a released VIP (safety rule 4). */
  isStillValid(request: VipRequest, now: Instant): boolean {
    if (request.op === 'remove') return true;
    const vip = this.#addressStates.get(request.ip);
    if (vip?.status !== 'held' && vip?.status !== 'adding') return false;
    if (vip.status === 'held' && vip.suspendReason !== undefined) return false;
    if (!isSameTarget(vip.target, request) && !isPrefixChange(vip, request)) return false;
    if (vip.status === 'held' && request.op === 'renew')
      return this.#heldVips.mayExtend(request.ip, vip, now);
    if (vip.status === 'held') return this.#heldVips.mayRenew(request.ip, vip);
    return this.#heldVips.renewals.isAllowed(request.ifIndex, request.ip);
  }

  host(): HostView {
    return this.#nicAssignment.host;
  }

  desired(ip: Ip): DesiredAddress | undefined {
    return this.#desired?.get(ip);
  }

  announcements(ip: Ip): Pick<AddressStatus, 'announcements' | 'unsentFrames'> {
    return { announcements: this.#announcer.count(ip), unsentFrames: this.#announcer.unsentCount(ip) };
  }

  /** Whether an ARP or NDP frame about `ip`, received on this NIC, matters to the state machine. */
  isInterestedIn(ip: Ip, ifIndex: IfIndex): boolean {
    if (this.#probes.isInterestedIn(ip, ifIndex)) return true;
    const vip = this.#addressStates.get(ip);
    if (vip === undefined && !this.#probeAhead.has(ip)) return false;
    if (vip !== undefined && 'target' in vip) return vip.target.ifIndex === ifIndex;
    return this.#nicAssignment.nicOf(ip) === ifIndex;
  }

  /** The cached probe result for `ip`, unless it has expired. */
  probeResult(ip: Ip, now: Instant): ProbeResult | undefined {
    return this.#probes.probing.resultOf(ip, now);
  }

  /** Whether `ip` is probably free: its probes got no reply so far. That is enough to write it to a Service's status. */
  isPresumedFree(ip: Ip): boolean {
    return this.#probes.probing.isPresumedFree(ip);
  }

  /** Whether the probe that confirms a newly allocated IP waits for the rate limit, or for a reply. */
  isConfirming(ip: Ip): boolean {
    return this.#probes.probing.isConfirming(ip);
  }

  /** Whether another machine answers for a VIP that this host is acquiring or allocating. Cluster members count only for a new VIP. */
  isTakenByOther(ip: Ip, { ignoreMembers = false } = {}): boolean {
    const vip = this.#addressStates.get(ip);
    if (vip === undefined) return this.#probes.probing.isFoundInUse(ip);
    if (vip.status !== 'conflict' || this.#probes.hasLbdExited(vip.mac)) return false;
    if (!this.#probes.isMember(vip.mac)) return true;
    return !ignoreMembers && (this.desired(ip)?.acquisition ?? NEW_VIP_ACQUISITION).kind === 'first';
  }

  /** The failover state of a VIP that is waiting for its previous owner to stop answering. */
  failoverState(ip: Ip): FailoverState | undefined {
    return this.#probes.failoverState(ip);
  }

  /** Whether the probes for the VIP wait for a host that goes first. */
  awaitsTurn(ip: Ip, now: Instant): boolean {
    return this.#probes.awaitsTurn(ip, now);
  }

  /** Whether a member's NIC answers for the VIP, and lbd polls it to notice when that stops. */
  isPolled(ip: Ip): boolean {
    const vip = this.#addressStates.get(ip);
    return vip?.status === 'conflict' && this.#probes.isMember(vip.mac);
  }

  /** The NIC on which to probe `ip`. Without a carrier there is none, because silence would prove nothing (safety rule 3). */
  selectNic(ip: Ip): NicSelection {
    const selection = this.#nicAssignment.select(ip);
    if (selection.kind !== 'nic' || selection.nic.up) return selection;
    return { kind: 'none', reason: `${selection.nic.name} has no carrier` };
  }

  #handle(event: Event, now: Instant): void {
    switch (event.kind) {
      case 'grants-changed':
        return this.#onDesired(event.addresses, event.candidates, now);
      case 'host-changed':
        return this.#onHostChanged(event.host, now);
      case 'link-bounced':
        return this.#heldVips.onLinkBounced(event.ifIndex, now);
      case 'addresses-changed':
        this.#heldVips.hostV6Count = event.hostV6Count ?? this.#heldVips.hostV6Count;
        return this.#onKernelAddresses(event.present, event.gone, now);
      case 'withdraw':
        return this.#onWithdraw(event.ips, now);
      case 'announce':
        return this.#heldVips.announce(event.ips, now);
      case 'released':
        return this.#onReleased(event.ips, now);
      case 'allocated':
        return this.#onAllocated(event.ips, now);
      case 'renewals':
        return this.#onRenewals(event, now);
      case 'sender-seen':
        return this.#onArpNdpSender(event, now);
      case 'probes-unsent':
        this.#heldVips.onProbesUnsent(event.ips, now);
        return this.#probes.onUnsent(event.ips, now);
      case 'announcements-unsent':
        return this.#heldVips.onAnnouncementsUnsent(event.frames, now);
      case 'programmed':
        return this.#onKernelResponses(event.outcomes, event.sentAt, now);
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

  #onDesired(
    addresses: readonly DesiredAddress[],
    candidates: readonly ProbeCandidate[],
    now: Instant,
  ): void {
    const previous = this.#desired;
    this.#probeAhead.replace(candidates);
    // Most plans change no VIP. The sizes show that none was withdrawn meanwhile, and that each has a state.
    const isComplete = previous?.size === addresses.length && this.entries().size === addresses.length;
    if (addresses === this.#desiredList && isComplete) return;
    this.#desiredList = addresses;
    this.#desired = new Map(addresses.map((address) => [address.ip, address]));
    this.#heldVips.expect(this.#desired.keys());
    this.#nicAssignment.keepOnly((ip) => this.#desired?.has(ip) === true || this.#probeAhead.has(ip));
    for (const [ip, { acquisition }] of this.#desired) {
      const state = this.#addressStates.get(ip);
      const hasChanged = this.#probes.setAcquisition(
        ip,
        acquisition ?? NEW_VIP_ACQUISITION,
        state?.status === 'held',
      );
      if (hasChanged || previous?.has(ip) !== true || state === undefined) this.#converge(ip, now);
    }
    for (const ip of [...this.entries().keys()]) if (!this.#desired.has(ip)) this.#converge(ip, now);
    if (previous === undefined) this.#removeOrphans(this.#kernel.all());
  }

  /** Removes VIPs that this host must no longer hold, and discards their probe results, because another host may hold them now. */
  #onWithdraw(ips: readonly Ip[], now: Instant): void {
    for (const ip of ips) {
      this.#desired?.delete(ip);
      this.#release(ip, now);
      this.#probes.forget(ip);
    }
  }

  #onReleased(ips: readonly Ip[], now: Instant): void {
    if (!this.#probeAhead.onReleased(ips, now)) return;
    this.#effects.push({ kind: 'probe-result-changed' });
  }

  /** Probes newly allocated IPs once more while their Service status is written, because a machine may have started to use them. */
  #onAllocated(ips: readonly Ip[], now: Instant): void {
    for (const ip of ips) {
      const selection = this.#addressStates.get(ip) === undefined ? this.selectNic(ip) : undefined;
      if (selection?.kind === 'nic') this.#probes.probing.confirm(ip, selection.nic.ifIndex, now);
    }
  }

  #onRenewals(event: Extract<Event, { kind: 'renewals' }>, now: Instant): void {
    if (!this.#heldVips.allow(event.allowed, event, now)) return;
    this.#probes.resume((ifIndex, ip) => isInScope(event, ifIndex, ip), event.wasOnlyStalled === true, now);
    this.#probeAhead.schedule(now);
    for (const [ip, vip] of [...this.entries()])
      if ('target' in vip && this.#heldVips.renewals.isAllowed(vip.target.ifIndex, ip))
        this.#converge(ip, now);
  }

  #onHostChanged(host: HostView, now: Instant): void {
    const keptOn = this.host().nics.flatMap(({ ifIndex, keepsVips }) => (keepsVips ? ifIndex : []));
    for (const vip of this.entries().values())
      if (vip.status === 'held' && keptOn.includes(vip.target.ifIndex))
        vip.yieldsUntil = after(now, YIELD_AFTER_CARRIER_MS);
    const nicsToReannounce = this.#nicAssignment.replace(host);
    if (nicsToReannounce === undefined) return;
    for (const ifIndex of nicsToReannounce) this.#heldVips.announceAll(ifIndex, now);
    this.#probes.keepOnly((ip) => nicOf(this.selectNic(ip)));
    for (const ip of this.#desired?.keys() ?? []) this.#converge(ip, now);
    for (const ip of [...this.entries().keys()]) if (this.#desired?.has(ip) !== true) this.#converge(ip, now);
    for (const { ip } of this.#kernel.all())
      if (this.#addressStates.get(ip) === undefined) this.#converge(ip, now);
    this.#probeAhead.schedule(now);
  }

  #onSettings(settings: Layer2Settings, now: Instant): void {
    this.#settings = settings;
    this.#heldVips.configure(settings.lifetimeMs);
    this.#heldVips.announceEvery(settings.announceIntervalMs ?? 0, now);
    for (const ip of [...this.entries().keys()]) this.#converge(ip, now);
    this.#heldVips.renewals.renewNoLaterThan(now);
  }

  #onKernelAddresses(present: readonly KernelAddress[], gone: readonly PlacedAddress[], now: Instant): void {
    for (const address of gone) this.#kernel.onRemoved(address.ip, address);
    for (const address of present) this.#kernel.onNotified(address, now);
    for (const address of gone) this.#converge(address.ip, now);
    for (const address of present) this.#converge(address.ip, now);
    if (this.#desired !== undefined) this.#removeOrphans(present);
  }

  #onArpNdpSender(event: Extract<Event, { kind: 'sender-seen' }>, now: Instant): void {
    const { sender, ifIndex, member } = event;
    const { ip, mac } = sender;
    if (this.#nicAssignment.host.macs.has(mac) || !this.isInterestedIn(ip, ifIndex)) return;
    const vip = this.#addressStates.get(ip);
    if (vip?.status === 'held') {
      if (sender.kind === 'wants') return;
      const acquisition = this.desired(ip)?.acquisition;
      if (member === undefined && sender.isReply && this.#probes.onLateReply(ip, ifIndex, mac, now))
        return this.#yieldToOtherMachine(ip, vip, now);
      if (member === undefined && (this.desired(ip)?.isLeaseLost === true || now < (vip.yieldsUntil ?? now)))
        return this.#yieldToOtherMachine(ip, vip, now);
      if (this.#precedence?.yieldsTo(sender)) return this.#yieldToOtherMachine(ip, vip, now);
      const isPreviousOwner = acquisition?.kind === 'hand-over' && now <= acquisition.until;
      return this.#heldVips.onWireConflict(
        ip,
        vip,
        { mac, isMember: member !== undefined, isPreviousOwner },
        now,
      );
    }
    const { probing } = this.#probes;
    // A machine outside the cluster has just answered for this IP. Ignore a member's frame, which would overwrite that conflict.
    if (member !== undefined && probing.isFoundInUse(ip)) return;
    if (member === undefined && sender.isReply && probing.recordConfirmationReply(ip) && vip === undefined) {
      probing.recordReply(ip, ifIndex, mac, now, CONFLICT_RETRY_MS);
      this.#effects.push({ kind: 'probe-result-changed' });
      return;
    }
    const previous = this.probeResult(ip, now);
    const isConfirming = probing.isConfirming(ip);
    const ownMac = this.#nicAssignment.macOf(ifIndex);
    if (!this.#probes.onArpNdpSender(sender, ifIndex, ownMac, member === 'ended', now)) return;
    const isMemberReleasing = member !== undefined && vip === undefined;
    if (isMemberReleasing) this.#probeAhead.onMemberReply(ip, previous, now);
    if ((previous?.kind !== 'answered' || isMemberReleasing) && (isConfirming || this.#probeAhead.has(ip)))
      this.#effects.push({ kind: 'probe-result-changed' });
    this.#converge(ip, now);
  }

  #onKernelResponses(outcomes: readonly VipOutcome[], sentAt: Instant, now: Instant): void {
    for (const outcome of outcomes) {
      const { request } = outcome;
      if (request.op === 'remove') {
        this.#onRemoved(outcome, now);
        continue;
      }
      if (!outcome.ok) {
        const vip = this.#addressStates.getAt(request.ip, request);
        if (vip !== undefined) this.#onRequestFailed(vip, outcome, now);
        else this.#onPrefixChangeFailed(outcome);
        continue;
      }
      const validUntil = after(sentAt, request.lifetimeMs === 0 ? NEVER : request.lifetimeMs);
      const { ip, ifIndex, prefixLength } = request;
      const address = { ip, ifIndex, prefixLength, validUntil };
      if (request.op === 'add') this.#kernel.onAdded(address);
      else this.#kernel.onRenewed(address);
      // If the kernel accepted a held VIP's new prefix length, switch to that length now. The code below then handles it as a renewal.
      if (isPrefixChange(this.#addressStates.get(ip), request)) this.#converge(ip, now);
      const vip = this.#addressStates.getAt(ip, request);
      if (vip === undefined) {
        this.#converge(request.ip, now);
        this.#removeOrphans([request]);
        continue;
      }
      this.#heldVips.renewals.onConfirmed(validUntil, sentAt);
      if (vip.status === 'adding' && this.#probes.isFoundInUse(ip, now)) {
        this.#yieldToOtherMachine(ip, vip, now);
      } else if (vip.status === 'adding') {
        this.#hold(request.ip, vip.target, validUntil, now, 'taken');
      } else if (vip.status === 'held') {
        this.#heldVips.onRenewed(vip, validUntil, sentAt, now);
      }
    }
  }

  #onRemoved(outcome: VipOutcome, now: Instant): void {
    if (outcome.ok) return;
    const { ip, ifIndex } = outcome.request;
    if (outcome.errno === 'EADDRNOTAVAIL' || outcome.errno === 'ENODEV')
      return this.#kernel.onRemoved(ip, outcome.request);
    this.#kernel.onRemovalFailed(ip, outcome.request, now);
    this.#report({ kind: 'remove-failed', ip, ifIndex, reason: outcome.message });
  }

  /** Reports that the kernel rejected a VIP's new prefix length. The VIP still works with the old one, and the change is retried. */
  #onPrefixChangeFailed({ request, errno, message }: Extract<VipOutcome, { ok: false }>): void {
    const { ip, ifIndex } = request;
    if (errno === 'ETIME' || errno === 'EEXIST' || !isPrefixChange(this.#addressStates.get(ip), request))
      return;
    this.#report({ kind: 'renew-failed', ip, ifIndex, reason: `with its new prefix length: ${message}` });
  }

  #onRequestFailed(vip: Layer2VipState, outcome: Extract<VipOutcome, { ok: false }>, now: Instant): void {
    const { ip, ifIndex } = outcome.request;
    if (vip.status === 'held') return this.#heldVips.onRenewFailed(ip, vip, outcome, now);
    if (vip.status !== 'adding') return;
    if (outcome.errno === 'ETIME') {
      this.#probes.onAddTimedOut(ip);
      return this.#restartProbing(ip, vip.target, vip.attempts, now);
    }
    if (outcome.errno === 'EEXIST') {
      // Another program seems to have added the address first. Leave it alone until the netlink notification shows who added it.
      this.#removeAndWait(ip, 'foreign', `${ip} is already on this NIC and was not added by lbd`);
      this.#convergeAt.set(ip, after(now, RETRY_FIRST_MS));
      return;
    }
    const attempts = vip.attempts + 1;
    const retryAt = retryAtAfterFailure(attempts, now);
    this.#addressStates.set(ip, { status: 'failed', reason: outcome.message, attempts, retryAt });
    this.#convergeAt.set(ip, retryAt);
    this.#report({ kind: 'add-failed', ip, ifIndex, reason: outcome.message });
  }

  /** Compares one VIP's desired state with the host and the kernel, and takes the next step. Safe to call at any time. */
  #converge(ip: Ip, now: Instant): void {
    this.#convergeAt.cancel(ip);
    const vip = this.#addressStates.get(ip);
    if (this.#desired === undefined ? !this.#kernel.has(ip) : !this.#desired.has(ip))
      return this.#release(ip, now);
    const heldOn = vip?.status === 'held' ? vip.target.ifIndex : undefined;
    const prefix = this.#settings.prefixByVip?.[ip] ?? this.#settings.prefix;
    const placement = this.#nicAssignment.placementOf(ip, prefix, heldOn);
    if (placement.kind === 'blocked') return this.#removeAndWait(ip, 'foreign', placement.reason);
    if (placement.kind === 'none') return this.#onNicMissing(ip, vip, placement.reason, now);
    const { target } = placement;
    if (vip?.status === 'held') {
      if (this.#convergeHeld(ip, vip, target, now)) return;
      this.#kernel.remove(ip, vip.target);
      this.#forget(ip);
    }
    if (vip?.status === 'adding' && isSameTarget(vip.target, target)) return;
    const inKernel = this.#kernel.get(ip, target);
    if (inKernel !== undefined) return this.#hold(ip, target, inKernel.validUntil, now, 'adopted');
    const oldAddress = this.#kernel
      .addressesOf(ip)
      .find((placement) => canHaveBothPrefixes(ip, placement, target));
    if (oldAddress === undefined) return this.#acquire(ip, target, now);
    // An earlier lbd process left the VIP with a different prefix length. Adopt it as it is, and then change the length.
    const { ifIndex, prefixLength, validUntil } = oldAddress;
    this.#hold(ip, { ifIndex, prefixLength }, validUntil, now, 'adopted');
    this.#converge(ip, now);
  }

  /** Renews or repairs a held VIP, or changes its prefix length. Returns false if the VIP must instead be removed and probed again. */
  #convergeHeld(ip: Ip, vip: HeldVip, target: NicAndPrefix, now: Instant): boolean {
    vip.graceUntil = undefined;
    if (isSameTarget(vip.target, target)) {
      vip.prefixChange = undefined;
      if (vip.suspendReason === undefined) this.#heldVips.maintain(ip, vip, now);
      else this.#heldVips.resume(ip, vip, now);
      return true;
    }
    if (!canHaveBothPrefixes(ip, vip.target, target) || !this.#kernel.has(ip)) return false;
    this.#heldVips.changePrefix(ip, vip, target, now);
    return true;
  }

  /** Takes the next step towards holding `ip`: probe, wait or add, depending on the probe result. */
  #acquire(ip: Ip, target: NicAndPrefix, now: Instant): void {
    const selection = this.selectNic(ip);
    if (selection.kind === 'none') return this.#removeAndWait(ip, 'no-interface', selection.reason);
    const vip = this.#addressStates.get(ip);
    if (vip?.status === 'failed' && now < vip.retryAt) {
      this.#convergeAt.set(ip, vip.retryAt);
      return;
    }
    const attempts = vip !== undefined && 'attempts' in vip ? vip.attempts : 0;
    const outcome = this.#probes.probe(ip, target.ifIndex, now);
    if (outcome.kind === 'answered') {
      const isKnownConflict = vip?.status === 'conflict' && vip.mac === outcome.mac;
      this.#addressStates.set(ip, { status: 'conflict', target, mac: outcome.mac, retryAt: outcome.retryAt });
      this.#convergeAt.set(ip, outcome.retryAt);
      if (isKnownConflict) return;
      this.#report({ kind: 'conflict', ip, mac: outcome.mac, ifIndex: target.ifIndex });
      this.#effects.push({ kind: 'probe-result-changed' });
    } else if (outcome.kind === 'free' && this.#heldVips.renewals.isAllowed(target.ifIndex, ip)) {
      this.#addressStates.set(ip, { status: 'adding', target, attempts });
      const deadline = this.#probes.addDeadline(ip, now);
      this.#kernel.create('add', ip, target, this.#heldVips.lifetimeMs, deadline);
    } else if (vip?.status !== 'conflict') {
      this.#addressStates.set(ip, { status: 'probing', target, attempts });
    }
  }

  #restartProbing(ip: Ip, target: NicAndPrefix, attempts: number, now: Instant): void {
    this.#addressStates.set(ip, { status: 'probing', target, attempts });
    this.#acquire(ip, target, now);
  }

  #hold(ip: Ip, target: NicAndPrefix, validUntil: Instant, now: Instant, how: 'taken' | 'adopted'): void {
    const isNewVip = (this.desired(ip)?.acquisition ?? NEW_VIP_ACQUISITION).kind === 'first';
    const announceFrom = isNewVip ? this.#probes.probing.mayAnnounceAt(ip, now) : undefined;
    this.#heldVips.startHolding(ip, target, validUntil, now, how, announceFrom);
    if (how === 'taken' && this.desired(ip)?.acquisition?.kind === 'hand-over')
      this.#addressStates.deferUntilAnnounced(ip);
    this.#probes.markAcquisitionUsed(ip);
    if (how === 'taken') this.#probes.onAdded(ip, now);
  }

  #onNicMissing(ip: Ip, vip: Layer2VipState | undefined, reason: string, now: Instant): void {
    if (vip?.status === 'held' && this.#nicAssignment.isUp(vip.target.ifIndex)) {
      vip.graceUntil ??= after(now, SUBNET_GRACE_MS);
      if (now < vip.graceUntil) {
        this.#convergeAt.set(ip, vip.graceUntil);
        if (!isSecondary(ip, vip.target)) return this.#heldVips.maintain(ip, vip, now);
        vip.suspendReason = reason;
        return this.#kernel.removeAllOf(ip);
      }
    }
    this.#removeAndWait(ip, 'no-interface', reason);
  }

  /** Removes `ip` from the kernel, and waits for the host's network configuration to change. */
  #removeAndWait(ip: Ip, why: 'no-interface' | 'foreign', reason: string): void {
    const vip = this.#addressStates.get(ip);
    this.#kernel.removeAllOf(ip);
    if (vip?.status === 'waiting' && vip.reason === reason) return;
    this.#forget(ip);
    this.#addressStates.set(ip, { status: 'waiting', why, reason });
    // A NIC goes down in steps, each with its own reason. Status shows the last reason, and the log shows the first.
    if (vip?.status === 'waiting' && vip.why === why) return;
    this.#report({ kind: 'waiting', ip, why, reason, wasHeld: vip?.status === 'held' });
  }

  /** Handles a missed renewal deadline. Another host may hold the VIP by now, so lbd removes it and probes before adding it again. */
  #reacquire(ip: Ip, vip: HeldVip, now: Instant): void {
    this.#announcer.stop(ip);
    this.#probes.markAcquisitionUsed(ip);
    this.#kernel.remove(ip, vip.target);
    this.#report({ kind: 'lost', ip, ifIndex: vip.target.ifIndex });
    this.#restartProbing(ip, vip.target, 0, now);
  }

  /** Releases a VIP to another machine, and probes it again. That one replied late, has the DHCP lease, came while the carrier was lost, or goes first. */
  #yieldToOtherMachine(ip: Ip, { target }: Pick<HeldVip, 'target'>, now: Instant): void {
    this.#announcer.stop(ip);
    this.#kernel.remove(ip, target);
    this.#restartProbing(ip, target, 0, now);
  }

  #release(ip: Ip, now: Instant): void {
    this.#kernel.removeAllOf(ip);
    this.#probes.stopAcquiring(ip);
    const vip = this.#addressStates.get(ip);
    if (vip === undefined) return;
    this.#forget(ip);
    // No other machine used the VIP while this host held it. Mark the IP as free, so that the next Service need not wait for probes.
    if (vip.status === 'held' && vip.conflict === undefined && vip.conflictingMember === undefined)
      this.#probes.probing.markFree(ip, vip.target.ifIndex, now);
    this.#report({ kind: 'dropped', ip, wasHeld: vip.status === 'held' });
  }

  #forget(ip: Ip): void {
    this.#addressStates.delete(ip);
    this.#convergeAt.cancel(ip);
    this.#announcer.stop(ip);
    this.#heldVips.forget(ip);
    this.#probes.forget(ip);
  }

  /** Removes lbd's kernel addresses that match no VIP by IP, NIC and prefix length, such as leftovers of an earlier process. */
  #removeOrphans(addresses: readonly PlacedAddress[]): void {
    for (const address of addresses)
      if (this.#addressStates.getAt(address.ip, address) === undefined)
        this.#kernel.remove(address.ip, address);
  }

  #removeAll(now: Instant): void {
    for (const address of this.#kernel.all()) this.#kernel.remove(address.ip, address);
    for (const ip of [...this.entries().keys()]) this.#release(ip, now);
    this.#desired = new Map();
    this.#probeAhead.replace([]);
    this.#heldVips.renewals.onBatchSent(now, 0, false);
  }

  #advance(now: Instant): void {
    const urgentProbes = this.#heldVips.takeUrgentProbes(now);
    for (const ip of this.#convergeAt.takeDue(now)) this.#converge(ip, now);
    if (this.#kernel.nextRetryAt <= now) this.#removeOrphans(this.#kernel.takeRemovalRetries(now));
    if (this.#heldVips.renewals.nextAt <= now) this.#heldVips.renewAll(now);
    // Announcements go before background probes, so that VIPs with clients have priority under the rate limit.
    const announcements = this.#heldVips.announceDue(now);
    this.#probeAhead.advance(now, (ip) => this.#addressStates.get(ip) !== undefined);
    const output = this.#probes.advance(now);
    for (const ip of output.concluded) this.#converge(ip, now);
    this.#probeAhead.onConcluded(output.concluded);
    if (output.presumedFree.some((ip) => this.#probeAhead.has(ip)))
      this.#effects.push({ kind: 'probe-result-changed', isFree: true });
    for (const served of output.stillServed) this.#report({ kind: 'still-served', ...served });
    for (const { ip, ifIndex, to } of [...urgentProbes, ...output.frames])
      this.#effects.push({ kind: 'send', frame: 'probe', ip, ifIndex, to });
    for (const { ip, ifIndex } of this.#heldVips.scanForConflicts(now))
      this.#effects.push({ kind: 'send', frame: 'probe', ip, ifIndex, to: undefined, isRoutine: true });
    for (const { ip, ifIndex, form } of announcements)
      this.#effects.push({ kind: 'send', frame: 'announce', ip, ifIndex, to: undefined, form });
  }

  #report(report: Report): void {
    this.#effects.push({ kind: 'report', report });
  }
}

/** Whether the request adds a held VIP with its new prefix length. */
function isPrefixChange(vip: Layer2VipState | undefined, request: VipRequest): boolean {
  const prefixChange = vip?.status === 'held' ? vip.prefixChange : undefined;
  return prefixChange !== undefined && request.op === 'add' && isSameTarget(prefixChange.target, request);
}
