/**
 * Takes layer 2 VIPs over from the predecessor, the load balancer that `kubernetes.compat` names (ADR 26). A VIP that the predecessor may
 * serve stays unclaimed while its standby finds out who answers for it, and gossips that:
 *
 *   nobody                       the election proceeds as usual
 *   an eligible member           that member claims the VIP. Both programs then answer with one MAC
 *   the VIP is on a member's NIC that member claims the VIP when the predecessor removes it
 *   any other node               the VIP waits until that node stops answering, or becomes an eligible member
 *
 * A VIP that lbd holds never moves because of a frame. Its owner only reports that another member answers too. The new owner still
 * probes before it adds a VIP, so safety rule 3 applies to the outcome.
 */

import type { Election } from '../../election/election.ts';
import type { OwnershipState } from '../../election/ownership/ownership-state.ts';
import type { AdoptionView, MemberName, Sighting, Wanted } from '../../election/types.ts';
import { nicOf } from '../../iface/host/nic-selection.ts';
import type { Frame } from '../../iface/layer2/layer2-types.ts';
import type { Layer2Vips } from '../../iface/layer2/layer2-vips.ts';
import type { IfIndex } from '../../iface/types.ts';
import type { ArpNdpSender } from '../../iface/wire/arp-ndp-sender.ts';
import type { Compat } from '../../lib/compat.ts';
import { DIALECTS, predecessorOf } from '../../lib/compat.ts';
import type { Ip } from '../../lib/ip.ts';
import { familyOf } from '../../lib/ip.ts';
import type { Mac } from '../../lib/mac.ts';
import { after, earliest, type Instant, NEVER } from '../../lib/time.ts';
import type { OwnFacts } from '../../placement/facts/facts.ts';
import { AnswerWatch, SILENCE_MS } from './answer-watch.ts';
import { ReportedSightings, sightingFacts } from './sightings.ts';
import { SpeakerHosts } from './speaker-hosts.ts';

const UPDATE_INTERVAL_MS = 500;
/** Other hosts probe a VIP too if its standby has neither reported nor claimed it for this long. */
const STANDBY_TIMEOUT_MS = SILENCE_MS + 1_000;
/** Within this time of a claim, frames for the VIP are explained by lbd's own hand-over, and by its announcements. */
const HAND_OVER_MS = 1_000;
const ANNOUNCEMENTS_MS = 10_000;
/** An unknown MAC, or a second member, counts once it has answered for this long. Until then, gossip may explain it. */
const GOSSIP_DELAY_MS = 2_000;

export type AdoptionOptions = {
  readonly compat: Compat;
  readonly election: () => Election;
  readonly layer2: Pick<Layer2Vips, 'host' | 'selectNic' | 'state' | 'rateLimiter'>;
  readonly memberWith: (mac: Mac) => MemberName | undefined;
};

export type AdoptionOutput = {
  readonly frames: readonly Frame[];
  /** The VIPs on which the election must decide again. */
  readonly changed: readonly Ip[];
  /** This host's VIPs for which another member has stopped answering. Clients may still have that member's MAC. */
  readonly toAnnounce: readonly Ip[];
};

type WaitingVip = {
  readonly since: Instant;
  /** When a host last reported the predecessor, or else when probing could begin. */
  reportedAt: Instant;
  /** This host's probes have shown that no other node's speaker answers. */
  isSilent: boolean;
  /** No host was eligible at the last verdict. */
  isUnplaced: boolean;
  /** The last member on which the predecessor served the VIP. */
  host: MemberName | undefined;
  verdict: ReturnType<AdoptionView['verdictOn']>;
};

export class Adoption implements AdoptionView {
  readonly predecessor: string;
  readonly addsVipsToNics: boolean;
  readonly #options: AdoptionOptions;
  readonly #startedAt: Instant;
  readonly #answers: AnswerWatch;
  readonly #speakers: SpeakerHosts;
  /** Bounded by the VIPs in the election. */
  readonly #waiting = new Map<Ip, WaitingVip>();
  /**
   * When a claim ended the wait of each VIP that the predecessor served on this host. Another host may claim and release such a VIP
   * before it hears of the predecessor. Its release can arrive late and supersede this host's claim, so the wait can resume for a while.
   */
  readonly #resumableSince = new Map<Ip, Instant>();
  #wanted: Wanted | undefined;
  /** The Services have been listed since lbd started, so a VIP that appears now is not from before this installation. */
  #hasListed = false;
  #reported = new ReportedSightings();
  #speakerHosts: ReadonlySet<MemberName> = new Set();
  #servingHosts: ReadonlyMap<Ip, MemberName> = new Map();
  #facts: OwnFacts = {};
  #updateAt: Instant;
  #ownership: OwnershipState | undefined;

  constructor(options: AdoptionOptions, now: Instant) {
    const { compat, election, layer2, memberWith } = options;
    this.predecessor = predecessorOf(compat) ?? '';
    this.addsVipsToNics = compat.some((project) => DIALECTS[project].addsVipsToNics);
    this.#startedAt = now;
    this.#options = options;
    this.#answers = new AnswerWatch(layer2.rateLimiter, (mac) => memberWith(mac) !== undefined);
    this.#speakers = new SpeakerHosts(election, layer2);
    this.#updateAt = now;
  }

  /** The election is created after this object. */
  get #state(): Omit<OwnershipState, 'meta'> {
    this.#ownership ??= this.#options.election().ownership.inspect();
    return this.#ownership;
  }

  get facts(): OwnFacts {
    return this.#facts;
  }

  get speakerHosts(): ReadonlySet<MemberName> {
    return this.#speakerHosts;
  }

  get servingHosts(): ReadonlyMap<Ip, MemberName> {
    return this.#servingHosts;
  }

  get hasUnlistedSightings(): boolean {
    return this.#reported.isPartial;
  }

  sightingOf(ip: Ip): Sighting | undefined {
    return this.#ownSightingOf(ip) ?? this.#reported.of(ip)[0];
  }

  waitOf(ip: Ip): ReturnType<AdoptionView['waitOf']> {
    return this.#waiting.get(ip);
  }

  verdictOn(ip: Ip, now: Instant): WaitingVip['verdict'] {
    const wait = this.#syncWait(ip, now);
    if (wait === undefined) {
      if (!this.#isBlocked(ip) || !this.#servingHosts.has(ip)) return undefined;
      this.#resumableSince.delete(ip);
      return 'release';
    }
    const { name, vipStates, eligibility } = this.#state;
    const vip = vipStates.get(ip)?.vip;
    const isEligible = vip !== undefined && eligibility.isCandidate(name, vip);
    const sighting = this.sightingOf(ip);
    const wasUnplaced = wait.isUnplaced;
    wait.isUnplaced = !isEligible && (vip && eligibility.standby(vip)) === undefined;
    // Speakers begin to answer when a Service gets an endpoint, so the silence until then proves nothing.
    if (wasUnplaced && !wait.isUnplaced && sighting === undefined) {
      Object.assign(wait, { isSilent: false, host: undefined, reportedAt: now });
      this.#answers.unwatch(ip);
    }
    if (sighting !== undefined) [wait.host, wait.reportedAt] = [sighting.host, now];
    if (wait.host === name && isEligible && !this.#isOnOwnNic(ip)) wait.verdict = 'adopt';
    else wait.verdict = sighting === undefined && wait.isSilent ? undefined : 'wait';
    if (wait.verdict !== undefined) this.updateSoon(now);
    return wait.verdict;
  }

  /** Call before the election gets the plan. */
  planChanged(wanted: Wanted, now: Instant): void {
    this.#hasListed ||= this.#wanted?.isFresh === true;
    this.#wanted = wanted;
    if (!this.#hasListed) this.#hint(now);
  }

  /** Call when the members have changed. */
  updateSoon(now: Instant): void {
    this.updateBy(after(now, UPDATE_INTERVAL_MS));
  }

  /** Call when this host's addresses have changed. */
  updateBy(at: Instant): void {
    this.#updateAt = earliest(this.#updateAt, at);
  }

  /** Call with all frames that this host sends. Adds an ordinary solicitation to each IPv6 DAD probe, because MetalLB ignores those. */
  onSending(frames: readonly Frame[]): readonly Frame[] {
    const probes = frames.filter(
      ({ frame, ip, to }) => frame === 'probe' && to === undefined && familyOf(ip) === 'v6',
    );
    const all = [...frames, ...probes.map((probe): Frame => ({ ...probe, frame: 'request' }))];
    for (const { frame, ip } of all)
      if (frame === 'probe' || frame === 'request') this.#speakers.replies.recordRequest(ip);
    return all;
  }

  /** Returns true if the frame is an expected reply for a held VIP. It must then not count as a new conflict. */
  recordFrame(sender: ArpNdpSender, ifIndex: IfIndex, now: Instant): boolean {
    const { ip, mac, kind, isReply, isUnsolicited, asksFor } = sender;
    const { layer2, memberWith } = this.#options;
    if (kind === 'wants' || asksFor !== undefined || layer2.host().macs.has(mac)) return false;
    this.#speakers.replies.recordReply(sender);
    const { vipStates, ownClaims } = this.#state;
    const vip = vipStates.get(ip)?.vip;
    if (vip === undefined || vip.rule !== undefined) return false;
    const claimAgeMs = now - (ownClaims.claims.since(ip) ?? now);
    // A speaker that serves a VIP again announces it.
    if ((!isReply || isUnsolicited) && claimAgeMs > ANNOUNCEMENTS_MS) this.#hint(now);
    const isHeld = layer2.state(ip) === 'held';
    if (isHeld || this.#isBlocked(ip)) {
      if (memberWith(mac) === undefined || nicOf(layer2.selectNic(ip)) !== ifIndex) return false;
      if (claimAgeMs > HAND_OVER_MS) this.#answers.watch(ip, ifIndex, now);
      this.updateSoon(now);
    }
    // A speaker replies even to announcements, and each such reply would cause another announcement.
    const isKnown = isReply === true && !isUnsolicited && this.#servingHosts.has(ip);
    return (this.#answers.record(sender, ifIndex, now) || isKnown) && isHeld;
  }

  deadline(): Instant {
    return earliest(this.#updateAt, this.#answers.deadline());
  }

  advance(now: Instant): AdoptionOutput {
    const { frames, silent } = this.#answers.advance(now);
    for (const wait of silent.flatMap((ip) => this.#waiting.get(ip) ?? [])) wait.isSilent = true;
    const toAnnounce = silent.filter((ip) => this.#servingHosts.has(ip) && !this.#waiting.has(ip));
    const isDue = now >= this.#updateAt;
    const probes = isDue ? [...frames, ...this.#speakers.advance(now)] : frames;
    return {
      frames: probes.map(({ ifIndex, ip, to }) => ({ frame: 'request', ifIndex, ip, to, isRoutine: true })),
      changed: isDue ? [...silent, ...this.#update(now)] : silent,
      toAnnounce,
    };
  }

  #hint(now: Instant): void {
    this.#speakers.hint(now);
    this.updateSoon(now);
  }

  /** Begins or ends a VIP's wait, according to its claim. */
  #syncWait(ip: Ip, now: Instant): WaitingVip | undefined {
    const { name, vipStates, ownClaims } = this.#state;
    const vip = vipStates.get(ip)?.vip;
    const claim = ownClaims.claims.get(ip);
    const hasOwner = claim?.owner !== undefined && !this.#hasStopped(claim.owner, ip);
    if (vip === undefined || vip.rule !== undefined || hasOwner) {
      if (hasOwner && this.#waiting.get(ip)?.host === name) this.#resumableSince.set(ip, now);
      if (!this.#waiting.delete(ip)) return undefined;
      this.#answers.unwatch(ip);
      this.#hint(now);
      return undefined;
    }
    const isInherited = !this.#hasListed || this.#wanted?.addresses.get(ip)?.isInherited === true;
    // Running speakers also serve new VIPs, and those that lbd has given up.
    const mayBeServed =
      (isInherited && (claim === undefined || this.#isOnOwnNic(ip))) || this.#speakerHosts.size > 0;
    const host = this.#mayResume(ip, now) ? name : undefined;
    if ((mayBeServed || host !== undefined) && !this.#waiting.has(ip)) {
      const unknown = { isSilent: false, isUnplaced: false, verdict: undefined };
      this.#waiting.set(ip, { since: now, reportedAt: now, host, ...unknown });
    }
    return this.#waiting.get(ip);
  }

  #mayResume(ip: Ip, now: Instant): boolean {
    const since = this.#resumableSince.get(ip);
    return since !== undefined && now - since < GOSSIP_DELAY_MS;
  }

  /** Whether only the owner's lbd is down, so that its speaker may go on. A stop without a drain looks like a restart. */
  #hasStopped(owner: MemberName, ip: Ip): boolean {
    const { ownerHealth } = this.#state;
    return ownerHealth.of(owner).isGone && (ownerHealth.hasConfirmedExit(owner) || this.#waiting.has(ip));
  }

  /** Reads the other members' reports, selects the VIPs to probe, and updates this host's report. Returns the VIPs with a new verdict. */
  #update(now: Instant): readonly Ip[] {
    this.#updateAt = NEVER;
    const { name, members, ownerHealth } = this.#state;
    const reporters = members()
      .values()
      .filter((member) => member.name !== name && !ownerHealth.of(member.name).isGone);
    this.#reported = new ReportedSightings([...reporters], [...members().keys()]);
    for (const ip of this.#resumableSince.keys())
      if (!this.#mayResume(ip, now)) this.#resumableSince.delete(ip);
    const changed: Ip[] = [];
    for (const [ip, wait] of this.#waiting) {
      const before = wait.verdict;
      this.#selectProbes(ip, wait, now);
      if (this.verdictOn(ip, now) !== before) changed.push(ip);
    }
    for (const ip of this.#answers.ips())
      if (this.#isBlocked(ip)) changed.push(ip);
      else if (!this.#waiting.has(ip) && this.#options.layer2.state(ip) !== 'held') this.#answers.unwatch(ip);
    this.#report(now);
    if (this.#speakerHosts.size > 0) this.#speakers.hint(now);
    const isBusy = this.#speakers.isChecking(now) || this.#servingHosts.size > 0;
    if (isBusy) this.updateSoon(now);
    return changed;
  }

  /**
   * Whether this host cannot add its VIP, and may have claimed it without asking who answers: in an abandoned migration, or
   * just before it learnt of a speaker.
   */
  #isBlocked(ip: Ip): boolean {
    const { ownClaims } = this.#state;
    if (this.#options.layer2.state(ip) !== 'conflict' || ownClaims.ownClaim(ip) === undefined) return false;
    return ownClaims.claims.since(ip) === this.#startedAt || this.#speakerHosts.size > 0;
  }

  #selectProbes(ip: Ip, wait: WaitingVip, now: Instant): void {
    // Until then, gossip may bring a claim.
    if (!this.#state.holdDown.isStartupOver) {
      wait.reportedAt = now;
      return;
    }
    const selection = this.#options.layer2.selectNic(ip);
    // Let the election proceed with a gateway's IP or a duplicate address, so that the owner reports the conflict.
    if ((selection.kind === 'blocked' && !this.#isOnOwnNic(ip)) || this.#isUsedOutsideCluster(ip))
      wait.isSilent = true;
    if (selection.kind === 'nic' && !wait.isSilent && this.#isProber(ip, wait, now))
      this.#answers.watch(ip, selection.nic.ifIndex, now);
    else this.#answers.unwatch(ip);
  }

  /** The standby probes a VIP. In its place all hosts do, and of those that hear an answer, the first by name continues. */
  #isProber(ip: Ip, { reportedAt }: WaitingVip, now: Instant): boolean {
    const { name, vipStates, eligibility } = this.#state;
    const vip = vipStates.get(ip)?.vip;
    const standby = vip && eligibility.standby(vip);
    if (standby === name) return true;
    const reports = this.#reported.of(ip);
    if (this.#answers.answerOf(ip) !== undefined)
      return !reports.some(({ by }) => by === standby || by < name);
    return reports.length === 0 && (standby === undefined || now - reportedAt > STANDBY_TIMEOUT_MS);
  }

  /** Whether the MAC that answers belongs to no member, although every Node has one. */
  #isUsedOutsideCluster(ip: Ip): boolean {
    const answer = this.#answers.answerOf(ip);
    if (answer === undefined || answer.lastAt - answer.since < GOSSIP_DELAY_MS) return false;
    if (this.#options.memberWith(answer.mac) !== undefined) return false;
    const nodes = new Set(this.#wanted?.nodeRules.labels?.keys());
    const memberNodes = Array.from(this.#state.members().values(), ({ meta }) => meta.node);
    return nodes.size > 0 && nodes.isSubsetOf(new Set(memberNodes));
  }

  #isOnOwnNic(ip: Ip): boolean {
    return this.addsVipsToNics && this.#options.layer2.host().ownAddresses.has(ip);
  }

  #ownSightingOf(ip: Ip): Sighting | undefined {
    const { name: by } = this.#state;
    const isWaiting = this.#waiting.has(ip);
    if (isWaiting && this.#isOnOwnNic(ip)) return { by, host: by };
    const answer = this.#answers.answerOf(ip);
    if (answer === undefined) return undefined;
    const host = this.#options.memberWith(answer.mac);
    if (isWaiting) return { by, host, mac: answer.mac };
    // The kernel of a member whose lbd is down answers until its VIPs expire.
    const isLive = host !== undefined && !this.#state.ownerHealth.of(host).isGone;
    return isLive && answer.lastAt - answer.since >= GOSSIP_DELAY_MS ? { by, host } : undefined;
  }

  #report(now: Instant): void {
    const { name, vipStates, eligibility } = this.#state;
    const serving = new Map<Ip, MemberName>();
    const adoptable: (readonly [Ip, Sighting])[] = [];
    const others: (readonly [Ip, Sighting])[] = [];
    for (const ip of new Set([...this.#waiting.keys(), ...this.#answers.ips()])) {
      const sighting = this.#ownSightingOf(ip);
      const host = sighting?.host ?? this.#waiting.get(ip)?.host;
      if (host !== undefined) serving.set(ip, host);
      const vip = vipStates.get(ip)?.vip;
      if (sighting === undefined || vip === undefined) continue;
      const isSpeaker = host !== undefined && host !== name && (this.#waiting.has(ip) || this.#isBlocked(ip));
      if (isSpeaker) this.#speakers.heard(host, now);
      (isSpeaker && eligibility.isCandidate(host, vip) ? adoptable : others).push([ip, sighting]);
    }
    const { hosts } = this.#speakers;
    // The VIPs that can be adopted leave the list at once, and make room for the next ones.
    this.#facts = sightingFacts([...adoptable, ...others], hosts);
    this.#speakerHosts = new Set([...hosts, ...this.#reported.hosts]);
    const isSame = serving.entries().every(([ip, host]) => this.#servingHosts.get(ip) === host);
    if (!isSame || serving.size !== this.#servingHosts.size) this.#servingHosts = serving;
  }
}
