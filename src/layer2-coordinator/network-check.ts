/**
 * Finds out whether this host reaches its VIP networks, on which no gossip runs. It probes each network's gateway, or else two other
 * members, and gossips the best that answers: `gateway`, then `members`, then `silent`.
 *
 * Silence alone proves nothing: the gateway may be down, or a switch may filter the probes (safety rule 15). So a host is
 * `unreachable`, and ranks last for the network's VIPs, only while another live member reports a better state. A host with VIPs
 * there waits first. If the whole network has failed, the other members notice that meanwhile, and no VIP moves.
 *
 * - An `unreachable` host may miss another owner with its probes, so it takes over only after that owner's VIPs have expired.
 * - A host that reaches only the gateway stays eligible. It may be in the wrong VLAN, but a switch that isolates ports looks the same.
 * - A standby waits `takeover_floor` if the owner has lost its carrier, because its own port may be the next to go down.
 * - A VIP counts as silent only while its owner answers. On a NIC without an address, lbd answers the other members itself, for an IP in
 *   169.254.0.0/16 that it derives from the MAC. It answers only ARP, so IPv6 VIPs there are not verified one by one.
 */

import { isUsableLink, linkAttachment, macsOf, REACH, witnessIpOf } from '../election/attachments.ts';
import type { Election } from '../election/election.ts';
import { livenessOf } from '../election/member-segments.ts';
import type { MemberName, NetworkLink, NetworkState } from '../election/types.ts';
import type { Frame } from '../iface/layer2/layer2-types.ts';
import { MAX_VM_FREEZE_MS } from '../iface/probing/path-check.ts';
import type { Machine, Reachability, Target } from '../iface/probing/reachability.ts';
import type { IfIndex } from '../iface/types.ts';
import type { ArpNdpSender } from '../iface/wire/arp-ndp-sender.ts';
import { type Ip, isInRanges } from '../lib/ip.ts';
import type { Mac } from '../lib/mac.ts';
import { after, earliest, type Instant, instant, latest, NEVER } from '../lib/time.ts';
import { TokenBucket } from '../lib/token-bucket.ts';
import type { NetworkId } from '../placement/types.ts';
import { type Answer, NetworkIsolation } from './network-isolation.ts';
import { type NetworkPeer, peersOn, ringNeighbours } from './network-peers.ts';
import { initialState, isOnNetwork, linksOf, type OwnNetwork } from './own-networks.ts';

/** The interval between evaluations, and the least one when events ask for them. */
const EVALUATE_EVERY_MS = 250;
const MIN_EVALUATE_GAP_MS = 20;
const PROBE_EVERY_MS = 1_000;
/** The probe interval when no reply is expected. A gateway that boots may take a probe for an address conflict (RFC 5227). */
const ABSENT_EVERY_MS = 10_000;
/** The least time that a host with VIPs waits for the other members to notice a failure too: a probe interval, retries and gossip. */
const MIN_GRACE_MS = 2_500;
/** The limit on replies to other members' probes. Each host gets two per second, and more while they go unanswered. */
const MAX_REPLIES_PER_S = 200;

type Entry = {
  network: OwnNetwork;
  /** The best that answers this host's probes. */
  reach: 'silent' | 'members' | 'gateway';
  state: NetworkState;
  gateway: Answer;
  members: Answer;
  /** The other live members that have a NIC for the network. */
  peers: readonly NetworkPeer[];
  /** The members that this host probes. */
  witnesses: readonly Machine[];
  /** The last machine outside the cluster whose request showed that it is on this network. Usually it is the router. */
  outsider?: Machine;
  /** For how long another member has reached more than this host. Pauses of this process do not count. */
  behindMs: number;
  readonly isolation: NetworkIsolation;
};

/** The state of one VIP network, for status. */
export type NetworkReport = Readonly<Pick<Entry, 'network' | 'state' | 'peers'>> & {
  /** What has not answered this host's probes for some time. */
  readonly isGatewaySilent: boolean;
  readonly areMembersSilent: boolean;
};

export type NetworkCheckOptions = {
  readonly election: Election;
  /** The wait of a host with VIPs, if that is longer than `MIN_GRACE_MS`. It must cover the detection of a failed member. */
  readonly graceMs: number;
  readonly newProber: () => Reachability;
  readonly holdsVipOn: (network: OwnNetwork) => boolean;
};

export class NetworkCheck {
  readonly #options: NetworkCheckOptions;
  readonly #graceMs: number;
  #entries: ReadonlyMap<NetworkId, Entry> = new Map();
  /** One prober for each NIC, because VLANs share link-local addresses. */
  readonly #probers = new Map<IfIndex, Reachability>();
  readonly #replyBudget = new TokenBucket(MAX_REPLIES_PER_S, MAX_REPLIES_PER_S);
  readonly #recoveredNics: IfIndex[] = [];
  #evaluatedAt = instant(0);
  #evaluateAt: Instant = NEVER;
  /** The version of the member list from which the entries' `peers` were taken. */
  #membersVersion: number | undefined;

  constructor(options: NetworkCheckOptions) {
    this.#options = options;
    this.#graceMs = Math.max(MIN_GRACE_MS, options.graceMs);
  }

  setNetworks(networks: readonly OwnNetwork[], now: Instant): void {
    this.#entries = new Map(networks.map((network) => [network.id, this.#entryFor(network)]));
    const nicsUp = new Set(networks.flatMap(({ nic }) => (nic?.up === true ? nic.ifIndex : [])));
    for (const ifIndex of this.#probers.keys()) if (!nicsUp.has(ifIndex)) this.#probers.delete(ifIndex);
    for (const ifIndex of nicsUp)
      if (!this.#probers.has(ifIndex)) this.#probers.set(ifIndex, this.#options.newProber());
    this.#membersVersion = undefined;
    this.#evaluateAt = NEVER;
    this.evaluateSoon(now);
  }

  #entryFor(network: OwnNetwork): Entry {
    const previous = this.#entries.get(network.id);
    const state = initialState(network);
    const initial = { network, state, reach: 'silent', witnesses: [], behindMs: 0 } as const;
    const { nic, gateway } = previous?.network ?? {};
    if (previous === undefined || nic?.ifIndex !== network.nic?.ifIndex || gateway !== network.gateway) {
      const isolation = new NetworkIsolation(this.#graceMs);
      return { ...initial, gateway: 'never', members: 'never', peers: [], isolation };
    }
    return { ...previous, ...(previous.state === 'down' || state === 'down' ? initial : { network }) };
  }

  /** Call when a member has changed, or this host's isolation has begun or ended. */
  evaluateSoon(now: Instant): void {
    if (this.#entries.size === 0) return;
    this.#evaluateAt = earliest(this.#evaluateAt, latest(now, after(this.#evaluatedAt, MIN_EVALUATE_GAP_MS)));
  }

  /** This host's VIP networks, for its gossip metadata. */
  links(): readonly NetworkLink[] {
    return linksOf(
      [...this.#entries.values()].map((entry) => ({ ...entry, isolated: entry.isolation.service })),
    );
  }

  reports(): readonly NetworkReport[] {
    return Array.from(this.#entries.values(), (entry) => {
      const { network, state, peers, witnesses } = entry;
      const isGatewaySilent = network.gateway !== undefined && this.#isSilent(entry, network.gateway);
      const areMembersSilent = witnesses.length > 0 && witnesses.every(({ ip }) => this.#isSilent(entry, ip));
      return { network, state, peers, isGatewaySilent, areMembersSilent };
    });
  }

  /** The NICs on which this host has stopped being `unreachable` since the last call. */
  takeRecoveredNics(): readonly IfIndex[] {
    return this.#recoveredNics.splice(0);
  }

  /** The members whose VIPs on the network this host verifies. */
  neighboursOn(id: NetworkId): readonly MemberName[] {
    const peers = this.#entries.get(id)?.peers.filter(({ link }) => isUsableLink(link)) ?? [];
    return ringNeighbours(peers, this.#options.election.swim.self.name).map(({ name }) => name);
  }

  /** Whether this host's own port may have failed. Unanswered failover probes then do not show that a VIP is free. */
  isLinkUnproven(id: NetworkId): boolean {
    const { gateway = 'never', members } = this.#entries.get(id) ?? {};
    return gateway !== 'never' && gateway !== 'yes' && members !== 'yes';
  }

  deadline(): Instant {
    let at = this.#evaluateAt;
    for (const prober of this.#probers.values()) at = earliest(at, prober.deadline());
    return at;
  }

  /** Returns the probes to send, and whether `links()` has changed. The sockets must have been read up to `readSince`. */
  advance(
    readSince: Instant,
    now: Instant,
  ): { readonly frames: readonly Frame[]; readonly hasChanged: boolean } {
    const hasChanged = this.#evaluateAt <= readSince && this.#evaluateAll(now);
    const frames = [...this.#probers.values()].flatMap((prober) => {
      const probes = prober.advance(readSince, now);
      if (prober.takeChanged().length > 0) this.evaluateSoon(now);
      return probes;
    });
    return { frames, hasChanged };
  }

  /** Records an ARP or NDP frame. Returns true if `deadline()` may be earlier now, or the frame needs `replyTo()`. */
  recordFrame(sender: ArpNdpSender, ifIndex: IfIndex, now: Instant): boolean {
    const prober = this.#probers.get(ifIndex);
    if (prober === undefined) return false;
    let hasUpdate = prober.onArpNdpSender(sender, ifIndex, now);
    for (const entry of this.#entries.values()) {
      const { network, isolation } = entry;
      if (network.nic?.ifIndex !== ifIndex) continue;
      const { ip, mac, kind } = sender;
      if (mac !== entry.outsider?.mac && isOnNetwork(sender, network) && !this.#isMember(mac))
        entry.outsider = { ip, mac };
      if (sender.isReply && entry.reach === 'silent') hasUpdate = true;
      if (this.#isContested(sender, network) && isolation.recordFrame(kind, ip)) hasUpdate = true;
    }
    if (hasUpdate) this.evaluateSoon(now);
    return hasUpdate || this.#isMemberProbe(sender, ifIndex);
  }

  /** The reply to another member's probe of this host. The host has no address here for which its kernel could answer. */
  replyTo(sender: ArpNdpSender, ifIndex: IfIndex, now: Instant): readonly Frame[] {
    if (!this.#isMemberProbe(sender, ifIndex) || !this.#replyBudget.takeAll(1, now)) return [];
    return [{ frame: 'reply', ip: sender.ip, ifIndex, to: sender.mac }];
  }

  /** Whether another member probes or announces a VIP that this host owns, while gossip cannot tell this host why. */
  #isContested({ ip, mac }: ArpNdpSender, network: OwnNetwork): boolean {
    const { ownership, swim } = this.#options.election;
    if (ownership.claims().get(ip)?.owner !== swim.self.name || !isInRanges(ip, network.ranges)) return false;
    return ownership.isolationOn(network.id) !== undefined && this.#isMember(mac);
  }

  #isMemberProbe({ kind, ip, mac }: ArpNdpSender, ifIndex: IfIndex): boolean {
    if (kind !== 'wants') return false;
    const { nic } =
      this.#entries.values().find(({ network }) => network.nic?.ifIndex === ifIndex)?.network ?? {};
    return nic !== undefined && ip === witnessIpOf(nic.mac) && this.#isMember(mac);
  }

  /** Includes members that seem dead, because only gossip may be cut. */
  #isMember(mac: Mac): boolean {
    const members = this.#options.election.swim.members().values();
    return members.some(({ meta }) => macsOf(meta).includes(mac));
  }

  #evaluateAll(now: Instant): boolean {
    const elapsedMs = Math.min(now - this.#evaluatedAt, EVALUATE_EVERY_MS);
    this.#evaluatedAt = now;
    this.#evaluateAt = after(now, EVALUATE_EVERY_MS);
    this.#updatePeers(now);
    const entries = [...this.#entries.values()].filter(({ state }) => state !== 'down');
    const changed = entries.filter((entry) => this.#evaluate(entry, elapsedMs, now));
    for (const [ifIndex, prober] of this.#probers) {
      const onNic = entries.filter(({ network }) => network.nic?.ifIndex === ifIndex);
      const targets = onNic.flatMap((entry) => targetsOf(entry, ifIndex));
      prober.watch('networks', targets, now);
    }
    return changed.length > 0;
  }

  #updatePeers(now: Instant): void {
    const { swim } = this.#options.election;
    if (swim.version === this.#membersVersion) return;
    this.#membersVersion = swim.version;
    const live = [...swim.alive()].filter((each) => livenessOf(each, swim.failure(each.name)) === 'runs');
    const statesOf = ({ peers }: Entry) => peers.map(({ link }) => link.state).join();
    for (const [id, entry] of this.#entries) {
      const previous = statesOf(entry);
      entry.peers = peersOn(id, live, swim.self.name);
      // The network may have failed or returned for this host, too.
      if (statesOf(entry) !== previous) this.#proberOf(entry)?.expedite(now);
    }
  }

  /**
   * The members to probe among `peers`. Those known to reach the network come first, so that two failed neighbours do not make this
   * host look isolated. They stay while their probes are open, or a total failure would take long to notice.
   */
  #witnessesOf(entry: Entry, peers: readonly NetworkPeer[]): readonly Machine[] {
    const { witnesses, reach } = entry;
    if (reach === 'members' && witnesses.length > 0 && this.#answerOf(entry, witnesses, 'yes') !== 'yes')
      return witnesses;
    const proven = peers.filter(({ link }) => REACH[link.state] > 0);
    const { name: self } = this.#options.election.swim.self;
    return ringNeighbours(proven.length > 0 ? proven : peers, self).map(({ link }) => {
      const { ip, mac } = linkAttachment(link);
      return { ip, mac };
    });
  }

  /** Updates the network's link from the probes so far. Returns whether it has changed. */
  #evaluate(entry: Entry, elapsedMs: number, now: Instant): boolean {
    const { election, holdsVipOn } = this.#options;
    const { network, reach, state: previous, isolation } = entry;
    const gateways = network.gateway === undefined ? [] : [{ ip: network.gateway }];
    const policy = election.ownership.isolationOn(network.id);
    // Without gossip, the members only seem dead, and their states are outdated.
    const { swim } = election;
    const peers =
      policy === undefined
        ? entry.peers.filter(({ link }) => link.state !== 'down')
        : peersOn(network.id, swim.members().values(), swim.self.name);
    if (policy !== undefined && isolation.service === undefined) this.#proberOf(entry)?.expedite(now);
    entry.gateway = this.#answerOf(entry, gateways, entry.gateway);
    // Probe members beside a working gateway only until one has answered, which shows that the switch passes probes between hosts.
    const needsWitnesses = entry.gateway !== 'yes' || entry.members === 'never' || policy !== undefined;
    entry.witnesses = needsWitnesses ? this.#witnessesOf(entry, peers) : [];
    entry.members = this.#answerOf(entry, entry.witnesses, entry.members);
    // While members answer, the gateway is at fault. Its silence says nothing about this host's port until it has answered again.
    if (entry.gateway === 'stopped' && entry.members === 'yes') entry.gateway = 'never';
    // Keep what was reached before while probes are pending. The rate limit can delay them.
    if (entry.gateway === 'yes' || (entry.gateway === 'pending' && reach === 'gateway'))
      entry.reach = 'gateway';
    else if (entry.members === 'yes' || (entry.members === 'pending' && reach !== 'silent'))
      entry.reach = 'members';
    else entry.reach = 'silent';
    const best = bestReachOf(entry);
    const outsiders = outsidersOf(entry);
    const missed = best === REACH.gateway ? gateways : [...entry.witnesses, ...outsiders];
    const isBehind = best > REACH[entry.reach] && this.#answerOf(entry, outsiders, 'never') !== 'yes';
    const hasProof =
      isBehind && missed.every(({ ip }) => (this.#proberOf(entry)?.of(ip).unansweredMs ?? 0) > 0);
    entry.behindMs = hasProof ? entry.behindMs + elapsedMs : 0;
    const givesUp = hasProof && (entry.behindMs > this.#graceMs || !holdsVipOn(network));
    entry.state = isBehind && (previous === 'unreachable' || givesUp) ? 'unreachable' : entry.reach;
    if (previous === 'unreachable' && entry.state !== previous && network.nic !== undefined)
      this.#recoveredNics.push(network.nic.ifIndex);
    const members = peers.length === 0 ? undefined : entry.members;
    const inputs = { policy, gateway: entry.gateway, members, hasCarrier: election.segments().length > 0 };
    return isolation.update(inputs, elapsedMs) || entry.state !== previous;
  }

  #answerOf(entry: Entry, machines: readonly Machine[], previous: Answer): Answer {
    if (machines.some(({ ip }) => this.#proberOf(entry)?.of(ip).answer === 'yes')) return 'yes';
    if (previous === 'never') return 'never';
    return machines.every(({ ip }) => this.#isSilent(entry, ip)) ? 'stopped' : 'pending';
  }

  #isSilent(entry: Entry, ip: Ip): boolean {
    return (this.#proberOf(entry)?.of(ip).unansweredMs ?? 0) >= MAX_VM_FREEZE_MS;
  }

  #proberOf({ network: { nic } }: Entry): Reachability | undefined {
    return nic && this.#probers.get(nic.ifIndex);
  }
}

/** The best that another member reaches, as far as this host could reach it with its own configuration. */
function bestReachOf({ network, peers }: Entry): number {
  const best = peers.reduce((reach, { link }) => Math.max(reach, REACH[link.state]), 0);
  return network.gateway === undefined ? Math.min(best, REACH.members) : best;
}

/** Members that reach only each other may be the ones behind a broken trunk. So a host that an outsider answers stays eligible. */
function outsidersOf(entry: Entry): readonly Machine[] {
  const isNeeded = bestReachOf(entry) === REACH.members && entry.reach === 'silent';
  return isNeeded && entry.outsider !== undefined ? [entry.outsider] : [];
}

function targetsOf(entry: Entry, ifIndex: IfIndex): readonly Target[] {
  const { network, witnesses, peers, reach, isolation } = entry;
  const isIsolated = isolation.service !== undefined;
  const isUrgent = isIsolated || peers.some(({ link }) => REACH[link.state] !== REACH[reach]);
  const target = (machine: Machine, isExpected: boolean): Target => ({
    ...machine,
    ifIndex,
    isUrgent,
    everyMs: isExpected || isIsolated ? PROBE_EVERY_MS : ABSENT_EVERY_MS,
  });
  const targets = [...witnesses, ...outsidersOf(entry)].map((each) => target(each, entry.gateway !== 'yes'));
  if (network.gateway === undefined) return targets;
  const isGatewayUp = Math.max(bestReachOf(entry), REACH[reach]) === REACH.gateway;
  return [...targets, target({ ip: network.gateway }, isGatewayUp)];
}
