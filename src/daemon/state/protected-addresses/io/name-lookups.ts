import { lookup } from 'node:dns/promises';
import { compareIps, type Ip, parseIp } from '../../../../lib/ip.ts';

/** The most addresses cached for one DNS name. The rest are ignored. */
const MAX_ADDRESSES_PER_NAME = 64;

export type Resolve = (name: string) => Promise<readonly string[]>;

/** A DNS cache for the names of machines that this host depends on. */
export class NameLookups {
  readonly #resolve: Resolve;
  /** The addresses of each name; empty if the name has not resolved yet. */
  readonly #addressesByName = new Map<string, readonly Ip[]>();
  #revision = 0;

  constructor(resolve: Resolve = resolveBySystem) {
    this.#resolve = resolve;
  }

  of(name: string): readonly Ip[] {
    return this.#addressesByName.get(name) ?? [];
  }

  /** Increases after each DNS lookup. */
  get revision(): number {
    return this.#revision;
  }

  /** Whether any DNS name has not resolved yet. */
  get isIncomplete(): boolean {
    return this.#addressesByName.values().some((addresses) => addresses.length === 0);
  }

  /** Whether a lookup of the name has completed, successfully or not. */
  hasLookedUp(name: string): boolean {
    return this.#addressesByName.has(name);
  }

  /** Resolves `names` one at a time, because a lookup blocks one of Node.js's four threads. A failed lookup keeps the old result. */
  async lookUp(names: ReadonlySet<string>): Promise<void> {
    for (const name of this.#addressesByName.keys()) if (!names.has(name)) this.#addressesByName.delete(name);
    for (const name of names) {
      const results = await this.#resolve(name).catch(() => []);
      const addresses = results.flatMap((text) => parseIp(text) ?? []).slice(0, MAX_ADDRESSES_PER_NAME);
      this.#addressesByName.set(name, addresses.length === 0 ? this.of(name) : addresses.sort(compareIps));
      this.#revision += 1;
    }
  }
}

async function resolveBySystem(name: string): Promise<readonly string[]> {
  const results = await lookup(name, { all: true, order: 'verbatim' });
  return results.map(({ address }) => address);
}
