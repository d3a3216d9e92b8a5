import { setImmediate as nextTurn } from 'node:timers/promises';
import type { HostView } from '../../../../iface/host/nic-selection.ts';
import type { TableSocket } from '../../../../iface/io/netfilter/table-socket.ts';
import { FAMILY_NAMES, type Family } from '../../../../lib/ip.ts';
import type { Steps } from '../../../../lib/steps.ts';
import { pollEvery } from '../../../../sys/poll-every.ts';
import type { Controller } from '../../../controllers/controller.ts';
import type { FeatureHost } from '../../../controllers/feature.ts';
import type { VipPlan } from '../../../plan/vip-plan.ts';
import { KernelQueue } from '../../common/io/kernel-queue.ts';
import { type NicPeers, peersByNic, type RelayGroups, receivedVips, relayGroups } from '../relay-groups.ts';
import { RelayTable } from '../relay-table.ts';

/** Interval for retrying rules that the kernel rejected. A reload retries them too. */
const RETRY_S = 60;
const NO_GROUPS: RelayGroups = new Map();

export type MtuRelayOptions = Pick<FeatureHost, 'currentConfig' | 'election' | 'host' | 'logger'> & {
  readonly family: Family;
  readonly socket: Pick<TableSocket, 'change' | 'remove' | 'close'>;
};

/** Keeps one family's relay rules up to date. The table and its socket exist only while there is a host to relay to. */
export class MtuRelay implements Controller {
  readonly #options: MtuRelayOptions;
  readonly #table: RelayTable;
  readonly #queue = new KernelQueue(
    () => this.#sync(),
    (error) => this.#recordFailure(error),
  );
  #plan: VipPlan | undefined;
  #lastHostView: HostView | undefined;
  #peers: readonly NicPeers[] = [];
  #arePeersStale = true;
  #hasLoggedFailure = false;
  /** Set while lbd waits to retry rules that the kernel rejected. */
  #cancelRetry: (() => void) | undefined;

  constructor(options: MtuRelayOptions) {
    this.#options = options;
    this.#table = new RelayTable(options.family);
    this.#queue.open();
  }

  apply(plan: VipPlan): void {
    // A host without routed VIPs schedules no work.
    const hasRouted = plan.addresses.some(({ kind }) => kind === 'virtual');
    if (hasRouted || this.#plan !== undefined) this.#queue.schedule();
    this.#plan = hasRouted ? plan : undefined;
  }

  reconfigure(): void {
    this.#retry();
  }

  kernelChanged(): void {
    const hostView = this.#options.host();
    if (hostView !== this.#lastHostView) this.refreshPeers();
    this.#lastHostView = hostView;
  }

  /** Call it when the addresses of members or the subnets of this host may have changed. */
  refreshPeers(): void {
    this.#arePeersStale = true;
    if (this.#plan !== undefined) this.#queue.schedule();
  }

  /** Stops the controller. The kernel removes the table with its socket. */
  async close(): Promise<void> {
    await this.#queue.close();
    this.#cancelRetry?.();
    await this.#options.socket.close();
  }

  async #sync(): Promise<void> {
    if (this.#cancelRetry !== undefined) return;
    const steps = this.#wantedGroups();
    let step = steps.next();
    for (; step.done !== true; step = steps.next()) await nextTurn();
    const groups = step.value;
    if (this.#table.has(groups)) return;
    const { socket } = this.#options;
    const error = groups.size === 0 ? undefined : await socket.change(this.#table.change(groups));
    if (groups.size === 0 || error !== undefined) await socket.remove(this.#table.remove());
    if (error === undefined) this.#hasLoggedFailure = false;
    else this.#recordFailure(error);
  }

  *#wantedGroups(): Steps<RelayGroups> {
    const { currentConfig, election, host, family } = this.#options;
    const [plan, members] = [this.#plan, election()?.swim.members()];
    if (plan === undefined || members === undefined || currentConfig().skipsMtuRelay) return NO_GROUPS;
    const vips = receivedVips(plan, family);
    if (vips.length === 0) return NO_GROUPS;
    if (this.#arePeersStale) {
      this.#arePeersStale = false;
      this.#peers = yield* peersByNic(host(), members.values(), family);
    }
    return yield* relayGroups(vips, plan, this.#peers);
  }

  /** Logs once, and raises no problem: most clusters have no client that needs the relay. */
  #recordFailure(error: string): void {
    const { logger, family } = this.#options;
    if (!this.#hasLoggedFailure)
      logger.info({ family: FAMILY_NAMES[family], error }, 'mtu-relay.unavailable');
    this.#hasLoggedFailure = true;
    this.#cancelRetry ??= pollEvery(RETRY_S, () => this.#retry());
  }

  #retry(): void {
    this.#cancelRetry?.();
    this.#cancelRetry = undefined;
    this.#queue.schedule();
  }
}
