import type { Report as ElectionReport } from '../../../src/election/effects.ts';
import { detectionMs } from '../../../src/election/failure-detector/detector-timing.ts';
import type { ElectionSettings } from '../../../src/election/settings.ts';
import type { Acquisition, MemberName, PreviousOwner } from '../../../src/election/types.ts';
import type { Report as LocalReport, VipRequest } from '../../../src/iface/layer2/layer2-types.ts';
import type { Ip } from '../../../src/lib/ip.ts';
import { after } from '../../../src/lib/time.ts';
import type { Client } from './client.ts';
import { hasNoPart, isBackUntold, isLeftOver } from './excuses.ts';
import type { SimHost } from './host.ts';
import { EXPIRY_LATE_MS } from './kernel.ts';
import { type Link, SEGMENTS } from './lan-plan.ts';
import type { World } from './world.ts';

/**
 * Safety rules 1 to 4 (docs/design/safety-rules.md). The simulation checks them at every event, with knowledge that no
 * single host has. A breach throws an error that names the seed.
 *
 *   one owner       no client gets answers from two hosts for longer than the scenario allows
 *   ARP probes      a host adds no address that another host answers for, except in a hand-over
 *   grants          a host adds or renews only granted addresses, and only while it hears others. After a pause it first
 *                   needs an answer from another host and an ARP probe. It renews only addresses that its kernel has
 *   isolation       an isolated host releases its addresses in time. It claims none while isolated, nor soon after a
 *                   start or a return
 *   epochs          a host removes an address when it learns of a newer claim by another host
 *   floor           a host takes an address over only after its owner, if that runs and holds it, was silent long enough
 */
export type Limits = {
  /** How long two hosts may answer a client for the same address. */
  readonly doubleMs: number;
  /** From the last packet that a host received until it has released its addresses. */
  readonly letGoMs: number;
  /** From learning of a newer claim until the address is removed from the kernel. */
  readonly dropMs: number;
  /** How much later than the standby another host may have last seen the owner. With loss, the last packet differs by host. */
  readonly unheardMs: number;
};

export const STRICT: Limits = { doubleMs: 50, letGoMs: 200, dropMs: 10, unheardMs: 5 };

/** Timers fire up to 1.5 ms late, and the kernel takes some tenths of a millisecond. */
const TOLERANCE_MS = 5;

type Ears = {
  /** When this process last heard another host or the reference. `heardSentAt` is when the newest packet was sent. */
  heardAt: number;
  /** How long the silence before that packet lasted. */
  silentMs: number;
  heardSentAt: number;
  /** When the reference (the gateway) last answered. */
  referenceAt: number;
  heardPeer: boolean;
  /** When all other hosts had reported that they left the segment. */
  aloneAt: number;
  /** By the index of each other host: when the last packet that it received from this host was sent. */
  readonly heardBy: (number | undefined)[];
  wokeAt: number;
  /** The end of the pause that started the present or last confirmation of its claims. Further pauses do not restart that. */
  doubtedAt: number;
  /** When it last sent an ARP probe for an address that it holds. */
  askedAt: number;
  /** When this process added each address to its kernel. */
  readonly addedAt: Map<Ip, number>;
  /** Addresses that its kernel removed although it should have kept them. It may add them again. */
  readonly lost: Set<Ip>;
  /** From when on it may take over addresses after an isolation. */
  mayTakeAt: number;
  startedAt: number;
  /** By the index of each other host: whether it has heard that one, over any network. */
  readonly heard: (true | undefined)[];
  isWatched: boolean;
};

export class Invariants {
  limits: Limits = STRICT;
  /** A limit above `limits.doubleMs` for an address that these hosts answer for at once; undefined when there is none. */
  doubleLimit: ((ip: Ip, hosts: readonly SimHost[]) => number | undefined) | undefined;
  /** Whether isolated hosts may hold their addresses, as on a VIP network while gossip is down for all. */
  allowsIsolatedOwners = false;
  /** How often each rule was checked. A rule that is never checked proves nothing. */
  readonly looked = new Map<string, number>();
  readonly #world: World;
  /** By the index of the host. Each packet changes them, so they are arrays instead of maps. */
  readonly #ears: (Ears | undefined)[] = [];
  /** By host, for each address that it holds: when it learnt that another host owns the address. */
  readonly #superseded = new Map<SimHost, Map<Ip, number>>();
  /** By client, the addresses that two hosts answer for, and until when that was allowed. */
  readonly #doubles = new Map<Client, Map<Ip, number>>();
  /** When lbd sent the request to the kernel. */
  readonly #programmedAt = new WeakMap<VipRequest, number>();
  /** Requests for addresses whose owner offered them in a hand-over. */
  readonly #handedOver = new WeakSet<VipRequest>();
  #lossUntil = Number.NEGATIVE_INFINITY;

  constructor(world: World) {
    this.#world = world;
  }

  // --- events -------------------------------------------------------------------------------------------------------

  started(host: SimHost): void {
    const { now } = this.#world;
    this.#ears[host.index] = {
      heardAt: now,
      silentMs: 0,
      heardSentAt: now,
      referenceAt: now,
      heardPeer: false,
      aloneAt: Number.NEGATIVE_INFINITY,
      heardBy: [],
      wokeAt: now,
      doubtedAt: now,
      askedAt: now,
      addedAt: new Map(),
      lost: new Set(),
      mayTakeAt: Number.NEGATIVE_INFINITY,
      startedAt: now,
      heard: [],
      isWatched: false,
    };
    this.#superseded.delete(host);
  }

  /** `host` receives a packet of `from`. Over the management network it proves only that `from` runs, unless hosts gossip nowhere else. */
  heard(host: SimHost, from: SimHost, sentAt: number, link: Link): void {
    const ears = this.#ears[host.index];
    if (ears === undefined) return;
    if (sentAt > ears.heardSentAt) ears.heardSentAt = sentAt;
    ears.heard[from.index] = true;
    if (link !== this.#world.mainLink) return;
    const mouth = this.#ears[from.index];
    // TCP may deliver a packet long after it was sent, even one of an earlier process.
    if (mouth !== undefined && mouth.startedAt <= sentAt && sentAt > (mouth.heardBy[host.index] ?? 0))
      mouth.heardBy[host.index] = sentAt;
    this.#hearsAgain(ears);
    if (ears.heardPeer || sentAt < ears.aloneAt) return;
    ears.heardPeer = true;
    this.#watchEars(host, ears);
  }

  /** The reference answers `host`. */
  heardReference(host: SimHost): void {
    const ears = this.#ears[host.index];
    if (ears === undefined) return;
    this.#hearsAgain(ears);
    ears.referenceAt = this.#world.now;
  }

  /** When `host` last received a packet from any host. */
  heardAt(host: SimHost): number {
    return this.#ears[host.index]?.heardAt ?? Number.NEGATIVE_INFINITY;
  }

  #hearsAgain(ears: Ears): void {
    const { now } = this.#world;
    if (now > ears.heardAt) ears.silentMs = now - Math.max(ears.heardAt, ears.wokeAt);
    ears.heardAt = now;
  }

  /** A NIC lost its carrier. */
  carrierLost(): void {
    for (const host of this.#world.hosts) {
      const ears = this.#ears[host.index];
      if (ears !== undefined && this.#isLeftAlone(host)) this.#leaveAlone(ears);
    }
  }

  /** Treats a host that is alone on the segment like one that has never heard another host. */
  #leaveAlone(ears: Ears): void {
    ears.heardPeer = false;
    ears.aloneAt = this.#world.now;
  }

  /**
   * Whether silence on the segment is expected: all other live hosts reported over the management network that they have no carrier
   * or are isolated. Hosts already believed dead do not count, because no host could report for them.
   */
  #isLeftAlone(host: SimHost): boolean {
    const { hosts, management, lan } = this.#world;
    if (management === undefined) return false;
    const others = hosts.filter((other) => other !== host);
    const isGone = (other: SimHost): boolean =>
      !other.isRunning || !lan.isIntact(other.port) || !lan.areTogether(host.port, other.port);
    const hasSaidSo = (other: SimHost): boolean => !other.hasCarrier || hasNoPart(other, host);
    const isUnheard = (other: SimHost): boolean =>
      this.#ears[other.index]?.heardBy[host.index] === undefined ||
      host.process?.election.swim.member(other.name as MemberName)?.state === 'dead';
    return (
      others.some(hasSaidSo) && others.every((other) => isGone(other) || hasSaidSo(other) || isUnheard(other))
    );
  }

  /** Packet loss ended. ARP probes sent a moment ago may still have been lost. */
  lossEnded(): void {
    this.#lossUntil = this.#world.now;
  }

  woke(host: SimHost): void {
    const ears = this.#ears[host.index];
    if (ears === undefined) return;
    ears.wokeAt = this.#world.now;
    if (host.process?.election.mayRenew(SEGMENTS[this.#world.mainLink]) !== false)
      ears.doubtedAt = ears.wokeAt;
  }

  /** A host sends an ARP probe for an address. */
  asked(host: SimHost, ip: Ip): void {
    const ears = this.#ears[host.index];
    if (ears !== undefined && host.kernel.has(ip)) ears.askedAt = this.#world.now;
  }

  reported(host: SimHost, report: ElectionReport | LocalReport): void {
    const ears = this.#ears[host.index];
    if (ears === undefined) return;
    // Only the segment that carries the addresses counts.
    if (report.kind === 'reconnected' && report.segment === SEGMENTS[this.#world.mainLink]) {
      const settleMs = host.process === undefined ? 0 : settleAfter(ears.silentMs, host.process.settings);
      ears.mayTakeAt = Math.max(ears.mayTakeAt, this.#world.now + settleMs);
    }
    if (report.kind === 'lost') ears.lost.add(report.ip);
    if (report.kind !== 'claimed') return;
    this.#count('claims');
    if (this.#isDeaf(host, ears)) this.#breach(host, report.claim.ip, 'claimed while it hears nobody');
  }

  /** The host's table of claims changed. The host must remove the addresses that others own now. */
  claimsChanged(host: SimHost): void {
    const { process } = host;
    if (process === undefined) return;
    const claims = process.election.ownership.claims();
    const dropping = this.#superseded.get(host) ?? new Map<Ip, number>();
    this.#superseded.set(host, dropping);
    for (const ip of host.kernel.addresses()) {
      const claim = claims.get(ip);
      const isOwn = claim === undefined || claim.owner === host.name;
      // The new owner may hand the address on at once, which starts a new overlap.
      if (isOwn) dropping.delete(ip);
      if (isOwn || dropping.has(ip)) continue;
      dropping.set(ip, this.#world.now);
      this.#count('epochs');
      const isHandedOver = process.election.ownership.inspect().outgoing.isOverlapping(ip);
      const overlapMs = isHandedOver ? process.settings.handOverOverlapMs : 0;
      this.#dropIn(host, ip, this.limits.dropMs + overlapMs);
    }
  }

  /** lbd sends requests to its kernel. */
  programming(host: SimHost, requests: readonly VipRequest[]): void {
    const { process } = host;
    if (process === undefined) return;
    for (const request of requests) {
      const { op, ip } = request;
      this.#programmedAt.set(request, this.#world.now);
      if (op === 'remove') continue;
      this.#count('grants');
      const grant = process.election.grants().get(ip);
      if (grant === undefined) {
        // A new process keeps the addresses that it finds in the kernel until its first plan.
        if (op === 'renew' && this.#world.now === process.startedAt) continue;
        this.#breach(host, ip, `${op} without a grant`);
      }
      if (op === 'renew') continue;
      const { kind } = grant.acquisition;
      const isBack = kind === 'return' && this.#ears[host.index]?.lost.has(ip) === true;
      if (process.check?.state.isPassing === false && !isBack)
        this.#breach(host, ip, `${kind} while its check fails`);
      if (kind === 'hand-over') this.#handedOver.add(request);
      if (kind !== 'first' && kind !== 'take-over') continue;
      this.#count('settling');
      this.#mayTake(host, ip, grant.acquisition);
      if (grant.acquisition.kind !== 'take-over') continue;
      this.#hearsSomebody(host, ip, grant.acquisition.previousOwner);
      this.#isOverFloor(host, ip, grant.acquisition.previousOwner.name);
    }
  }

  /** The kernel carries a request out. */
  programmed(host: SimHost, request: VipRequest, isKnown: boolean): void {
    const { op, ip } = request;
    const ears = this.#ears[host.index];
    if (op === 'remove') this.#superseded.get(host)?.delete(ip);
    if (op === 'remove' || ears === undefined || !host.isRunning) return;
    this.#count('renewals');
    if (op === 'renew' && !isKnown) this.#breach(host, ip, 'renewed an address that was gone');
    // After a pause of the machine, the kernel finishes earlier requests before lbd runs.
    if ((this.#programmedAt.get(request) ?? 0) < ears.wokeAt) return;
    if (this.#isDeaf(host, ears)) this.#breach(host, ip, `${op} while it hears nobody`);
    const provenAt = Math.max(ears.heardSentAt, ears.referenceAt);
    const isProven = !ears.heardPeer || provenAt >= ears.doubtedAt || host.pausedMs < MATTERING_PAUSE_MS;
    // In a cluster of two, neither host can tell which one is isolated. Both continue without a reply.
    if (!isProven && this.#releases(host))
      this.#breach(host, ip, `${op} after a pause, before anybody answered`);
    if (op === 'renew') this.#hasAsked(host, ip, ears);
    else ears.addedAt.set(ip, this.#world.now);
    if (op === 'add' && !this.#handedOver.has(request)) this.#isFree(host, ip);
  }

  /** The set of hosts that answer a client for `ip` changed. */
  answered(client: Client, ip: Ip): void {
    const record = client.judge.record(ip);
    if (record.doubleSince === undefined) return;
    const doubles = this.#doubles.get(client) ?? new Map<Ip, number>();
    this.#doubles.set(client, doubles);
    if (doubles.has(ip)) return;
    doubles.set(ip, record.doubleSince);
    this.#count('doubles');
    this.#lookAtDouble(client, ip);
  }

  // --- rules --------------------------------------------------------------------------------------------------------

  #lookAtDouble(client: Client, ip: Ip): void {
    const { queue } = this.#world;
    const { answering, doubleSince } = client.judge.record(ip);
    if (doubleSince === undefined) {
      this.#doubles.get(client)?.delete(ip);
      return;
    }
    const hosts = [...answering].map((index) => this.#world.host(index));
    const limit = Math.max(this.limits.doubleMs, this.doubleLimit?.(ip, hosts) ?? 0);
    const lookAgain = (at: number): void => queue.at(at, () => this.#lookAtDouble(client, ip));
    if (limit === Number.POSITIVE_INFINITY) {
      // The limit starts when the excuse ends.
      this.#doubles.get(client)?.set(ip, queue.now + EXCUSED_LOOK_MS);
      return lookAgain(queue.now + EXCUSED_LOOK_MS);
    }
    const endAt = Math.max(doubleSince, this.#doubles.get(client)?.get(ip) ?? 0) + limit;
    if (queue.now < endAt) return lookAgain(Math.min(endAt, queue.now + 1_000) + 1e-3);
    const names = hosts.map(({ name }) => name).join(' and ');
    this.#breach(hosts[0], ip, `${names} answer at once for over ${limit} ms`);
  }

  #mayTake(host: SimHost, ip: Ip, entry: Acquisition): void {
    const ears = this.#ears[host.index];
    const { process } = host;
    if (ears === undefined || process === undefined) return;
    const { kind } = entry;
    const { settleMs } = process.settings;
    const { now } = this.#world;
    // The host measures this by its own clock, which may run a little faster.
    const isColdStart = now - ears.startedAt < settleMs - TOLERANCE_MS;
    const isOutlived =
      entry.kind === 'take-over' &&
      ears.heard[this.#hostNamed(entry.previousOwner.name)?.index ?? -1] === true;
    if (isColdStart && !isOutlived) this.#breach(host, ip, `${kind} during the cold start`);
    if (this.#releases(host) && now < ears.mayTakeAt - TOLERANCE_MS) {
      this.#breach(host, ip, `${kind} ${ears.mayTakeAt - now} ms too soon after it was isolated`);
    }
  }

  /** After a pause, a host sends an ARP probe for a held address before it renews the address. */
  #hasAsked(host: SimHost, ip: Ip, ears: Ears): void {
    const wasHeld = (ears.addedAt.get(ip) ?? ears.startedAt) < ears.wokeAt;
    if (!wasHeld || host.pausedMs < MATTERING_PAUSE_MS) return;
    this.#count('asked');
    if (ears.askedAt < ears.wokeAt) this.#breach(host, ip, 'renew after a pause, before the wire was asked');
  }

  /** An isolated host that keeps its addresses takes none from an owner that runs and still holds them. */
  #hearsSomebody(host: SimHost, ip: Ip, { name: owner, lifetimeEndsAt }: PreviousOwner): void {
    // The owner's lbd ended and its leases expired. A host that hears nothing cannot know that the owner is back.
    if (host.clock() >= after(lifetimeEndsAt, EXPIRY_LATE_MS)) return;
    const ears = this.#ears[host.index];
    const other = this.#hostNamed(owner);
    if (ears === undefined || host.process === undefined || other?.isRunning !== true || this.#releases(host))
      return;
    // The owner released the address. ARP shows that even without gossip: its kernel no longer answers for the address.
    if (!other.kernel.has(ip)) return;
    const since = Math.max(ears.heardAt, ears.wokeAt, ears.startedAt);
    if (!ears.heardPeer || this.#world.now - this.#world.changedAt(other) < ASKED_WITHIN_MS) return;
    this.#count('deaf');
    if (this.#world.now - since > host.process.settings.isolationMs + ASKED_WITHIN_MS)
      this.#breach(host, ip, `taken over from ${owner} while it hears nobody`);
  }

  /** A host takes an address over only after its owner was silent for so long that it must have released the address. */
  #isOverFloor(host: SimHost, ip: Ip, owner: MemberName): void {
    const other = this.#hostNamed(owner);
    const mouth = other && this.#ears[other.index];
    if (other?.process === undefined || mouth === undefined || !other.answersFor(ip)) return;
    const { takeoverFloorMs } = other.process.settings;
    if (this.#world.now - mouth.startedAt < LIFE_MS) return;
    // The owner came back, or its lbd resumed, while it was being probed. The standby may not be the first to learn that.
    if (this.#world.now - Math.max(this.#world.changedAt(other), mouth.wokeAt) < ASKED_WITHIN_MS) return;
    // The standby was paused in the middle of its probe, and no neighbour has reported that to it yet.
    if (host.unseenPauseMs > 0 && this.#world.now - this.#world.changedAt(host) < TOLD_WITHIN_MS) return;
    // A host that heard the owner later may have reported it in a packet that was lost.
    if (this.#world.now - this.#lossUntil < takeoverFloorMs) return;
    // In a cluster of two, a host that receives nothing keeps its addresses. Its heartbeats arrive, but it answers no ARP.
    if (!this.#world.lan.hears(other.port) && !this.#releases(other)) return;
    // In a partition, one half cannot know what the other half hears of the owner.
    if (!this.#world.lan.areTogether(host.port, other.port)) return;
    this.#count('floor');
    const silentMs = this.#world.now - this.#lastHeard(mouth, host);
    if (silentMs < takeoverFloorMs - this.limits.unheardMs)
      this.#breach(host, ip, `taken over from ${owner}, heard ${silentMs.toFixed(0)} ms ago`);
  }

  /** When the owner was last heard by `host`, or by another host that can report it to `host`. */
  #lastHeard({ heardBy, startedAt }: Ears, host: SimHost): number {
    const { lan } = this.#world;
    let last = startedAt;
    for (const listener of this.#world.hosts) {
      const at = heardBy[listener.index];
      if (at === undefined) continue;
      // A host that receives nothing cannot be asked.
      const areTalking = lan.carriesGossip(listener.port, host.port) && lan.hears(listener.port);
      const canTell = listener === host || (listener.isRunning && areTalking);
      // A restarted lbd does not know what it heard before the restart.
      const isKnown = at >= (this.#ears[listener.index]?.startedAt ?? Number.POSITIVE_INFINITY);
      if (canTell && isKnown && at > last) last = at;
    }
    return last;
  }

  /** No other host may answer for an address that is added now, except in a hand-over or when the ARP probes were lost. */
  #isFree(host: SimHost, ip: Ip): void {
    const { lan } = this.#world;
    const wasLossy = this.#world.now - this.#lossUntil < ASKED_WITHIN_MS;
    if (lan.settings.loss > 0 || wasLossy || !lan.isIntact(host.port)) return;
    this.#count('wire');
    const { now } = this.#world;
    // A host whose clock did not show its pause believes that it has just sent its probes.
    const isUnaware = now - this.#world.changedAt(host) < ASKED_WITHIN_MS;
    // In a cluster of two, a host does not notice that its port was dead while it sent its probes.
    if (isUnaware && !this.#releases(host)) return;
    const askedMs = ASKED_WITHIN_MS + (isUnaware ? host.unseenPauseMs : 0);
    for (const other of this.#world.hosts) {
      if (other === host || !other.answersFor(ip) || !lan.isIntact(other.port)) continue;
      if (!lan.passes(host.port, other.port)) continue;
      if (isLeftOver(host, ip, other) || isBackUntold(host, other)) continue;
      // The other host may have resumed, or been plugged in, during the probes.
      if (now - this.#world.changedAt(other) < askedMs) continue;
      const addedAt = this.#ears[other.index]?.addedAt.get(ip);
      if (isUnaware && addedAt !== undefined && now - addedAt < host.unseenPauseMs + TOLD_WITHIN_MS) continue;
      this.#breach(host, ip, `added while ${other.name} answers`);
    }
  }

  #isDeaf(host: SimHost, ears: Ears): boolean {
    const { process } = host;
    if (process === undefined || !ears.heardPeer || !this.#releases(host)) return false;
    const since = Math.max(ears.heardAt, ears.wokeAt);
    if (this.#world.now - since <= process.settings.isolationMs + TOLERANCE_MS) return false;
    if (!this.#isLeftAlone(host)) return true;
    this.#leaveAlone(ears);
    return false;
  }

  /** Whether the host must release its addresses when isolated: it knows of at least three members, itself included. */
  #releases(host: SimHost): boolean {
    if (this.allowsIsolatedOwners) return false;
    return (host.process?.election.memberCount ?? 0) >= 3 && !this.#world.holdsIsolated;
  }

  /** Checks that a running host that receives no packets releases its VIPs in time. */
  #watchEars(host: SimHost, ears: Ears): void {
    if (ears.isWatched) return;
    ears.isWatched = true;
    const { queue } = this.#world;
    const look = (): void => {
      if (this.#ears[host.index] !== ears || host.process === undefined) return;
      const { now } = queue;
      const since = Math.max(ears.heardAt, ears.wokeAt);
      if (!host.isRunning || now - since < this.limits.letGoMs) {
        queue.at(Math.max(since + this.limits.letGoMs, host.isRunning ? 0 : now + 100) + 1e-3, look);
        return;
      }
      this.#count('isolation');
      if (this.#isLeftAlone(host)) this.#leaveAlone(ears);
      if (ears.heardPeer && this.#releases(host)) {
        for (const ip of host.kernel.addresses())
          this.#breach(host, ip, `still held ${this.limits.letGoMs} ms after it heard anybody`);
      }
      queue.at(now + this.limits.letGoMs, look);
    };
    queue.in(this.limits.letGoMs, look);
  }

  #dropIn(host: SimHost, ip: Ip, ms: number): void {
    const { process } = host;
    const since = this.#superseded.get(host)?.get(ip);
    this.#world.queue.in(ms, () => {
      const dropping = this.#superseded.get(host);
      if (host.process !== process || process === undefined || dropping?.get(ip) !== since) return;
      // For a paused host, the time starts when it resumes.
      if (!host.isRunning || this.#world.now - (this.#ears[host.index]?.wokeAt ?? 0) < ms) {
        this.#dropIn(host, ip, ms);
        return;
      }
      dropping?.delete(ip);
      if (!host.kernel.has(ip)) return;
      const owner = process.election.ownership.claims().get(ip)?.owner;
      const entry = process.election.grants().get(ip)?.acquisition;
      if (owner !== host.name && entry?.kind !== 'hand-over')
        this.#breach(host, ip, `still held ${ms} ms after it learnt that ${owner ?? 'nobody'} owns it`);
    });
  }

  #hostNamed(name: MemberName): SimHost | undefined {
    return this.#world.hosts.find((host) => host.name === name);
  }

  #count(rule: string): void {
    this.looked.set(rule, (this.looked.get(rule) ?? 0) + 1);
  }

  #breach(host: SimHost | undefined, ip: Ip, what: string): never {
    const { seed, now } = this.#world;
    throw new Error(`seed ${seed}, ${now.toFixed(1)} ms: ${host?.name}: ${ip}: ${what}`);
  }
}

/** How often to check again whether two hosts may still answer at once. */
const EXCUSED_LOOK_MS = 10;

/** How long a host must not take addresses over after a silence of this length. */
function settleAfter(silentMs: number, settings: ElectionSettings): number {
  return silentMs < detectionMs(settings) + TOLERANCE_MS ? silentMs : settings.returnSettleMs;
}

/** A neighbour's next heartbeat tells a host that it was paused, or the one after when a packet is lost. */
const TOLD_WITHIN_MS = 100;
/** Other hosts cannot tell a shorter pause from a late packet. */
const MATTERING_PAUSE_MS = 220;
/** A process that started this recently may contradict what the previous process reported. */
const LIFE_MS = 5_000;
/** The probes of a failover take about 50 ms, and their silence counts as proof for 200 ms. */
const ASKED_WITHIN_MS = 300;
