import { lookup } from 'node:dns/promises';
import { errorText } from '../../lib/errors.ts';
import { type Ip, parseIp } from '../../lib/ip.ts';
import type { Logger } from '../../lib/log/logger.ts';
import type { Random } from '../../lib/prng.ts';
import { exponentialBackoffMs } from '../../lib/time.ts';
import type { Endpoint } from '../types.ts';

/** The interval between DNS lookups of a seed. After a failure, exponential backoff applies instead. */
const REFRESH_MS = 60_000;
const MIN_RETRY_MS = 1_000;
const MAX_RETRY_MS = 30_000;
/** The random variation of the lookup delays, so that a thousand hosts do not query at once. */
const JITTER_FRACTION = 0.2;
/** The most IPs used per seed name. Enough for a headless Service with an endpoint on every host of the largest cluster. */
const MAX_ADDRESSES_PER_NAME = 1_024;

/** A gossip seed: an IP address or DNS name, and a port. */
export type Seed = { readonly host: string; readonly port: number };

export type SeedResolverOptions = {
  readonly seeds: readonly Seed[];
  readonly random: Random;
  readonly logger: Logger;
  /** Called with all seeds' endpoints, at startup and after each change. A name that fails to resolve keeps its last addresses. */
  readonly onEndpoints: (endpoints: readonly Endpoint[]) => void;
  /** Returns all addresses of a name. The default is the system's resolver, which includes /etc/hosts. */
  readonly resolve?: (name: string) => Promise<readonly string[]>;
};

type DnsSeed = {
  readonly seed: Seed;
  addresses: readonly Ip[];
  failures: number;
  timer: NodeJS.Timeout | undefined;
};

/** Turns the configured gossip seeds into endpoints, and periodically resolves those that are DNS names. */
export class SeedResolver {
  readonly #options: SeedResolverOptions;
  readonly #literalEndpoints: readonly Endpoint[];
  readonly #dnsSeeds: readonly DnsSeed[];
  #lastEndpointsText: string | undefined;
  #isClosed = false;

  constructor(options: SeedResolverOptions) {
    this.#options = options;
    this.#literalEndpoints = options.seeds.flatMap(({ host, port }) => {
      const ip = parseIp(host);
      return ip === undefined ? [] : [{ ip, port }];
    });
    this.#dnsSeeds = options.seeds
      .filter(({ host }) => parseIp(host) === undefined)
      .map((seed) => ({ seed, addresses: [], failures: 0, timer: undefined }));
  }

  start(): void {
    this.#reportEndpoints();
    for (const name of this.#dnsSeeds) void this.#resolve(name);
  }

  close(): void {
    this.#isClosed = true;
    for (const name of this.#dnsSeeds) clearTimeout(name.timer);
  }

  async #resolve(dnsSeed: DnsSeed): Promise<void> {
    const { logger, resolve = resolveBySystem } = this.#options;
    try {
      const resolved = (await resolve(dnsSeed.seed.host)).flatMap((text) => parseIp(text) ?? []);
      if (resolved.length === 0) throw new Error('it has no address');
      if (dnsSeed.failures > 0) logger.info({ seed: dnsSeed.seed.host }, 'gossip.seed.resolved');
      dnsSeed.failures = 0;
      dnsSeed.addresses = resolved.slice(0, MAX_ADDRESSES_PER_NAME).sort();
    } catch (error) {
      dnsSeed.failures++;
      if (dnsSeed.failures === 1) {
        logger.warn({ seed: dnsSeed.seed.host, error: errorText(error) }, 'gossip.seed.unresolved');
      }
    }
    if (this.#isClosed) return;
    this.#reportEndpoints();
    dnsSeed.timer = setTimeout(() => void this.#resolve(dnsSeed), this.#nextLookupDelayMs(dnsSeed));
  }

  #nextLookupDelayMs({ failures }: DnsSeed): number {
    const delayMs = failures === 0 ? REFRESH_MS : exponentialBackoffMs(failures, MIN_RETRY_MS, MAX_RETRY_MS);
    return delayMs * (1 - JITTER_FRACTION + 2 * JITTER_FRACTION * this.#options.random());
  }

  #reportEndpoints(): void {
    const endpoints = new Map<string, Endpoint>();
    for (const endpoint of this.#literalEndpoints) endpoints.set(`${endpoint.ip} ${endpoint.port}`, endpoint);
    for (const { seed, addresses } of this.#dnsSeeds) {
      for (const ip of addresses) endpoints.set(`${ip} ${seed.port}`, { ip, port: seed.port });
    }
    const text = [...endpoints.keys()].join();
    if (text === this.#lastEndpointsText) return;
    this.#lastEndpointsText = text;
    this.#options.onEndpoints([...endpoints.values()]);
  }
}

async function resolveBySystem(name: string): Promise<readonly string[]> {
  const resolved = await lookup(name, { all: true, order: 'verbatim' });
  return resolved.map(({ address }) => address);
}
