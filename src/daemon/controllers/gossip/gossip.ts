import { isDeepStrictEqual } from 'node:util';
import type { Report } from '../../../election/effects.ts';
import type { Election } from '../../../election/election.ts';
import type { ElectionOptions } from '../../../election/election-types.ts';
import { pulseTiming } from '../../../election/failure-detector/detector-timing.ts';
import { newPulseKey } from '../../../election/io/transport/pulses.ts';
import { Transport, type TransportOptions } from '../../../election/io/transport/transport.ts';
import { addressesOf } from '../../../election/member-addresses.ts';
import { restartingPeersIn } from '../../../election/restarting-peers.ts';
import { segmentKey } from '../../../election/segment-key.ts';
import type {
  Endpoint,
  MemberMeta,
  MemberName,
  PersistentState,
  Segment,
  SegmentKey,
} from '../../../election/types.ts';
import type { ReportTopic } from '../../../election/wire/report-frame.ts';
import type { Layer2Driver } from '../../../iface/io/layer2-driver.ts';
import type { IfIndex } from '../../../iface/types.ts';
import type { ArpNdpSender } from '../../../iface/wire/arp-ndp-sender.ts';
import type { CoordinatorDriver, ElectionIo } from '../../../layer2-coordinator/io/coordinator-driver.ts';
import { type OtherAddress, otherAddresses } from '../../../layer2-coordinator/other-addresses.ts';
import type { OwnMeta } from '../../../layer2-coordinator/own-meta.ts';
import { type OwnNetwork, ownNetworks } from '../../../layer2-coordinator/own-networks.ts';
import {
  chooseSegments,
  type OmittedSegment,
  type OwnSegment,
} from '../../../layer2-coordinator/own-segments.ts';
import type { JoinOptions, MemberEffect } from '../../../layer2-coordinator/types.ts';
import { LbdError } from '../../../lib/errors.ts';
import { familyOf, formatPrefix, type Ip, LINK_LOCAL, type Prefix, prefixContains } from '../../../lib/ip.ts';
import type { Logger } from '../../../lib/log/logger.ts';
import type { OwnFacts } from '../../../placement/facts/facts.ts';
import { bootTimeMs } from '../../../sys/clock.ts';
import { refusalOf } from '../../status/election-status.ts';
import type { UnusedSubnet } from '../../types.ts';
import type { SharedConfig } from './config-digest.ts';
import { referencesOf } from './references.ts';

/** The placeholder gossip IP of a host that has no IP yet. */
const LOOPBACK = '127.0.0.1' as Ip;

export type GossipOptions = {
  readonly name: MemberName;
  /** What this host gossips about itself, apart from its subnets. */
  readonly meta: Pick<MemberMeta, 'node' | 'version' | 'weight'> & SharedConfig & { readonly port: number };
  readonly drained: boolean;
  /** Whether this host has just booted and cannot forward traffic yet. Call `announce()` when that changes. */
  readonly isBooting: () => boolean;
  /** IPs that this host depends on and no Service may get, most important first. Call `announce()` when they change. */
  readonly protectedIps: () => readonly Ip[];
  /** The parts of this host's gossip metadata that other subsystems supply. Call `announce()` when they change. */
  readonly facts: () => OwnFacts;
  readonly needsDeadMember?: ElectionOptions['isForwardedTo'];
  readonly lacksRules?: ElectionOptions['lacksNftRules'];
  readonly freshTestOf?: ElectionOptions['freshTestOf'];
  readonly proofOf?: ElectionOptions['proofOf'];
  readonly compat?: JoinOptions['compat'];
  readonly settings: ElectionOptions['settings'];
  readonly isolation: ElectionOptions['isolation'];
  readonly random: ElectionOptions['random'];
  /** IPs to probe when no other host responds, to detect isolation. Default: the gateways. */
  readonly reference: readonly Ip[] | undefined;
  readonly restored: PersistentState | undefined;
  readonly transport: Pick<
    TransportOptions,
    'port' | 'label' | 'keys' | 'allow' | 'isSeed' | 'onReportFrame'
  >;
  /** Gossip uses only this host's IPs in these subnets; all of them if empty. */
  readonly bind: readonly Prefix[];
  /** The VIPs and pool IPs known at startup, which decide whether IPv6 subnets are gossiped. */
  readonly addresses: Iterable<Ip>;
  readonly coordinator: CoordinatorDriver;
  readonly logger: Logger;
  readonly onReport: (report: Report) => void;
  /** Called when VIP owners or other election state have changed and must be saved to disk. */
  readonly onPersist: () => void;
  /** Called when members joined, left or changed their metadata. */
  readonly onMembers: () => void;
};

/** How long status lists a sender after this host rejected its gossip packets. A misconfigured sender retries within seconds. */
const SHOW_REJECTIONS_MS = 60_000;

/** The election's network I/O: the gossip transport, and this host's subnets and IPs. The election itself runs in `CoordinatorDriver`. */
export class Gossip {
  readonly election: Election;
  readonly #options: GossipOptions;
  readonly #layer2Driver: Layer2Driver;
  readonly #transport: Transport;
  /** The host's NICs and addresses at the last `hostChanged()`, compared by identity. */
  #lastHostView: ReturnType<Layer2Driver['host']> | undefined;
  #lastNics: ReturnType<Layer2Driver['nics']> | undefined;
  /**
   * Whether this host gossips its IPv6 subnets. Set once there are IPv6 pools or VIPs, or a NIC without IPv4. Never reset, because a
   * Service keeps its VIP when its pool is removed.
   */
  #usesV6: boolean;
  #segments: ReadonlyMap<SegmentKey, OwnSegment> = new Map();
  #vipNetworks: readonly OwnNetwork[];
  /** The further IPs that this host gossips, besides its main IP in each subnet. */
  #otherIps: readonly OtherAddress[] = [];
  /** The IPs on which gossip listens if `gossip.bind` is set; otherwise empty. */
  #listenIps: readonly Ip[];
  /** This host's subnets that it does not gossip, and in which it therefore takes no VIPs. */
  #unusedSubnets: readonly OmittedSegment[] = [];
  #sharedConfig: SharedConfig;
  /** The metadata that the election last got. */
  #announced: OwnMeta;
  readonly #startedAt = bootTimeMs();
  /** The members that were probed in place of a subnet's gateway, until one replies. */
  readonly #probedPeers = new Map<SegmentKey, readonly Ip[]>();

  constructor(options: GossipOptions) {
    this.#options = options;
    const { name, coordinator, logger, settings, isolation, random, restored } = options;
    this.#layer2Driver = coordinator.layer2Driver;
    this.#layer2Driver.setAlone((restored?.memberCount ?? 1) <= 1);
    const pulse = pulseTiming(settings);
    const pulseKey = pulse && newPulseKey();
    this.#sharedConfig = sharedOf(options.meta);
    this.#usesV6 = hasV6(options.addresses);
    this.#segments = this.#ownSegments();
    this.#vipNetworks = ownNetworks(this.#layer2Driver.host(), this.#segments);
    this.#otherIps = this.#otherAddresses(this.#segments);
    this.#listenIps = this.#boundAddresses();
    this.#transport = new Transport({
      ...options.transport,
      bind: this.#listenIps,
      logger,
      state: () => this.election.state(true, bootTimeMs()),
      hello: () => ({ kind: 'hello', from: name, incarnation: this.election.swim.incarnation }),
      pulse: pulse &&
        pulseKey && {
          ...pulse,
          key: pulseKey,
          onChange: () => coordinator.dispatch({ kind: 'time-passed' }),
        },
      memberIpsOf: (ip) =>
        this.election.peers.all
          .values()
          .map(addressesOf)
          .find((ips) => ips.includes(ip)) ?? [],
      onMessage: (message, arrival, at) => coordinator.dispatch({ kind: 'message', message, ...arrival }, at),
      onWatchOpened: (peer, segment) => coordinator.dispatch({ kind: 'watch-opened', peer, segment }),
      onWatchClosed: (peer, segment, how) =>
        coordinator.dispatch({ kind: 'watch-closed', peer, segment, how }),
    });
    const electionIo: ElectionIo = {
      takePulses: () => this.#transport.pollPulses(),
      perform: (effect) => this.#perform(effect),
      report: options.onReport,
      frameReceived: (ifIndex, sender) => this.#onArpOrNdp(ifIndex, sender),
    };
    this.#announced = this.#ownMeta();
    this.election = coordinator.join(
      {
        name,
        own: this.#announced,
        settings,
        isolation,
        random,
        restored,
        pulseKey,
        references: (ifIndex, subnet) => this.#referenceIps({ ifIndex, segment: { subnet } }),
        keyMismatchOf: (member) => refusalOf(member, this.keyRejecters(), this.rejectedSenders()),
        isForwardedTo: options.needsDeadMember,
        lacksNftRules: options.lacksRules,
        freshTestOf: options.freshTestOf,
        proofOf: options.proofOf,
        compat: options.compat,
      },
      electionIo,
    );
  }

  /** Rejects with an `LbdError` if lbd cannot listen on the gossip port. */
  async start(): Promise<void> {
    const { bind, transport } = this.#options;
    if (bind.length > 0 && this.#listenIps.length === 0) {
      const wanted = bind.map(formatPrefix).join(', ');
      const message = `cannot listen on port ${transport.port}: expected an address of this host in ${wanted} (gossip.bind), got none`;
      throw new LbdError('gossip.bind-failed', message, { fields: { bind: wanted } });
    }
    await this.#transport.start();
    this.#updateTransport();
    this.#options.coordinator.dispatch({ kind: 'time-passed' });
  }

  /** Notifies the other members that this host is restarting or leaving, and closes the transport. */
  close(why: 'restarting' | 'leaving'): void {
    this.#options.coordinator.dispatch({ kind: 'farewell', why });
    this.#transport.close();
  }

  /**
   * Passes ARP or NDP packets from a gateway or `gossip.reference` IP to the election, to show that this host is not isolated.
   * Any packet proves that the NIC receives. A reply also proves that it sends.
   */
  #onArpOrNdp(ifIndex: IfIndex, sender: ArpNdpSender): void {
    if (sender.kind !== 'has') return;
    for (const [key, ips] of this.#probedPeers) {
      if (!sender.isReply || !ips.includes(sender.ip) || this.#segments.get(key)?.ifIndex !== ifIndex)
        continue;
      this.#probedPeers.delete(key);
      return this.#options.coordinator.dispatch({ kind: 'reference-heard', segment: key, isReply: true });
    }
    // Return early: most ARP and NDP packets are not from a gateway or a `gossip.reference` IP.
    if (!(this.#options.reference ?? this.#layer2Driver.gateways(ifIndex)).includes(sender.ip)) return;
    for (const [key, own] of this.#segments) {
      if (own.ifIndex !== ifIndex || familyOf(own.segment.ip) !== familyOf(sender.ip)) continue;
      if (!this.#referenceIps(own).includes(sender.ip)) continue;
      const isReply = sender.isReply === true;
      this.#options.coordinator.dispatch({ kind: 'reference-heard', segment: key, isReply });
    }
  }

  /** Gossips changes to the host's NICs or IPs. Usually there are none, because every VIP renewal also calls this. */
  hostChanged(): void {
    const [host, nics] = [this.#layer2Driver.host(), this.#layer2Driver.nics()];
    if (host === this.#lastHostView && nics === this.#lastNics) return;
    this.#lastHostView = host;
    this.#lastNics = nics;
    const segments = this.#ownSegments();
    const listenOn = this.#boundAddresses();
    const others = this.#otherAddresses(segments);
    const isSame =
      segmentsText(segments) === segmentsText(this.#segments) && String(listenOn) === String(this.#listenIps);
    const networks = ownNetworks(host, segments);
    if (isSame && JSON.stringify([others, networks]) === JSON.stringify([this.#otherIps, this.#vipNetworks]))
      return;
    this.#vipNetworks = networks;
    this.#segments = segments;
    this.#otherIps = others;
    this.#listenIps = listenOn;
    this.#updateTransport();
    this.announce();
  }

  /** Starts gossiping the IPv6 subnets if one of these VIPs or pool IPs is IPv6. */
  detectIpv6(addresses: Iterable<Ip>): void {
    if (this.#usesV6 || !hasV6(addresses)) return;
    this.#usesV6 = true;
    this.#lastHostView = undefined;
    this.hostChanged();
  }

  /** After a reload, gossips the new configuration digest, and any change in the NICs that are selected. */
  reconfigure(shared: SharedConfig): void {
    this.hostChanged();
    const before = this.#sharedConfig;
    this.#sharedConfig = shared;
    const hasChanged = shared.configDigest !== before.configDigest || shared.configMap !== before.configMap;
    if (hasChanged) this.announce();
  }

  /** The subnets in which this host takes no VIPs, with its IP there and the reason. */
  unusedSubnets(): readonly UnusedSubnet[] {
    return this.#unusedSubnets.map(({ segment: { subnet, ip }, why }) => ({
      subnet: segmentKey(subnet),
      ip,
      why,
    }));
  }

  /** The senders whose gossip packets this host recently rejected, with the reason. */
  rejectedSenders(): ReturnType<Transport['refusals']> {
    return this.#transport.refusals(SHOW_REJECTIONS_MS);
  }

  keyRejecters(): ReadonlySet<Ip> {
    return this.#transport.keyRejecters;
  }

  counters(): ReturnType<Transport['counters']> {
    return this.#transport.counters();
  }

  sendReport(to: Endpoint, body: Uint8Array, topic?: ReportTopic, isDatagram?: boolean): Promise<boolean> {
    return this.#transport.sendReport(to, body, topic, isDatagram);
  }

  setKeys(keys: Parameters<Transport['setKeys']>[0]): void {
    this.#transport.setKeys(keys);
  }

  announce(): void {
    this.#announced = this.#ownMeta();
    this.#options.coordinator.dispatch({ kind: 'own-meta-changed', own: this.#announced });
  }

  /** Gossips any change that came without a call of `hostChanged()` or `announce()`. Compares first, as the election would check each VIP. */
  recheck(): void {
    this.hostChanged();
    if (!isDeepStrictEqual(this.#ownMeta(), this.#announced)) this.announce();
  }

  #perform(effect: MemberEffect): void {
    if (effect.kind === 'persist') this.#options.onPersist();
    else if (effect.kind === 'members-changed') this.#onMembersChanged();
    else if (effect.kind === 'ask-reference') this.#probeReferences(effect.segment);
    else this.#transport.perform(effect);
  }

  #onMembersChanged(): void {
    const { memberCount, peers } = this.election;
    const hadKeptVips = this.#layer2Driver.host().nics.some(({ keepsVips }) => keepsVips);
    this.#layer2Driver.setAlone(memberCount <= 1 && peers.others.length === 0);
    // The new view of the NICs is queued behind the current step.
    if (hadKeptVips) queueMicrotask(() => this.hostChanged());
    this.#options.onMembers();
  }

  #probeReferences(key: SegmentKey): void {
    const own = this.#segments.get(key);
    if (own === undefined) return;
    const references = this.#referenceIps(own);
    const lacksGateway = references.length === 0 && this.#options.reference === undefined;
    const peers = lacksGateway ? restartingPeersIn(key, this.election, this.#startedAt, bootTimeMs()) : [];
    if (peers.length > 0) this.#probedPeers.set(key, peers);
    else this.#probedPeers.delete(key);
    this.#layer2Driver.sendRequests(own.ifIndex, [...references, ...peers]);
  }

  #referenceIps({ segment, ifIndex }: { segment: Pick<Segment, 'subnet'>; ifIndex: IfIndex }): readonly Ip[] {
    return referencesOf(segment.subnet, this.#options.reference, this.#layer2Driver.gateways(ifIndex));
  }

  /** This host's gossip IP. Prefers an IP within `gossip.bind`, then one in a gossiped subnet. */
  #gossipIp(segments: readonly Segment[]): Ip {
    return this.#listenIps[0] ?? segments[0]?.ip ?? this.#routableIps()[0] ?? LOOPBACK;
  }

  /** This host's IPs that lie in the subnets of `gossip.bind`, in the order of that list. */
  #boundAddresses(): readonly Ip[] {
    const reachable = this.#routableIps();
    return this.#options.bind.flatMap((prefix) => reachable.filter((ip) => prefixContains(prefix, ip)));
  }

  /** The host's IPs, except loopback and link-local ones, which other hosts cannot reach. */
  #routableIps(): readonly Ip[] {
    return [...this.#layer2Driver.host().ownAddresses.keys()].filter(
      (ip) => ip !== '::1' && !ip.startsWith('127.') && !prefixContains(LINK_LOCAL, ip),
    );
  }

  #ownSegments(): ReadonlyMap<SegmentKey, OwnSegment> {
    const { bind } = this.#options;
    const { segments, omitted } = chooseSegments(
      this.#layer2Driver.host(),
      this.#layer2Driver.nics(),
      bind,
      this.#usesV6,
    );
    this.#usesV6 ||= hasV6(segments.values().map(({ segment }) => segment.ip));
    this.#unusedSubnets = omitted;
    return segments;
  }

  #updateTransport(): void {
    const segments = [...this.#segments.values()].map(({ segment }) => segment);
    if (this.#options.bind.length === 0) this.#transport.setSegments(segments);
    else this.#transport.setSegments(segments, this.#listenIps);
  }

  #ownMeta(): OwnMeta {
    const { drained, isBooting } = this.#options;
    const protectedIps = this.#options.protectedIps();
    const { port, node, version, weight } = this.#options.meta;
    const ip = this.#gossipIp(Array.from(this.#segments.values(), ({ segment }) => segment));
    const [segments, others] = [this.#segments, this.#otherIps];
    const boot = isBooting() ? { isBooting: true } : {};
    const endpoint = { ip, port };
    return {
      node,
      version,
      weight,
      ...boot,
      ...this.#sharedConfig,
      endpoint,
      drained,
      segments,
      others,
      vipNetworks: this.#vipNetworks,
      needed: protectedIps,
      facts: this.#options.facts(),
    };
  }

  #otherAddresses(segments: ReadonlyMap<SegmentKey, OwnSegment>): readonly OtherAddress[] {
    return otherAddresses(this.#layer2Driver.host(), [...segments.values()]);
  }
}

function sharedOf({ configDigest, configMap, pools }: SharedConfig): SharedConfig {
  return { configDigest, ...(configMap === undefined ? {} : { configMap }), ...(pools && { pools }) };
}

function segmentsText(segments: ReadonlyMap<SegmentKey, OwnSegment>): string {
  return JSON.stringify([...segments]);
}

function hasV6(ips: Iterable<Ip>): boolean {
  return Iterator.from(ips).some((ip) => familyOf(ip) === 'v6');
}
