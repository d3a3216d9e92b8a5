import type { Random } from '../../lib/prng.ts';
import { after, earliest, type Instant, instant, NEVER } from '../../lib/time.ts';
import type { Effect } from '../effects.ts';
import type { ElectionSettings } from '../settings.ts';
import type { Endpoint } from '../types.ts';
import { KeyedRateLimit } from './keyed-rate-limit.ts';
import type { MemberTable } from './member-table.ts';
import { Seeds } from './seeds.ts';

/** How long push/pulls and pings to dead members are accelerated, after a burst of updates or the return of a dead member. */
const EAGER_MS = 3_000;
const EAGER_PUSH_PULL_MS = 1_000;
/** Up to this many members, the push/pull interval is `pushPullMs`. Each doubling adds another `pushPullMs`. */
const PUSH_PULL_SCALE_FROM = 32;
/** Rate limit, per member and in total, for push/pulls that an event triggers. */
const EXCHANGE_PAUSE_MS = 1_000;
const EXCHANGES_PER_S = 4;

/** Schedules full state exchanges (push/pull): with the seeds, periodically with a random member, and on demand after missed updates. */
export class PushPull {
  readonly #settings: ElectionSettings;
  readonly #table: MemberTable;
  readonly #random: Random;
  readonly #out: Effect[];
  readonly #seeds: Seeds;
  readonly #keyedRateLimit = new KeyedRateLimit<string>(EXCHANGE_PAUSE_MS, EXCHANGES_PER_S);
  #nextAt: Instant = NEVER;
  #eagerUntil: Instant = instant(Number.NEGATIVE_INFINITY);
  #stopped = false;

  constructor(settings: ElectionSettings, table: MemberTable, random: Random, out: Effect[]) {
    this.#settings = settings;
    this.#table = table;
    this.#random = random;
    this.#out = out;
    this.#seeds = new Seeds(random);
  }

  seeds(endpoints: readonly Endpoint[], now: Instant): void {
    if (!this.#stopped) this.#seeds.replace(endpoints, now);
  }

  askSeedsSoon(now: Instant): void {
    this.#seeds.askSoon(now);
  }

  stop(): void {
    this.#stopped = true;
    this.#seeds.stop();
    this.#nextAt = NEVER;
  }

  /** Starts a push/pull now, subject to the rate limit. */
  ask(endpoint: Endpoint, now: Instant): void {
    if (!this.#stopped && this.#keyedRateLimit.allows(endpointKey(endpoint), now)) this.with(endpoint);
  }

  with(endpoint: Endpoint): void {
    this.#out.push({ kind: 'exchange', with: endpoint });
  }

  isEager(now: Instant): boolean {
    return now < this.#eagerUntil;
  }

  beEager(now: Instant): void {
    this.#eagerUntil = after(now, EAGER_MS);
    if (!this.#stopped) this.#nextAt = earliest(this.#nextAt, after(now, this.#pauseMs(now)));
  }

  /** Starts the timer if there is another member. */
  wake(now: Instant): void {
    if (this.#nextAt === NEVER && this.#table.hereCount > 0 && !this.#stopped) {
      this.#nextAt = after(now, this.#pauseMs(now));
    }
  }

  deadline(): Instant {
    return earliest(this.#seeds.deadline(), this.#nextAt);
  }

  advance(now: Instant): void {
    if (now >= this.#seeds.deadline()) this.#askSeeds(now);
    if (now < this.#nextAt) return;
    this.#nextAt = NEVER;
    const [target] = this.#table.sampleAlive(1, undefined);
    if (target !== undefined) this.with(target.meta.endpoint);
    this.wake(now);
  }

  #askSeeds(now: Instant): void {
    const members = new Set<string>();
    for (const { state, meta } of this.#table.all.values()) {
      if (state === 'alive') members.add(endpointKey(meta.endpoint));
    }
    const alone = members.size <= 1;
    for (const endpoint of this.#seeds.take(now, alone, (seed) => members.has(endpointKey(seed)))) {
      this.with(endpoint);
    }
  }

  #pauseMs(now: Instant): number {
    if (this.isEager(now)) return EAGER_PUSH_PULL_MS * (0.5 + this.#random());
    const scale = Math.max(1, 1 + Math.ceil(Math.log2(this.#table.hereCount / PUSH_PULL_SCALE_FROM)));
    return this.#settings.pushPullMs * scale * (0.75 + this.#random() / 2);
  }
}

function endpointKey({ ip, port }: Endpoint): string {
  return `${ip} ${port}`;
}
