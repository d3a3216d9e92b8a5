import { isDeepStrictEqual } from 'node:util';
import { type Family, type Ip, ipFromBytes } from '../../../../lib/ip.ts';
import type { TableSocket } from '../../../../nft/io/table-socket.ts';
import { elementsOfDump } from '../../../../nft/nft-table.ts';
import { counterOfRule } from '../../../../nft/rule-counter.ts';
import {
  changeRingTable,
  JOINED_SET,
  OUTCOMES,
  type Outcome,
  type RingRules,
  ringTable,
} from '../ring-table.ts';

export type RingSocket = Pick<TableSocket, 'query' | 'change' | 'remove' | 'close'>;

/** Programs one family's table and reads its counters. Calls must not overlap. */
export class RingDriver {
  /** Since lbd started. */
  readonly packets: Record<Outcome, number> = { forwarded: 0, delivered: 0, unknown: 0, limited: 0 };
  readonly #family: Family;
  readonly #socket: RingSocket;
  readonly #lastCounts = new Map<Outcome, number>();
  #installed: RingRules | undefined;

  constructor(family: Family, socket: RingSocket) {
    this.#family = family;
    this.#socket = socket;
  }

  get installed(): RingRules | undefined {
    return this.#installed;
  }

  /** The addresses at which the previous lbd process was in a ring, if its table is still there. */
  async readJoined(): Promise<readonly Ip[]> {
    const ips: Ip[] = [];
    await this.#socket.query(ringTable(this.#family).dumpElements(JOINED_SET), (message) =>
      ips.push(...elementsOfDump(message).flatMap(({ key }) => ipFromBytes(key) ?? [])),
    );
    return ips;
  }

  /** If the kernel rejects the rules, resolves with the error and removes the table, whose next hop may be gone. */
  async set(wanted: RingRules): Promise<string | undefined> {
    if (this.#installed !== undefined && areSame(wanted, this.#installed)) return undefined;
    const error = await this.#socket.change(changeRingTable(this.#family, wanted, this.#installed));
    if (error === undefined) this.#installed = wanted;
    else await this.remove();
    return error;
  }

  async remove(): Promise<void> {
    this.#installed = undefined;
    this.#lastCounts.clear();
    await this.#socket.remove(ringTable(this.#family).remove());
  }

  async readCounters(): Promise<void> {
    if (this.#installed === undefined) return;
    await this.#socket.query(ringTable(this.#family).dumpRules(), (message) => {
      const { chain, packets = 0 } = counterOfRule(message) ?? {};
      const outcome = OUTCOMES.find((each) => each === chain);
      if (outcome === undefined) return;
      this.packets[outcome] += Math.max(0, packets - (this.#lastCounts.get(outcome) ?? 0));
      this.#lastCounts.set(outcome, packets);
    });
  }
}

function areSame({ ports, ...left }: RingRules, { ports: others, ...right }: RingRules): boolean {
  return (
    isDeepStrictEqual(left, right) &&
    ports.size === others.size &&
    ports.keys().every((key) => others.has(key))
  );
}
