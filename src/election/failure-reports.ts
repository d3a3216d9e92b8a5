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
 * Sends and receives failure reports (`verdict` on the wire), which say that a neighbour no longer serves its VIPs. A member that saw
 * the neighbour more recently sends a correction at once, because the failover delay counts from the last time that any host saw it.
 */

/** Up to this cluster size, a failure report goes directly to all members. Above it, only to the standbys; gossip reaches the rest. */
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

  /** Sends this host's failure report about a neighbour. */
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
    // Use the member's address on that segment: the standbys are there, and their gossip endpoint may be unreachable.
    for (const member of this.#concerned(name)) {
      const to = addressOn(member, segment) ?? member.meta.endpoint;
      this.#out.push({ kind: 'send', to, message, segment: undefined });
    }
  }

  /** Applies another host's failure report, and corrects it if this host saw the member more recently. */
  hear({ target, incarnation, silence: advertised, from }: VerdictMessage, now: Instant): void {
    const silence = fromSilenceUpdate(advertised, now);
    this.#swim.judge(target, incarnation, silence, from, now);
    // A report about an earlier incarnation has no effect and is not corrected.
    if (this.#swim.silence(target) !== undefined) this.#correct(target, silence, now);
  }

  /** Corrects the failure reports about these changed members, if this host saw them more recently. */
  review(names: Iterable<MemberName>, now: Instant): void {
    for (const name of names) {
      const silence = this.#swim.silence(name);
      if (silence !== undefined) this.#correct(name, silence, now);
    }
  }

  /** Sends a new failure report if this host saw the member later than `silence` says. */
  #correct(name: MemberName, silence: Silence, now: Instant): void {
    const member = this.#swim.member(name);
    const heard = this.#watch.lastHeard(name);
    if (member === undefined || heard === undefined) return;
    const { segment, lastHeardAt, lifetimeEndsAt = silence.lifetimeEndsAt } = heard;
    if (lastHeardAt <= after(silence.lastHeardAt, SILENCE_TOLERANCE_MS)) return;
    const { incarnation } = member;
    this.give({ name, incarnation, segment, silence: { ...silence, lastHeardAt, lifetimeEndsAt } }, now);
  }

  /** The members to notify directly: all, or in a large cluster the standbys of the failed member's VIPs. */
  #concerned(name: MemberName): readonly Member[] {
    const members = this.#swim.members();
    const standbys = members.size > DIRECT_VERDICTS ? this.#ownership.standbysOf(name) : undefined;
    return [...members.values()].filter((member) => {
      if (member.name === this.#name || member.name === name || member.state !== 'alive') return false;
      return standbys === undefined || standbys.has(member.name);
    });
  }
}

/**
 * A member seen after its last known VIP lifetime expired may have renewed its VIPs just then, so extend the lifetime. This host
 * misses renewals when it reaches the member only indirectly.
 */
function withLaterLifetime(silence: Silence, lifetimeMs: number | undefined): Silence {
  const { why, lastHeardAt, lifetimeEndsAt } = silence;
  if (why !== 'silent' || lifetimeMs === undefined || lifetimeEndsAt > lastHeardAt) return silence;
  return { ...silence, lifetimeEndsAt: lifetimeMs === 0 ? NEVER : after(lastHeardAt, lifetimeMs) };
}
