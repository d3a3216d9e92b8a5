import type { Controller } from '../../../daemon/controllers/controller.ts';
import type { Peers } from '../../../election/peers.ts';
import { BOTH_FAMILIES, type Family } from '../../../lib/ip.ts';
import type { Logger } from '../../../lib/log/logger.ts';
import type { TableWriter } from '../../../nft/io/installed-tables.ts';
import { SimpleTable } from '../../../nft/io/simple-table.ts';
import type { Facts } from '../../../placement/facts/facts.ts';
import { failsAllProbes, faultOf, forwardingOf } from '../../../placement/facts/forwarding.ts';
import { STALLED_TABLE } from '../stalled-table.ts';

type Options = {
  readonly peers: () => Peers;
  /** Whether hosts forward packets to each other: for layer 2, routed or active-active VIPs. */
  readonly isInUse: () => boolean;
  readonly tables: TableWriter;
  readonly logger: Logger;
};

/** While this host fails its forwarding test or all its Service probes, resets the connections that other hosts forward here in vain. */
export class StalledConnections implements Controller {
  readonly #options: Options;
  readonly #tables: SimpleTable<readonly Family[], never>;

  constructor(options: Options) {
    this.#options = options;
    this.#tables = new SimpleTable({
      socket: options.tables,
      definition: STALLED_TABLE,
      onRejected: (reason) => options.logger.warn({ reason }, 'connections.not-reset'),
      problems: () => [],
    });
  }

  apply(): void {
    const families = this.#options.isInUse() ? failingFamilies(this.#options.peers()) : [];
    if (families.length > 0 || this.#tables.wanted !== undefined)
      void this.#tables.set(families.length > 0 ? families : undefined);
  }

  close(): Promise<void> {
    return this.#tables.close();
  }
}

const TESTS: readonly ((facts: Facts, family: Family) => boolean)[] = [
  (facts, family) => faultOf(forwardingOf(facts, family)) !== undefined,
  failsAllProbes,
];

/** The IP families in which this host fails a test that another passes. If all hosts fail, a client gains nothing from a new connection. */
export function failingFamilies({ all, running }: Peers): readonly Family[] {
  const self = all.find(({ isSelf }) => isSelf);
  return BOTH_FAMILIES.filter((family) =>
    TESTS.some(
      (fails) =>
        self &&
        fails(self.facts, family) &&
        running.some(({ facts }) => !facts.isNonNode && !fails(facts, family)),
    ),
  );
}
