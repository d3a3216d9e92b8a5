import type { Random } from '../../lib/prng.ts';
import { after, earliest, type Instant, latest, NEVER } from '../../lib/time.ts';
import type { Endpoint } from '../types.ts';

/** The most seed endpoints that are used. Further ones are ignored. */
const MAX_SEEDS = 4_096;
/** How many seeds this host contacts at a time while it knows no other live member. */
const SEEDS_AT_ONCE = 3;
/** The first delay between seed contacts. Half the seeds may be down, so a dozen must be tried before this host first claims VIPs. */
const ALONE_RETRY_MS = 250;
/** The longest retry delay while no other member is known, so that 1,000 hosts that start before the network do not flood it. */
const MAX_ALONE_RETRY_MS = 8_000;
/** Retry interval for seeds that are not members. They may be in another partition that has never seen this one. */
const NON_MEMBER_RETRY_MS = 10_000;

/** An endpoint to contact. `node` is set if it is an IP of that Node, whose member may gossip on another one. */
export type Seed = Endpoint & { readonly node?: string };

/** Decides when to contact which seeds. A host that is alone tries often. After joining, it occasionally tries non-member seeds. */
export class Seeds {
  readonly #random: Random;
  /** The seeds' endpoints, in the order in which they are contacted. */
  #endpoints: readonly Seed[] = [];
  #nextContactAt: Instant = NEVER;
  #contactedAt: Instant | undefined;
  #backoffMs = ALONE_RETRY_MS;

  constructor(random: Random) {
    this.#random = random;
  }

  replace(endpoints: readonly Seed[], now: Instant): void {
    const order = new Map(endpoints.slice(0, MAX_SEEDS).map((endpoint) => [endpoint, this.#random()]));
    this.#endpoints = [...order.keys()].sort((one, other) => (order.get(one) ?? 0) - (order.get(other) ?? 0));
    this.#backoffMs = ALONE_RETRY_MS;
    this.#nextContactAt = this.#endpoints.length === 0 ? NEVER : now;
  }

  stop(): void {
    this.#nextContactAt = NEVER;
  }

  /** Resets the backoff, because an unknown host has appeared and may be a seed. Attempts stay at least ALONE_RETRY_MS apart. */
  contactSoon(now: Instant): void {
    if (this.#nextContactAt === NEVER) return;
    this.#backoffMs = ALONE_RETRY_MS;
    const from =
      this.#contactedAt === undefined ? now : latest(now, after(this.#contactedAt, ALONE_RETRY_MS));
    this.#nextContactAt = earliest(this.#nextContactAt, from);
  }

  deadline(): Instant {
    return this.#nextContactAt;
  }

  /** Returns the seeds to contact now. `isMember` holds for the endpoints of live members, including this host. */
  takeDue(now: Instant, isAlone: boolean, isMember: (seed: Seed) => boolean): readonly Seed[] {
    if (now < this.#nextContactAt) return [];
    this.#contactedAt = now;
    const delayMs = isAlone ? this.#backoffMs : NON_MEMBER_RETRY_MS;
    this.#backoffMs = isAlone ? Math.min(2 * this.#backoffMs, MAX_ALONE_RETRY_MS) : ALONE_RETRY_MS;
    this.#nextContactAt = after(now, delayMs * (0.5 + this.#random()));
    const count = isAlone ? SEEDS_AT_ONCE : 1;
    const chosen = this.#endpoints.filter((endpoint) => !isMember(endpoint)).slice(0, count);
    this.#endpoints = [...this.#endpoints.filter((endpoint) => !chosen.includes(endpoint)), ...chosen];
    return chosen;
  }
}
