import { runInSlices } from '../../sys/time-slices.ts';
import type { TableDefinition } from '../definition.ts';
import { difference } from '../difference.ts';
import { concatRequests } from '../message.ts';
import type { Batch } from '../requests.ts';
import type { Table, TableFamily } from '../table.ts';
import type { TableSocket } from './table-socket.ts';

export type TableWriter = Pick<TableSocket, 'hasEarlierTables' | 'change' | 'remove' | 'close'>;

/** Remembers what the kernel has of one table, and sends only the difference. Calls must not overlap. */
export class InstalledTables<State> {
  readonly #socket: TableWriter;
  readonly #definition: TableDefinition<State>;
  /** A family without a table has no entry. `unknown`: an earlier lbd process may have left one, or the kernel has rejected a change. */
  readonly #installed = new Map<TableFamily, Table | 'unknown'>();

  constructor(socket: TableWriter, definition: TableDefinition<State>) {
    this.#socket = socket;
    this.#definition = definition;
    if (socket.hasEarlierTables)
      for (const family of definition.families) this.#installed.set(family, 'unknown');
  }

  /** False if the kernel certainly has none of the tables. */
  get mayExist(): boolean {
    return this.#installed.size > 0;
  }

  /** Makes the kernel's tables match `state` in one atomic batch. Resolves with the error if the kernel rejects it. */
  async apply(state: State): Promise<string | undefined> {
    const changes = new Map<TableFamily, { wanted: Table | undefined; parts: readonly Batch[] }>();
    for (const family of this.#definition.families) {
      const wanted = this.#definition.build(family, state, typeof this.#installed.get(family) === 'object');
      const parts = await this.#changeTo(family, wanted);
      if (parts.length > 0) changes.set(family, { wanted, parts });
    }
    if (changes.size === 0) return undefined;
    const error = await this.#socket.change(
      concatRequests(...changes.values().flatMap(({ parts }) => parts)),
    );
    for (const [family, { wanted }] of changes)
      if (error !== undefined) this.#installed.set(family, 'unknown');
      else if (wanted !== undefined) this.#installed.set(family, wanted);
      else this.#installed.delete(family);
    return error;
  }

  /** Removes the tables, and releases the socket. */
  async remove(): Promise<void> {
    this.forget();
    await this.#socket.remove(this.#definition.remove());
  }

  /** Call it when the tables are gone in another way, as with a socket that they share. */
  forget(): void {
    this.#installed.clear();
  }

  async #changeTo(family: TableFamily, wanted: Table | undefined): Promise<readonly Batch[]> {
    const [installed, requests] = [this.#installed.get(family), this.#definition.in(family)];
    if (installed === undefined && wanted === undefined) return [];
    if (typeof installed !== 'object' || wanted === undefined) return [requests.replace(wanted)];
    const steps = difference(requests, installed, wanted);
    // A small table takes one step, and need not wait for a turn of the event loop.
    const first = steps.next();
    return first.done ? first.value : runInSlices(steps);
  }
}
