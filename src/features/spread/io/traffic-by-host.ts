import type { Peer } from '../../../election/peers.ts';
import type { MemberName } from '../../../election/types.ts';
import { MeasuredShares } from '../measured-shares.ts';
import { chainTo } from '../nft/spread-table.ts';
import type { Traffic } from '../nft/traffic-counters.ts';
import type { NodeWithoutLbd } from '../nodes-without-lbd.ts';
import type { SpreadDriver } from './spread-driver.ts';

export const COUNT_EVERY_S = 10;

/** Totals of the traffic that this host, as the owner of VIPs, has sent to each host since lbd started. */
export class TrafficByHost {
  readonly #driver: Pick<SpreadDriver, 'takeTraffic'>;
  readonly #totals = new Map<string, Traffic>();
  /** Which hosts received the connections to each VIP in the last few minutes. */
  readonly recent = new MeasuredShares();

  constructor(driver: Pick<SpreadDriver, 'takeTraffic'>) {
    this.#driver = driver;
  }

  get totals(): ReadonlyMap<string, Traffic> {
    return this.#totals;
  }

  /** Adds the increase of the kernel's counters to the totals. Call it every `COUNT_EVERY_S` seconds. */
  async readCounters(
    members: Iterable<Peer>,
    nodes: readonly NodeWithoutLbd[],
    self: MemberName,
  ): Promise<void> {
    const { byHost, byVip } = await this.#driver.takeTraffic();
    if (byHost.size === 0) return this.recent.add([], COUNT_EVERY_S * 1_000);
    const names = new Map<string, string>([[chainTo(undefined), self]]);
    for (const { name, ips } of nodes) for (const ip of ips) names.set(chainTo(ip), name);
    for (const member of members) for (const { ip } of member.addresses) names.set(chainTo(ip), member.name);
    // The host behind an nftables chain. Falls back to the chain's name, because gossip forgets a host that has long been down.
    const nameOf = (chain: string): string => names.get(chain) ?? chain;
    this.recent.add(
      byVip.map((count) => ({ ...count, host: nameOf(count.host) })),
      COUNT_EVERY_S * 1_000,
    );
    for (const [chain, { connections, bytes }] of byHost) {
      const name = nameOf(chain);
      const total = this.#totals.get(name);
      this.#totals.set(name, {
        connections: connections + (total?.connections ?? 0),
        bytes: bytes + (total?.bytes ?? 0),
      });
    }
  }
}
