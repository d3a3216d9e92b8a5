import type { Election } from '../../../../election/election.ts';
import { faultOf, forwardingOf } from '../../../../election/facts/forwarding.ts';
import { livenessOf } from '../../../../election/member-segments.ts';
import type { Member } from '../../../../election/types.ts';
import { BOTH_FAMILIES, type Family } from '../../../../lib/ip.ts';
import type { Logger } from '../../../../lib/log/logger.ts';
import type { TableWriter } from '../../../../nft/io/installed-tables.ts';
import { SimpleTable } from '../../../../nft/io/simple-table.ts';
import type { Controller } from '../../../controllers/controller.ts';
import { STALLED_TABLE } from '../stalled-table.ts';

type Options = {
  readonly election: () => Election | undefined;
  /** Whether hosts forward packets to each other: for layer 2, routed or active-active VIPs. */
  readonly isInUse: () => boolean;
  readonly tables: TableWriter;
  readonly logger: Logger;
};

/** While this host fails its forwarding test, resets the connections that other hosts forward here in vain. */
export class StalledConnections implements Controller {
  readonly #options: Options;
  readonly #tables: SimpleTable<readonly Family[], never>;

  constructor(options: Options) {
    this.#options = options;
    this.#tables = new SimpleTable({
      socket: options.tables,
      definition: STALLED_TABLE,
      log: (reason) => options.logger.warn({ reason }, 'connections.not-reset'),
      problems: () => [],
    });
  }

  apply(): void {
    const swim = this.#options.election()?.swim;
    const families = swim && this.#options.isInUse() ? failingFamilies(swim) : [];
    if (families.length > 0 || this.#tables.wanted !== undefined)
      void this.#tables.set(families.length > 0 ? families : undefined);
  }

  close(): Promise<void> {
    return this.#tables.close();
  }
}

/** The IP families in which this host is failing and another is not. If all hosts fail, a client gains nothing from a new connection. */
export function failingFamilies(swim: Election['swim']): readonly Family[] {
  return BOTH_FAMILIES.filter((family) => {
    const isFailing = ({ meta }: Member) => faultOf(forwardingOf(meta.facts, family)) !== undefined;
    const canServe = (member: Member) =>
      livenessOf(member, swim.failure(member.name)) === 'runs' &&
      !member.meta.facts.isNonNode &&
      !isFailing(member);
    return isFailing(swim.self) && swim.members().values().some(canServe);
  });
}
