import { Failback } from '../../election/ownership/failback.ts';
import type { DamperStatus } from '../../lib/flap-damper.ts';
import type { Ip } from '../../lib/ip.ts';
import { earliest, type Instant, NEVER } from '../../lib/time.ts';

/**
 * Delays the withdrawal of a VIP that node selectors move to another host, so that routers learn the new path first. Applies to VIPs
 * without an election: routed VIPs, and all VIPs of a host without gossip. Pure.
 */

export type Departure = {
  /** Why this host should release the VIP, if it should. With `reluctant` (lower priority, as in a drain), no timer applies. */
  readonly obstacle: 'not-selected' | 'not-preferred' | 'reluctant' | undefined;
  readonly isHeld: boolean;
  /** Whether another host should serve the VIP but has not confirmed it, or the Node labels are not known yet. */
  readonly isAwaited: boolean;
  /** Whether an undrained host with preferred labels exists. */
  readonly hasPreferredHost: boolean;
};

export class Departures {
  readonly #failback = new Failback();
  /** For each VIP of the current reconciliation, whether this host has released it to a preferred host. */
  #hasLeft = new Map<Ip, boolean>();
  #hadLeft: ReadonlyMap<Ip, boolean> = new Map();
  #deadline: Instant = NEVER;

  /** Whether this host keeps serving the VIP although it is ineligible. Call for each VIP with selectors, then call `finish()`. */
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

  /** Forgets the VIPs that were not passed to `keeps()` in this reconciliation. Returns when to reconcile again. */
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
