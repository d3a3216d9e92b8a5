import { type Ip, ipFromNumber } from '../../../src/lib/ip.ts';
import { IS_TEST_ALL } from '../../support/level.ts';
import type { SimHost } from './host.ts';
import { World, type WorldOptions } from './world.ts';

/** Shared parts of the scenarios: a cluster at rest, and the number of runs. */

/** `LBD_SIM=full` runs as many seeds as the published figures need. */
const IS_FULL = process.env['LBD_SIM'] === 'full';
/** `LBD_SIM_SEED=7` runs that seed alone. A failure prints its seed. */
const ONLY_SEED = process.env['LBD_SIM_SEED'];
/** Enough for scenarios that choose a variant by `seed % 2` or `seed % 3`. */
const QUICK_SEEDS = 3;

/** The value for this run: `full` in `make sim-full`, `all` in `make test-all`, `quick` in `make test`. */
export function byLevel<Value>(full: Value, all: Value, quick: Value): Value {
  if (IS_FULL) return full;
  return IS_TEST_ALL ? all : quick;
}

/** The seeds from 1 on. The arguments are their number at each level of `byLevel()`. */
export function seeds(full: number, all: number, quick = Math.min(all, QUICK_SEEDS)): readonly number[] {
  if (ONLY_SEED !== undefined) return [Number(ONLY_SEED)];
  return Array.from({ length: byLevel(full, all, quick) }, (_, index) => index + 1);
}

/** The repetitions within one world, at each level of `byLevel()`. */
export function times(full: number, all: number, quick = all): readonly undefined[] {
  return Array.from({ length: byLevel(full, all, quick) }, () => undefined);
}

/** Runs a scenario with each seed. A failure names the seed and how to repeat the run. */
export function forSeeds(runs: readonly number[], scenario: (seed: number) => void): void {
  for (const seed of runs) {
    try {
      scenario(seed);
    } catch (error) {
      throw failureOf(seed, error);
    }
  }
}

export function failureOf(seed: number, cause: unknown): Error {
  const again = `LBD_SIM_SEED=${seed} runs it again`;
  return new Error(`seed ${seed}: ${cause instanceof Error ? cause.message : cause} (${again})`, { cause });
}

export function vips(count: number): readonly Ip[] {
  return Array.from({ length: count }, (_, index) => ipFromNumber('v4', BigInt(0x0ac80000 + index)));
}

export type Cluster = { readonly world: World; readonly ips: readonly Ip[]; readonly first: Ip };

const START_MS = 3_500;
const START_LIMIT_MS = 20_000;
/** The range of the random delay before a scenario starts, so that faults meet periodic tasks in every phase. */
const PHASE_MS = 500;

export type ClusterOptions = WorldOptions & {
  readonly addresses: number;
  /** Prepares the world before any lbd starts. */
  readonly before?: (world: World) => void;
};

/** A cluster in which all hosts run lbd and each address has one owner, at a random phase of the periodic tasks. */
export function clusterAtRest(options: ClusterOptions): Cluster {
  const world = new World(options);
  options.before?.(world);
  const ips = vips(options.addresses);
  world.want(ips);
  for (const host of world.hosts) host.start(seedsOf(world));
  world.run(START_MS);
  world.runUntil(() => ips.every((ip) => isHeldByOne(world, ip)), START_LIMIT_MS, 10);
  world.run(world.random() * PHASE_MS);
  world.measure();
  const [first] = ips;
  if (first === undefined) throw new Error('a cluster without addresses');
  return { world, ips, first };
}

/** The seeds: hosts that all others know by configuration. */
export function seedsOf(world: World): readonly SimHost[] {
  return world.hosts.slice(0, 3);
}

/** Whether all clients get an answer from the same host, and from no other. */
export function isHeldByOne(world: World, ip: Ip): boolean {
  const holder = world.client.judge.holder(ip);
  return holder !== undefined && world.clients.every((client) => client.judge.holder(ip) === holder);
}

export function ownerOf(world: World, ip: Ip): SimHost {
  const holder = world.client.judge.holder(ip);
  if (holder === undefined) {
    const answering = [...world.client.judge.record(ip).answering].join(', ');
    throw new Error(`seed ${world.seed}, ${world.now} ms: ${ip} is answered by [${answering}]`);
  }
  return world.host(holder);
}

/** The owner of each address. */
export function ownersOf({ world, ips }: Cluster): ReadonlyMap<Ip, SimHost> {
  return new Map(ips.map((ip) => [ip, ownerOf(world, ip)]));
}

/** Counts the new claims for each address by any host, from now on. */
export function countClaims(world: World): ReadonlyMap<Ip, number> {
  const counts = new Map<Ip, number>();
  world.onReport = (_host, report) => {
    if (report.kind === 'claimed') counts.set(report.claim.ip, (counts.get(report.claim.ip) ?? 0) + 1);
  };
  return counts;
}

/**
 * Undefined when all running hosts know the same claims, each address is held by its owner, and each election knows what its
 * own host holds; else the difference.
 */
export function disagreement({ world, ips }: Cluster): string | undefined {
  let digest: number | undefined;
  for (const { process, name, kernel } of world.hosts) {
    if (process === undefined) continue;
    const { ownClaims } = process.election.ownership.inspect();
    const claims = process.election.ownership.claims();
    digest ??= claims.digest();
    if (claims.digest() !== digest) return `${name} knows other claims`;
    for (const ip of ips) {
      const local = ownClaims.stateOnHost(ip);
      if ((local === 'held') !== kernel.has(ip))
        return `${name}: its election believes that ${ip} is ${local}`;
      const holder = world.client.judge.holder(ip);
      const owner = claims.get(ip)?.owner;
      if (holder === undefined || owner !== world.host(holder).name)
        return `${name}: ${ip} is of ${owner}, and answered by ${holder === undefined ? 'not one' : world.host(holder).name}`;
    }
  }
  return undefined;
}

export function ownedBy(cluster: Cluster, host: SimHost): readonly Ip[] {
  return cluster.ips.filter((ip) => cluster.world.client.judge.holder(ip) === host.index);
}

/** The largest value of `measure` over all these addresses and clients. */
export function longest(
  { world }: Cluster,
  ips: readonly Ip[],
  measure: 'longestGapMs' | 'longestDoubleMs' | 'longestUnservedMs' | 'longestStaleMs',
): number {
  let found = 0;
  for (const client of world.clients) {
    for (const ip of ips) {
      const isOfCache = measure === 'longestUnservedMs' || measure === 'longestStaleMs';
      const ms = isOfCache ? client[measure](ip) : client.judge[measure](ip);
      if (ms > found) found = ms;
    }
  }
  return found;
}

/** How often the address that moved most went from one host to another. */
export function mostMoves({ world }: Cluster, ips: readonly Ip[]): number {
  return Math.max(...ips.map((ip) => world.client.judge.record(ip).moves));
}

export function percentile(samples: readonly number[], fraction: number): number {
  const sorted = [...samples].sort((left, right) => left - right);
  return sorted[Math.max(0, Math.ceil(fraction * sorted.length) - 1)] ?? Number.NaN;
}

/** `p50 …, p99 …, max …` in ms. */
export function spread(samples: readonly number[]): string {
  const [p50, p99, max] = [0.5, 0.99, 1].map((fraction) => percentile(samples, fraction).toFixed(0));
  return `p50 ${p50}, p99 ${p99}, max ${max} ms (${samples.length} times)`;
}

/**
 * A switch restarts, and its ports come up in random order over 5 s. Returns the time until all hosts have their own
 * addresses back, in ms.
 */
export function comeBack(cluster: Cluster, owners: ReadonlyMap<Ip, SimHost>): number {
  const { world } = cluster;
  const backAt = world.now;
  for (const host of world.hosts)
    world.queue.in(5_000 * world.random(), () => world.lan.setPort(host.port, { up: true }));
  world.run(5_000);
  world.runUntil(() => haveTheirOwn(cluster, owners), 10_000, 5);
  return world.now - backAt;
}

export function haveTheirOwn({ world, ips }: Cluster, owners: ReadonlyMap<Ip, SimHost>): boolean {
  return ips.every((ip) => world.client.judge.holder(ip) === owners.get(ip)?.index);
}
