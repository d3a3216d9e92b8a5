import { lookup } from 'node:dns/promises';
import { compareIps, type Ip, parseIp } from '../../../../lib/ip.ts';

/** Further addresses of a DNS name are ignored. */
const ADDRESSES_MAX = 64;

export type Resolve = (name: string) => Promise<readonly string[]>;

/** A DNS cache for the names of machines that this host depends on. */
export class NameLookups {
  readonly #resolve: Resolve;
  /** The addresses of each name; empty if the name has not resolved yet. */
  readonly #known = new Map<string, readonly Ip[]>();
  #revision = 0;

  constructor(resolve: Resolve = resolveBySystem) {
    this.#resolve = resolve;
  }

  of(name: string): readonly Ip[] {
    return this.#known.get(name) ?? [];
  }

  /** Increases after each lookup. */
  get revision(): number {
    return this.#revision;
  }

  /** Whether any name has not resolved yet. */
  get isIncomplete(): boolean {
    return this.#known.values().some((addresses) => addresses.length === 0);
  }

  /** Whether a lookup of the name has completed, successfully or not. */
  isAsked(name: string): boolean {
    return this.#known.has(name);
  }

  /**
   * Resolves `names` and forgets all others. A failed lookup keeps the last addresses. Lookups are sequential, because each blocks
   * one of Node's four worker threads.
   */
  async ask(names: ReadonlySet<string>): Promise<void> {
    for (const name of this.#known.keys()) if (!names.has(name)) this.#known.delete(name);
    for (const name of names) {
      const found = await this.#resolve(name).catch(() => []);
      const addresses = found.flatMap((text) => parseIp(text) ?? []).slice(0, ADDRESSES_MAX);
      this.#known.set(name, addresses.length === 0 ? this.of(name) : addresses.sort(compareIps));
      this.#revision += 1;
    }
  }
}

async function resolveBySystem(name: string): Promise<readonly string[]> {
  const found = await lookup(name, { all: true, order: 'verbatim' });
  return found.map(({ address }) => address);
}
