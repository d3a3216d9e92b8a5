/**
 * Detects overflows of the kernel's ARP and NDP neighbour tables. The kernel creates an entry for each machine that sends a request,
 * and does not reply if the table is full (arp_process in net/ipv4/arp.c, ndisc_recv_ns in net/ipv6/ndisc.c). New clients then cannot
 * reach the VIPs. The tables are machine-wide, and are not visible in a network namespace.
 */

import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Logger } from '../../lib/log/logger.ts';
import { after, type Instant } from '../../lib/time.ts';
import { pollEvery } from '../../sys/poll-every.ts';

const POLL_EVERY_S = 5;
/** How long lbd reports a kernel neighbour table as full after the table last rejected an entry. */
const REPORT_FULL_FOR_MS = 60_000;

const NEIGHBOUR_TABLES = [
  { family: 'IPv4', file: 'net/stat/arp_cache', limit: 'net/ipv4/neigh/default/gc_thresh3' },
  { family: 'IPv6', file: 'net/stat/ndisc_cache', limit: 'net/ipv6/neigh/default/gc_thresh3' },
] as const;

type NeighbourTable = (typeof NEIGHBOUR_TABLES)[number];

/** The overflow counters of one kernel neighbour table. `overflows` is the total since boot, `baseline` the total before it filled up. */
type OverflowState = { readonly overflows: number; readonly baseline: number; readonly fullUntil: Instant };

export type NeighbourTablesOptions = {
  readonly logger: Logger;
  readonly now: () => Instant;
  /** Replaces /proc, for tests. */
  readonly root?: string;
};

export class NeighbourTables {
  readonly #logger: Logger;
  readonly #now: () => Instant;
  readonly #procRoot: string;
  readonly #overflowStates = new Map<NeighbourTable, OverflowState>();
  readonly #stopPolling: () => void;

  constructor({ logger, now, root = '/proc' }: NeighbourTablesOptions) {
    this.#logger = logger;
    this.#now = now;
    this.#procRoot = root;
    this.poll();
    this.#stopPolling = pollEvery(POLL_EVERY_S, () => this.poll());
  }

  poll(): void {
    for (const table of NEIGHBOUR_TABLES) {
      const overflows = columnSum(this.#read(table.file), 'table_fulls');
      if (overflows !== undefined) this.#overflowStates.set(table, this.#nextState(table, overflows));
    }
  }

  /** The kernel's neighbour tables that are full, each with the number of rejected entries and the sysctl that limits it. */
  fullTables() {
    const now = this.#now();
    return [...this.#overflowStates].flatMap(([{ family, limit }, { overflows, baseline, fullUntil }]) => {
      if (now >= fullUntil) return [];
      const value = this.#read(`sys/${limit}`)?.trim() ?? 'unknown';
      return { family, count: overflows - baseline, sysctl: limit.replaceAll('/', '.'), value };
    });
  }

  close(): void {
    this.#stopPolling();
  }

  #nextState(table: NeighbourTable, overflows: number): OverflowState {
    const now = this.#now();
    // Ignore the overflows from before lbd started.
    const previous = this.#overflowStates.get(table) ?? { overflows, baseline: overflows, fullUntil: now };
    if (overflows <= previous.overflows) return { ...previous, overflows };
    const isNewlyFull = now >= previous.fullUntil;
    const baseline = isNewlyFull ? previous.overflows : previous.baseline;
    if (isNewlyFull) this.#logger.problemsChanged();
    return { overflows, baseline, fullUntil: after(now, REPORT_FULL_FOR_MS) };
  }

  #read(path: string): string | undefined {
    try {
      return readFileSync(join(this.#procRoot, path), 'utf8');
    } catch {
      // The neighbour table's files do not exist in a network namespace, or without IPv6.
      return undefined;
    }
  }
}

/** Sums a column of a file in /proc/net/stat, which has a header line and then one line of hexadecimal numbers per CPU. */
function columnSum(text: string | undefined, name: string): number | undefined {
  const [names = [], ...rows] = (text ?? '')
    .trim()
    .split('\n')
    .map((line) => line.trim().split(/\s+/));
  const column = names.indexOf(name);
  if (column < 0) return undefined;
  return rows.reduce((sum, row) => sum + Number.parseInt(row[column] ?? '0', 16), 0);
}
