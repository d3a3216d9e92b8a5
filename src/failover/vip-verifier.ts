import type { Election } from '../election/election.ts';
import { segmentOf } from '../election/member-segments.ts';
import type { MemberName, SegmentKey } from '../election/types.ts';
import { cannotVerifyTag, type SilenceReport, silenceTags } from '../election/wire/silence-tags.ts';
import type { Reachability, Target } from '../iface/probing/reachability.ts';
import type { Ip } from '../lib/ip.ts';
import { after, type Instant, NEVER } from '../lib/time.ts';
import type { OwnSegment } from './own-segments.ts';

/**
 * Verifies that neighbours answer ARP or NDP for their VIPs (safety rules 12 and 13), and checks other hosts' reports. It probes one
 * VIP of each neighbour per interval, round-robin. A VIP that stays silent for an interval is reported until its first reply. If
 * samples of the owner's other VIPs are silent too, the report covers the whole segment. `election/ownership/silent-vips.ts` acts on
 * reports.
 */

export const VERIFIER = 'verification';
/** How many individual VIPs are reported per owner. Further ones are reported after these have moved. */
export const MAX_REPORTED = 8;
/** This many hosts check a report, besides the owner's neighbours, which may run a version that cannot. */
const CHECKING_HOSTS = 3;

export type VipVerifierOptions = {
  readonly election: Election;
  readonly reachability: Reachability;
  readonly intervalMs: number;
  readonly segments: () => ReadonlyMap<SegmentKey, OwnSegment>;
  /** The segment's gateways, or the addresses configured in `reference`. */
  readonly references: (own: OwnSegment) => readonly Ip[];
};

/** The verification state of one owner on one segment. */
type Watched = SilenceReport & {
  readonly own: OwnSegment;
  readonly ips: Set<Ip>;
  isAll: boolean;
  /** Iterates round-robin over the owner's VIPs. */
  cursor?: Iterator<Ip> | undefined;
  /** The VIP that is being probed. `others`: samples that are also probed once it is silent. */
  inquiry?: { readonly ip: Ip; others?: readonly Ip[] } | undefined;
  /** The VIP that answered last. */
  answered?: Ip;
  /** Neither the last probed VIP nor any other machine replied, so other hosts must not wait for our report. */
  cannotVerify?: boolean | undefined;
};

export class VipVerifier {
  readonly #options: VipVerifierOptions;
  /** Bounded by the neighbours on each segment, and the reported owners. */
  #watched: readonly Watched[] = [];
  #roundAt: Instant;

  constructor(options: VipVerifierOptions, now: Instant) {
    this.#options = options;
    this.#roundAt = after(now, options.intervalMs);
  }

  deadline(): Instant {
    const isIdle = this.#watched.length === 0 && this.#options.election.ownership.claims().size === 0;
    return isIdle ? NEVER : this.#roundAt;
  }

  /** Starts the next interval. Call at `deadline()`. */
  advance(isEnabled: boolean, now: Instant): void {
    this.#roundAt = after(now, this.#options.intervalMs);
    this.#watched = isEnabled ? this.#owners() : [];
    this.review(now);
    for (const watched of this.#watched) {
      if (watched.inquiry !== undefined) continue;
      const ip = this.#inDoubt(watched, now) ?? this.#next(watched, now);
      watched.inquiry = ip && { ip };
      watched.isAll &&= ip !== undefined;
      watched.cannotVerify &&= ip !== undefined;
    }
    this.#watch(now);
  }

  /** Updates the reports from the probe results so far. */
  review(now: Instant): void {
    const { reachability } = this.#options;
    for (const watched of this.#watched) {
      for (const ip of watched.ips)
        if (reachability.of(ip).answer !== 'no' || !this.#isDue(watched, ip, now)) watched.ips.delete(ip);
      this.#conclude(watched, now);
    }
    this.#watch(now);
  }

  reports(): readonly SilenceReport[] {
    return this.#watched.filter(hasReport);
  }

  /** The reports as tags for gossip. */
  tags(): readonly number[] {
    const reports = this.#watched.filter((each) => hasReport(each) && this.#mayReport(each));
    const unverifiable = this.#watched.flatMap(({ cannotVerify, segment }) =>
      cannotVerify ? cannotVerifyTag(segment) : [],
    );
    return [...silenceTags(reports), ...unverifiable];
  }

  #conclude(watched: Watched, now: Instant): void {
    const { reachability, intervalMs } = this.#options;
    const { inquiry } = watched;
    if (inquiry === undefined) return;
    const { answer, silentMs, unansweredMs } = reachability.of(inquiry.ip);
    const isDue = this.#isDue(watched, inquiry.ip, now);
    // One lost frame may delay the check of our own link, so wait longer for `unknown` than for a report.
    const isPending =
      answer === 'no' ? silentMs < intervalMs : answer !== 'yes' && unansweredMs < 2 * intervalMs;
    if (answer === 'no' && !watched.isAll) inquiry.others ??= this.#others(watched, inquiry.ip, now);
    if (isDue && isPending) return;
    watched.inquiry = undefined;
    if (!isDue) return;
    watched.cannotVerify = answer === 'unknown';
    if (answer === 'yes') watched.answered = inquiry.ip;
    // Ignore VIPs that have moved meanwhile, or whose Service is gone.
    const others = inquiry.others?.filter((ip) => this.#isDue(watched, ip, now)) ?? [];
    const areOthersSilent = others.length > 0 && others.every((ip) => reachability.of(ip).answer === 'no');
    watched.isAll = answer === 'no' && (watched.isAll || areOthersSilent);
    if (watched.isAll) watched.ips.clear();
    else if (answer === 'no' && watched.ips.size < MAX_REPORTED) watched.ips.add(inquiry.ip);
  }

  /** If no other host can verify a report, it alone moves the VIP. Then a gateway must first prove that clients can reach this host. */
  #mayReport(watched: Watched): boolean {
    const references = this.#deciding(watched);
    return (
      references.length === 0 || references.some((ip) => this.#options.reachability.of(ip).answer === 'yes')
    );
  }

  #deciding({ owner, segment, own }: Watched): readonly Ip[] {
    const { election, references } = this.#options;
    const probers = election.ownership.silentVips.probers(owner, segment);
    return probers.some((name) => name !== election.swim.self.name) ? [] : references(own);
  }

  #watch(now: Instant): void {
    const { election, reachability, intervalMs } = this.#options;
    const targets = this.#watched.flatMap((watched): readonly Target[] => {
      const { owner, segment, own, ips, inquiry } = watched;
      const { ifIndex } = own;
      const { mac } = segmentOf(election.swim.member(owner), segment) ?? {};
      const probed = inquiry === undefined ? [] : [inquiry.ip, ...(inquiry.others ?? [])];
      const references = hasReport(watched) || inquiry?.others ? this.#deciding(watched) : [];
      return [
        ...probed.map((ip) => ({ ip, mac, ifIndex, everyMs: intervalMs })),
        ...[...ips].map((ip) => ({ ip, mac, ifIndex, everyMs: intervalMs * ips.size })),
        ...references.map((ip) => ({ ip, ifIndex, everyMs: intervalMs })),
      ];
    });
    reachability.watch(VERIFIER, targets, now);
  }

  #owners(): readonly Watched[] {
    const { election, segments } = this.#options;
    const { silentVips } = election.ownership;
    const self = election.swim.self.name;
    return [...segments()].flatMap(([segment, own]) => {
      if (election.watch.isIsolated(segment)) return [];
      const isChecking = (owner: MemberName) =>
        owner !== self &&
        silentVips.probers(owner, segment).filter((name) => name < self).length < CHECKING_HOSTS;
      const owners = new Set([
        ...election.watch.neighbours(segment),
        ...silentVips.reportedOwners.filter(isChecking),
      ]);
      return [...owners].map((owner) => {
        const isSame = (one: Watched) =>
          one.owner === owner && one.segment === segment && one.own.ifIndex === own.ifIndex;
        return this.#watched.find(isSame) ?? { owner, segment, own, ips: new Set<Ip>(), isAll: false };
      });
    });
  }

  #isDue({ owner, segment }: Watched, ip: Ip, now: Instant): boolean {
    return this.#options.election.ownership.shouldAnswer(ip, owner, segment, now);
  }

  /** A VIP to probe first: another host has reported it, or it has moved because it was silent. */
  #inDoubt(watched: Watched, now: Instant): Ip | undefined {
    const { unconfirmed, unverified } = this.#options.election.ownership.silentVips;
    for (const waiting of [unconfirmed, unverified])
      for (const ip of waiting) if (this.#isNew(watched, ip, now) && waiting.delete(ip)) return ip;
    return undefined;
  }

  #isNew(watched: Watched, ip: Ip, now: Instant): boolean {
    return !watched.ips.has(ip) && this.#isDue(watched, ip, now);
  }

  /** The owner's next VIP that should answer and is not reported yet. */
  #next(watched: Watched, now: Instant): Ip | undefined {
    const owned = this.#options.election.ownership.claims().ownedBy(watched.owner);
    // One extra iteration, in which the cursor wraps around.
    for (let left = owned.size + 1; left > 0; left--) {
      watched.cursor ??= owned.values();
      const { done, value: ip } = watched.cursor.next();
      if (done) watched.cursor = undefined;
      else if (this.#isNew(watched, ip, now)) return ip;
    }
    return undefined;
  }

  /**
   * Samples the VIP that answered last, and those a third and two thirds further on, because adjacent VIPs often share a pool and a fault.
   */
  #others(watched: Watched, silent: Ip, now: Instant): readonly Ip[] {
    const owned = [...this.#options.election.ownership.claims().ownedBy(watched.owner)];
    const samples = [1, 2].flatMap((thirds) => {
      const start = (owned.indexOf(silent) + Math.round((owned.length * thirds) / 3)) % owned.length;
      const inTurn = [...owned.slice(start), ...owned.slice(0, start)];
      return inTurn.find((ip) => ip !== silent && this.#isNew(watched, ip, now)) ?? [];
    });
    return [...new Set([watched.answered ?? silent, ...samples])].filter(
      (ip) => ip !== silent && this.#isNew(watched, ip, now),
    );
  }
}

function hasReport({ isAll, ips }: SilenceReport): boolean {
  return isAll || ips.size > 0;
}
