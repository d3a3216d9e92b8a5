import { type Batch, TableRequests } from './requests.ts';
import type { Table, TableFamily } from './table.ts';

/** Returns undefined if the family needs no table. `isInstalled`: this process has created the table, and it still exists. */
type Build<State, Of> = (family: Of, state: State, isInstalled: boolean) => Table | undefined;

/** One of lbd's tables in all its families, as a function of a state. */
export class TableDefinition<State, Of extends TableFamily = TableFamily> {
  readonly name: string;
  readonly families: readonly Of[];
  readonly #build: Build<State, TableFamily>;

  constructor(name: string, families: readonly Of[], build: Build<State, Of>) {
    this.name = name;
    this.families = families;
    this.#build = build as Build<State, TableFamily>;
  }

  build(family: Of, state: State, isInstalled = false): Table | undefined {
    return this.#build(family, state, isInstalled);
  }

  /** The same table in one family. */
  only(family: Of): TableDefinition<State, Of> {
    return new TableDefinition(this.name, [family], this.#build);
  }

  /** The requests for single changes and for dumps. */
  in(family: Of): TableRequests {
    return new TableRequests(family, this.name);
  }

  /** The batch that replaces the tables, whatever the kernel has. */
  *replace(state: State): Batch {
    for (const family of this.families) yield* this.in(family).replace(this.build(family, state));
  }

  *remove(): Batch {
    for (const family of this.families) yield* this.in(family).remove();
  }
}
