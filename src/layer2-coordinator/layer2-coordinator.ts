/**
 * `Layer2Coordinator` handles every layer 2 VIP, from its first owner through each hand-over and failover. It joins
 * the election and `Layer2Vips` into one state machine, which both the daemon and the simulation run. Without an election, the host
 * holds every VIP in the plan that no other machine answers for. `daemon/controllers/layer2-controller.ts` follows a new VIP through it.
 *
 * A failover has five steps. This file is only the fourth.
 *
 *   1. Detect. A neighbour misses the owner's heartbeats, probes it, and reaches a `verdict`
 *      (`election/failure-detector/segment-detector.ts`, `election/failure-detector/probe-escalation.ts`).
 *   2. Report. `election/election.ts` passes that to `election/failure-reports.ts`, which informs SWIM and the other members.
 *   3. Decide. `election/ownership/owner-health.ts` marks the owner as gone, and `election/ownership/address-rules.ts` grants each of
 *      its VIPs to the standby, as a `take-over`.
 *   4. Apply. On the standby, `#stepElection()` passes the grants through `layer2-coordinator/granted-vips.ts` to `Layer2Vips`.
 *   5. Probe. `iface/probing/failover-probes.ts` waits until the old owner no longer answers ARP or NDP. Then
 *      `iface/layer2/layer2-vips.ts` adds and announces the VIP, and the election claims it with a higher epoch.
 *
 * The parts are connected as follows:
 *
 *   message, watch, seeds … ──► election ──commands──► layer 2 VIPs ──► kernel, ARP/NDP
 *   host, kernel, ARP/NDP ────► layer 2 VIPs ──updates──► election ──► other hosts, state file
 *   ARP/NDP ──► reachability ─► verifier ──silent VIPs of neighbours──► election
 *   ARP/NDP ──► network check ──state of VIP networks──► election
 *   ARP/NDP ──► adoption ──where the old load balancer serves VIPs──► election
 *
 * A step handles one event to completion. The election's effects apply at once: forbid renewals, withdraw lost VIPs, add granted
 * ones, allow renewals. The resulting updates wait in `#electionInbox`, so neither machine is re-entered.
 */

import { macsOf, networkKey } from '../election/attachments.ts';
import { Election } from '../election/election.ts';
import type { ElectionEvent } from '../election/election-types.ts';
import { livenessOf } from '../election/member-segments.ts';
import { verifyIntervalMs } from '../election/ownership/silent-vips.ts';
import type { MemberName, ReplyEvidence, SegmentKey, SilenceReport } from '../election/types.ts';
import type {
  DriverEvent,
  Frame,
  Effect as Layer2Effect,
  Event as Layer2Event,
  Layer2Settings,
  VipOutcome,
  VipRequest,
} from '../iface/layer2/layer2-types.ts';
import { Layer2Vips } from '../iface/layer2/layer2-vips.ts';
import { type Machine, Reachability } from '../iface/probing/reachability.ts';
import { isInScope, type RenewalScope, scopeKey } from '../iface/probing/resume-checks.ts';
import { VipRequestQueue } from '../iface/programming/vip-request-queue.ts';
import type { IfIndex, MemberDaemonState } from '../iface/types.ts';
import type { ArpNdpSender } from '../iface/wire/arp-ndp-sender.ts';
import { RecentArpNdpSenders } from '../iface/wire/recent-senders.ts';
import { isSameList } from '../lib/comparison.ts';
import { type Ip, isInRanges, type Prefix, prefixContains } from '../lib/ip.ts';
import type { Mac } from '../lib/mac.ts';
import { after, earliest, type Instant, instant, latest, NEVER } from '../lib/time.ts';
import { factsOf, type OwnFacts, SETS, sameFacts } from '../placement/facts/facts.ts';
import { hashText } from '../placement/rendezvous.ts';
import { Adoption } from './adoption/adoption.ts';
import { allocatorFirst } from './allocator-first.ts';
import { GrantedVips } from './granted-vips.ts';
import { NetworkCheck, type NetworkReport } from './network-check.ts';
import { renewalScopes, verifiedLinks } from './own-links.ts';
import { memberMeta, type OwnMeta } from './own-meta.ts';
import { linksOf } from './own-networks.ts';
import { SilenceHistory } from './silence-history.ts';
import type { Effect, Event, JoinOptions, MemberEvent, SenderEvent, StepContext } from './types.ts';
import { VERIFIER_USER, VipVerifier } from './vip-verifier.ts';

/** A margin that keeps the clock of `Layer2Vips` just before its next deadline. Only a `time-passed` event may fire its timers. */
const DEADLINE_MARGIN_MS = 0.001;
/** The minimum interval for gossiping address conflicts. Each update makes all hosts recheck our VIPs, and thousands can change at once. */
const CONFLICT_GOSSIP_INTERVAL_MS = 1_000;
/** How many members lbd may probe by ARP or NDP, besides the gateways, to check that this host's link to a subnet works. */
const MAX_LINK_TEST_MEMBERS = 4;
const TIME_PASSED = { kind: 'time-passed' } as const;
/** Lets the election notice a stall, while packets may still be queued in the sockets. */
const TIME_PASSED_UNREAD = { kind: 'time-passed', readSince: instant(0) } as const;
const NO_EFFECTS: readonly Effect[] = [];

type ElectionState = {
  readonly election: Election;
  readonly verifier: VipVerifier;
  readonly networkCheck: NetworkCheck;
  readonly adoption: Adoption | undefined;
  readonly history: SilenceHistory;
  readonly references: JoinOptions['references'];
  readonly name: MemberName;
  readonly overrunMs: number;
  own: OwnMeta;
  /** The VIP lifetime, the unready VIPs and the ARP failure reports, as this host last gossiped them. */
  lifetimeMs: number;
  unready: ReadonlySet<string>;
  silenceFacts: OwnFacts;
  /** The revision of the election's list of unanswered VIPs at the last update of `silenceFacts`. Undefined forces an update. */
  silenceRevision: number | undefined;
  /** The time that was last passed to the election. It never decreases. */
  lastStepAt: Instant;
  hasLeft: boolean;
};

export class Layer2Coordinator {
  readonly layer2Vips: Layer2Vips;
  readonly reachability: Reachability;
  #verifiesVips: boolean;
  readonly #recentSenders = new RecentArpNdpSenders();
  /** This host's state in the election; undefined until `join()`, and on a host without gossip. */
  #electionState: ElectionState | undefined;
  readonly #grantedVips = new GrantedVips(() => this.election?.grants() ?? new Map());
  /** Events from the layer 2 VIPs that the election has yet to receive, in order. */
  #electionInbox: ElectionEvent[] = [];
  readonly #netlinkQueue = new VipRequestQueue();
  #isNetlinkBusy = false;
  /** Errors for netlink requests that became invalid while queued. `Layer2Vips` gets them with the results of the rest of the batch. */
  #staleOutcomes: VipOutcome[] = [];
  /** The subnets and VIP networks in which the election forbids renewing VIP lifetimes. Kept so that `Layer2Vips` is notified only of changes. */
  readonly #renewalBans = new Map<SegmentKey, RenewalScope>();
  #isStopped = false;
  /** VIPs that this host has not added, because a machine outside the cluster answers ARP or NDP for them. Oldest first. */
  readonly #conflictVips = new Set<Ip>();
  #advertisedConflicts: {
    readonly ips: readonly Ip[];
    readonly defended: readonly Ip[];
    readonly at: Instant;
  } = { ips: [], defended: [], at: instant(0) };
  /** When the election's next timer is due, cached; undefined if it must be recomputed. */
  #electionDueAt: Instant | undefined;
  #layer2DueAt: Instant;
  /** The time of the current step. */
  #now = instant(0);
  /** The time that was last passed to `Layer2Vips`. It may lag behind the current time. */
  #layer2SteppedAt = instant(0);
  /** This process was paused for so long that the election's timers are overdue, and the election has not run since. */
  #hasStalled = false;
  #frames: Frame[] = [];
  #effects: Effect[] = [];
  #haveVipsChanged = false;

  /** `defersToAllocator`: whether another host is the allocator, and does not gossip with this one. */
  constructor(settings: Layer2Settings, defersToAllocator = () => false) {
    this.layer2Vips = new Layer2Vips(
      settings,
      {
        connectivityOf: (ifIndex, ip) => this.#replyEvidenceAt(ifIndex, ip),
        recentSenders: this.#recentSenders,
        memberOf: (mac) => this.#daemonStateOf(mac),
      },
      {
        isOffered: (ip) => this.election?.ownership.isOffered(ip) === true,
        vipCount: () => this.election?.ownership.claims().size ?? 0,
        ownerCount: () => this.election?.ownership.claims().ownerCount ?? 0,
        hostHash: () => hashText(this.#electionState?.name ?? ''),
      },
      allocatorFirst({
        mustDefer: defersToAllocator,
        livenessOf: (mac) => this.election?.peers.get(this.memberWith(mac) ?? '')?.liveness,
        ownMac: () => this.layer2Vips.host().nics[0]?.mac,
      }),
    );
    this.#layer2DueAt = this.layer2Vips.deadline();
    this.#verifiesVips = settings.verifyVips !== false;
    this.reachability = this.#newReachability();
  }

  #newReachability(): Reachability {
    return new Reachability({
      rateLimiter: this.layer2Vips.rateLimiter,
      host: () => this.layer2Vips.host(),
      witnesses: (ifIndex, subnet) => this.#linkTestTargets(ifIndex, subnet),
      macOf: (ip, ifIndex) => this.#recentSenders.macUsing(ip, ifIndex, this.#now),
    });
  }

  /** Joins the election, from the next step on. This host then holds only the VIPs that it wins. */
  join({ own, references, compat = [], ...options }: JoinOptions, now: Instant): Election {
    const { lifetimeMs } = this.layer2Vips.lifetimes;
    const { vipNetworks = [] } = own;
    const lookups = { election: () => election, memberWith: (mac: Mac) => this.memberWith(mac) };
    const adoption =
      compat.length === 0 ? undefined : new Adoption({ compat, layer2: this.layer2Vips, ...lookups }, now);
    const election: Election = new Election({
      ...options,
      adoption,
      meta: memberMeta(
        { ...own, networks: linksOf(vipNetworks.map((network) => ({ network }))) },
        lifetimeMs,
      ),
      networks: vipNetworks,
      lifetimeLeftMs: (at) => this.layer2Vips.lifetimes.lifetimeLeftMs(at),
      now,
    });
    this.#electionDueAt = undefined;
    const { name, settings } = options;
    const { overrunMs } = settings;
    const intervalMs = verifyIntervalMs(settings);
    const links = () => (this.#electionState === undefined ? [] : verifiedLinks(this.#electionState));
    const verifier = new VipVerifier({ election, intervalMs, reachability: this.reachability, links }, now);
    const networkCheck = new NetworkCheck({
      election,
      graceMs: intervalMs,
      newProber: () => this.#newReachability(),
      holdsVipOn: ({ nic, ranges }) =>
        this.layer2Vips
          .entries()
          .entries()
          .some(
            ([ip, vip]) =>
              vip.status === 'held' && isInScope({ ifIndex: nic?.ifIndex, ranges }, vip.target.ifIndex, ip),
          ),
    });
    networkCheck.setNetworks(vipNetworks, now);
    this.#electionState = {
      election,
      verifier,
      networkCheck,
      adoption,
      history: new SilenceHistory(name, election.ownership, 2 * intervalMs),
      references,
      silenceFacts: {},
      silenceRevision: undefined,
      name,
      overrunMs,
      own,
      lifetimeMs,
      unready: new Set(own.facts?.unreadyVips),
      lastStepAt: now,
      hasLeft: false,
    };
    // Notify the election of the VIPs that an earlier process left in the kernel. Those that the first plan lacks are then removed.
    const heldVips = [...this.layer2Vips.entries()].filter(([, { status }]) => status === 'held');
    if (heldVips.length > 0)
      this.#electionInbox.push({
        kind: 'layer2-changed',
        changes: heldVips.map(([ip]) => [ip, 'held'] as const),
      });
    return election;
  }

  get election(): Election | undefined {
    return this.#electionState?.election;
  }

  /** The VIPs that do not answer ARP or NDP, for status. `reports` covers other hosts' VIPs, and `ownVips` this host's recent failures. */
  silentVipStatus(): { readonly reports: readonly SilenceReport[]; readonly ownVips: readonly Ip[] } {
    return {
      reports: this.#electionState?.verifier.reports() ?? [],
      ownVips: this.#electionState?.history.vips ?? [],
    };
  }

  /** What this host and the other members reach on each VIP network, for status. */
  networkReports(): readonly NetworkReport[] {
    return this.#electionState?.networkCheck.reports() ?? [];
  }

  /** When `step()` needs the next `time-passed` event. */
  deadline(): Instant {
    const electionState = this.#electionState;
    if (electionState === undefined) return earliest(this.reachability.deadline(), this.#layer2DueAt);
    if (electionState.hasLeft) return this.#layer2DueAt;
    return earliest(
      this.#electionDeadline(),
      electionState.verifier.deadline(),
      electionState.networkCheck.deadline(),
      electionState.adoption?.deadline() ?? NEVER,
      this.reachability.deadline(),
      this.#layer2DueAt,
    );
  }

  /** Records an ARP or NDP packet. Returns true if `step()` must see it, because it concerns one of our VIPs or an IP being probed. */
  recordFrame(sender: ArpNdpSender, ifIndex: IfIndex, now: Instant): boolean {
    if (this.#electionState?.adoption?.recordFrame(sender, ifIndex, now)) return false;
    const concernsNetwork = this.#electionState?.networkCheck.recordFrame(sender, ifIndex, now) === true;
    const hasChanged = this.reachability.onArpNdpSender(sender, ifIndex, now) || concernsNetwork;
    if (this.layer2Vips.isInterestedIn(sender.ip, ifIndex)) return true;
    this.#recentSenders.record(sender, ifIndex, now);
    return hasChanged;
  }

  /** The name of the other lbd host that has a NIC with this MAC, if any. */
  memberWith(mac: Mac): MemberName | undefined {
    if (this.#electionState === undefined) return undefined;
    for (const { name, meta } of this.#electionState.election.swim.members().values())
      if (name !== this.#electionState.name && macsOf(meta).includes(mac)) return name;
    return undefined;
  }

  step(event: Event, { now, arrivedAt = now, pulses }: StepContext): readonly Effect[] {
    this.#now = now;
    // First pass the election any events that `join()` queued.
    this.#drainElectionInbox();
    const dueAt = this.#electionDeadline();
    const { overrunMs = 0, lastStepAt = now } = this.#electionState ?? {};
    this.#hasStalled = now - dueAt > overrunMs && now - lastStepAt > overrunMs;
    // First pass the received heartbeats to the election. They also show whether this process stalled.
    if (pulses !== undefined)
      this.#stepElection({ kind: 'pulses', dueAt: pulses.dueAt, updates: pulses.updates }, pulses.readAt);
    this.#routeEvent(event, arrivedAt, dueAt);
    this.#advertiseConflicts();
    this.#applyReachability();
    this.#drainElectionInbox();
    this.#advertiseSilence();
    this.#drainElectionInbox();
    return this.#takeEffects();
  }

  #drainElectionInbox(): void {
    for (let next = this.#electionInbox.shift(); next !== undefined; next = this.#electionInbox.shift())
      this.#stepElection(next, this.#now);
  }

  #electionDeadline(): Instant {
    this.#electionDueAt ??= this.#electionState?.election.deadline() ?? NEVER;
    return this.#electionDueAt;
  }

  /** Passes an event to the election or to `Layer2Vips`. `dueAt` is the election's deadline at the start of this step. */
  #routeEvent(event: Event, arrivedAt: Instant, dueAt: Instant): void {
    switch (event.kind) {
      case 'message':
        return this.#stepElection(
          event.message.kind === 'offer' ? { ...event, arrivedAt } : event,
          arrivedAt,
        );
      case 'watch-opened':
      case 'watch-closed':
      case 'reference-heard':
      case 'seeds':
      case 'remove-member':
      case 'port-block':
        return this.#stepElection(event satisfies MemberEvent, arrivedAt);
      case 'command':
        // Only a command on this very host says that the operator has repaired it.
        if (event.command !== 'drain' && !event.isRelayed) this.#electionState?.history.clear();
        this.#silenceChanged();
        this.#advertiseSilence();
        this.#drainElectionInbox();
        return this.#stepElection(event, arrivedAt);
      case 'targets-changed':
        return this.reachability.watch(event.user, event.targets, this.#now);
      case 'settings-changed':
        this.#verifiesVips = event.settings.verifyVips !== false;
        this.#silenceChanged();
        return this.#onLayer2Event(event);
      case 'plan-changed':
        return this.#onPlan(event);
      case 'own-meta-changed':
        return this.#onOwnMeta(event.own);
      case 'farewell':
        this.#stepElection(event, this.#now);
        if (this.#electionState !== undefined) this.#electionState.hasLeft = true;
        return;
      case 'time-passed':
        // Run the election's timers first. The election may forbid VIP renewals that are due now.
        if (earliest(dueAt, this.#electionDeadline()) <= this.#now)
          this.#stepElection(event.readSince === undefined ? TIME_PASSED_UNREAD : event, this.#now);
        if (event.readSince === undefined) return;
        if (this.#layer2DueAt <= event.readSince || this.layer2Vips.canScanEarly(event.readSince))
          this.#stepLayer2(TIME_PASSED, latest(this.#layer2SteppedAt, event.readSince));
        return this.#advanceProbes(event.readSince);
      case 'stopped':
        this.#isStopped = true;
        return this.#stepLayer2(event);
      default:
        return this.#onLayer2Event(event);
    }
  }

  #advanceProbes(readSince: Instant): void {
    const electionState = this.#electionState;
    if (electionState === undefined)
      return void this.#frames.push(...this.reachability.advance(readSince, this.#now));
    if (electionState.hasLeft) return;
    if (electionState.verifier.deadline() <= readSince) {
      // Dating the round at `readSince` makes its probes due in this step, which saves a wake-up.
      electionState.verifier.advance(this.#verifiesVips, readSince);
      this.#silenceChanged();
    }
    const { frames, hasChanged } = electionState.networkCheck.advance(readSince, this.#now);
    this.#frames.push(...frames, ...this.reachability.advance(readSince, this.#now));
    if (hasChanged) this.#advertiseMeta(electionState);
    // The router has missed the announcements of VIPs that this host got as a last resort.
    for (const ifIndex of electionState.networkCheck.takeRecoveredNics())
      this.#stepLayer2({ kind: 'link-bounced', ifIndex });
    this.#advanceAdoption(electionState, readSince);
  }

  #advanceAdoption(electionState: ElectionState, readSince: Instant): void {
    const { adoption } = electionState;
    if (adoption === undefined || adoption.deadline() > readSince) return;
    const { facts, servingHosts } = adoption;
    const { frames, changed, toAnnounce } = adoption.advance(readSince);
    this.#frames.push(...frames);
    if (!sameFacts(factsOf(facts), factsOf(adoption.facts))) this.#advertiseMeta(electionState);
    if (changed.length > 0) this.#stepElection({ kind: 'verdicts-changed', ips: changed }, this.#now);
    if (toAnnounce.length > 0) this.#stepLayer2({ kind: 'announce', ips: toAnnounce });
    // Connection forwarding, Events and conditions depend on these as on the members' facts.
    if (changed.length > 0 || servingHosts !== adoption.servingHosts)
      this.#effects.push({ kind: 'members-changed' });
  }

  #onLayer2Event(event: DriverEvent | SenderEvent): void {
    // After a stall, run the election first. Another host may have taken VIPs meanwhile, which this host must not renew or add.
    if (this.#hasStalled) this.#stepElection(TIME_PASSED_UNREAD, this.#now);
    if (event.kind === 'sender-seen') {
      const { sender, ifIndex } = event;
      this.#frames.push(...(this.#electionState?.networkCheck.replyTo(sender, ifIndex, this.#now) ?? []));
      return this.#stepLayer2({ ...event, member: this.#daemonStateOf(sender.mac) });
    }
    if (event.kind === 'host-changed') this.#electionState?.adoption?.updateBy(this.#now);
    if (event.kind !== 'programmed') return this.#stepLayer2(event);
    this.#isNetlinkBusy = false;
    this.#stepLayer2({ ...event, outcomes: [...event.outcomes, ...this.#staleOutcomes.splice(0)] });
  }

  #onPlan({ electionInput, plannedVips, ipsToProbe }: Extract<Event, { kind: 'plan-changed' }>): void {
    const electionState = this.#electionState;
    if (electionState === undefined) {
      if (!this.#isStopped)
        this.#stepLayer2({ kind: 'grants-changed', addresses: plannedVips, candidates: ipsToProbe });
      return;
    }
    const unready = new Set(electionInput.unready?.keys());
    const hasChanged = unready.symmetricDifference(electionState.unready).size > 0;
    electionState.unready = unready;
    // First gossip the VIPs for which this host's kube-proxy is not ready, so that the election gives this host none of them.
    if (hasChanged) this.#advertiseMeta(electionState);
    electionState.adoption?.planChanged(electionInput, this.#now);
    this.#grantedVips.setPlan(plannedVips, ipsToProbe);
    this.#stepElection({ kind: 'plan-changed', wanted: electionInput }, this.#now);
    if (!this.#isStopped)
      for (const layer2Event of this.#grantedVips.pendingEvents()) this.#stepLayer2(layer2Event);
  }

  #onOwnMeta(own: OwnMeta): void {
    if (this.#electionState === undefined) return;
    this.#electionState.own = own;
    this.#electionState.networkCheck.setNetworks(own.vipNetworks ?? [], this.#now);
    // Clear the ban on VIP renewals for each subnet that this host has left, or that is on another NIC now.
    const scopes = renewalScopes(own);
    for (const [key, banned] of this.#renewalBans) {
      const scope = scopes.get(key);
      if (scope !== undefined && scopeKey(scope) === scopeKey(banned)) continue;
      this.#renewalBans.delete(key);
      this.#allowRenewals(true, banned);
    }
    this.#advertiseMeta(this.#electionState);
  }

  #advertiseMeta(electionState: ElectionState): void {
    this.#stepElection(this.#metaChangedEvent(electionState), this.#now);
  }

  #metaChangedEvent(electionState: ElectionState): ElectionEvent {
    const { own, networkCheck, lifetimeMs, unready, silenceFacts } = electionState;
    const { ips: conflictVips, defended: defendedVips } = this.#advertisedConflicts;
    const facts = {
      ...own.facts,
      ...silenceFacts,
      ...electionState.adoption?.facts,
      unreadyVips: [...unready],
      conflictVips,
      defendedVips,
    };
    const meta = memberMeta({ ...own, networks: networkCheck.links(), facts }, lifetimeMs);
    return { kind: 'meta-changed', meta, networks: own.vipNetworks };
  }

  /** Passes an event to the election, and applies its decisions about layer 2 VIPs at once. Network, disk and log effects are queued. */
  #stepElection(event: ElectionEvent, at: Instant): void {
    const electionState = this.#electionState;
    if (electionState === undefined || electionState.hasLeft) return;
    if (at > electionState.lastStepAt) electionState.lastStepAt = at;
    this.#electionDueAt = undefined;
    const { election } = electionState;
    const effects = election.step(event, electionState.lastStepAt);
    if (effects.length === 0) return;
    const renewals = effects.filter((effect) => effect.kind === 'renewals-changed');
    if (renewals.length > 0 || effects.some(({ kind }) => kind === 'members-changed')) {
      electionState.networkCheck.evaluateSoon(this.#now);
      electionState.adoption?.updateSoon(this.#now);
    }
    if (renewals.length > 0)
      this.#forbidRenewals(electionState, new Set(renewals.flatMap(({ staleSegments }) => staleSegments)));
    if (effects.some(({ kind }) => kind === 'grants-changed')) {
      this.#haveVipsChanged = true;
      if (!this.#isStopped)
        for (const layer2Event of this.#grantedVips.grantsChanged()) this.#stepLayer2(layer2Event);
    }
    if (renewals.length > 0)
      for (const [key, scope] of renewalScopes(electionState.own))
        if (election.mayRenew(key) && this.#renewalBans.delete(key))
          this.#stepLayer2({
            kind: 'renewals',
            allowed: true,
            wasOnlyStalled: election.wasOnlyStalled(key),
            ...scope,
          });
    for (const effect of effects) {
      switch (effect.kind) {
        case 'grants-changed':
        case 'renewals-changed':
          break;
        case 'announce':
        case 'released':
          this.#stepLayer2(effect);
          break;
        case 'withdraw':
          // Remove VIPs that an earlier process left in the kernel, except those that this host has won since.
          this.#stepLayer2({ kind: 'withdraw', ips: effect.ips.filter((ip) => !election.grants().has(ip)) });
          break;
        default:
          this.#effects.push(effect);
      }
    }
  }

  /** Stops VIP renewals in the subnets where the election forbids them. A brief stop in `staleSegments` makes lbd probe those VIPs again. */
  #forbidRenewals({ election, own }: ElectionState, staleSegments: ReadonlySet<SegmentKey>): void {
    for (const [key, scope] of renewalScopes(own)) {
      if (this.#renewalBans.has(key) || (election.mayRenew(key) && !staleSegments.has(key))) continue;
      this.#renewalBans.set(key, scope);
      this.#allowRenewals(false, scope);
    }
  }

  #allowRenewals(allowed: boolean, scope: RenewalScope): void {
    this.#stepLayer2({ kind: 'renewals', allowed, ...scope });
  }

  /** What shows that this host's packets reach other hosts in the subnet of `ip`. Undefined if the subnet has no other host. */
  #replyEvidenceAt(ifIndex: IfIndex, ip: Ip): ReplyEvidence | undefined {
    if (this.#electionState === undefined) return undefined;
    const { election, own, networkCheck } = this.#electionState;
    const network = own.vipNetworks?.find((each) => isInRanges(ip, each.ranges));
    if (network !== undefined && networkCheck.isLinkUnproven(network.id))
      return { isExpected: false, ...election.replyEvidence(networkKey(network.id)), until: instant(0) };
    for (const [key, scope] of renewalScopes(own))
      if (isInScope(scope, ifIndex, ip)) return election.replyEvidence(key);
    return undefined;
  }

  /** The machines to probe to test this host's link. The gateways come right after the first member, because members may fail together. */
  #linkTestTargets(ifIndex: IfIndex, subnet: Prefix): readonly Machine[] {
    if (this.#electionState === undefined) return [];
    const { election, name, references } = this.#electionState;
    const [first, ...others] = Iterator.from(election.swim.alive())
      .filter(
        (member) => member.name !== name && livenessOf(member, election.swim.failure(member.name)) === 'runs',
      )
      .flatMap(({ meta }) =>
        [...meta.segments, ...(meta.others ?? [])].filter(({ ip }) => prefixContains(subnet, ip)).slice(0, 1),
      )
      .take(MAX_LINK_TEST_MEMBERS);
    const routers = references(ifIndex, subnet).map((ip) => ({ ip }));
    return first === undefined ? routers : [first, ...routers, ...others];
  }

  #daemonStateOf(mac: Mac): MemberDaemonState | undefined {
    const name = this.memberWith(mac);
    return name && (this.election?.hasExited(name, this.#now) ? 'ended' : 'runs');
  }

  /** Passes an event to `Layer2Vips`, and queues its effects. Never calls the election: events for that go into `#electionInbox`. */
  #stepLayer2(event: Layer2Event, at = this.#timeBeforeDeadline()): void {
    this.#layer2SteppedAt = at;
    // The election's deadline may change, because heartbeats carry the remaining VIP lifetime.
    this.#electionDueAt = undefined;
    const changes: (readonly [Ip, Extract<Layer2Effect, { kind: 'state-changed' }>['state']])[] = [];
    for (const effect of this.layer2Vips.step(event, at)) {
      switch (effect.kind) {
        case 'program':
          this.#netlinkQueue.push(effect.requests, effect.deadline, this.#now);
          break;
        case 'send':
          this.#frames.push(effect);
          break;
        case 'state-changed':
          changes.push([effect.ip, effect.state]);
          break;
        case 'probe-result-changed':
          if (effect.isFree) this.#effects.push({ kind: 'address-free' });
          else this.#haveVipsChanged = true;
          break;
        case 'report': {
          const { report } = effect;
          const { services = [] } = this.layer2Vips.desired(report.ip) ?? {};
          const acquisition = this.election?.grants().get(report.ip)?.acquisition;
          this.#effects.push({ kind: 'report-address', report, services, entry: acquisition });
          if (report.kind === 'rival-heard')
            this.#electionInbox.push({ kind: 'rival-heard', ip: report.ip, mac: report.mac });
          break;
        }
        default:
          effect satisfies never;
      }
    }
    this.#layer2DueAt = this.layer2Vips.deadline();
    this.#advertiseLifetime();
    if (changes.length === 0) return;
    this.#electionInbox.push({ kind: 'layer2-changed', changes });
    this.#recordConflicts(changes);
  }

  /** Gossips the VIPs' kernel lifetime, which grows with their number. Other hosts must know in advance how long VIPs outlive lbd. */
  #advertiseLifetime(): void {
    const electionState = this.#electionState;
    const { lifetimeMs } = this.layer2Vips.lifetimes;
    if (electionState === undefined || lifetimeMs === electionState.lifetimeMs) return;
    electionState.lifetimeMs = lifetimeMs;
    this.#electionInbox.push(this.#metaChangedEvent(electionState));
  }

  #recordConflicts(changes: readonly (readonly [Ip, unknown])[]): void {
    for (const [ip] of changes) {
      const entry = this.layer2Vips.entries().get(ip);
      if (entry?.status === 'conflict' && this.memberWith(entry.mac) === undefined)
        this.#conflictVips.add(ip);
      else this.#conflictVips.delete(ip);
    }
  }

  /** Gossips address conflicts, so that status shows them on other hosts too. Needs no timer, because every heartbeat calls this. */
  #advertiseConflicts(): void {
    const previous = this.#advertisedConflicts;
    const { conflicts } = this.layer2Vips;
    const hasAny =
      previous.ips.length + previous.defended.length + this.#conflictVips.size > 0 || conflicts.hasConflicts;
    if (this.#electionState === undefined || !hasAny) return;
    if (this.#now < after(previous.at, CONFLICT_GOSSIP_INTERVAL_MS)) return;
    // Take one more than fits, so that an overflow is reported.
    const ips = this.#conflictVips
      .values()
      .take(SETS.conflictVips.max + 1)
      .toArray();
    const defended = conflicts
      .conflictingIps()
      .take(SETS.defendedVips.max + 1)
      .toArray();
    this.#advertisedConflicts = { ips, defended, at: this.#now };
    if (!isSameList(ips, previous.ips) || !isSameList(defended, previous.defended))
      this.#electionInbox.push(this.#metaChangedEvent(this.#electionState));
  }

  #applyReachability(): void {
    const users = this.reachability.takeChanged();
    if (users.some((user) => user !== VERIFIER_USER)) this.#effects.push({ kind: 'reachability-changed' });
    if (!users.includes(VERIFIER_USER)) return;
    this.#electionState?.verifier.updateReports(this.#now);
    this.#silenceChanged();
  }

  #silenceChanged(): void {
    if (this.#electionState !== undefined) this.#electionState.silenceRevision = undefined;
  }

  /** Gossips which VIPs do not answer ARP or NDP: those of the hosts that this host monitors, and its own recent failures. */
  #advertiseSilence(): void {
    const electionState = this.#electionState;
    const revision = electionState?.election.ownership.silentVips.revision;
    if (electionState === undefined || revision === electionState.silenceRevision) return;
    electionState.silenceRevision = revision;
    electionState.history.update(this.#now);
    if (!this.#verifiesVips) electionState.history.clear();
    const facts = this.#verifiesVips
      ? { ...electionState.verifier.facts(), wasSilentFor: electionState.history.subjects() }
      : { isVerificationOff: true };
    if (sameFacts(factsOf(facts), factsOf(electionState.silenceFacts))) return;
    electionState.silenceFacts = facts;
    this.#electionInbox.push(this.#metaChangedEvent(electionState));
  }

  /** The time to pass to `Layer2Vips`. It stays before the next timer, so that no probe times out while its reply is still unread. */
  #timeBeforeDeadline(): Instant {
    if (this.#now < this.#layer2DueAt) return this.#now;
    return latest(this.#layer2SteppedAt, after(this.#layer2DueAt, -DEADLINE_MARGIN_MS));
  }

  #takeEffects(): readonly Effect[] {
    if (this.#haveVipsChanged) this.#effects.push({ kind: 'vips-changed' });
    this.#haveVipsChanged = false;
    const program = this.#isNetlinkBusy ? undefined : this.#nextBatch();
    if (program === undefined && this.#frames.length === 0) {
      if (this.#effects.length === 0) return NO_EFFECTS;
      const effects = this.#effects;
      this.#effects = [];
      return effects;
    }
    const queued = this.#frames.splice(0);
    const frames = this.#electionState?.adoption?.onSending(queued) ?? queued;
    return [
      ...(program === undefined ? [] : [program]),
      ...(frames.length === 0 ? [] : [{ kind: 'frames', frames } as const]),
      ...this.#effects.splice(0),
    ];
  }

  /** The next batch with a valid request. If all have become invalid, an empty one, whose completion reports their failure. */
  #nextBatch(): Extract<Effect, { kind: 'program' }> | undefined {
    let program: Extract<Effect, { kind: 'program' }> | undefined;
    while (program === undefined || program.requests.length === 0) {
      const batch = this.#netlinkQueue.take(this.#now);
      if (batch === undefined) break;
      program = { kind: 'program', requests: this.#validRequests(batch.requests), deadline: batch.deadline };
    }
    this.#isNetlinkBusy = program !== undefined;
    return program;
  }

  /** Drops the netlink requests that became invalid while queued. They fail with ETIME when the rest of the batch completes. */
  #validRequests(requests: readonly VipRequest[]): readonly VipRequest[] {
    return requests.filter((request) => {
      if (this.layer2Vips.isStillValid(request, this.#now)) return true;
      const message = `${request.ip} may not be ${request.op === 'add' ? 'added' : 'renewed'} now`;
      this.#staleOutcomes.push({ ok: false, request, errno: 'ETIME', message });
      return false;
    });
  }
}
