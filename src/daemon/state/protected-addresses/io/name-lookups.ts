import { lookup } from 'node:dns/promises';
import { compareIps, type Ip, parseIp } from '../../../../lib/ip.ts';

/** Addresses kept of one name. Overflow: the others are left out. */
const ADDRESSES_MAX = 64;

export type Resolve = (name: string) => Promise<readonly string[]>;

/** The addresses of the names of needed machines. */
export class NameLookups {
  readonly #resolve: Resolve;
  /** No addresses: the name did not resolve yet. */
  readonly #known = new Map<string, readonly Ip[]>();
  #revision = 0;

  constructor(resolve: Resolve = resolveBySystem) {
    this.#resolve = resolve;
  }

  of(name: string): readonly Ip[] {
    return this.#known.get(name) ?? [];
  }

  /** Another number when an answer came. */
  get revision(): number {
    return this.#revision;
  }

  /** Whether a name has no address yet. */
  get isIncomplete(): boolean {
    return this.#known.values().some((addresses) => addresses.length === 0);
  }

  /** Whether lbd has asked for the name. */
  isAsked(name: string): boolean {
    return this.#known.has(name);
  }

  /**
   * Asks for the names again, and forgets all others. A name that does not resolve keeps its last addresses. One at a time: the
   * system's resolver blocks a thread for each name, and Node has only four.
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
