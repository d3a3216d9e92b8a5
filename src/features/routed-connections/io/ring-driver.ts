import type { Family, Ip } from '../../../lib/ip.ts';
import { instant } from '../../../lib/time.ts';
import { InstalledTables, type TableWriter } from '../../../nft/io/installed-tables.ts';
import { readCounters, readElements } from '../../../nft/io/read-table.ts';
import type { TableSocket } from '../../../nft/io/table-socket.ts';
import type { NftSet } from '../../../nft/sets.ts';
import type { EarlierRings } from '../ring-delays.ts';
import { OUTCOMES, type Outcome, RING_TABLE, type RingRules, recordSets } from '../ring-table.ts';

export type RingSocket = TableWriter & Pick<TableSocket, 'query'>;

/** Programs one family's table and reads its counters. Calls must not overlap. */
export class RingDriver {
  /** Since lbd started. */
  readonly packets: Record<Outcome, number> = { forwarded: 0, delivered: 0, unknown: 0, limited: 0 };
  readonly #family: Family;
  readonly #socket: RingSocket;
  readonly #tables: InstalledTables<RingRules>;
  readonly #lastCounts = new Map<Outcome, number>();
  #installed: RingRules | undefined;

  constructor(family: Family, socket: RingSocket) {
    this.#family = family;
    this.#socket = socket;
    this.#tables = new InstalledTables(socket, RING_TABLE.only(family));
  }

  get installed(): RingRules | undefined {
    return this.#installed;
  }

  /** The addresses at which the previous lbd process was in a ring, if its table is still there. */
  readJoined(): Promise<readonly Ip[]> {
    return this.#readKeys(recordSets(this.#family).joined);
  }

  async readEarlierRings(): Promise<EarlierRings> {
    const { peers, delayEnds } = recordSets(this.#family);
    return {
      peers: (await this.#readKeys(peers)).map(([ifIndex, ip]) => ({ ifIndex, ip })),
      delays: (await this.#readKeys(delayEnds)).map(([ifIndex, endS]) => ({
        ifIndex,
        until: instant(endS * 1_000),
      })),
    };
  }

  async #readKeys<Key>(set: NftSet<Key>): Promise<readonly Key[]> {
    const elements = await readElements(this.#socket, RING_TABLE.in(this.#family), set);
    return elements?.map(({ key }) => key) ?? [];
  }

  /** If the kernel rejects the rules, resolves with the error and removes the table, whose next hop may be gone. */
  async set(wanted: RingRules): Promise<string | undefined> {
    const error = await this.#tables.apply(wanted);
    if (error === undefined) this.#installed = wanted;
    else await this.remove();
    return error;
  }

  async remove(): Promise<void> {
    this.#installed = undefined;
    this.#lastCounts.clear();
    await this.#tables.remove();
  }

  async readCounters(): Promise<void> {
    if (this.#installed === undefined) return;
    for (const { chain, packets } of (await readCounters(this.#socket, RING_TABLE.in(this.#family))) ?? []) {
      const outcome = OUTCOMES.find((each) => each === chain);
      if (outcome === undefined) continue;
      this.packets[outcome] += Math.max(0, packets - (this.#lastCounts.get(outcome) ?? 0));
      this.#lastCounts.set(outcome, packets);
    }
  }
}
