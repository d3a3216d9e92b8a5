/**
 * Damps flapping links. A link's first transitions, up or down, take effect at once, because a failover may depend on them. While a
 * link flaps, lbd ignores its transitions until it is steady again. Otherwise lbd would repeatedly remove and add thousands of VIPs.
 *
 *   steady ──the fifth transition within a second──► flapping ──30 ms without a transition──► steady
 */

import { after, earliest, type Instant, NEVER } from '../../lib/time.ts';
import { IFF_LOWER_UP, IFF_UP } from '../netlink/netlink-constants.ts';
import type { IfIndex, Link } from '../types.ts';

export const FLAPPING_TRANSITIONS = 5;
export const FLAPPING_WITHIN_MS = 1_000;
/**
 * A flapping link counts as steady after this long without a transition. The time is short, because lbd adds or removes the link's
 * VIPs only then. It is a third of the time that lbd may take to do so.
 */
export const STEADY_AFTER_MS = 30;

/** Whether the link is administratively up and has a carrier. */
export function isLinkUp({ flags }: Pick<Link, 'flags'>): boolean {
  return (flags & IFF_UP) !== 0 && (flags & IFF_LOWER_UP) !== 0;
}

type LinkHistory = {
  isUp: boolean;
  /** The damped link state, which the rest of lbd sees. */
  isDampedUp: boolean;
  /** The last time that the damped link state was known to be up. Updated at each transition. */
  lastUpAt: Instant;
  /** The times of the last `FLAPPING_TRANSITIONS` transitions. */
  changedAt: readonly Instant[];
  isFlapping: boolean;
};

export class LinkDamping {
  readonly #links = new Map<IfIndex, LinkHistory>();

  /** Records that a link went up or down `transitions` times. Returns true for a bounce: an outage too short for lbd to act on. */
  recordTransitions(link: Link, transitions: number, now: Instant): boolean {
    const isUp = isLinkUp(link);
    const history = this.#links.get(link.index);
    const isDampedUp = history?.isDampedUp ?? isUp === (transitions % 2 === 0);
    const newTransitions = Array.from({ length: Math.min(transitions, FLAPPING_TRANSITIONS) }, () => now);
    const changedAt = [...(history?.changedAt ?? []), ...newTransitions].slice(-FLAPPING_TRANSITIONS);
    const since = changedAt.length < FLAPPING_TRANSITIONS ? undefined : changedAt[0];
    const isFlapping = since !== undefined && now < after(since, FLAPPING_WITHIN_MS);
    const lastUpAt = isDampedUp ? now : (history?.lastUpAt ?? (Number.NEGATIVE_INFINITY as Instant));
    // A link that starts to flap counts as up if it was up within the last second, so that it keeps its VIPs.
    const wasUp = now < after(lastUpAt, FLAPPING_WITHIN_MS);
    const dampedState = isFlapping && (history?.isFlapping === true ? isDampedUp : wasUp);
    this.#links.set(link.index, {
      isUp,
      isDampedUp: isFlapping ? dampedState : isUp,
      lastUpAt,
      changedAt,
      isFlapping,
    });
    return !isFlapping && isUp && isDampedUp;
  }

  /** Ends the damping of links that have stopped flapping. Returns the links whose damped state stayed up the whole time. */
  takeSteady(now: Instant): readonly IfIndex[] {
    const bounced: IfIndex[] = [];
    for (const [ifIndex, link] of this.#links) {
      if (!link.isFlapping || now < steadyAt(link)) continue;
      link.isFlapping = false;
      if (link.isUp && link.isDampedUp) bounced.push(ifIndex);
      link.isDampedUp = link.isUp;
    }
    return bounced;
  }

  isFlapping(): boolean {
    for (const link of this.#links.values()) if (link.isFlapping) return true;
    return false;
  }

  /** When the next flapping link becomes steady, unless it changes state again. */
  deadline(): Instant {
    let earliestAt: Instant = NEVER;
    for (const link of this.#links.values())
      if (link.isFlapping) earliestAt = earliest(earliestAt, steadyAt(link));
    return earliestAt;
  }

  /** Returns the links with their damped state, and forgets links that no longer exist. */
  dampedLinks(links: ReadonlyMap<IfIndex, Link>): Iterable<Link> {
    for (const ifIndex of this.#links.keys()) if (!links.has(ifIndex)) this.#links.delete(ifIndex);
    if (this.#links.size === 0) return links.values();
    return [...links.values()].map((link) => {
      const history = this.#links.get(link.index);
      if (history?.isFlapping !== true || history.isDampedUp === isLinkUp(link)) return link;
      const { flags } = link;
      return { ...link, flags: history.isDampedUp ? flags | IFF_UP | IFF_LOWER_UP : flags & ~IFF_LOWER_UP };
    });
  }
}

function steadyAt({ changedAt }: LinkHistory): Instant {
  const last = changedAt.at(-1);
  return last === undefined ? NEVER : after(last, STEADY_AFTER_MS);
}
