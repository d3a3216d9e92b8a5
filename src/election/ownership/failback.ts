import type { Ip } from '../../lib/ip.ts';
import { after, type Instant } from '../../lib/time.ts';

/**
 * Decides when a host gives up a VIP because of labels. The reason must last, and a preferred host that keeps failing must stay
 * healthy for longer each time. The election uses this for layer 2 VIPs, the plan for routed ones. Pure.
 */

/** The wait after a change of labels or a drain. Meanwhile the other hosts' copies of the labels catch up. */
export const LABEL_WAIT_MS = 5_000;
/** The wait after the first failure of a preferred host. Each further one triples it. */
export const FAILBACK_WAIT_MS = 10_000;
export const LONGEST_FAILBACK_WAIT_MS = 3_600_000;
/** Failures are forgotten this long after the wait that the last one caused. */
const REMEMBERED_MS = 3_600_000;

type Penalty = { readonly waitMs: number; readonly until: Instant };

/** Stands for all preferred hosts, where the caller does not tell them apart. */
const ANY_HOST = 'any';

/** Both maps are bounded by the wanted VIPs, as the caller forgets the others. A VIP has penalties for the hosts that lost it lately. */
export class Failback {
  readonly #penalties = new Map<Ip, ReadonlyMap<string, Penalty>>();
  readonly #waits = new Map<Ip, { readonly reason: string; readonly since: Instant }>();

  /** The host lost the VIP by a failure. `isSilent`: it is alive and may lose it again at once. */
  failed(ip: Ip, now: Instant, isSilent = false, host = ANY_HOST): void {
    const before = this.#penalty(ip, host, now);
    const next = before === undefined ? FAILBACK_WAIT_MS : 3 * before;
    const waitMs = isSilent ? LONGEST_FAILBACK_WAIT_MS : Math.min(next, LONGEST_FAILBACK_WAIT_MS);
    const current = [...(this.#penalties.get(ip) ?? [])].filter(([, { until }]) => now < until);
    this.#penalties.set(
      ip,
      new Map(current).set(host, { waitMs, until: after(now, waitMs + REMEMBERED_MS) }),
    );
  }

  /** When to give the VIP to this preferred host. The wait starts again when the host changes, and after `reset()`. */
  returnAt(ip: Ip, host: string, now: Instant): Instant {
    return after(this.#since(ip, `prefers ${host}`, now), this.#penalty(ip, host, now) ?? LABEL_WAIT_MS);
  }

  /** When to withdraw a VIP whose selector no longer matches this host. */
  withdrawAt(ip: Ip, now: Instant): Instant {
    return after(this.#since(ip, 'not selected', now), LABEL_WAIT_MS);
  }

  /** The reason to give up the VIP has ended. */
  reset(ip: Ip): void {
    this.#waits.delete(ip);
  }

  forget(ip: Ip): void {
    this.#waits.delete(ip);
    this.#penalties.delete(ip);
  }

  #since(ip: Ip, reason: string, now: Instant): Instant {
    const known = this.#waits.get(ip);
    if (known?.reason === reason) return known.since;
    this.#waits.set(ip, { reason, since: now });
    return now;
  }

  #penalty(ip: Ip, host: string, now: Instant): number | undefined {
    const penalty = this.#penalties.get(ip)?.get(host);
    return penalty !== undefined && now < penalty.until ? penalty.waitMs : undefined;
  }
}
