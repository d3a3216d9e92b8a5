/**
 * Decides, for each layer 2 VIP, which previous owners receive the packets that have no conntrack entry on this host. It covers the
 * VIPs of other hosts too, so that the rules exist before a VIP moves here.
 *
 * Pass in every change of the gossip members and of the claims (which host owns each VIP). `takeChanges()` then returns the map
 * elements to add and remove.
 */

import type { Move } from '../../election/effects.ts';
import { BEFORE_GOSSIP, type Peer, type Peers } from '../../election/peers.ts';
import type { Claim, MemberName } from '../../election/types.ts';
import type { IfIndex } from '../../iface/types.ts';
import { type Ip, prefixContains } from '../../lib/ip.ts';
import { changesBetween } from '../../lib/reuse/list-changes.ts';
import type { Instant } from '../../lib/time.ts';
import type { CountedElement, MapElement } from './former-host-table.ts';
import { isOtherHost, MAX_OWNERS, nextHopsOf, OwnerHistory, type OwnerHost } from './owner-history.ts';
import { elementsOf, ownersFrom, type VipElements } from './vip-elements.ts';

export type MapChanges = { readonly removed: readonly MapElement[]; readonly added: readonly MapElement[] };

/**
 * Whether a member can pass packets on to earlier owners. `stopped`: lbd is gone. `restarted`: lbd is back, without its old rules.
 * `rejoined`: it has taken a VIP since, but gossip still says `restarted`, because a member's facts spread more slowly than its claims.
 */
type RulesState = 'kept' | 'leaving' | 'stopped' | 'restarted' | 'rejoined';

export type ElectionState = { readonly peers: Peers; readonly claims: readonly Claim[] };

/** Finds the next hops through which a VIP's packets reach other hosts. */
export type HopFinder = {
  hopTo(vip: Ip, member: Peer): Ip | undefined;
  /** Whether the next hop's host could serve the VIP's connections, provided that it is alive. */
  isUsable(vip: Ip, hop: Ip): boolean;
  /** The host behind a next hop that is not one of its IPs. */
  nameOf(hop: Ip): MemberName | undefined;
  /** How much longer, at most, connections may wait for a member that is unreachable or unusable. Default: not at all. */
  maxWaitMs?(vip: Ip, hop: Ip, member: Peer, now: Instant): number;
};

/** For a VIP in a subnet of the hosts, the next hop to a host is its IP in that subnet. */
export const SUBNET_HOPS: HopFinder = {
  hopTo: (vip, { addresses }) => addresses.find(({ subnet }) => prefixContains(subnet, vip))?.ip,
  isUsable: () => true,
  nameOf: () => undefined,
};

/** Maximum number of VIPs per `takeChanges()` call, so that the event loop can run in between. */
const VIPS_PER_BATCH = 250;

export class FormerHosts {
  readonly #self: MemberName;
  readonly #nicOf: (ip: Ip) => IfIndex | undefined;
  readonly #hops: HopFinder;
  readonly #ownerHistory = new OwnerHistory();
  /** For each host that this host forwards packets to, the number of VIPs whose packets go there. */
  readonly #vipCountByHost = new Map<Ip, number>();
  /** Hosts that do not answer probes. Packets are not forwarded to them, so their connections are reset. */
  #unreachableHosts: ReadonlySet<Ip> = new Set();
  #peers = BEFORE_GOSSIP;
  #memberByIp: ReadonlyMap<Ip, MemberName> = new Map();
  readonly #claimByVip = new Map<Ip, Claim>();
  #lastClaimList: readonly Claim[] = [];
  /** For each VIP, the owners that the election has reported and that are not yet recorded in `#ownerHistory`, oldest first. */
  readonly #pendingOwners = new Map<Ip, MemberName[]>();
  /** VIPs whose owner has no known next hop yet. At startup, gossip may name an owner before it lists that member. */
  readonly #unresolvedVips = new Set<Ip>();
  #rulesByMember = new Map<MemberName, RulesState>();
  #knowsOwnHistory = false;
  /** The VIPs that this host may have owned before lbd restarted. Undefined while waiting for gossip to list the VIPs. */
  #possiblyOwnedVips: ReadonlySet<Ip> | undefined = new Set();
  /** The forwarding entries that are in the kernel's nftables maps, by VIP. */
  readonly #programmedByVip = new Map<Ip, VipElements>();
  readonly #dirtyVips = new Set<Ip>();
  /** The VIPs that have an element in `awaited-host`. */
  readonly #waitingVips = new Set<Ip>();
  #lastPacketCounts: ReadonlyMap<string, number> = new Map();

  /** `nicOf` returns the NIC on which this host has or would have the VIP, or undefined if the VIP's connections are not forwarded. */
  constructor(self: MemberName, nicOf: (ip: Ip) => IfIndex | undefined, hops = SUBNET_HOPS) {
    this.#self = self;
    this.#hops = hops;
    this.#nicOf = nicOf;
  }

  /** Rebuilds the owner history from the elements that the previous lbd process left in the kernel. `isHeld`: this host has the VIP. */
  restore(elements: readonly MapElement[], isHeld: (ip: Ip) => boolean, now: Instant): void {
    for (const [ip, ofVip] of Map.groupBy(elements, (element) => element.ip)) {
      for (const host of ownersFrom(ip, ofVip, isHeld(ip))) {
        this.#ownerHistory.rememberOrder(ip);
        this.#ownerHistory.recordOwner(ip, host, now);
      }
      const owners = this.#ownerHistory.ownersOf(ip, now);
      const first = ofVip.find(({ map }) => map === 'lost-rules');
      if (first !== undefined)
        this.#ownerHistory.markRulesLost(ip, (host) => owners.indexOf(host) >= owners.indexOf(first.host));
      this.#knowsOwnHistory = true;
      this.#dirtyVips.add(ip);
    }
  }

  /** False after a start without the rules of the previous lbd process, until this host owns a VIP. */
  get knowsOwnHistory(): boolean {
    return this.#knowsOwnHistory;
  }

  /** Each VIP whose packets this host passes on to an earlier owner that has rules, with the name of that owner. */
  get passesOnTo(): readonly string[] {
    return [...this.#programmedByVip].flatMap(([ip, { hostBefore }]) => {
      if (hostBefore === undefined || this.#rulesAt(hostBefore) === 'stopped') return [];
      return this.#ownerHistory.hasLostRules(ip, hostBefore) ? [] : `${ip} ${this.#memberAt(hostBefore)}`;
    });
  }

  /** The previous VIP owners to probe. These are the hosts that packets are forwarded to, plus the unreachable ones, which may return. */
  get hostsToProbe(): ReadonlySet<Ip> {
    return this.#unreachableHosts.union(this.#vipCountByHost);
  }

  /** The members to which this host forwards packets. */
  get receivers(): readonly Peer[] {
    return [...new Set([...this.#vipCountByHost.keys()].flatMap((hop) => this.#memberOf(hop) ?? []))];
  }

  /**
   * Updates which previous owners are unreachable. Returns true if any VIP's forwarding entries must now be recomputed. Only its lbd
   * brings a host back: after a reboot, the kernel answers probes, but drops packets or resets the connections of earlier owners.
   */
  applyProbes(isReachable: (host: Ip) => boolean): boolean {
    const isKnown = (host: Ip) =>
      Iterator.from(this.#ownerHistory.vipsOwnedBy(new Set([host]))).some(() => true);
    const isRunning = (host: Ip) => this.#memberOf(host)?.liveness === 'runs';
    const isUp = (host: Ip) => isReachable(host) && (!this.#unreachableHosts.has(host) || isRunning(host));
    const unreachable = new Set(this.hostsToProbe.values().filter((host) => !isUp(host) && isKnown(host)));
    this.#invalidateVipsOf(unreachable.symmetricDifference(this.#unreachableHosts));
    this.#unreachableHosts = unreachable;
    return this.#dirtyVips.size > 0;
  }

  /** Records each VIP's old and new owner. The list of current owners is not enough: a VIP may move twice between two updates. */
  recordMoves(moves: readonly Pick<Move, 'ip' | 'from' | 'to'>[]): void {
    for (const { ip, from, to } of moves) this.#queueOwners(ip, from, to);
  }

  update({ peers, claims }: ElectionState): void {
    this.#recordMembers(peers);
    for (const ip of this.#waitingVips) this.#dirtyVips.add(ip);
    // The election returns the same array until a VIP's ownership changes, so comparing references is enough.
    if (claims !== this.#lastClaimList) this.#recordClaims(claims);
    for (const ip of this.#unresolvedVips) {
      const owner = this.#claimByVip.get(ip)?.owner;
      if (owner !== undefined && this.#ownerIpOf(ip, owner) === undefined) continue;
      this.#unresolvedVips.delete(ip);
      if (owner !== undefined) this.#queueOwners(ip, owner);
    }
  }

  /** Marks the forwarding entries of all VIPs for recomputation. Call it when NICs change or previous owners may have expired. */
  invalidateAll(): void {
    for (const ip of this.#ownerHistory.vips()) this.#dirtyVips.add(ip);
  }

  /** The nftables map changes for the next batch of VIPs, or undefined if none is left. Assumes that the caller applies them. */
  takeChanges(now: Instant): MapChanges | undefined {
    if (this.#dirtyVips.size === 0) return undefined;
    const removed: MapElement[] = [];
    const added: MapElement[] = [];
    for (const ip of Iterator.from(this.#dirtyVips).take(VIPS_PER_BATCH).toArray()) {
      this.#dirtyVips.delete(ip);
      const current = elementsOf(ip, this.#programmedByVip.get(ip));
      const wanted = elementsOf(ip, this.#recomputeVip(ip, now));
      removed.push(...current.filter((element) => !wanted.some((other) => isSame(element, other))));
      added.push(...wanted.filter((element) => !current.some((other) => isSame(element, other))));
    }
    return { removed, added };
  }

  /** Marks all map elements as missing from the kernel, so that they are added again. Call it when the kernel lost or rejected them. */
  forgetProgrammed(): void {
    this.#programmedByVip.clear();
    this.#vipCountByHost.clear();
    this.#waitingVips.clear();
    this.#lastPacketCounts = new Map();
    this.invalidateAll();
  }

  /** Extends the expiry of previous owners to which packets are still forwarded. Returns the packets forwarded since the last call. */
  recordCounters(elements: readonly CountedElement[], now: Instant): number {
    const counts = new Map<string, number>();
    let sum = 0;
    for (const { map, ip, host, packets } of elements) {
      if (map === 'awaited-host') continue;
      const key = `${map} ${ip} ${host}`;
      counts.set(key, packets);
      const newPackets = packets - (this.#lastPacketCounts.get(key) ?? 0);
      if (newPackets <= 0) continue;
      sum += newPackets;
      this.#ownerHistory.extendExpiry(ip, host, now);
    }
    this.#lastPacketCounts = counts;
    return sum;
  }

  /** The keys of `last-host` and `awaited-host`. */
  get programmedVips(): readonly Pick<MapElement, 'ip' | 'ifIndex'>[] {
    return Array.from(this.#programmedByVip, ([ip, { ifIndex }]) => ({ ip, ifIndex }));
  }

  get isDelayingResets(): boolean {
    return this.#waitingVips.size > 0;
  }

  get isForwarding(): boolean {
    return this.#vipCountByHost.size > 0;
  }

  /**
   * The previous owner that still serves older connections to this host's VIP, by name or else by IP. Undefined if that host has been
   * down since, because it probably rebooted and lost its connections. Packets are still forwarded to it, in case only its link was
   * down.
   */
  formerHostOf(ip: Ip): string | undefined {
    const programmed = this.#programmedByVip.get(ip);
    const host = programmed?.isOwnVip === true ? programmed.lastHost : undefined;
    if (host === undefined || this.#ownerHistory.wasDown(ip, host)) return undefined;
    return this.#memberAt(host) ?? host;
  }

  /** Assumes that this host may have owned every existing VIP. Call it after a restart of lbd that left no rules to read the history from. */
  assumeUnknownHistory(): void {
    this.#possiblyOwnedVips = undefined;
  }

  /** VIPs that this host owned, or may have owned, and that have moved to other hosts. */
  movedAwayVips(now: Instant): ReadonlySet<Ip> {
    const hasLeft = (ip: Ip): boolean => {
      const position = this.#ownerHistory.ownersOf(ip, now).indexOf('here');
      return position > 0 || (position < 0 && this.#possiblyOwnedVips?.has(ip) === true);
    };
    return new Set(Iterator.from(this.#ownerHistory.vips()).filter(hasLeft));
  }

  /** Marks the VIPs of members whose IP or rules have changed. For next hops on VIP networks, the caller uses `invalidateAll()`. */
  #recordMembers(peers: Peers): void {
    const memberByIp = new Map<Ip, MemberName>();
    // A renamed host is listed twice with the same IPs. Its live entry counts.
    for (const member of peers.all)
      for (const { ip } of member.addresses)
        if (member.state === 'alive' || !memberByIp.has(ip)) memberByIp.set(ip, member.name);
    const added = memberByIp.entries().filter(([ip, name]) => this.#memberByIp.get(ip) !== name);
    const rules = new Map(peers.all.map((member) => [member.name, this.#rulesOf(member)]));
    const changed = rules.keys().filter((name) => rules.get(name) !== this.#rulesByMember.get(name));
    this.#invalidateVipsOf(new Set([...added.toArray().flat(), ...changed]));
    this.#rulesByMember = rules;
    this.#peers = peers;
    this.#memberByIp = memberByIp;
  }

  #rulesOf(member: Peer): RulesState {
    const gossiped = member.facts.previousOwnerRules;
    if (gossiped === undefined) return member.state === 'left' ? 'stopped' : 'kept';
    if (member.liveness !== 'runs') return 'stopped';
    if (gossiped === 'leaving') return 'leaving';
    if (gossiped === 'ended') return 'stopped';
    return this.#rulesByMember.get(member.name) === 'rejoined' ? 'rejoined' : 'restarted';
  }

  #rulesAt(host: OwnerHost): RulesState {
    const name = isOtherHost(host) ? this.#memberAt(host) : undefined;
    return (name && this.#rulesByMember.get(name)) ?? 'kept';
  }

  #memberOf(hop: Ip): Peer | undefined {
    const name = this.#memberAt(hop);
    return name && this.#peers.get(name);
  }

  #memberAt(hop: Ip): MemberName | undefined {
    return this.#memberByIp.get(hop) ?? this.#hops.nameOf(hop);
  }

  #recordClaims(claims: readonly Claim[]): void {
    const { added, removed } = changesBetween(this.#lastClaimList, claims);
    this.#lastClaimList = claims;
    if (claims.length > 0) this.#possiblyOwnedVips ??= new Set(claims.map(({ ip }) => ip));
    for (const claim of added) {
      this.#claimByVip.set(claim.ip, claim);
      if (claim.owner !== undefined) this.#queueOwners(claim.ip, claim.owner);
    }
    for (const claim of removed) {
      const { ip } = claim;
      // A newer claim may have replaced it.
      if (this.#claimByVip.get(ip) !== claim) continue;
      this.#claimByVip.delete(ip);
      this.#ownerHistory.forget(ip);
      this.#pendingOwners.delete(ip);
      this.#dirtyVips.add(ip);
    }
  }

  #queueOwners(ip: Ip, ...owners: readonly MemberName[]): void {
    const pending = this.#pendingOwners.get(ip) ?? [];
    pending.push(...owners);
    // Keep only the latest owners of a VIP that moves many times between two syncs.
    this.#pendingOwners.set(ip, pending.slice(-MAX_OWNERS));
    this.#dirtyVips.add(ip);
  }

  #invalidateVipsOf(hosts: ReadonlySet<Ip | MemberName>): void {
    if (hosts.size > 0) for (const ip of this.#ownerHistory.vipsOwnedBy(hosts)) this.#dirtyVips.add(ip);
  }

  #recordOwner(ip: Ip, name: MemberName, now: Instant): void {
    const host = this.#ownerIpOf(ip, name);
    if (this.#rulesByMember.get(name) === 'restarted' && this.#ownerHistory.ownersOf(ip, now)[0] !== host)
      this.#rulesByMember.set(name, 'rejoined');
    if (host === undefined) this.#unresolvedVips.add(ip);
    else this.#ownerHistory.recordOwner(ip, host, now, name);
    this.#knowsOwnHistory ||= host === 'here';
  }

  #ownerIpOf(ip: Ip, name: MemberName): OwnerHost | undefined {
    if (name === this.#self) return 'here';
    const member = this.#peers.get(name);
    return member && this.#hops.hopTo(ip, member);
  }

  #adjustVipCount(host: Ip, change: 1 | -1): void {
    const count = (this.#vipCountByHost.get(host) ?? 0) + change;
    if (count > 0) this.#vipCountByHost.set(host, count);
    else this.#vipCountByHost.delete(host);
  }

  #recomputeVip(ip: Ip, now: Instant): VipElements | undefined {
    this.#ownerHistory.refreshHops(ip, {
      hopTo: (name) => this.#ownerIpOf(ip, name),
      memberAt: (hop) => this.#memberAt(hop),
    });
    this.#ownerHistory.rememberOrder(ip);
    for (const owner of this.#pendingOwners.get(ip) ?? []) this.#recordOwner(ip, owner, now);
    this.#pendingOwners.delete(ip);
    this.#learnEarlierOwners(ip, now);
    this.#ownerHistory.markRulesLost(ip, (host) => ['stopped', 'restarted'].includes(this.#rulesAt(host)));
    this.#ownerHistory.markDown(ip, this.#unreachableHosts);
    const programmed = this.#planVip(ip, now);
    if (programmed?.awaited === undefined) this.#waitingVips.delete(ip);
    else this.#waitingVips.add(ip);
    for (const host of targetHostsOf(programmed)) this.#adjustVipCount(host, 1);
    for (const host of targetHostsOf(this.#programmedByVip.get(ip))) this.#adjustVipCount(host, -1);
    if (programmed === undefined) this.#programmedByVip.delete(ip);
    else this.#programmedByVip.set(ip, programmed);
    return programmed;
  }

  /** To bypass a host that stops, this host must know the owner before it, which may have had the VIP before this lbd started. */
  #learnEarlierOwners(ip: Ip, now: Instant): void {
    for (const next of this.#ownerHistory.ownersOf(ip, now).filter(isOtherHost)) {
      const passesOnTo = this.#memberOf(next)?.facts.passesOnTo;
      const name = passesOnTo && this.#peers.all.find((each) => passesOnTo.has(`${ip} ${each.name}`))?.name;
      const host = name && this.#ownerIpOf(ip, name);
      if (host !== undefined && isOtherHost(host)) this.#ownerHistory.recordOwnerBefore(ip, next, host, now);
    }
  }

  #planVip(ip: Ip, now: Instant): VipElements | undefined {
    const history = this.#ownerHistory;
    const owners = history.ownersOf(ip, now);
    const isAvailable = (host: Ip) => !this.#unreachableHosts.has(host) && this.#hops.isUsable(ip, host);
    const waits = history.updateWaits(
      ip,
      (host) => (isAvailable(host) ? undefined : this.#maxWaitMs(ip, host, now)),
      now,
    );
    const mayServe = (host: Ip) => waits.has(host) || isAvailable(host);
    const order = this.#searchOrder(ip, owners);
    const { lastHost, hostBefore } = nextHopsOf(order, mayServe);
    // Look up the NIC even if the VIP needs no rule yet. The lookup starts the firewall test, which should run before the VIP moves.
    const ifIndex = owners.length === 0 ? undefined : this.#nicOf(ip);
    if (ifIndex === undefined || lastHost === undefined) return undefined;
    const isOwnVip = owners[0] === 'here';
    const wait = waits.entries().find(([host]) => host === lastHost || host === hostBefore);
    const isBeforeReturn = (host: Ip) => history.isBeforeReturn(ip, host) && isAvailable(host);
    return {
      ...nextHopsOf(order, isAvailable),
      ifIndex,
      isOwnVip,
      beforeReturn: isOwnVip ? owners.filter(isOtherHost).find(isBeforeReturn) : undefined,
      awaited: wait && { host: wait[0], remainingMs: wait[1] },
      owners: owners.map((host) => (isOtherHost(host) && !mayServe(host) ? 'unknown' : host)),
      lostRules: owners.filter(isOtherHost).find((host) => history.hasLostRules(ip, host) && mayServe(host)),
    };
  }

  /**
   * A search ends at the first host without rules. A host whose lbd is stopped gets that position before one that has restarted, and
   * has probably rebooted. A host that is leaving is tried in both positions, because hosts update their rules at different times.
   */
  #searchOrder(ip: Ip, owners: readonly OwnerHost[]): readonly OwnerHost[] {
    const inOrder = owners.filter((host) => !this.#ownerHistory.hasLostRules(ip, host));
    const stopping = owners.filter((host) => ['leaving', 'stopped'].includes(this.#rulesAt(host)));
    return [...inOrder, ...stopping, ...owners.slice(inOrder.length)];
  }

  #maxWaitMs(ip: Ip, hop: Ip, now: Instant): number {
    const member = this.#memberOf(hop);
    return member ? (this.#hops.maxWaitMs?.(ip, hop, member, now) ?? 0) : 0;
  }
}

/** Lists a host on which the old load balancer serves a VIP as its owner, so that it becomes a previous owner at the switch. */
export function withServingHosts(
  claims: readonly Claim[],
  hosts: ReadonlyMap<Ip, MemberName> | undefined,
): readonly Claim[] {
  if (hosts === undefined || hosts.size === 0) return claims;
  const served = Array.from(hosts, ([ip, owner]) => ({ ip, owner, epoch: 0 }));
  return [...claims.filter(({ ip }) => !hosts.has(ip)), ...served];
}

function isSame(one: MapElement, other: MapElement): boolean {
  return one.map === other.map && one.host === other.host && one.ifIndex === other.ifIndex;
}

/** The hosts to which this host forwards one VIP's packets. `lastHost` is included only if this host owns the VIP. */
function targetHostsOf(programmed: VipElements | undefined): readonly Ip[] {
  const { isOwnVip = false, lastHost, hostBefore } = programmed ?? {};
  return [...new Set([isOwnVip ? lastHost : undefined, hostBefore])].filter((host) => host !== undefined);
}
