import { isDeepStrictEqual } from 'node:util';
import type { TableSocket } from '../../../../iface/io/netfilter/table-socket.ts';
import type { Ip } from '../../../../lib/ip.ts';
import type { Logger } from '../../../../lib/log/logger.ts';
import type { Controller } from '../../../controllers/controller.ts';
import { routedVipsOf, type VipPlan } from '../../../plan/vip-plan.ts';
import { KernelQueue } from '../../common/io/kernel-queue.ts';
import { createDelayTables, setDelayedVips } from '../delay-table.ts';

/** How long the rules outlast the last wait. Routers need time to converge, and without gossip other hosts may still be switching. */
export const LINGER_MS = 30_000;

type Socket = Pick<TableSocket, 'change' | 'close' | 'isOpen'>;

/** Keeps the rules in the kernel while any host waits for a BGP session. Closing the socket removes them. */
export class ResetDelay implements Controller {
  readonly #socket: Socket;
  readonly #queue: KernelQueue;
  #plan: VipPlan | undefined;
  #vips: readonly Ip[] = [];
  #lingerTimer: NodeJS.Timeout | undefined;

  constructor(socket: Socket, logger: Logger) {
    this.#socket = socket;
    this.#queue = new KernelQueue(
      () => this.#sync(),
      (error) => logger.warn({ error }, 'reset-delay.unavailable'),
    );
    this.#queue.open();
  }

  apply(plan: VipPlan): void {
    this.#plan = plan;
    if (plan.hosts.isAnyAwaitingSession) this.#enable(plan);
    else if (this.#vips.length > 0) this.#lingerTimer ??= setTimeout(() => this.#setVips([]), LINGER_MS);
  }

  /** The old load balancer is taking the sessions back. The other hosts' routes are about to be replaced, too. */
  sessionTaken(): void {
    if (this.#plan === undefined) return;
    this.#enable(this.#plan);
    this.apply(this.#plan);
  }

  #enable(plan: VipPlan): void {
    clearTimeout(this.#lingerTimer);
    this.#lingerTimer = undefined;
    this.#setVips(routedVipsOf(plan).map(({ ip }) => ip));
  }

  async close(): Promise<void> {
    clearTimeout(this.#lingerTimer);
    await this.#queue.close();
    await this.#socket.close();
  }

  #setVips(vips: readonly Ip[]): void {
    if (isDeepStrictEqual(vips, this.#vips)) return;
    this.#vips = vips;
    this.#queue.scheduleNow();
  }

  async #sync(): Promise<void> {
    const socket = this.#socket;
    if (this.#vips.length === 0) return socket.close();
    const creationError = socket.isOpen ? undefined : await socket.change(createDelayTables());
    const error = creationError ?? (await socket.change(setDelayedVips(this.#vips)));
    if (error === undefined) return;
    await socket.close();
    throw new Error(error);
  }
}
