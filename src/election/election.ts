import type { Ip } from '../lib/ip.ts';
import { after, earliest, type Instant, NEVER } from '../lib/time.ts';
import type { NetworkId } from '../placement/types.ts';
import { AntiEntropy } from './anti-entropy.ts';
import { isUsableLink, linkOf, livenessSegmentsOf, networkKey } from './attachments.ts';
import { DuplicateOwners } from './duplicate-owners.ts';
import type { Effect } from './effects.ts';
import type { ElectionEvent, ElectionOptions } from './election-types.ts';
import type { DetectorEvent } from './failure-detector/detector-types.ts';
import { FailureDetector } from './failure-detector/failure-detector.ts';
import { FailureReports } from './failure-reports.ts';
import { IsolationPolicy } from './isolation-policy.ts';
import { addressOn } from './member-addresses.ts';
import { Swim } from './membership/swim.ts';
import { Ownership } from './ownership/ownership.ts';
import { GossipPeers, type Peers } from './peers.ts';
import { segmentKey } from './segment-key.ts';
import type {
  Claim,
  Endpoint,
  Grant,
  Member,
  MemberMeta,
  MemberName,
  NetworkLink,
  PersistentState,
  ReplyEvidence,
  Segment,
  SegmentKey,
} from './types.ts';
import { maxRemovalDelayMs } from './wire/lifetime.ts';
import type { Farewell, Heartbeat, StateMessage } from './wire/message.ts';

/** How many members' endpoints are saved on disk, so that lbd can rejoin after a restart when no seed is reachable. */
const MAX_SAVED_PEERS = 64;
/** The events that come from sockets. Timeouts are not checked after them, because the awaited reply may be next in the socket. */
const SOCKET_EVENTS: ReadonlySet<ElectionEvent['kind']> = new Set([
  'pulses',
  'message',
  'reference-heard',
  'rival-heard',
  'layer2-changed',
]);

/** Decides which host owns each layer 2 VIP. Passes events between `Swim`, `FailureDetector` and `Ownership` within one step. */
export class Election {
  readonly peers: Peers;
  readonly #name: MemberName;
  readonly #lifetimeLeftMs: ElectionOptions['lifetimeLeftMs'];
  readonly #out: Effect[] = [];
  readonly #swim: Swim;
  readonly #detector: FailureDetector;
  readonly #ownership: Ownership;
  readonly #duplicateOwners: DuplicateOwners;
  readonly #failureReports: FailureReports;
  readonly #restoredPeers: readonly Endpoint[];
  #meta: MemberMeta;
  readonly #isolationPolicy: IsolationPolicy;
  #nonDetectorDeadline: Instant;
  /** The time of the current step, for callbacks within it. */
  #stepTime: Instant;
  /** The end of a stall after which the sockets have not been read yet. Timeouts wait for that, because replies may be queued. */
  #unreadStallEndedAt: Instant | undefined;
  /** True if this host is isolated in one subnet, but members still reach it over a network that it does not gossip. */
  #hasOtherNetwork = false;
  readonly #antiEntropy = new AntiEntropy(this.#out);

  constructor(options: ElectionOptions) {
    const { name, meta, settings, random, restored, now } = options;
    this.#name = name;
    this.#stepTime = now;
    this.#meta = meta;
    this.#lifetimeLeftMs = options.lifetimeLeftMs;
    this.#isolationPolicy = new IsolationPolicy(options.isolation, restored?.memberCount ?? 1);
    this.#nonDetectorDeadline = now;
    const out = this.#out;
    const incarnation = restored?.incarnation ?? 1;
    const lastSeenAt = (member: MemberName) => this.#detector.lastSeen(member)?.lastSeenAt;
    const { isForwardedTo } = options;
    this.#swim = new Swim({
      name,
      meta,
      incarnation,
      savedMembers: restored?.members,
      settings,
      random,
      out,
      now,
      lastSeenAt,
      areAllInSync: () => this.#areAllInSync(),
      isForwardedTo,
    });
    this.#ownership = new Ownership({
      name,
      settings,
      random,
      out,
      meta,
      networks: options.networks,
      members: () => this.#swim.members(),
      failureOf: (member) => this.#swim.failure(member),
      keyMismatchOf: options.keyMismatchOf,
      lacksRules: options.lacksNftRules,
      freshTestOf: options.freshTestOf,
      proofOf: options.proofOf,
      adoption: options.adoption,
      wasSeenDirectly: (member) => lastSeenAt(member) !== undefined,
      broadcast: (update) => this.#swim.broadcast(update, this.#stepTime),
      restoredClaims: restored?.claims ?? [],
      startedAt: now,
    });
    this.#ownership.failback.restore(restored?.failbacks ?? []);
    this.peers = new GossipPeers({
      self: name,
      swim: this.#swim,
      isStartupOver: () => this.#ownership.isStartupOver,
      keyMismatchOf: options.keyMismatchOf,
    });
    this.#duplicateOwners = new DuplicateOwners(name, this.#swim, this.#ownership, out);
    const claims = this.#ownership.claims();
    this.#detector = new FailureDetector({
      name,
      settings,
      random,
      out,
      digests: {
        own: () => claims.digestOf(name),
        table: () => claims.digest(),
        of: (member) => claims.digestOf(member),
      },
      lifetimeLeftMs: options.lifetimeLeftMs,
      lifetimeMs: () => this.#swim.self.meta.lifetimeMs,
      incarnation: () => this.#swim.incarnation,
      hasPendingFailover: () => this.#ownership.hasPendingFailover,
      pulseKey: options.pulseKey,
    });
    this.#failureReports = new FailureReports(name, this.#swim, this.#detector, this.#ownership, out);
    this.#detector.setReleasesVips(this.#isolationPolicy.releasesVips);
    this.#detector.segmentsChanged(meta.segments, this.#swim.members(), now);
    if (this.#isolationPolicy.expectsMajority)
      for (const key of segmentKeysOf(meta)) this.#detector.expectPeers(key, now);
    this.#updateStaleSegments([], now);
    this.#restoredPeers = restored?.peers ?? [];
    this.#swim.setSeeds(this.#restoredPeers, now);
  }

  step(event: ElectionEvent, now: Instant): readonly Effect[] {
    this.#stepTime = now;
    if (event.kind === 'pulses') this.#detector.setPulseDue(event.dueAt);
    // Check for a stall of this process before handling the event, because our VIPs may have failed over during the stall.
    const stallMs = this.#detector.detectStall(now);
    if (stallMs > 0) this.#onStall(stallMs, now);
    this.#swim.restoreMembers(now);
    this.#handleEvent(event, now);
    // Fast path: heartbeats and pulse packets are 1,000 times more frequent than other events, and most only update a timestamp.
    const isLiveness =
      event.kind === 'pulses' || (event.kind === 'message' && event.message.kind === 'heartbeat');
    const isUneventful = isLiveness && this.#out.length === 0;
    if (!this.#propagateEvents(now) && isUneventful) return NO_EFFECTS;
    // Do not check timeouts after a socket event: the awaited reply may still be queued in the socket.
    if (!SOCKET_EVENTS.has(event.kind)) this.#advanceTimers(now);
    if (event.kind !== 'message' && now >= this.#ownership.deadline()) this.#ownership.advance(now);
    this.#duplicateOwners.advance(now);
    this.#propagateEvents(now);
    this.#nonDetectorDeadline = earliest(
      this.#swim.deadline(),
      this.#ownership.deadline(),
      this.#duplicateOwners.deadline(),
    );
    // After announcing a restart, send no heartbeat: it would make the neighbours think that the restart is over.
    if (event.kind === 'farewell') return this.#out.splice(0).filter((effect) => !isHeartbeat(effect));
    return this.#out.length === 0 ? NO_EFFECTS : this.#out.splice(0);
  }

  /** Whether all other members are neighbours, whose heartbeats have had nothing new. */
  #areAllInSync(): boolean {
    const neighbours = new Set(this.#detector.peers().map(({ name }) => name));
    return this.#detector.isIdle && neighbours.size === this.#swim.members().size - 1;
  }

  #advanceTimers(now: Instant): void {
    if (this.#unreadStallEndedAt !== undefined) return;
    if (now >= this.#swim.deadline()) this.#swim.advance(now);
    if (now >= this.#detector.deadline()) this.#detector.advance(now);
  }

  /** When `step()` needs the next `time-passed` event. */
  deadline(): Instant {
    return earliest(this.#nonDetectorDeadline, this.#detector.deadline());
  }

  /** The VIPs that this host should hold. The map is live: read it again after each `grants-changed`. */
  grants(): ReadonlyMap<Ip, Grant> {
    return this.#ownership.grants();
  }

  /** Whether this host may add and renew VIPs in the subnet or VIP network. Call again after each `renewals-changed`. */
  mayRenew(key: SegmentKey): boolean {
    const segments = this.#livenessSegments(key);
    // Without a subnet, there is no failure detector that could forbid it.
    return segments.length === 0 || segments.some((segment) => this.#detector.mayRenew(segment));
  }

  /** Whether the last ban on renewals in the subnet or VIP network had no other cause than stalls of this process. */
  wasOnlyStalled(key: SegmentKey): boolean {
    return this.#livenessSegments(key).some((segment) => this.#detector.wasOnlyStalled(segment));
  }

  /** When this host last proved that its packets reach other machines in the subnet. For a VIP network, those that it gossips with. */
  replyEvidence(key: SegmentKey): ReplyEvidence | undefined {
    const evidence = this.#livenessSegments(key).flatMap((each) => this.#detector.replyEvidence(each) ?? []);
    return evidence.sort((left, right) => right.until - left.until)[0];
  }

  /** The subnet itself, or the subnets that decide whether this host is isolated on a VIP network. */
  #livenessSegments(key: SegmentKey): readonly SegmentKey[] {
    const link = this.#meta.networks?.find(({ id }) => networkKey(id) === key);
    if (link === undefined) return [key];
    const { vips } = link.isolated ?? {};
    const ignoresGossip = vips === 'all' || (vips === 'own' && this.#isolationPolicy.releasesVips);
    return ignoresGossip ? [] : livenessSegmentsOf(link, this.#meta);
  }

  /** All members and claims, as this host sends them in a full state exchange (push/pull). */
  state(wantsReply: boolean, now: Instant): StateMessage {
    return {
      kind: 'state',
      from: this.#name,
      wantsReply,
      members: this.#swim.state(now),
      claims: this.#ownership.claims().list(),
    };
  }

  /** Whether a member's lbd has exited and its VIPs may still be in its kernel. Needs a third host, which would report a restart. */
  hasExited(name: MemberName, now: Instant): boolean {
    const isThirdHost = (member: Member): boolean => member.name !== name && member.name !== this.#name;
    if (!Iterator.from(this.#swim.alive()).some(isThirdHost)) return false;
    const { state, meta } = this.#swim.member(name) ?? {};
    const { why, lifetimeEndsAt = NEVER } = this.#swim.failure(name) ?? {};
    if (now > after(lifetimeEndsAt, maxRemovalDelayMs(meta?.lifetimeMs ?? 0))) return false;
    // Require a responsive neighbour, which could report the member's restart. After a partition, gossip's `alive` lags by seconds.
    const neighbours = this.#detector.peers();
    if (neighbours.length > 0 && !neighbours.some(({ armed, failure }) => armed && failure === undefined))
      return false;
    return why === 'process-gone' || why === 'restarting' || state === 'left';
  }

  /** Whether gossip shows that this host's own network works: its pings get replies, and another member is alive. */
  get isWellConnected(): boolean {
    const swim = this.#swim;
    return swim.healthScore === 0 && !this.#detector.isAnyIsolated && swim.sampleAlive(1).length > 0;
  }

  /** The peak number of live members, minus those that left permanently. */
  get memberCount(): number {
    return this.#isolationPolicy.hostCount;
  }

  /** The state to save in the state directory. Its long lists are evaluated lazily. */
  persistentState(): PersistentState {
    const claims = this.#ownership.claims();
    const swim = this.#swim;
    const failbacks = () => this.#ownership.failback.saved(this.#stepTime);
    const peers: Endpoint[] = [];
    for (const member of this.#swim.members().values()) {
      if (member.name === this.#name || member.state === 'left') continue;
      peers.push(member.meta.endpoint);
      if (peers.length === MAX_SAVED_PEERS) break;
    }
    return {
      incarnation: this.#swim.incarnation,
      memberCount: this.memberCount,
      peers,
      get members() {
        return swim.membersToSave();
      },
      get failbacks() {
        return failbacks();
      },
      get claims() {
        return claims.list();
      },
    };
  }

  segments(): readonly Segment[] {
    return this.#meta.segments;
  }

  /** This host's NIC on a VIP network, as it would gossip it without an isolation. */
  linkOn(network: NetworkId): NetworkLink | undefined {
    return linkOf(this.#meta, network);
  }

  get swim(): Swim {
    return this.#swim;
  }

  get detector(): FailureDetector {
    return this.#detector;
  }

  get ownership(): Ownership {
    return this.#ownership;
  }

  #handleEvent(event: ElectionEvent, now: Instant): void {
    switch (event.kind) {
      case 'message':
        return this.#onMessage(event, now);
      case 'pulses':
        for (const pulse of event.updates) this.#detector.recordPulse(pulse);
        return;
      case 'watch-opened':
        return this.#detector.watchOpened(event.peer, event.segment, now);
      case 'watch-closed':
        return this.#detector.watchClosed(event.peer, event.segment, event.how, now);
      case 'reference-heard':
        return this.#detector.recordGatewayPacket(event.segment, event.isReply, now);
      case 'plan-changed':
        return this.#ownership.planChanged(event.wanted, now);
      case 'meta-changed':
        return this.#onMetaChanged(event, now);
      case 'layer2-changed':
        for (const [ip, state] of event.changes) this.#duplicateOwners.vipStateChanged(ip, state, now);
        this.#ownership.vipStatesChanged(event.changes, now);
        if (event.changes.some(([, state]) => state === 'taking')) this.#detector.checkTwoWayForFailover(now);
        return;
      case 'rival-heard':
        return this.#duplicateOwners.conflictSeen(event.ip, event.mac, now);
      case 'verdicts-changed':
        return this.#ownership.decideAgain(event.ips, now);
      case 'seeds':
        return this.#swim.setSeeds([...event.endpoints, ...this.#restoredPeers], now, event.candidates);
      case 'command':
        return this.#onCommand(event.command, now);
      case 'port-block':
        return this.#ownership.portBlock(event.command, event.block, now);
      case 'remove-member':
        this.#swim.declareLeft(event.name, now);
        // Let the other components see the member leave before it is forgotten, or the cluster's host count would not drop.
        this.#propagateEvents(now);
        return this.#swim.forgetLeft(event.name);
      case 'farewell':
        return this.#onFarewell(event.why, now);
      case 'time-passed':
        if ((event.readSince ?? now) >= (this.#unreadStallEndedAt ?? NEVER))
          this.#unreadStallEndedAt = undefined;
        return;
      default:
        event satisfies never;
    }
  }

  #onMessage(event: Extract<ElectionEvent, { kind: 'message' }>, now: Instant): void {
    const { message, from, segment, connectionId } = event;
    // This host may be one of its own seeds, so ignore its own packets.
    if (message.from === this.#name) return;
    if (segment === undefined && !this.#hasOtherNetwork && this.#detector.isAnyIsolated) {
      this.#hasOtherNetwork = true;
      this.#swim.setMeta(this.#advertisedMeta(), now);
    }
    if (message.kind === 'heartbeat') return this.#onHeartbeat(message, event, now);
    this.#detector.recordPacket(message.from, segment, now);
    switch (message.kind) {
      case 'ping':
      case 'ping-request':
      case 'nack':
      case 'gossip':
        return this.#onClaims(this.#swim.receive(message, from, now), message.from, now);
      case 'ack': {
        const claims = this.#swim.receive(message, from, now);
        this.#detector.receiveAck(message.seq, now);
        return this.#onClaims(claims, message.from, now);
      }
      case 'verdict':
        return this.#failureReports.receive(message, now);
      case 'offer':
      case 'taken':
      case 'declined':
      case 'request':
      case 'released':
        return this.#ownership.receiveHandOver(message, from, now, event.arrivedAt);
      case 'state':
        this.#swim.merge(message.members, now, message.from);
        this.#ownership.claimsExchanged(message.claims, now);
        this.#duplicateOwners.claimsReceived(message.claims, message.from, now);
        if (message.wantsReply && connectionId !== undefined)
          this.#out.push({ kind: 'reply', connectionId, message: this.state(false, now) });
        return;
      case 'hello':
        return this.#swim.checkIncarnation(message.from, message.incarnation, now, from);
      case 'farewell':
        return this.#detector.receiveFarewell(message, now);
      case 'pulse-key':
        return this.#detector.receivePulseKey(message, segment);
      default:
        message satisfies never;
    }
  }

  #onHeartbeat(heartbeat: Heartbeat, event: Extract<ElectionEvent, { kind: 'message' }>, now: Instant): void {
    this.#detector.receiveHeartbeat(heartbeat, event.from, event.segment, event.connectionId, now);
    if (event.segment !== undefined && this.#ownership.heartbeatReceived(heartbeat.from, event.segment, now))
      this.#nonDetectorDeadline = now;
    const member = this.#swim.member(heartbeat.from);
    const to = (member && addressOn(member, heartbeat.segment)) ?? event.from;
    if (member?.state !== 'alive' || member.incarnation !== heartbeat.incarnation)
      this.#swim.checkIncarnation(heartbeat.from, heartbeat.incarnation, now, to);
    if (heartbeat.tableDigest === this.#ownership.claims().digest())
      this.#antiEntropy.clearMismatch(heartbeat.from);
    else if (member !== undefined) this.#antiEntropy.recordMismatch(heartbeat.from, to, now);
  }

  #onClaims(claims: readonly Claim[], from: MemberName, now: Instant): void {
    this.#ownership.claimsReceived(claims, from, now);
    this.#duplicateOwners.claimsReceived(claims, from, now);
  }

  /** Handles a stall of this process, during which its VIPs may have moved. From three hosts on, waits for a peer in each subnet. */
  #onStall(forMs: number, now: Instant): void {
    // Keep the first of several stalls, or a process that stalls in every turn of its event loop would run no timers.
    this.#unreadStallEndedAt ??= now;
    this.#ownership.resumed(forMs, now);
    const { expectsMajority } = this.#isolationPolicy;
    const segments = segmentKeysOf(this.#meta);
    for (const key of segments)
      if (expectsMajority && !this.#detector.hadPeers(key)) this.#detector.expectPeers(key, now);
    // This host's VIPs may have failed over during the stall, even in subnets where it knows no peer.
    this.#updateStaleSegments(segments, now);
    if (expectsMajority) this.#detector.stopWaitingWhereAlone(this.#swim.members());
    this.#propagateEvents(now);
  }

  /** The metadata that this host gossips. If another network works, isolated subnets are left out, so that our VIPs there fail over. */
  #advertisedMeta(): MemberMeta {
    const meta = this.#meta;
    const isolatedSegments = meta.segments.filter(({ subnet }) =>
      this.#detector.isIsolated(segmentKey(subnet)),
    );
    if (isolatedSegments.length === 0) return meta;
    const segments = meta.segments.filter((segment) => !isolatedSegments.includes(segment));
    const { releasesVips } = this.#isolationPolicy;
    if (releasesVips && segments.length === 0 && !this.#hasOtherNetwork) return meta;
    // A host that keeps its VIPs leaves its VIP networks too. If it can only send, its peer has no other sign that it is isolated.
    const networks = meta.networks?.map((link): NetworkLink => {
      const isConnected = livenessSegmentsOf(link, { segments }).length > 0;
      return isConnected
        ? link
        : { id: link.id, mac: link.mac, state: isUsableLink(link) ? 'unreachable' : link.state };
    });
    return { ...meta, ...(releasesVips && { segments, isolatedSegments }), ...(networks && { networks }) };
  }

  #onMetaChanged({ meta, networks }: Extract<ElectionEvent, { kind: 'meta-changed' }>, now: Instant): void {
    const previousKeys = segmentKeysOf(this.#meta);
    this.#meta = { ...meta, drained: this.#meta.drained };
    this.#swim.setMeta(this.#advertisedMeta(), now);
    this.#detector.segmentsChanged(meta.segments, this.#swim.members(), now);
    const added = segmentKeysOf(meta).difference(previousKeys);
    this.#onSegmentsAdded(added, now);
    this.#updateStaleSegments(this.#isolationPolicy.expectsMajority ? added : [], now);
    this.#ownership.ownMetaChanged(this.#meta, now, networks);
  }

  /**
   * Delays VIPs in newly added subnets. With three hosts or more, this host first waits for a peer's packet in the subnet. Smaller
   * clusters only wait `settleMs`. A subnet whose NIC came back is skipped, because it counts as isolated already.
   */
  #onSegmentsAdded(added: ReadonlySet<SegmentKey>, now: Instant): void {
    if (!this.#isolationPolicy.expectsMajority) {
      for (const key of added) this.#ownership.segmentAdded(key, now);
      return;
    }
    for (const key of added) {
      if (this.#detector.isIsolated(key)) continue;
      this.#detector.expectPeers(key, now);
      this.#ownership.isolated(key, now);
    }
    if (added.size > 0) this.#detector.stopWaitingWhereAlone(this.#swim.members());
  }

  #onCommand(command: 'drain' | 'undrain' | 'rebalance', now: Instant): void {
    if (command !== 'rebalance') {
      this.#meta = { ...this.#meta, drained: command === 'drain' };
      this.#swim.setMeta(this.#advertisedMeta(), now);
    }
    this.#ownership.command(command, now);
  }

  #onFarewell(why: 'restarting' | 'leaving', now: Instant): void {
    const message: Farewell = {
      kind: 'farewell',
      from: this.#name,
      incarnation: this.#swim.incarnation,
      why,
      lifetimeLeftMs: why === 'restarting' ? this.#lifetimeLeftMs(now) : 0,
    };
    for (const peer of this.#detector.peers()) {
      const { name, segment } = peer;
      this.#out.push({ kind: 'watch-send', peer: name, segment, message });
      const to = this.#swim.member(name)?.meta.endpoint;
      if (to !== undefined) this.#out.push({ kind: 'send', to, message, segment: undefined });
    }
    if (why === 'leaving') this.#swim.leave(now);
    this.#out.push({ kind: 'persist' });
  }

  /** Passes events between SWIM, the failure detector and `Ownership` until none are left. Returns whether there were any. */
  #propagateEvents(now: Instant): boolean {
    for (let rounds = 0; ; rounds++) {
      if (this.#swim.takeDeclaredDead()) this.#detector.startConfirmations(now);
      const events = this.#detector.takeEvents();
      const changed = this.#swim.takeChanged();
      if (events.length === 0 && changed.length === 0) return rounds > 0;
      for (const event of events) this.#onDetectorEvent(event, now);
      if (changed.length > 0) this.#onMembersChanged(changed, now);
    }
  }

  #onMembersChanged(changed: readonly MemberName[], now: Instant): void {
    const members = this.#swim.members();
    this.#detector.membersChanged(changed, members, now);
    this.#failureReports.correctReportsAbout(changed, now);
    this.#ownership.membersChanged(changed, now);
    this.#detector.stopWaitingWhereAlone(members);
    this.#out.push({ kind: 'members-changed' });
    for (const name of changed) {
      if (members.get(name)?.state === 'alive') this.#duplicateOwners.memberReturned(name, now);
      else this.#antiEntropy.clearMismatch(name);
    }
    if (!this.#isolationPolicy.membersChanged(members, changed)) return;
    this.#detector.setReleasesVips(this.#isolationPolicy.releasesVips);
    this.#out.push({ kind: 'persist' });
  }

  #onDetectorEvent(event: DetectorEvent, now: Instant): void {
    switch (event.kind) {
      case 'verdict':
        return this.#failureReports.send(event, now);
      case 'revived':
      case 'vouched':
        return this.#swim.recordProofOfLife(event.name, now);
      case 'isolated':
        if (this.#isolationPolicy.releasesVips) this.#ownership.isolated(event.segment, now);
        else this.#ownership.isolatedKeepingVips(event.segment, now);
        this.#swim.setMeta(this.#advertisedMeta(), now);
        break;
      case 'found':
        this.#ownership.reconnected(event.segment, Number.POSITIVE_INFINITY, now);
        break;
      case 'returned':
        this.#hasOtherNetwork &&= this.#detector.isAnyIsolated;
        // Our VIPs may have moved during the isolation. Flag that before restoring them: ARP probes prove nothing until a peer replies.
        this.#updateStaleSegments([event.segment], now);
        this.#swim.setMeta(this.#advertisedMeta(), now);
        this.#ownership.reconnected(event.segment, event.afterMs, now);
        break;
      case 'unconfirmed':
        if (event.forMs > 0) this.#swim.catchUp(event.forMs, now);
        return this.#updateStaleSegments([event.segment], now);
      case 'confirmed':
        break;
      default:
        event satisfies never;
    }
    this.#updateStaleSegments([], now);
  }

  /** Publishes the subnets where this host may have missed VIP moves. Its VIPs in `staleSegments` are probed by ARP or NDP again. */
  #updateStaleSegments(staleSegments: Iterable<SegmentKey>, now: Instant): void {
    this.#ownership.staleSegmentsChanged(this.#detector.staleSegments(), now);
    const stale = [...staleSegments];
    const staleNetworks = (this.#meta.networks ?? [])
      .map(({ id }) => networkKey(id))
      .filter((key) => this.#livenessSegments(key).some((segment) => stale.includes(segment)));
    this.#out.push({ kind: 'renewals-changed', staleSegments: [...stale, ...staleNetworks] });
  }
}

function segmentKeysOf({ segments }: MemberMeta): ReadonlySet<SegmentKey> {
  return new Set(segments.map(({ subnet }) => segmentKey(subnet)));
}

const NO_EFFECTS: readonly Effect[] = [];

function isHeartbeat(effect: Effect): boolean {
  return 'message' in effect && effect.message.kind === 'heartbeat';
}
