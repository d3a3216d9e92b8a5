import { setImmediate as nextTurn } from 'node:timers/promises';
import type { Controller } from '../../../daemon/controllers/controller.ts';
import type { FeatureHost } from '../../../daemon/controllers/feature.ts';
import { problem } from '../../../daemon/messages/problems/problem.ts';
import { routedVipsOf, type VipPlan } from '../../../daemon/plan/vip-plan.ts';
import type { Problem } from '../../../daemon/types.ts';
import type { HostView } from '../../../iface/host/nic-selection.ts';
import { FAMILY_NAMES, type Family } from '../../../lib/ip.ts';
import type { Steps } from '../../../lib/steps.ts';
import { InstalledTables, type TableWriter } from '../../../nft/io/installed-tables.ts';
import { TableLifecycle } from '../../../nft/io/table-lifecycle.ts';
import { type NicPeers, peersByNic } from '../../common/nic-peers.ts';
import { type RelayGroups, receivedVips, relayGroups } from '../relay-groups.ts';
import { type NamedGroups, nameChains, RELAY_TABLE } from '../relay-table.ts';

const NO_GROUPS: RelayGroups = new Map();

export type MtuRelayOptions = Pick<FeatureHost, 'currentConfig' | 'peers' | 'host' | 'logger'> & {
  readonly family: Family;
  readonly socket: TableWriter;
};

/**
 * Keeps one family's relay rules up to date. The table and its socket exist only while there is a host to relay to. The rules outlive a
 * restart. Outdated ones do no harm: they only make copies, within the rate limits, and a host without the connection ignores them.
 */
export class MtuRelay implements Controller {
  readonly #options: MtuRelayOptions;
  readonly #tables: InstalledTables<NamedGroups>;
  readonly #lifecycle = new TableLifecycle({
    sync: () => this.#sync(),
    onRejected: () => this.#options.logger.problemsChanged(),
    problems: (reason) => [
      problem('mtu-not-relayed', { family: FAMILY_NAMES[this.#options.family], reason }),
    ],
  });
  #groups: NamedGroups = new Map();
  #plan: VipPlan | undefined;
  #lastHostView: HostView | undefined;
  #peers: readonly NicPeers[] = [];
  #arePeersStale = true;
  /** Whether the kernel still has the rules of the previous lbd process. */
  #isInherited: boolean;

  constructor(options: MtuRelayOptions) {
    this.#options = options;
    this.#tables = new InstalledTables(options.socket, RELAY_TABLE.only(options.family));
    this.#isInherited = options.socket.hasEarlierTables;
    this.#lifecycle.open();
  }

  apply(plan: VipPlan): void {
    // A host without routed VIPs schedules no work.
    const hasRouted = routedVipsOf(plan).length > 0;
    if (hasRouted || this.#plan !== undefined || this.#isInherited) this.#lifecycle.schedule();
    this.#plan = hasRouted ? plan : undefined;
  }

  reconfigure(): void {
    this.#lifecycle.retryNow();
  }

  kernelChanged(): void {
    const hostView = this.#options.host();
    if (hostView !== this.#lastHostView) this.refreshPeers();
    this.#lastHostView = hostView;
  }

  /** Call it when the addresses of members or the subnets of this host may have changed. */
  refreshPeers(): void {
    this.#arePeersStale = true;
    if (this.#plan !== undefined) this.#lifecycle.schedule();
  }

  problems(): readonly Problem[] {
    return this.#lifecycle.problems();
  }

  /** Stops the controller. The table stays for as long as systemd keeps its socket. */
  async close(): Promise<void> {
    await this.#lifecycle.close();
    await this.#options.socket.close();
  }

  async #sync(): Promise<void> {
    // Keep the previous process's rules until gossip has found the other hosts. The queue's rate limit paces this check.
    if (this.#isInherited && !this.#options.peers().areKnown) return this.#lifecycle.schedule();
    const steps = this.#wantedGroups();
    let step = steps.next();
    for (; step.done !== true; step = steps.next()) await nextTurn();
    this.#isInherited = false;
    const isWanted = step.value.size > 0;
    if (isWanted && this.#lifecycle.isBackingOff) return;
    this.#groups = nameChains(step.value, this.#groups);
    const error = isWanted ? await this.#tables.apply(this.#groups) : undefined;
    if ((!isWanted || error !== undefined) && this.#tables.mayExist) await this.#tables.remove();
    this.#lifecycle.record(error);
  }

  *#wantedGroups(): Steps<RelayGroups> {
    const { currentConfig, peers, host, family } = this.#options;
    const [plan, { all }] = [this.#plan, peers()];
    if (plan === undefined || all.length === 0 || !currentConfig().reloadableVirtual.relayMtuErrors)
      return NO_GROUPS;
    const vips = receivedVips(plan, family);
    if (vips.length === 0) return NO_GROUPS;
    if (this.#arePeersStale) {
      this.#arePeersStale = false;
      this.#peers = yield* peersByNic(host(), all, family);
    }
    const ringHosts = all.filter(({ facts }) => facts.ringAddresses !== undefined);
    return yield* relayGroups(vips, plan, this.#peers, ringHosts);
  }
}
