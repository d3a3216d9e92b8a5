import type { NetfilterMessage } from '../../../../iface/netfilter/netfilter-message.ts';
import { counterOfRule } from '../../../../iface/netfilter/rule-counter.ts';

/** The traffic that a VIP's owner sent to one host: new TCP connections, and the bytes of all packets. */
export type Passed = { readonly connections: number; readonly bytes: number };

const NOTHING: Passed = { connections: 0, bytes: 0 };

/** Decodes a rule's counter and chain, or undefined if it has no counter. A rule with a condition counts only SYN packets. */
export function passedIn(
  message: NetfilterMessage,
): { readonly chain: string; readonly passed: Partial<Passed> } | undefined {
  const counted = counterOfRule(message);
  if (counted === undefined) return undefined;
  const { chain, packets, bytes, isConditional } = counted;
  return { chain, passed: isConditional ? { connections: packets } : { bytes } };
}

/** Accumulates kernel counters, which restart at 0 whenever the table is replaced. */
export class PassedSum {
  /** Both maps are keyed by chain, and bounded by the hosts that get connections. */
  #seen = new Map<string, Passed>();
  #grown = new Map<string, Passed>();

  /** Records a counter reading from the current table, and returns the increase. */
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

  /** Call it when the table has been replaced. */
  restart(): void {
    this.#seen = new Map();
  }

  /** Returns and resets the increases since the last call. */
  take(): ReadonlyMap<string, Passed> {
    const grown = this.#grown;
    this.#grown = new Map();
    return grown;
  }
}
