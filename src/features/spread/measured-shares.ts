/** Tracks which hosts received the recent TCP connections to each VIP of this host, from the kernel's counters. */

import type { Ip } from '../../lib/ip.ts';

/** Connections are counted in periods of this length. Only the last two are kept, so that the result follows recent changes. */
export const PERIOD_MS = 120_000;

export type MeasuredConnections = {
  /** The number of new TCP connections to the VIP that each host received. */
  readonly byHost: ReadonlyMap<string, number>;
  readonly forMs: number;
};

export type ConnectionCount = { readonly ip: Ip; readonly host: string; readonly connections: number };

/** Connection counts by VIP and serving host, over `forMs`. Bounded by this host's VIPs and the hosts that serve them. */
type Period = { forMs: number; readonly counts: Map<Ip, Map<string, number>> };

export class MeasuredShares {
  #previousPeriod: Period | undefined;
  #currentPeriod: Period = { forMs: 0, counts: new Map() };

  /** Adds the connections that were counted since the last call, which was `forMs` ago. */
  add(counts: Iterable<ConnectionCount>, forMs: number): void {
    for (const { ip, host, connections } of counts) {
      const byHost = this.#currentPeriod.counts.get(ip) ?? new Map<string, number>();
      this.#currentPeriod.counts.set(ip, byHost.set(host, (byHost.get(host) ?? 0) + connections));
    }
    this.#currentPeriod.forMs += forMs;
    if (this.#currentPeriod.forMs < PERIOD_MS) return;
    this.#previousPeriod = this.#currentPeriod;
    this.#currentPeriod = { forMs: 0, counts: new Map() };
  }

  of(ip: Ip): MeasuredConnections {
    const byHost = new Map(this.#previousPeriod?.counts.get(ip));
    for (const [host, count] of this.#currentPeriod.counts.get(ip) ?? [])
      byHost.set(host, count + (byHost.get(host) ?? 0));
    return { byHost, forMs: (this.#previousPeriod?.forMs ?? 0) + this.#currentPeriod.forMs };
  }
}
