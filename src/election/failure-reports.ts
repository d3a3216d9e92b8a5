import { after, type Instant, NEVER } from '../lib/time.ts';
import type { Effect } from './effects.ts';
import type { Watch } from './failure-detector/watch.ts';
import type { WatchEvent } from './failure-detector/watch-types.ts';
import { addressOn } from './member-addresses.ts';
import type { Swim } from './membership/swim.ts';
import type { Ownership } from './ownership/ownership.ts';
import type { Member, MemberName, Silence } from './types.ts';
import type { VerdictMessage } from './wire/message.ts';
import { fromSilenceUpdate, SILENCE_TOLERANCE_MS, toSilenceUpdate } from './wire/silence.ts';

/**
 * Sends and takes verdicts: a watcher tells those that may have to act that a neighbour no longer serves its addresses.
 *
 * Another member may have heard the neighbour later than the watcher, for example through others. It says so at once,
 * because no host takes an address before its owner was silent to everybody for long enough.
 */

/**
 * In a cluster of up to this many members, a verdict goes to all of them directly. In a larger one, gossip
 * brings it to all but the heirs.
 */
const DIRECT_VERDICTS = 128;

export type Judged = Omit<Extract<WatchEvent, { kind: 'verdict' }>, 'kind'>;

export class Verdicts {
  readonly #name: MemberName;
  readonly #swim: Swim;
  readonly #watch: Watch;
  readonly #ownership: Ownership;
  readonly #out: Effect[];

  constructor(name: MemberName, swim: Swim, watch: Watch, ownership: Ownership, out: Effect[]) {
    this.#name = name;
    this.#swim = swim;
    this.#watch = watch;
    this.#ownership = ownership;
    this.#out = out;
  }

  /** Sends a verdict of this host. */
  give({ name, incarnation, segment, silence: found }: Judged, now: Instant): void {
    const silence = withLaterLifetime(found, this.#swim.member(name)?.meta.lifetimeMs);
    this.#swim.judge(name, incarnation, silence, this.#name, now);
    const from = this.#name;
    const advertised = toSilenceUpdate(silence, now);
    const message: VerdictMessage = {
      kind: 'verdict',
      from,
      target: name,
      incarnation,
      segment,
      silence: advertised,
    };
    // Send it to the member's address on that segment: the heirs are there, and their usual endpoint may be out of reach.
    for (const member of this.#concerned(name)) {
      const to = addressOn(member, segment) ?? member.meta.endpoint;
      this.#out.push({ kind: 'send', to, message, segment: undefined });
    }
  }

  /**
   * Takes a verdict of another watcher. If this host heard the member later, it tells the others, which
   * may know only this verdict.
   */
  hear({ target, incarnation, silence: advertised, from }: VerdictMessage, now: Instant): void {
    const silence = fromSilenceUpdate(advertised, now);
    this.#swim.judge(target, incarnation, silence, from, now);
    // A verdict on an earlier incarnation changes nothing, and gets no answer.
    if (this.#swim.silence(target) !== undefined) this.#correct(target, silence, now);
  }

  /** These members changed. If this host heard one later than the verdict on it says, it tells the others. */
  review(names: Iterable<MemberName>, now: Instant): void {
    for (const name of names) {
      const silence = this.#swim.silence(name);
      if (silence !== undefined) this.#correct(name, silence, now);
    }
  }

  /** Tells the others when this host last heard the member, if that was later than the verdict says. */
  #correct(name: MemberName, silence: Silence, now: Instant): void {
    const member = this.#swim.member(name);
    const heard = this.#watch.lastHeard(name);
    if (member === undefined || heard === undefined) return;
    const { segment, lastHeardAt, lifetimeEndsAt = silence.lifetimeEndsAt } = heard;
    if (lastHeardAt <= after(silence.lastHeardAt, SILENCE_TOLERANCE_MS)) return;
    const { incarnation } = member;
    this.give({ name, incarnation, segment, silence: { ...silence, lastHeardAt, lifetimeEndsAt } }, now);
  }

  /** The members that must know at once: all, or in a large cluster the heirs of the silent member's addresses. */
  #concerned(name: MemberName): readonly Member[] {
    const members = this.#swim.members();
    const heirs = members.size > DIRECT_VERDICTS ? this.#ownership.heirsOf(name) : undefined;
    return [...members.values()].filter((member) => {
      if (member.name === this.#name || member.name === name || member.state !== 'alive') return false;
      return heirs === undefined || heirs.has(member.name);
    });
  }
}

/**
 * Postpones the end of the lifetime where needed. This host does not learn of renewals when it reaches a member only through
 * others. If the member was heard after its last known lifetime had expired, it may have renewed its VIPs just then.
 */
function withLaterLifetime(silence: Silence, lifetimeMs: number | undefined): Silence {
  const { why, lastHeardAt, lifetimeEndsAt } = silence;
  if (why !== 'silent' || lifetimeMs === undefined || lifetimeEndsAt > lastHeardAt) return silence;
  return { ...silence, lifetimeEndsAt: lifetimeMs === 0 ? NEVER : after(lastHeardAt, lifetimeMs) };
}
