import type { Random } from '../../lib/prng.ts';
import { after, earliest, type Instant, instant, NEVER } from '../../lib/time.ts';
import type { Effect } from '../effects.ts';
import type { ElectionSettings } from '../settings.ts';
import type { Endpoint } from '../types.ts';
import { KeyedRateLimit } from './keyed-rate-limit.ts';
import type { MemberTable } from './member-table.ts';
import { type Seed, Seeds } from './seeds.ts';

/** How long to sync faster after a burst of updates or a dead member's return. State exchanges and pings to dead members speed up. */
const FAST_SYNC_DURATION_MS = 3_000;
const FAST_PUSH_PULL_MS = 1_000;
/** Up to this many members, full state is exchanged every `pushPullMs`. Each doubling of the cluster adds another `pushPullMs`. */
const SCALE_FROM_MEMBERS = 32;
/** While heartbeats show that all members agree, only one in this many periodic exchanges takes place. */
const INTERVALS_PER_IDLE_EXCHANGE = 4;
/** Rate limits, per member and in total, for full state exchanges that an event triggers. */
const MIN_EXCHANGE_INTERVAL_MS = 1_000;
const EXCHANGES_PER_S = 4;

/** Schedules full state exchanges (push/pull): with the seeds, periodically with a random member, and on demand after missed updates. */
export class PushPull {
  readonly #settings: ElectionSettings;
  readonly #table: MemberTable;
  readonly #random: Random;
  readonly #out: Effect[];
  readonly #seeds: Seeds;
  /** Hosts that may run no lbd. They have their own schedule, so that thousands of them do not delay the contact with a seed. */
  readonly #candidates: Seeds;
  readonly #rateLimit = new KeyedRateLimit<string>(MIN_EXCHANGE_INTERVAL_MS, EXCHANGES_PER_S);
  #nextSyncAt: Instant = NEVER;
  #fastSyncUntil: Instant = instant(Number.NEGATIVE_INFINITY);
  #isStopped = false;
  readonly #areAllInSync: () => boolean;
  #skippedCount = 0;

  constructor(
    settings: ElectionSettings,
    table: MemberTable,
    random: Random,
    out: Effect[],
    areAllInSync = () => false,
  ) {
    this.#areAllInSync = areAllInSync;
    this.#settings = settings;
    this.#table = table;
    this.#random = random;
    this.#out = out;
    this.#seeds = new Seeds(random);
    this.#candidates = new Seeds(random);
  }

  setSeeds(endpoints: readonly Seed[], now: Instant, candidates: readonly Seed[]): void {
    if (this.#isStopped) return;
    this.#seeds.replace(endpoints, now);
    this.#candidates.replace(candidates, now);
  }

  contactSeedsSoon(now: Instant): void {
    this.#seeds.contactSoon(now);
    this.#candidates.contactSoon(now);
  }

  stop(): void {
    this.#isStopped = true;
    this.#seeds.stop();
    this.#candidates.stop();
    this.#nextSyncAt = NEVER;
  }

  /** Exchanges full state with this endpoint now, unless the rate limit forbids it. */
  request(endpoint: Endpoint, now: Instant): void {
    if (!this.#isStopped && this.#rateLimit.allows(endpointKey(endpoint), now)) this.exchangeWith(endpoint);
  }

  exchangeWith(endpoint: Endpoint): void {
    this.#out.push({ kind: 'exchange', with: endpoint });
  }

  isFastSync(now: Instant): boolean {
    return now < this.#fastSyncUntil;
  }

  startFastSync(now: Instant): void {
    this.#fastSyncUntil = after(now, FAST_SYNC_DURATION_MS);
    if (!this.#isStopped) this.#nextSyncAt = earliest(this.#nextSyncAt, after(now, this.#intervalMs(now)));
  }

  /** Schedules the next periodic state exchange, if there is another live member. */
  startTimer(now: Instant): void {
    if (this.#nextSyncAt === NEVER && this.#table.liveCount > 0 && !this.#isStopped) {
      this.#nextSyncAt = after(now, this.#intervalMs(now));
    }
  }

  deadline(): Instant {
    return earliest(earliest(this.#seeds.deadline(), this.#candidates.deadline()), this.#nextSyncAt);
  }

  advance(now: Instant): void {
    if (now >= this.#seeds.deadline()) this.#contact(this.#seeds, now);
    if (now >= this.#candidates.deadline()) this.#contact(this.#candidates, now);
    if (now < this.#nextSyncAt) return;
    this.#nextSyncAt = NEVER;
    const maySkip = !this.isFastSync(now) && this.#areAllInSync();
    this.#skippedCount = maySkip ? (this.#skippedCount + 1) % INTERVALS_PER_IDLE_EXCHANGE : 0;
    const [target] = this.#skippedCount > 0 ? [] : this.#table.sampleAlive(1, undefined);
    if (target !== undefined) this.exchangeWith(target.meta.endpoint);
    this.startTimer(now);
  }

  #contact(seeds: Seeds, now: Instant): void {
    const members = new Set<string>();
    const nodes = new Set<string | undefined>();
    for (const { state, meta } of this.#table.all.values()) {
      if (state !== 'alive') continue;
      members.add(endpointKey(meta.endpoint));
      nodes.add(meta.node);
    }
    const isAlone = members.size <= 1;
    const isMember = (seed: Seed) => members.has(endpointKey(seed)) || nodes.has(seed.node);
    for (const seed of seeds.takeDue(now, isAlone, isMember)) this.exchangeWith(seed);
  }

  #intervalMs(now: Instant): number {
    if (this.isFastSync(now)) return FAST_PUSH_PULL_MS * (0.5 + this.#random());
    const scale = Math.max(1, 1 + Math.ceil(Math.log2(this.#table.liveCount / SCALE_FROM_MEMBERS)));
    return this.#settings.pushPullMs * scale * (0.75 + this.#random() / 2);
  }
}

function endpointKey({ ip, port }: Endpoint): string {
  return `${ip} ${port}`;
}
