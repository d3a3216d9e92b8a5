import type { Member, MemberName } from '../../../../election/types.ts';
import { segmentsOf } from '../../kept-connections/former-hosts.ts';
import type { Passed } from '../nft/passed-counters.ts';
import { chainTo } from '../nft/spread-table.ts';
import type { NodeWithoutLbd } from '../nodes-without-lbd.ts';
import type { SpreadDriver } from './spread-driver.ts';

/** How much of the traffic of its addresses this host has given to each host since lbd started. */
export class PassedByHost {
  readonly #driver: Pick<SpreadDriver, 'takePassed'>;
  readonly #totals = new Map<string, Passed>();

  constructor(driver: Pick<SpreadDriver, 'takePassed'>) {
    this.#driver = driver;
  }

  get totals(): ReadonlyMap<string, Passed> {
    return this.#totals;
  }

  /** Asks the kernel. */
  async count(members: Iterable<Member>, nodes: readonly NodeWithoutLbd[], self: MemberName): Promise<void> {
    const counted = await this.#driver.takePassed();
    if (counted.size === 0) return;
    const names = new Map<string, string>([[chainTo(undefined), self]]);
    for (const { name, ips } of nodes) for (const ip of ips) names.set(chainTo(ip), name);
    for (const member of members)
      for (const { ip } of segmentsOf(member)) names.set(chainTo(ip), member.name);
    for (const [chain, { connections, bytes }] of counted) {
      // Gossip forgets a host that is gone for long.
      const name = names.get(chain) ?? chain;
      const before = this.#totals.get(name);
      this.#totals.set(name, {
        connections: connections + (before?.connections ?? 0),
        bytes: bytes + (before?.bytes ?? 0),
      });
    }
  }
}
