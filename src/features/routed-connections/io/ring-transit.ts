import type { Controller } from '../../../daemon/controllers/controller.ts';
import type { FeatureHost } from '../../../daemon/controllers/feature.ts';
import type { Problem } from '../../../daemon/types.ts';
import type { MemberName } from '../../../election/types.ts';
import type { Family } from '../../../lib/ip.ts';
import { runAllSteps } from '../../../lib/steps.ts';
import type { TableWriter } from '../../../nft/io/installed-tables.ts';
import { SimpleTable } from '../../../nft/io/simple-table.ts';
import { pollEvery } from '../../../sys/poll-every.ts';
import { peersByNic } from '../../common/nic-peers.ts';
import { ringRejection } from '../rejection.ts';
import { ringOf } from '../ring-members.ts';
import type { Ring } from '../ring-table.ts';
import { TRANSIT_TABLE } from '../transit-table.ts';

type Options = Pick<FeatureHost, 'config' | 'peers' | 'host' | 'logger'> & {
  readonly family: Family;
  readonly socket: TableWriter;
  /** The hosts in this host's installed rings. */
  readonly ringHosts: () => readonly string[];
};

/** While this host's conntrack table is full, keeps the ring of one IP family closed. */
export class RingTransit implements Controller {
  readonly #options: Options;
  readonly #table: SimpleTable<readonly Ring[], Problem>;
  #stopPoll: (() => void) | undefined;

  constructor(options: Options) {
    this.#options = options;
    this.#table = new SimpleTable({
      socket: options.socket,
      definition: TRANSIT_TABLE.only(options.family),
      onRejected: () => options.logger.problemsChanged(),
      problems: (error) => [ringRejection(options.family, error)],
    });
  }

  apply(): void {
    const { config, peers } = this.#options;
    const isFull = peers().get(config.host.name as MemberName)?.facts.hasFullConntrack === true;
    const rings = isFull ? this.#rings() : [];
    if (rings.length > 0 || this.#table.wanted !== undefined)
      void this.#table.set(rings.length > 0 ? rings : undefined);
    // The ring also changes without a new plan.
    if (isFull) this.#stopPoll ??= pollEvery(1, () => this.apply());
    else this.#endPoll();
  }

  bestEffortProblems(): readonly Problem[] {
    return this.#table.problems();
  }

  close(): Promise<void> {
    this.#endPoll();
    return this.#table.close();
  }

  #endPoll(): void {
    this.#stopPoll?.();
    this.#stopPoll = undefined;
  }

  #rings(): readonly Ring[] {
    const { config, host, peers, family, ringHosts } = this.#options;
    const inRing = new Set(ringHosts());
    const members = peers().all.filter(({ name }) => inRing.has(name));
    return runAllSteps(peersByNic(host(), members, family))
      .map((onNic) => ringOf(onNic, peers(), config.host.name))
      .filter((ring) => ring.peers.length > 0);
  }
}
