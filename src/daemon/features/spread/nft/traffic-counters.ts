import type { NetfilterMessage } from '../../../../nft/message.ts';
import { counterOfRule } from '../../../../nft/rule-counter.ts';

/** The traffic that a VIP's owner sent to one host: new TCP connections, and the bytes of all packets. */
export type Traffic = { readonly connections: number; readonly bytes: number };

const NO_TRAFFIC: Traffic = { connections: 0, bytes: 0 };

/** Decodes the chain and counter of a dumped nftables rule. A rule with a match counts new connections, and one without counts bytes. */
export function decodeTraffic(
  message: NetfilterMessage,
): { readonly chain: string; readonly traffic: Partial<Traffic> } | undefined {
  const counted = counterOfRule(message);
  if (counted === undefined) return undefined;
  const { chain, packets, bytes, isConditional } = counted;
  return { chain, traffic: isConditional ? { connections: packets } : { bytes } };
}

/** Accumulates kernel counters, which restart at 0 whenever the table is replaced. */
export class TrafficSum {
  /** The last counter values, keyed by the nftables chain of each serving host. */
  #lastReadings = new Map<string, Traffic>();
  #increases = new Map<string, Traffic>();

  /** Records a counter reading from the current table, and returns the increase. */
  record(chain: string, reading: Partial<Traffic>): Traffic {
    const last = this.#lastReadings.get(chain) ?? NO_TRAFFIC;
    const increase = this.#increases.get(chain) ?? NO_TRAFFIC;
    const { connections, bytes } = { ...last, ...reading };
    this.#lastReadings.set(chain, { connections, bytes });
    const added = { connections: connections - last.connections, bytes: bytes - last.bytes };
    this.#increases.set(chain, {
      connections: increase.connections + added.connections,
      bytes: increase.bytes + added.bytes,
    });
    return added;
  }

  /** Forgets the last readings. Call it when the nftables table has been replaced, because its counters restart at 0. */
  restart(): void {
    this.#lastReadings = new Map();
  }

  takeIncreases(): ReadonlyMap<string, Traffic> {
    const increase = this.#increases;
    this.#increases = new Map();
    return increase;
  }
}
