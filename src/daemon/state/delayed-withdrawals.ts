import { Failback } from '../../election/ownership/failback.ts';
import type { DamperStatus } from '../../lib/flap-damper.ts';
import type { Ip } from '../../lib/ip.ts';
import { earliest, type Instant, NEVER } from '../../lib/time.ts';

/**
 * Delays the withdrawal of VIPs that labels move to other hosts, so that routers have the new path first. For VIPs without an election:
 * routed ones, and all of a host without gossip. Pure.
 */

export type Departure = {
  /** Why this host should give the VIP up; undefined when it should not. `reluctant`, as in a drain: it waits for no timer. */
  readonly obstacle: 'not-selected' | 'not-preferred' | 'reluctant' | undefined;
  readonly isHeld: boolean;
  /** Another host should serve the VIP and has not confirmed that it does, or the labels are not known yet. */
  readonly isAwaited: boolean;
  /** See `EligibleHosts.hasPreferredHost()`. */
  readonly hasPreferredHost: boolean;
};

export class Departures {
  readonly #failback = new Failback();
  /** Whether this host has left each VIP to a preferred host. Bounded by the VIPs of the last plan. */
  #hasLeft = new Map<Ip, boolean>();
  #hadLeft: ReadonlyMap<Ip, boolean> = new Map();
  #deadline: Instant = NEVER;

  /** Whether this host still serves the VIP in spite of the obstacle. Call it for each VIP with selectors in a plan, then `finish()`. */
  keeps(ip: Ip, { obstacle, isHeld, isAwaited, hasPreferredHost }: Departure, now: Instant): boolean {
    const hadLeft = this.#hasLeft.get(ip) ?? this.#hadLeft.get(ip) ?? false;
    this.#hasLeft.set(ip, obstacle === 'not-preferred' && !isHeld);
    if (hadLeft && obstacle === undefined && hasPreferredHost) this.#failback.failed(ip, now);
    if (obstacle === undefined || obstacle === 'reluctant' || !isHeld || isAwaited) {
      this.#failback.reset(ip);
      return obstacle !== undefined && isHeld && isAwaited;
    }
    const at =
      obstacle === 'not-selected'
        ? this.#failback.withdrawAt(ip, now)
        : this.#failback.returnAt(ip, 'any', now);
    if (now < at) this.#deadline = earliest(this.#deadline, at);
    else this.#hasLeft.set(ip, obstacle === 'not-preferred');
    return now < at;
  }

  /** Forgets the VIPs that the plan did not have. Returns when to plan again. */
  finish(): Instant {
    for (const ip of this.#hadLeft.keys()) if (!this.#hasLeft.has(ip)) this.#failback.forget(ip);
    const deadline = this.#deadline;
    [this.#hadLeft, this.#hasLeft, this.#deadline] = [this.#hasLeft, new Map(), NEVER];
    return deadline;
  }

  damperStatus(ip: Ip, now: Instant): DamperStatus | undefined {
    return this.#failback.damperStatus(ip, now);
  }
}
