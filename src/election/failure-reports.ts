/**
 * Sends and receives failure reports (`verdict` on the wire), which say that a neighbour no longer serves its VIPs. A member that saw
 * the neighbour more recently sends a correction at once, because the failover delay counts from the last time that any host saw it.
 */

import { after, type Instant, NEVER } from '../lib/time.ts';
import type { Effect } from './effects.ts';
import type { DetectorEvent } from './failure-detector/detector-types.ts';
import type { FailureDetector } from './failure-detector/failure-detector.ts';
import { addressOn } from './member-addresses.ts';
import type { Swim } from './membership/swim.ts';
import type { Ownership } from './ownership/ownership.ts';
import type { Member, MemberFailure, MemberName } from './types.ts';
import { FAILURE_TOLERANCE_MS, fromFailureUpdate, toFailureUpdate } from './wire/failure.ts';
import type { FailureReportMessage } from './wire/message.ts';

/** Up to this cluster size, a failure report goes directly to all members. Above it, only to the standbys; gossip reaches the rest. */
const MAX_DIRECT_RECIPIENTS = 128;

export type DetectedFailure = Omit<Extract<DetectorEvent, { kind: 'verdict' }>, 'kind'>;

export class FailureReports {
  readonly #name: MemberName;
  readonly #swim: Swim;
  readonly #detector: FailureDetector;
  readonly #ownership: Ownership;
  readonly #out: Effect[];

  constructor(name: MemberName, swim: Swim, detector: FailureDetector, ownership: Ownership, out: Effect[]) {
    this.#name = name;
    this.#swim = swim;
    this.#detector = detector;
    this.#ownership = ownership;
    this.#out = out;
  }

  send({ name, incarnation, segment, failure: detected }: DetectedFailure, now: Instant): void {
    const failure = withLaterExpiry(detected, this.#swim.member(name)?.meta.lifetimeMs);
    this.#swim.applyFailureReport(name, incarnation, failure, this.#name, now);
    const from = this.#name;
    const update = toFailureUpdate(failure, now);
    const message: FailureReportMessage = {
      kind: 'verdict',
      from,
      target: name,
      incarnation,
      segment,
      failure: update,
    };
    // Send to each member's IP in the failed neighbour's subnet. The standbys are in that subnet, and their gossip IP may be down.
    for (const member of this.#recipients(name)) {
      const to = addressOn(member, segment) ?? member.meta.endpoint;
      this.#out.push({ kind: 'send', to, message, segment: undefined });
    }
  }

  /** Applies another host's failure report, and corrects it if this host saw the member more recently. */
  receive({ target, incarnation, failure: update, from }: FailureReportMessage, now: Instant): void {
    const failure = fromFailureUpdate(update, now);
    this.#swim.applyFailureReport(target, incarnation, failure, from, now);
    // Correct the report only if SWIM accepted it. One about an earlier incarnation of the member has no effect.
    if (this.#swim.failure(target) !== undefined) this.#correctReport(target, failure, now);
  }

  /** Corrects the failure reports about these members, if this host saw a member later than its report says. */
  correctReportsAbout(names: Iterable<MemberName>, now: Instant): void {
    for (const name of names) {
      const failure = this.#swim.failure(name);
      if (failure !== undefined) this.#correctReport(name, failure, now);
    }
  }

  /** Sends a new failure report if this host saw the member later than `failure` says. */
  #correctReport(name: MemberName, failure: MemberFailure, now: Instant): void {
    const member = this.#swim.member(name);
    const lastSeen = this.#detector.lastSeen(name);
    if (member === undefined || lastSeen === undefined) return;
    const { segment, lastSeenAt, lifetimeEndsAt = failure.lifetimeEndsAt } = lastSeen;
    if (lastSeenAt <= after(failure.lastSeenAt, FAILURE_TOLERANCE_MS)) return;
    const { incarnation } = member;
    this.send({ name, incarnation, segment, failure: { ...failure, lastSeenAt, lifetimeEndsAt } }, now);
  }

  /** Who gets a failure report about `name` directly: all live members, or in a large cluster the standbys of its VIPs. */
  #recipients(name: MemberName): readonly Member[] {
    const members = this.#swim.members();
    const standbys = members.size > MAX_DIRECT_RECIPIENTS ? this.#ownership.standbysOf(name) : undefined;
    return [...members.values()].filter((member) => {
      if (member.name === this.#name || member.name === name || member.state !== 'alive') return false;
      return standbys === undefined || standbys.has(member.name);
    });
  }
}

/** Moves a failure report's VIP expiry later if the member was seen after that expiry. The member may have renewed its VIPs unseen. */
function withLaterExpiry(failure: MemberFailure, lifetimeMs: number | undefined): MemberFailure {
  const { why, lastSeenAt, lifetimeEndsAt } = failure;
  if (why !== 'silent' || lifetimeMs === undefined || lifetimeEndsAt > lastSeenAt) return failure;
  return { ...failure, lifetimeEndsAt: lifetimeMs === 0 ? NEVER : after(lastSeenAt, lifetimeMs) };
}
