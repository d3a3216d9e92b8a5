import type { Report as ElectionReport } from '../../../src/election/effects.ts';
import type { Election } from '../../../src/election/election.ts';
import { restartingPeersIn } from '../../../src/election/restarting-peers.ts';
import { type ElectionSettings, PROFILES } from '../../../src/election/settings.ts';
import type {
  Endpoint,
  FreshTest,
  MemberName,
  PersistentState,
  PulseKey,
  Segment,
  SegmentKey,
} from '../../../src/election/types.ts';
import type { Message } from '../../../src/election/wire/message.ts';
import { type EgressState, egressFacts } from '../../../src/features/egress/facts.ts';
import { type SpreadState, spreadFacts } from '../../../src/features/spread/facts.ts';
import type { Nic } from '../../../src/iface/host/nic.ts';
import type { HostView } from '../../../src/iface/host/nic-selection.ts';
import { isAnsweredByLbd } from '../../../src/iface/host/request-source.ts';
import type { VipNetwork } from '../../../src/iface/host/vip-networks.ts';
import { availabilityOf } from '../../../src/iface/layer2/layer2-status.ts';
import type {
  AddressAvailability,
  Frame,
  Report as LocalReport,
  VipRequest,
} from '../../../src/iface/layer2/layer2-types.ts';
import type { Target } from '../../../src/iface/probing/reachability.ts';
import type { IfIndex, KernelAddress } from '../../../src/iface/types.ts';
import type { ArpNdpSender } from '../../../src/iface/wire/arp-ndp-sender.ts';
import { Layer2Coordinator } from '../../../src/layer2-coordinator/layer2-coordinator.ts';
import type { OwnMeta } from '../../../src/layer2-coordinator/own-meta.ts';
import { ownNetworks } from '../../../src/layer2-coordinator/own-networks.ts';
import type { OwnSegment } from '../../../src/layer2-coordinator/own-segments.ts';
import type { Effect, Event } from '../../../src/layer2-coordinator/types.ts';
import type { Compat } from '../../../src/lib/compat.ts';
import { type Ip, prefixRange } from '../../../src/lib/ip.ts';
import { type Random, seededRandom } from '../../../src/lib/prng.ts';
import { earliest, type Instant, NEVER } from '../../../src/lib/time.ts';
import { checkFacts } from '../../../src/placement/facts/health.ts';
import { type PulseBeat, PulseModel } from '../../support/pulse-model.ts';
import { type CheckOptions, SimCheck } from './check.ts';
import type { SimHost } from './host.ts';
import { GATEWAY_IP, type Link, MANAGEMENT_NIC_INDEX, NIC_INDEX, SEGMENTS, SUBNETS } from './lan-plan.ts';
import { throughCodec } from './wire.ts';
import type { Plan } from './world.ts';

export type SimProcessOptions = {
  readonly settings?: Partial<ElectionSettings>;
  readonly isolation?: 'release' | 'hold' | 'auto';
  readonly weight?: (index: number) => number;
  /** Whether the host cannot forward traffic yet since its boot. Call `hostChanged()` when that changes. */
  readonly isBooting?: (index: number) => boolean;
  /** The results of the host's forwarding test. Call `hostChanged()` when they change. */
  readonly forwardingFacts?: (index: number) => OwnMeta['facts'];
  /** Repeats the host's forwarding test, as the target of a hand-over does. Without it, a target replies at once. */
  readonly freshTestOf?: (host: SimHost) => FreshTest;
  /** Whether metadata is encoded and decoded on its way, which is slower. */
  readonly usesCodec?: boolean;
  readonly lifetimeMs?: number;
  readonly compat?: Compat;
  /** The addresses that another program has added to the host's NIC. Call `hostChanged()` when they change. */
  readonly foreignAddresses?: (index: number) => readonly Ip[];
  /** `verify_vips = false`. */
  readonly skipsVerification?: (index: number) => boolean;
  /** Whether the host probes its gateway before it considers itself isolated. */
  readonly reference?: boolean;
  /** Whether the host has a pulse. Without one it sends a heartbeat at every beat, as lbd does where the kernel lacks support. */
  readonly hasPulse?: (index: number) => boolean;
  /** The addresses are in an [[address]] with this check. */
  readonly check?: CheckOptions;
  /** What each host says of addresses that hosts serve together. */
  readonly spread?: SpreadState;
  /** What each host says of pods that leave with the address of their Service. Call `hostChanged()` when that changes. */
  readonly egress?: (host: SimHost) => EgressState | undefined;
};

/** The longest delay of an event loop timer, due to rounding and other work. */
const TIMER_LATE_MS = 1.5;
const DEFAULT_LIFETIME_MS = 30_000;
const REPORTS_KEPT = 200;

/** lbd on one host: the daemon's `Layer2Coordinator`, on the network, the kernel and the clock of the simulation. */
export class SimProcess {
  readonly settings: ElectionSettings;
  readonly reports: (ElectionReport | LocalReport)[] = [];
  readonly startedAt: number;
  /** Changes of claims or members so far: at each one the daemon looks again. */
  news = 0;
  readonly #host: SimHost;
  readonly #options: SimProcessOptions;
  readonly #failover: Layer2Coordinator;
  readonly #restored: PersistentState | undefined;
  readonly #random: Random;
  /** How late the timer of the event loop fires. */
  readonly #lateness: Random;
  /** The connections that watch peers, by segment and peer. */
  readonly #watches = new Map<string, number>();
  readonly #seeds: readonly Endpoint[];
  readonly #pulse: PulseModel | undefined;
  readonly #startedAtClock: Instant;
  #probedPeers: readonly Ip[] = [];
  check: SimCheck | undefined;
  #timerAt = Number.POSITIVE_INFINITY;
  /** The instant that the timer was set for. The timer fires slightly later. */
  #dueAt = Number.POSITIVE_INFINITY;

  constructor(
    host: SimHost,
    options: SimProcessOptions,
    restored: PersistentState | undefined,
    seeds: readonly SimHost[],
  ) {
    this.#host = host;
    this.#options = options;
    this.#restored = restored;
    this.startedAt = host.world.now;
    this.#startedAtClock = host.clock();
    this.#seeds = seeds.filter((seed) => seed !== host).map((seed) => endpointOf(seed));
    this.#random = seededRandom(Math.floor(host.world.random() * 2 ** 32));
    this.#lateness = seededRandom(Math.floor(host.world.random() * 2 ** 32));
    this.settings = { ...PROFILES.lan, ...options.settings };
    const key = `${host.name} ${this.startedAt}` as PulseKey;
    if (options.hasPulse?.(host.index) !== false)
      this.#pulse = new PulseModel({
        key,
        settings: this.settings,
        clock: () => host.clock(),
        send: ({ to }, _segment, pulse) => this.#sendPulse(key, to, pulse),
        onNews: () => this.#step(TIME_PASSED),
      });
    this.#failover = new Layer2Coordinator({
      prefix: 'host',
      lifetimeMs: options.lifetimeMs ?? DEFAULT_LIFETIME_MS,
      verifyVips: options.skipsVerification?.(host.index) !== true,
    });
  }

  get election(): Election {
    const { election } = this.#failover;
    if (election === undefined) throw new Error(`${this.#host.name} has not started`);
    return election;
  }

  start(): void {
    const host = this.#host;
    const { check } = this.#options;
    this.check =
      check &&
      new SimCheck(host, check, {
        onChange: () => this.#metaChanged(),
        isOver: () => host.process !== this,
      });
    const moment = { now: host.clock() };
    const present = host.kernel.dump();
    const adopted = [
      ...this.#failover.step({ kind: 'host-changed', host: viewOf(host, this.#options) }, moment),
      ...(present.length > 0
        ? this.#failover.step({ kind: 'addresses-changed', present, gone: [] }, moment)
        : []),
    ];
    this.#failover.join(
      {
        name: host.name as MemberName,
        own: this.#ownMeta(),
        settings: this.settings,
        isolation: this.#options.isolation ?? 'auto',
        random: this.#random,
        restored: this.#restored,
        compat: this.#options.compat,
        freshTestOf: () => this.#options.freshTestOf?.(host),
        pulseKey: this.#pulse?.key,
        references: (ifIndex) =>
          ifIndex === NIC_INDEX && host.world.gateway !== undefined ? [GATEWAY_IP] : [],
      },
      host.clock(),
    );
    for (const effect of adopted) this.#perform(effect);
    this.#step({ kind: 'seeds', endpoints: this.#seeds });
    this.planned(host.view());
  }

  /** Ends the process; `vanished` means that the whole machine is gone, with its kernel. */
  end(how: 'killed' | 'vanished'): void {
    this.#timerAt = Number.POSITIVE_INFINITY;
    this.#host.world.connections.processEnded(this.#host, how);
  }

  farewell(why: 'restarting' | 'leaving'): void {
    this.#step({ kind: 'farewell', why });
  }

  /** Removes the VIPs from the kernel, as a stop does. */
  removeVips(): void {
    this.#step({ kind: 'stopped' });
  }

  command(command: 'drain' | 'undrain' | 'rebalance'): void {
    this.#step({ kind: 'command', command });
  }

  portBlock(command: 'claim' | 'release', block: number): void {
    this.#step({ kind: 'port-block', command, block });
  }

  /** What features use of `Reachability`. */
  readonly reachability = {
    of: (ip: Ip) => this.#failover.reachability.of(ip),
    watch: (user: string, targets: readonly Target[]) =>
      this.#step({ kind: 'targets-changed', user, targets }),
  };

  silence(): ReturnType<Layer2Coordinator['silentVipStatus']> {
    return this.#failover.silentVipStatus();
  }

  networkReports(): ReturnType<Layer2Coordinator['networkReports']> {
    return this.#failover.networkReports();
  }

  get hostView(): HostView {
    return this.#failover.layer2Vips.host();
  }

  planned({ electionInput, plannedVips, ipsToProbe = [] }: Plan): void {
    this.#step({ kind: 'plan-changed', electionInput, plannedVips, ipsToProbe });
  }

  /** Whether a Service may get the address. */
  verdict(ip: Ip): AddressAvailability {
    return availabilityOf(this.#failover.layer2Vips, ip, this.#host.clock());
  }

  message(
    message: Message,
    from: SimHost,
    link: Link,
    connectionId: number | undefined,
    arrivedAt?: Instant,
  ): void {
    const segment = this.#host.world.segments.includes(link) ? SEGMENTS[link] : undefined;
    const read = this.#options.usesCodec ? throughCodec(message) : message;
    this.#step(
      { kind: 'message', message: read, from: from.endpointOn(link), segment, connectionId },
      arrivedAt,
    );
  }

  /** Returns whether the heartbeat is one of a neighbour. */
  pulseHeard(from: SimHost, link: Link, key: PulseKey, pulse: PulseBeat): boolean {
    return this.#pulse?.arrived(from.name as MemberName, SEGMENTS[link], key, pulse) === true;
  }

  /** The host's own NICs changed. */
  hostChanged(): void {
    this.#step({ kind: 'host-changed', host: viewOf(this.#host, this.#options) });
    this.#metaChanged();
  }

  #metaChanged(): void {
    this.#step({ kind: 'own-meta-changed', own: this.#ownMeta() });
  }

  #ownMeta(): OwnMeta {
    const meta = metaOf(this.#host, this.#options);
    return this.check === undefined
      ? meta
      : { ...meta, facts: { ...meta.facts, ...checkFacts(this.check.told()) } };
  }

  kernelChanged(present: readonly KernelAddress[], gone: readonly KernelAddress[]): void {
    this.#step({ kind: 'addresses-changed', present, gone });
  }

  isInterestedIn({ ip, kind }: ArpNdpSender): boolean {
    return kind === 'has' || this.#failover.layer2Vips.isInterestedIn(ip, NIC_INDEX);
  }

  claimHeard(ifIndex: IfIndex, sender: ArpNdpSender): void {
    const isOfProbedPeer = sender.isReply === true && this.#probedPeers.includes(sender.ip);
    if (isOfProbedPeer) this.#probedPeers = [];
    if (isOfProbedPeer || (sender.ip === GATEWAY_IP && !this.#host.world.isVipNetwork)) {
      this.#host.world.invariants.heardReference(this.#host);
      this.#step({ kind: 'reference-heard', segment: SEGMENTS.data, isReply: sender.isReply === true });
    }
    if (this.#failover.recordFrame(sender, ifIndex, this.#host.clock()))
      this.#step({ kind: 'sender-seen', ifIndex, sender });
  }

  /** `readSince` is until when the process has read its sockets. */
  timePassed(readSince = this.#host.clock()): void {
    const now = this.#host.clock();
    if (this.#pulse !== undefined && this.#pulse.nextAt() <= now) this.#pulse.fire();
    if (this.#failover.deadline() <= now) this.#step({ kind: 'time-passed', readSince });
    else this.#arm();
  }

  #step(event: Event, arrivedAt?: Instant): void {
    const now = this.#host.clock();
    const heard = this.#pulse?.take();
    const pulses = heard && { ...heard, readAt: now };
    for (const effect of this.#failover.step(event, { now, arrivedAt, pulses })) this.#perform(effect);
    this.#arm();
  }

  #perform(effect: Effect): void {
    const host = this.#host;
    const { connections, invariants } = host.world;
    switch (effect.kind) {
      case 'program':
        return this.#program(effect.requests, effect.deadline);
      case 'frames':
        for (const frame of effect.frames) this.#transmit(frame);
        return;
      case 'send':
        return this.#send(effect.to, effect.message);
      case 'pulse':
        return this.#pulse?.set(effect.segment, effect.neighbours);
      case 'exchange':
        return this.#exchange(effect.with);
      case 'reply':
        return connections.send(host, effect.connectionId, effect.message);
      case 'watch-open':
        return this.#watch(effect.peer, effect.to);
      case 'watch-close': {
        const key = watchKey(effect);
        const id = this.#watches.get(key);
        if (id !== undefined) connections.close(id);
        this.#watches.delete(key);
        return;
      }
      case 'watch-send': {
        const id = this.#watches.get(watchKey(effect));
        if (id !== undefined) connections.send(host, id, effect.message);
        return;
      }
      case 'ask-reference':
        if (effect.segment === SEGMENTS.management)
          host.world.askManagementGateway(host, () => {
            if (host.process !== this) return;
            if (host.world.mainLink === 'management') invariants.heardReference(host);
            this.#step({ kind: 'reference-heard', segment: effect.segment, isReply: true });
          });
        if (effect.segment === SEGMENTS.data) this.#probeReferences();
        return;
      case 'persist':
        this.news += 1;
        host.save(this.election.persistentState());
        return invariants.claimsChanged(host);
      case 'members-changed':
        this.news += 1;
        return;
      case 'report':
      case 'report-address':
        return this.#keep(effect.report);
      case 'reachability-changed':
        return;
      case 'vips-changed':
      case 'address-free':
        return host.world.onPlan?.(host);
      default:
        effect satisfies never;
    }
  }

  #probeReferences(): void {
    const host = this.#host;
    const { reference } = this.#options;
    if (reference !== true)
      this.#probedPeers = restartingPeersIn(SEGMENTS.data, this.election, this.#startedAtClock, host.clock());
    for (const ip of reference === true ? [GATEWAY_IP] : this.#probedPeers)
      host.world.transmit(host, { kind: 'ask', ip, senderIp: host.ip, senderMac: host.mac, to: undefined });
  }

  #program(requests: readonly VipRequest[], deadline: Instant | undefined): void {
    const host = this.#host;
    const sentAt = host.clock();
    host.world.invariants.programming(host, requests);
    host.kernel.program(requests, deadline, (outcomes) => {
      host.toProcess(() => {
        if (host.process === this) this.#step({ kind: 'programmed', outcomes, sentAt });
      });
    });
  }

  #transmit({ frame, ip, ifIndex, to, isRoutine }: Frame): void {
    const host = this.#host;
    if (ifIndex === MANAGEMENT_NIC_INDEX) return host.world.requestOnManagement(host, ip);
    const isTelling = frame === 'announce' || frame === 'reply';
    const { nics } = this.hostView;
    const isForLbd = nics.some((nic) => isAnsweredByLbd(this.hostView, nic, ip));
    host.world.transmit(host, {
      kind: isTelling ? 'tell' : 'ask',
      ip,
      senderIp: isTelling ? ip : frame === 'request' && !host.world.isVipNetwork ? host.ip : undefined,
      senderMac: host.mac,
      to,
      ...(isRoutine && !isForLbd && { isRoutine }),
    });
  }

  #sendPulse(key: PulseKey, to: Endpoint, pulse: PulseBeat): void {
    const from = this.#host;
    const { world } = from;
    const place = world.placeOf(to.ip);
    if (place === undefined) return;
    const { host, link } = place;
    const sentAt = world.now;
    const deliver = () => host.takePulse(key, pulse, from, link, sentAt);
    const keptMs = world.keepsPulse(from, host);
    world
      .lanOf(link)
      .send(from.portOn(link), host.portOn(link), () =>
        keptMs > 0 ? world.queue.in(keptMs, deliver) : deliver(),
      );
  }

  #send(to: Endpoint, message: Message): void {
    const { world } = this.#host;
    const place = world.placeOf(to.ip);
    if (place === undefined) return;
    const from = this.#host;
    const { host, link } = place;
    const sentAt = world.now;
    world.lanOf(link).send(from.portOn(link), host.portOn(link), () => {
      host.take(message, from, link, undefined, sentAt);
    });
  }

  #exchange(to: Endpoint): void {
    const { world } = this.#host;
    const place = world.placeOf(to.ip);
    if (place === undefined || place.host === this.#host) return;
    const { host: peer, link } = place;
    const first = (): Message => this.election.state(true, this.#host.clock());
    const id = world.connections.connect(this.#host, peer, link, first, {
      onMessage: (message) => {
        this.message(message, peer, link, undefined);
        world.connections.close(id);
      },
      onClosed: () => {},
    });
  }

  #watch(peer: MemberName, to: Endpoint): void {
    const { world } = this.#host;
    const place = world.placeOf(to.ip);
    if (place === undefined) return;
    const { host: other, link } = place;
    const segment = SEGMENTS[link];
    const key = watchKey({ peer, segment });
    const known = this.#watches.get(key);
    if (known !== undefined) world.connections.close(known);
    const { incarnation } = this.election.swim;
    const from = this.#host.name as MemberName;
    const hello = (): Message => ({ kind: 'hello', from, incarnation });
    const id = world.connections.connect(this.#host, other, link, hello, {
      onOpened: () => this.#step({ kind: 'watch-opened', peer, segment }),
      onMessage: (message) => this.message(message, other, link, id),
      onClosed: (how) => {
        if (this.#watches.get(key) === id) this.#watches.delete(key);
        this.#step({ kind: 'watch-closed', peer, segment, how });
      },
    });
    this.#watches.set(key, id);
  }

  #keep(report: ElectionReport | LocalReport): void {
    if (report.kind === 'moved') this.check?.moved(report.moves);
    this.#host.world.invariants.reported(this.#host, report);
    this.#host.world.onReport?.(this.#host, report);
    if (this.reports.length < REPORTS_KEPT) this.reports.push(report);
  }

  /** Sets the timer for the next deadline, unless it fires before that. */
  #arm(): void {
    const host = this.#host;
    const deadline = earliest(this.#failover.deadline(), this.#pulse?.nextAt() ?? NEVER);
    if (deadline === NEVER) return;
    const dueAt = host.simTime(deadline);
    if (dueAt >= this.#dueAt) return;
    this.#dueAt = dueAt;
    const wakeAt = Math.max(host.world.now, dueAt) + this.#lateness() * TIMER_LATE_MS;
    if (wakeAt >= this.#timerAt) return;
    this.#timerAt = wakeAt;
    host.world.queue.at(wakeAt, () => {
      if (this.#timerAt !== wakeAt) return;
      this.#timerAt = Number.POSITIVE_INFINITY;
      this.#dueAt = Number.POSITIVE_INFINITY;
      // A paused process checks the time when it resumes.
      if (host.process === this && host.isRunning) this.timePassed();
    });
  }
}

const TIME_PASSED = { kind: 'time-passed' } as const;

function watchKey({ peer, segment }: { readonly peer: MemberName; readonly segment: string }): string {
  return `${segment} ${peer}`;
}

/** Hosts with a management network mostly gossip there, but must still notice when the data network fails. */
function endpointOf(host: SimHost): Endpoint {
  return host.endpointOn(host.world.gossip);
}

function metaOf(host: SimHost, options: SimProcessOptions): OwnMeta {
  const segments = new Map<SegmentKey, OwnSegment>();
  const add = (link: Link, ifIndex: IfIndex, segment: Omit<Segment, 'subnet'>): unknown =>
    segments.set(SEGMENTS[link], { ifIndex, segment: { subnet: SUBNETS[link], ...segment } });
  if (host.hasCarrier && !host.world.isVipNetwork) add('data', NIC_INDEX, { ip: host.ip, mac: host.mac });
  if (host.hasCarrierOn('management') && host.world.segments.includes('management'))
    add('management', MANAGEMENT_NIC_INDEX, { ip: host.managementIp, mac: host.managementMac });
  return {
    endpoint: endpointOf(host),
    node: host.name,
    version: '0.0.0',
    segments,
    others: [],
    vipNetworks: ownNetworks(viewOf(host, options), segments),
    drained: false,
    weight: options.weight?.(host.index) ?? 100,
    ...(options.isBooting?.(host.index) === true ? { isBooting: true } : {}),
    configDigest: '0000000000000000',
    facts: {
      ...options.forwardingFacts?.(host.index),
      ...spreadFacts(options.spread),
      ...egressFacts(options.egress?.(host)),
    },
  };
}

function vipNetworkOn(nic: Nic, { world }: SimHost): VipNetwork {
  return {
    name: SEGMENTS.data,
    family: 'v4',
    pools: ['default'],
    ranges: [prefixRange(SUBNETS.data)],
    subnet: SUBNETS.data,
    ...(world.gateway !== undefined && !world.hidesGateway && { gateway: GATEWAY_IP }),
    interfaces: [nic.name],
    nic,
    isAddressless: true,
    otherNics: [],
  };
}

function viewOf(host: SimHost, { foreignAddresses }: SimProcessOptions): HostView {
  const data: Nic = {
    ifIndex: NIC_INDEX,
    name: 'eth0',
    mac: host.mac,
    up: host.hasCarrier,
    subnets: host.world.isVipNetwork ? [] : [SUBNETS.data],
  };
  const nics: Nic[] = [data];
  const foreign = foreignAddresses?.(host.index) ?? [];
  if (host.managementPort !== undefined)
    nics.push({
      ifIndex: MANAGEMENT_NIC_INDEX,
      name: 'eth1',
      mac: host.managementMac,
      up: host.hasCarrierOn('management'),
      subnets: [SUBNETS.management],
    });
  return {
    nics,
    selected: { v4: new Set([NIC_INDEX]), v6: new Set() },
    ownAddresses: new Map([
      [host.ip, 'eth0'],
      [host.managementIp, 'eth1'],
      ...foreign.map((ip) => [ip, 'eth0'] as const),
    ]),
    ...(host.world.isVipNetwork && { vipNetworks: [vipNetworkOn(data, host)] }),
    gateways: new Set([GATEWAY_IP]),
    macs: new Set(nics.map(({ mac }) => mac)),
    signature: [...nics.map(({ up }) => (up ? 'up' : 'down')), ...foreign].join(),
  };
}
