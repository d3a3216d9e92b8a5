import type { Controller } from '../../../daemon/controllers/controller.ts';
import { problem } from '../../../daemon/messages/problems/problem.ts';
import { routedVipsOf, type VipPlan } from '../../../daemon/plan/vip-plan.ts';
import type { Problem } from '../../../daemon/types.ts';
import type { Ip } from '../../../lib/ip.ts';
import type { Logger } from '../../../lib/log/logger.ts';
import type { TableWriter } from '../../../nft/io/installed-tables.ts';
import { SimpleTable } from '../../../nft/io/simple-table.ts';
import { type DelayedVips, MIGRATION_TABLE } from '../migration-table.ts';

/** How long the rules outlast the last wait. Routers need time to converge, and without gossip other hosts may still be switching. */
export const LINGER_MS = 30_000;

/** Keeps the rules in the kernel while any host waits for a BGP session, and after a session was replaced. */
export class StrayPackets implements Controller {
  readonly #tables: SimpleTable<DelayedVips, Problem>;
  #replacements = 0;
  #plan: VipPlan | undefined;
  #lingerTimer: NodeJS.Timeout | undefined;

  constructor(socket: TableWriter, logger: Logger) {
    this.#tables = new SimpleTable({
      socket,
      definition: MIGRATION_TABLE,
      onRejected: () => logger.problemsChanged(),
      problems: (reason) => [problem('resets-not-delayed', { reason })],
    });
  }

  apply(plan: VipPlan): void {
    this.#plan = plan;
    if (plan.hosts.isAnyAwaitingSession) this.#enable(plan);
    else if (this.#tables.wanted !== undefined)
      this.#lingerTimer ??= setTimeout(() => this.#setVips([]), LINGER_MS);
  }

  /** The old load balancer takes a session back, or a peer's settings have changed. The other hosts' routes are about to be replaced, too. */
  sessionReplaced(): void {
    if (this.#plan === undefined) return;
    this.#replacements++;
    this.#enable(this.#plan);
    this.apply(this.#plan);
  }

  #enable(plan: VipPlan): void {
    clearTimeout(this.#lingerTimer);
    this.#lingerTimer = undefined;
    this.#setVips(routedVipsOf(plan).map(({ ip }) => ip));
  }

  problems(): readonly Problem[] {
    return this.#tables.problems();
  }

  async close(): Promise<void> {
    clearTimeout(this.#lingerTimer);
    await this.#tables.close();
  }

  #setVips(vips: readonly Ip[]): void {
    void this.#tables.set(vips.length === 0 ? undefined : { vips, replacements: this.#replacements });
  }
}
