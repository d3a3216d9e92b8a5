/**
 * Restores the members that the previous lbd process knew, where gossip does not report them. Otherwise the survivor of two hosts
 * would forget the dead one, and the first host to finish a common restart would take the others' VIPs as unused.
 *
 *   saved as dead   dead at once
 *   saved as live   dead if it is still unknown after `settleMs`. Its VIPs fail over only if its kernel stops answering for them
 *   saved as left   left after `settleMs`. That recounts the cluster's hosts, so all others must be known by then
 */

import { after, type Instant, NEVER } from '../../lib/time.ts';
import type { Member, MemberFailure } from '../types.ts';
import { DEAD_RETENTION_MS, isLive } from './member-table.ts';

export type RestoredMember = Member & { readonly failure?: MemberFailure };

const NO_MEMBERS: readonly Member[] = [];

export class SavedMembers {
  readonly #startedAt: Instant;
  readonly #settledAt: Instant;
  #pending: readonly Member[];
  #dueAt: Instant;

  constructor(saved: readonly Member[], settleMs: number, now: Instant) {
    this.#pending = saved.filter(
      ({ state, since }) => isLive(state) || now < after(since, DEAD_RETENTION_MS),
    );
    this.#startedAt = now;
    this.#settledAt = after(now, settleMs);
    this.#dueAt = now;
  }

  /** The members that are not restored yet. They must be saved again, because lbd may exit before then. */
  get pending(): readonly Member[] {
    return this.#pending;
  }

  takeDue(now: Instant): readonly RestoredMember[] {
    if (now < this.#dueAt) return NO_MEMBERS;
    const isSettled = now >= this.#settledAt;
    const { due = [], later = [] } = Object.groupBy(this.#pending, ({ state }) =>
      isSettled || state === 'dead' ? 'due' : 'later',
    );
    this.#pending = later;
    this.#dueAt = isSettled ? NEVER : this.#settledAt;
    return due.map((member) => this.#restore(member));
  }

  #restore(member: Member): RestoredMember {
    // With a lower incarnation, any live host's record replaces this one, and this one makes no other host suspect the member.
    const incarnation = Math.max(0, member.incarnation - 1);
    if (!isLive(member.state)) return { ...member, incarnation };
    const since = this.#startedAt;
    const { lifetimeMs } = member.meta;
    const lifetimeEndsAt = lifetimeMs === 0 ? NEVER : after(since, lifetimeMs);
    const failure: MemberFailure = { why: 'silent', lastSeenAt: since, lifetimeEndsAt };
    return { ...member, incarnation, state: 'dead', since, failure };
  }
}
