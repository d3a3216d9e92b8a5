import { after, earliest, type Instant, NEVER } from '../../lib/time.ts';
import { IFF_LOWER_UP, IFF_UP } from '../netlink/netlink-constants.ts';
import type { IfIndex, Link } from '../types.ts';

/**
 * Damps links that flap. The first transitions of a link, up or down, count at once, because a take-over may depend on them.
 * While the link goes on flapping, a transition counts only when it has lasted. Otherwise lbd would change thousands of
 * addresses and have to undo it at the next transition.
 *
 *   steady ──the fifth transition within a second──► flapping ──30 ms without a transition──► steady
 *
 * Bounded by the links of the host. Mutable, owned by the driver of local addresses.
 */

export const FLAPPING_TRANSITIONS = 5;
export const FLAPPING_WITHIN_MS = 1_000;
/** A third of the time in which the addresses must be right after the last transition. */
export const STEADY_AFTER_MS = 30;

/** Administratively up and with carrier. */
export function isLinkUp({ flags }: Pick<Link, 'flags'>): boolean {
  return (flags & IFF_UP) !== 0 && (flags & IFF_LOWER_UP) !== 0;
}

type LinkHistory = {
  isUp: boolean;
  /** Whether the rest of lbd takes the link for up. */
  believedUp: boolean;
  /** The last transition at which it was still believed to be up. */
  upUntil: Instant;
  /** Times of the last transitions, at most FLAPPING_TRANSITIONS. */
  changedAt: readonly Instant[];
  isFlapping: boolean;
};

export class LinkDamping {
  readonly #links = new Map<IfIndex, LinkHistory>();

  /**
   * The link went up or down `transitions` times and is now as given. Returns whether it is steady and up as before: then
   * nothing else shows that it was down.
   */
  changed(link: Link, transitions: number, now: Instant): boolean {
    const isUp = isLinkUp(link);
    const known = this.#links.get(link.index);
    const believedUp = known?.believedUp ?? isUp === (transitions % 2 === 0);
    const more = Array.from({ length: Math.min(transitions, FLAPPING_TRANSITIONS) }, () => now);
    const changedAt = [...(known?.changedAt ?? []), ...more].slice(-FLAPPING_TRANSITIONS);
    const since = changedAt.length < FLAPPING_TRANSITIONS ? undefined : changedAt[0];
    const isFlapping = since !== undefined && now < after(since, FLAPPING_WITHIN_MS);
    const upUntil = believedUp ? now : (known?.upUntil ?? (Number.NEGATIVE_INFINITY as Instant));
    // While it flaps, a link that was up lately counts as up, even if the transition before this one counted.
    // So its addresses stay.
    const wasUp = now < after(upUntil, FLAPPING_WITHIN_MS);
    const damped = isFlapping && (known?.isFlapping === true ? believedUp : wasUp);
    this.#links.set(link.index, {
      isUp,
      believedUp: isFlapping ? damped : isUp,
      upUntil,
      changedAt,
      isFlapping,
    });
    return !isFlapping && isUp && believedUp;
  }

  /**
   * Ends the flapping of links that have been steady for a while. Returns those that are up and were believed
   * to be up all the time.
   */
  takeSteady(now: Instant): readonly IfIndex[] {
    const bounced: IfIndex[] = [];
    for (const [ifIndex, link] of this.#links) {
      if (!link.isFlapping || now < steadyAt(link)) continue;
      link.isFlapping = false;
      if (link.isUp && link.believedUp) bounced.push(ifIndex);
      link.believedUp = link.isUp;
    }
    return bounced;
  }

  isFlapping(): boolean {
    for (const link of this.#links.values()) if (link.isFlapping) return true;
    return false;
  }

  /** When `takeSteady()` next returns something, if no link goes up or down until then. */
  deadline(): Instant {
    let first: Instant = NEVER;
    for (const link of this.#links.values()) if (link.isFlapping) first = earliest(first, steadyAt(link));
    return first;
  }

  /** The links as the rest of lbd should see them. Forgets links that are gone. */
  believed(links: ReadonlyMap<IfIndex, Link>): Iterable<Link> {
    for (const ifIndex of this.#links.keys()) if (!links.has(ifIndex)) this.#links.delete(ifIndex);
    if (this.#links.size === 0) return links.values();
    return [...links.values()].map((link) => {
      const history = this.#links.get(link.index);
      if (history?.isFlapping !== true || history.believedUp === isLinkUp(link)) return link;
      const { flags } = link;
      return { ...link, flags: history.believedUp ? flags | IFF_UP | IFF_LOWER_UP : flags & ~IFF_LOWER_UP };
    });
  }
}

function steadyAt({ changedAt }: LinkHistory): Instant {
  const last = changedAt.at(-1);
  return last === undefined ? NEVER : after(last, STEADY_AFTER_MS);
}
