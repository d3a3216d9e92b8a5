import type { Ip } from '../../../lib/ip.ts';

/** Tracks which hosts received the recent TCP connections to each VIP of this host, from the kernel's counters. */

/** Counts are kept for one to two periods, so that they follow changes of the shares. */
export const PERIOD_MS = 120_000;

export type MeasuredConnections = {
  /** New connections by host. */
  readonly byHost: ReadonlyMap<string, number>;
  readonly forMs: number;
};

export type ConnectionCount = { readonly ip: Ip; readonly host: string; readonly connections: number };

/** Bounded by this host's VIPs and the hosts that serve them. */
type Period = { forMs: number; readonly counts: Map<Ip, Map<string, number>> };

export class MeasuredShares {
  #previous: Period | undefined;
  #current: Period = { forMs: 0, counts: new Map() };

  /** Adds the counts of the `forMs` since the last call. */
  add(counts: Iterable<ConnectionCount>, forMs: number): void {
    for (const { ip, host, connections } of counts) {
      const byHost = this.#current.counts.get(ip) ?? new Map<string, number>();
      this.#current.counts.set(ip, byHost.set(host, (byHost.get(host) ?? 0) + connections));
    }
    this.#current.forMs += forMs;
    if (this.#current.forMs < PERIOD_MS) return;
    this.#previous = this.#current;
    this.#current = { forMs: 0, counts: new Map() };
  }

  of(ip: Ip): MeasuredConnections {
    const byHost = new Map(this.#previous?.counts.get(ip));
    for (const [host, count] of this.#current.counts.get(ip) ?? [])
      byHost.set(host, count + (byHost.get(host) ?? 0));
    return { byHost, forMs: (this.#previous?.forMs ?? 0) + this.#current.forMs };
  }
}
