import { isDeepStrictEqual } from 'node:util';
import type { TableDefinition } from '../definition.ts';
import { InstalledTables, type TableWriter } from './installed-tables.ts';
import { type Reporting, TableLifecycle } from './table-lifecycle.ts';

type Options<State, Problem> = Reporting<Problem> & {
  readonly socket: TableWriter;
  readonly definition: TableDefinition<State>;
};

/** The life cycle of a table that has a socket of its own, and that one value describes. */
export class SimpleTable<State, Problem> extends TableLifecycle<Problem> {
  readonly #socket: TableWriter;
  readonly #installed: InstalledTables<State>;
  #wanted: State | undefined;
  /** The state that was last sent. The kernel has it, unless there is an `error`. */
  #sent: State | undefined;

  constructor(options: Options<State, Problem>) {
    super({ ...options, sync: () => this.#sync() });
    this.#socket = options.socket;
    this.#installed = new InstalledTables(options.socket, options.definition);
    this.open();
  }

  get wanted(): State | undefined {
    return this.#wanted;
  }

  /** Undefined removes the table. Resolves when the kernel has answered. A state that it has just rejected is left to the next retry. */
  set(wanted: State | undefined): Promise<void> {
    this.#wanted = wanted;
    return this.enqueue(() => this.#sync());
  }

  override async close(): Promise<void> {
    await super.close();
    await this.#socket.close();
  }

  async #sync(): Promise<void> {
    const [wanted, sent] = [this.#wanted, this.#sent];
    const isRetry = this.error !== undefined && !this.isBackingOff;
    this.#sent = wanted;
    if (wanted === undefined) {
      await this.#installed.remove();
      this.record(undefined);
    } else if (isRetry || !isDeepStrictEqual(wanted, sent)) this.record(await this.#installed.apply(wanted));
  }
}
