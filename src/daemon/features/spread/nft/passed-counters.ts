import type { NetfilterMessage } from '../../../../iface/netfilter/netfilter-message.ts';
import { counterOfRule } from '../../../../iface/netfilter/rule-counter.ts';

/** What the owner of shared addresses gave to one host: new TCP connections, and the bytes of all packets. */
export type Passed = { readonly connections: number; readonly bytes: number };

const NOTHING: Passed = { connections: 0, bytes: 0 };

/** The counter of a rule, and its chain; undefined for a rule without one. A condition before it lets only first packets through. */
export function passedIn(
  message: NetfilterMessage,
): { readonly chain: string; readonly passed: Partial<Passed> } | undefined {
  const counted = counterOfRule(message);
  if (counted === undefined) return undefined;
  const { chain, packets, bytes, isConditional } = counted;
  return { chain, passed: isConditional ? { connections: packets } : { bytes } };
}

/** Adds up counters that begin at 0 whenever the kernel gets a new table. Pure. */
export class PassedSum {
  /** Both are by chain, and bounded by the hosts that get connections. */
  #seen = new Map<string, Passed>();
  #grown = new Map<string, Passed>();

  /** A counter of the present table. Returns by how much it has grown. */
  saw(chain: string, now: Partial<Passed>): Passed {
    const seen = this.#seen.get(chain) ?? NOTHING;
    const grown = this.#grown.get(chain) ?? NOTHING;
    const { connections, bytes } = { ...seen, ...now };
    this.#seen.set(chain, { connections, bytes });
    const added = { connections: connections - seen.connections, bytes: bytes - seen.bytes };
    this.#grown.set(chain, {
      connections: grown.connections + added.connections,
      bytes: grown.bytes + added.bytes,
    });
    return added;
  }

  /** The kernel has a new table. */
  restart(): void {
    this.#seen = new Map();
  }

  /** What was added since the last call. */
  take(): ReadonlyMap<string, Passed> {
    const grown = this.#grown;
    this.#grown = new Map();
    return grown;
  }
}
