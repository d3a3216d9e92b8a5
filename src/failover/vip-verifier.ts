import type { Election } from '../election/election.ts';
import { segmentKey } from '../election/segment-key.ts';
import type { MemberName, Segment, SegmentKey } from '../election/types.ts';
import type { SilenceReport } from '../election/wire/silence-tags.ts';
import type { Frame } from '../iface/local/local-types.ts';
import type { IfIndex } from '../iface/types.ts';
import type { FrameNeed, FramePace } from '../iface/wire/frame-pace.ts';
import type { WireClaim } from '../iface/wire/wire-claims.ts';
import type { Ip } from '../lib/ip.ts';
import type { Mac } from '../lib/mac.ts';
import { after, earliest, type Instant, latest, NEVER } from '../lib/time.ts';
import type { OwnSegment } from './own-segments.ts';

/**
 * Verifies by ARP or NDP that the VIPs of this host's neighbours answer (safety rules 12 and 13). In each interval it probes
 * one VIP of each neighbour, by unicast, and each time the next one. So it finds an owner that lost all its VIPs in one interval.
 *
 *   idle ──interval──► probing ──any answer for the VIP──► idle
 *                         └──no answer to PROBES──► reported, if a witness has answered; else idle
 *
 * A witness is a host's own address or a gateway. Its answer shows that such probes get through, so silence means something.
 * If two other VIPs of the owner are silent as well, the report covers all its VIPs on that segment. A report ends at the first answer.
 * `election/ownership/silent-vips.ts` acts on reports.
 */

/** They take one interval. With 5 % packet loss, all probes for a healthy VIP fail once in a million times. */
const PROBES = [
  'unicast',
  'vip',
  'other',
  'vip',
  'witness',
  'other',
  'vip',
  'vip',
  'witness',
  'vip',
] as const;
/** Limit of single VIPs reported for one neighbour. Further ones are reported when these have moved. */
export const MAX_REPORTED = 8;

export type VipVerifierOptions = {
  readonly election: Election;
  readonly intervalMs: number;
  readonly pace: FramePace;
  readonly segments: () => ReadonlyMap<SegmentKey, OwnSegment>;
  readonly gateways: (segment: Segment) => readonly Ip[];
};

type Inquiry = {
  readonly ip: Ip;
  /** The index in PROBES of the next probe, and when it is due. */
  step: number;
  nextAt: Instant;
  readonly others: Set<Ip>;
  readonly witnesses: Set<Ip>;
  hasOtherAnswered: boolean;
  hasWitnessAnswered: boolean;
};

/** One neighbour on one segment. */
type Watched = SilenceReport & {
  readonly own: OwnSegment;
  readonly mac: Mac;
  readonly ips: Set<Ip>;
  isAll: boolean;
  /** Goes through the owner's claims. */
  cursor: Iterator<Ip> | undefined;
  /** While `isAll`: the VIP that was probed last. */
  sample: Ip | undefined;
  inquiry: Inquiry | undefined;
  witnessTurn: number;
};

export class VipVerifier {
  readonly #options: VipVerifierOptions;
  /** Bounded by the neighbours on each segment. */
  #watched: readonly Watched[] = [];
  #roundAt: Instant;
  #hasNews = false;

  constructor(options: VipVerifierOptions, now: Instant) {
    this.#options = options;
    this.#roundAt = after(now, options.intervalMs);
  }

  deadline(): Instant {
    const isIdle = this.#watched.length === 0 && this.#options.election.ownership.claims().size === 0;
    let first = isIdle ? NEVER : this.#roundAt;
    for (const { inquiry } of this.#watched) first = earliest(first, inquiry?.nextAt ?? NEVER);
    return first;
  }

  /** Returns the probes to send. Call it only after the sockets were read. */
  advance(now: Instant): readonly Frame[] {
    const frames: Frame[] = [];
    if (now >= this.#roundAt) {
      this.#roundAt = after(now, this.#options.intervalMs);
      this.#followNeighbours();
      // Those that still wait for room for a frame go first.
      this.#watched = this.#watched.toSorted(
        (one, other) => +(one.inquiry === undefined) - +(other.inquiry === undefined),
      );
      for (const watched of this.#watched) this.#begin(watched, now, frames);
    }
    for (const watched of this.#watched)
      if (watched.inquiry !== undefined && now >= watched.inquiry.nextAt)
        this.#inquire(watched, watched.inquiry, now, frames);
    return frames;
  }

  /** Takes any claim from the wire. Returns whether that changed the reports. */
  heard({ ip, mac, isReply }: WireClaim, ifIndex: IfIndex): boolean {
    // lbd may send gratuitous ARP for a VIP that its kernel does not answer for.
    if (isReply !== true) return false;
    for (const watched of this.#watched) {
      if (watched.own.ifIndex !== ifIndex) continue;
      if (watched.ips.delete(ip)) this.#hasNews = true;
      if (watched.isAll && watched.sample === ip && watched.mac === mac) {
        watched.isAll = false;
        this.#hasNews = true;
      }
      const { inquiry } = watched;
      if (inquiry === undefined) continue;
      if (inquiry.ip === ip) watched.inquiry = undefined;
      inquiry.hasOtherAnswered ||= inquiry.others.has(ip);
      inquiry.hasWitnessAnswered ||= inquiry.witnesses.has(ip);
    }
    return this.#hasNews;
  }

  /** All reports, if they changed since the last call. */
  takeReports(): readonly SilenceReport[] | undefined {
    if (!this.#hasNews) return undefined;
    this.#hasNews = false;
    return this.#watched.filter(hasReport);
  }

  #followNeighbours(): void {
    const { election, segments } = this.#options;
    const before = this.#watched;
    this.#watched = [...segments()].flatMap(([segment, own]) => {
      if (election.watch.isIsolated(segment)) return [];
      return election.watch.neighbours(segment).flatMap((owner) => {
        const mac = this.#segmentOf(owner, segment)?.mac;
        if (mac === undefined) return [];
        const isSame = (one: Watched) =>
          one.owner === owner &&
          one.segment === segment &&
          one.mac === mac &&
          one.own.ifIndex === own.ifIndex;
        const idle = { cursor: undefined, sample: undefined, inquiry: undefined, witnessTurn: 0 };
        return before.find(isSame) ?? { owner, segment, own, mac, ips: new Set<Ip>(), isAll: false, ...idle };
      });
    });
    this.#hasNews ||= before.some((one) => hasReport(one) && !this.#watched.includes(one));
  }

  /** Starts the probe of the next VIP, and checks whether a reported one answers again. */
  #begin(watched: Watched, now: Instant, frames: Frame[]): void {
    const { ips } = watched;
    for (const ip of ips) if (!this.#isDue(watched, ip, now) && ips.delete(ip)) this.#hasNews = true;
    if (watched.inquiry !== undefined) return;
    const [reported] = ips;
    if (reported !== undefined && this.#send(watched, reported, undefined, now, frames)) {
      ips.delete(reported);
      ips.add(reported);
    }
    const ip = this.#movedLately(watched, now) ?? this.#next(watched, now);
    if (ip === undefined) {
      this.#hasNews ||= watched.isAll;
      watched.isAll = false;
    } else if (watched.isAll) {
      if (this.#send(watched, ip, watched.mac, now, frames)) watched.sample = ip;
    } else {
      const unanswered = { hasOtherAnswered: false, hasWitnessAnswered: false };
      watched.inquiry = { ip, step: 0, nextAt: now, others: new Set(), witnesses: new Set(), ...unanswered };
    }
  }

  #inquire(watched: Watched, inquiry: Inquiry, now: Instant, frames: Frame[]): void {
    const { pace, intervalMs } = this.#options;
    const probe = PROBES[inquiry.step];
    if (probe === undefined) return this.#conclude(watched, inquiry, now);
    // After an unanswered probe, clients may be waiting.
    const need = inquiry.step === 0 ? 'verify' : 'check';
    const readyAt = pace.readyAt(need, watched.own.ifIndex, inquiry.ip);
    if (readyAt > now) {
      inquiry.nextAt = latest(readyAt, after(now, 1));
      return;
    }
    const send = (ip: Ip, to?: Mac) => this.#send(watched, ip, to, now, frames, need);
    inquiry.step += 1;
    inquiry.nextAt = after(now, intervalMs / PROBES.length);
    if (probe === 'unicast' || probe === 'vip') {
      send(inquiry.ip, probe === 'unicast' ? watched.mac : undefined);
      return;
    }
    const ip = probe === 'other' ? this.#other(watched, inquiry, now) : this.#nextWitness(watched);
    if (ip !== undefined && send(ip)) (probe === 'other' ? inquiry.others : inquiry.witnesses).add(ip);
  }

  #conclude(watched: Watched, inquiry: Inquiry, now: Instant): void {
    watched.inquiry = undefined;
    if (!inquiry.hasWitnessAnswered || !this.#isDue(watched, inquiry.ip, now)) return;
    // Do not count VIPs that have moved away meanwhile, or whose Service is gone.
    const hasOthers = inquiry.others.values().some((ip) => this.#isDue(watched, ip, now));
    if (hasOthers && !inquiry.hasOtherAnswered) {
      watched.isAll = true;
      watched.ips.clear();
    } else if (watched.ips.size < MAX_REPORTED) watched.ips.add(inquiry.ip);
    else return;
    this.#hasNews = true;
  }

  #send(
    { own: { ifIndex } }: Watched,
    ip: Ip,
    to: Mac | undefined,
    now: Instant,
    frames: Frame[],
    need: FrameNeed = 'verify',
  ): boolean {
    if (!this.#options.pace.take(need, ifIndex, ip, now)) return false;
    frames.push({ frame: 'probe', ip, ifIndex, to, isRoutine: true });
    return true;
  }

  #isDue({ owner, segment }: Watched, ip: Ip, now: Instant): boolean {
    return this.#options.election.ownership.shouldAnswer(ip, owner, segment, now);
  }

  /** A VIP that moved because it was silent comes first, so that all hosts soon know whether the move helped. */
  #movedLately(watched: Watched, now: Instant): Ip | undefined {
    const { unverified } = this.#options.election.ownership.silentVips;
    const ip = unverified.values().find((each) => this.#isDue(watched, each, now));
    if (ip !== undefined) unverified.delete(ip);
    return ip;
  }

  /** The owner's next VIP that should answer and is not reported yet. */
  #next(watched: Watched, now: Instant): Ip | undefined {
    const owned = this.#options.election.ownership.claims().ownedBy(watched.owner);
    // One more, for the end of the set.
    for (let left = owned.size + 1; left > 0; left--) {
      watched.cursor ??= owned.values();
      const { done, value: ip } = watched.cursor.next();
      if (done) watched.cursor = undefined;
      else if (!watched.ips.has(ip) && this.#isDue(watched, ip, now)) return ip;
    }
    return undefined;
  }

  /** The same, a third of the owner's claims further each time. Adjacent VIPs often share a pool, and so a cause of silence. */
  #other(watched: Watched, inquiry: Inquiry, now: Instant): Ip | undefined {
    const owned = [...this.#options.election.ownership.claims().ownedBy(watched.owner)];
    const distance = Math.round((owned.length * (inquiry.others.size + 1)) / 3);
    const start = (owned.indexOf(inquiry.ip) + distance) % owned.length;
    return [...owned.slice(start), ...owned.slice(0, start)].find(
      (ip) => ip !== inquiry.ip && !watched.ips.has(ip) && this.#isDue(watched, ip, now),
    );
  }

  #nextWitness(watched: Watched): Ip | undefined {
    const { segment, own } = watched;
    const hosts = this.#watched.flatMap((one) =>
      one.segment === segment ? (this.#segmentOf(one.owner, segment)?.ip ?? []) : [],
    );
    const witnesses = [...hosts, ...this.#options.gateways(own.segment).slice(0, 1)];
    watched.witnessTurn += 1;
    return witnesses[watched.witnessTurn % witnesses.length];
  }

  #segmentOf(name: MemberName, key: SegmentKey): Segment | undefined {
    const { segments = [] } = this.#options.election.swim.member(name)?.meta ?? {};
    return segments.find(({ subnet }) => segmentKey(subnet) === key);
  }
}

function hasReport({ isAll, ips }: SilenceReport): boolean {
  return isAll || ips.size > 0;
}
