/** The traffic that a VIP's owner sent to one host: new TCP connections, and the bytes of all packets. */
export type Traffic = { readonly connections: number; readonly bytes: number };

const NO_TRAFFIC: Traffic = { connections: 0, bytes: 0 };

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
