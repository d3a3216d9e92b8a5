import { setImmediate as nextTurn } from 'node:timers/promises';
import { errorText } from '../../lib/errors.ts';
import type { Ip } from '../../lib/ip.ts';
import type { Logger } from '../../lib/log/logger.ts';
import { NEVER } from '../../lib/time.ts';
import { bootTimeMs } from '../../sys/clock.ts';
import { netlinkProcess } from '../../sys/sockets/netlink-process.ts';
import { inOwnLoopTurn } from '../../sys/time-slices.ts';
import { addressKey, type KernelChanges, linkSubject } from '../host/observed.ts';
import type { LinkTypeChoice } from '../routed/link-type.ts';
import { isRoutedLink } from '../routed/routed-link.ts';
import type { RoutedLinkStatus, RoutedReport, RoutedSettings } from '../routed/routed-types.ts';
import { type RoutedOutcome, RoutedVips } from '../routed/routed-vips.ts';
import {
  type AddressStatus,
  type KernelAddress,
  type KernelRequest,
  LBD_PROTOCOL,
  type Link,
} from '../types.ts';
import { AddressWriter } from './address-writer.ts';
import type { ManagedAddresses } from './managed-addresses.ts';
import type { Rtnetlink } from './netlink/rtnetlink.ts';

export type RoutedDriverOptions = {
  readonly rtnetlink: Rtnetlink;
  readonly managedAddresses: ManagedAddresses;
  readonly settings: RoutedSettings;
  readonly chooseLinkType?: (() => LinkTypeChoice) | undefined;
  readonly logger: Logger;
  /** Returns false while routers may still send traffic for the VIP to this host. Call `removalAllowed()` when that changes. */
  readonly mayRemove?: ((ip: Ip) => boolean) | undefined;
  /** Called after the kernel has responded to a batch of netlink writes, so the routed VIPs in the kernel may have changed. */
  readonly onProgrammed?: (() => void) | undefined;
};

/** The most netlink requests per batch. Small, because a layer 2 VIP's request may have to wait for one batch. */
const MAX_BATCH_REQUESTS = 64;
const MAX_TIMER_MS = 0x7fff_ffff;

/** The I/O side of `RoutedVips`: sends its requests to the kernel. Level-triggered: every event only triggers a reconciliation. */
export class RoutedDriver {
  readonly #options: RoutedDriverOptions;
  readonly #vips: RoutedVips;
  readonly #writer: AddressWriter;
  /** True if the desired VIPs changed while netlink requests were being sent. The remaining requests are then dropped. */
  #hasDesiredChanged = false;
  #pendingWrite: Promise<void> | undefined;
  #retryTimer: NodeJS.Timeout | undefined;
  /** Identifies the programs that changed lbd's link, addresses or routes since the last reconciliation, by netlink port ID. */
  readonly #changerPortIds = new Map<'link' | 'routes' | Ip, number>();
  #isClosed = false;

  constructor(options: RoutedDriverOptions) {
    this.#options = options;
    const { settings, rtnetlink, managedAddresses, mayRemove, chooseLinkType } = options;
    this.#writer = new AddressWriter(rtnetlink, managedAddresses);
    this.#vips = new RoutedVips({
      settings,
      isOurs: (address) => managedAddresses.isOurs(address),
      hasProtocolTags: managedAddresses.hasProtocolTags,
      mayRemove,
      chooseLinkType,
    });
  }

  /** Reconciles again, because routers have stopped sending traffic for VIPs that were waiting to be removed. */
  removalAllowed(): void {
    this.#hasDesiredChanged = true;
    // Reconcile in a later event loop turn, because this one may already have spent a long time withdrawing thousands of routes.
    inOwnLoopTurn(() => {
      if (!this.#isStopped()) this.#reconcile();
    });
  }

  set interface(name: string) {
    this.#vips.interface = name;
  }

  get interface(): string {
    return this.#vips.interface;
  }

  /** Sets the routed VIPs and whether this host should serve each, and reconciles if that changed. */
  plan(...wanted: Parameters<RoutedVips['setDesired']>): void {
    if (!this.#vips.setDesired(...wanted)) return;
    this.#hasDesiredChanged = true;
    this.#reconcile();
  }

  kernelChanged({ links, addresses, routesChanged, changedBy }: KernelChanges): void {
    const allLinks = this.#options.rtnetlink.observed().links;
    const routedAddresses = [...addresses.present, ...addresses.gone].filter(({ ifIndex }) => {
      const link = allLinks.get(ifIndex);
      return link !== undefined && isRoutedLink(link);
    });
    const changedLinks = [...links.present, ...links.gone];
    if (changedBy !== undefined)
      this.#recordChangers(changedLinks.filter(isRoutedLink), routedAddresses, changedBy);
    // Another reconciliation follows anyway when the pending requests complete.
    if (this.#pendingWrite !== undefined) return;
    if (routedAddresses.length > 0 || routesChanged || changedLinks.length > 0) this.#reconcile();
  }

  #recordChangers(
    links: readonly Link[],
    addresses: readonly KernelAddress[],
    portBySubject: NonNullable<KernelChanges['changedBy']>,
  ): void {
    const record = (subject: 'link' | 'routes' | Ip, port: number | undefined) => {
      if (port !== undefined) this.#changerPortIds.set(subject, port);
    };
    for (const link of links) record('link', portBySubject.get(linkSubject(link)));
    for (const address of addresses)
      if (address.protocol === LBD_PROTOCOL) record(address.ip, portBySubject.get(addressKey(address)));
    record('routes', portBySubject.get('routes'));
  }

  get isProgramming(): boolean {
    return this.#pendingWrite !== undefined;
  }

  statuses(): readonly AddressStatus[] {
    return this.#vips.statuses(this.#options.rtnetlink.observed(), bootTimeMs());
  }

  get lacksLink(): boolean {
    return this.#vips.lacksLink;
  }

  linkStatus(): RoutedLinkStatus {
    return this.#vips.linkStatus(this.#options.rtnetlink.observed());
  }

  /** Removes all routed VIPs and the dummy link. Resolves when the kernel has responded. */
  async removeAll(): Promise<void> {
    this.#vips.stop();
    this.#hasDesiredChanged = true;
    await this.#pendingWrite;
    const requests = this.#vips.requests(this.#options.rtnetlink.observed(), bootTimeMs());
    await this.#apply(requests);
  }

  /** Stops reconciling, and leaves the VIPs in the kernel. */
  close(): void {
    this.#isClosed = true;
    clearTimeout(this.#retryTimer);
  }

  #reconcile(): void {
    if (this.#isClosed || this.#pendingWrite !== undefined) return;
    this.#hasDesiredChanged = false;
    const requests = this.#vips.requests(this.#options.rtnetlink.observed(), bootTimeMs());
    this.#report(this.#vips.takeReports());
    this.#changerPortIds.clear();
    this.#armTimer();
    if (requests.length === 0) return;
    const reconcileAgain = () => {
      if (!this.#isStopped()) this.#reconcile();
    };
    this.#pendingWrite = this.#apply(requests).finally(() => {
      this.#pendingWrite = undefined;
      this.#options.onProgrammed?.();
      inOwnLoopTurn(reconcileAgain);
    });
  }

  #isStopped(): boolean {
    return this.#isClosed || this.#vips.isStopped;
  }

  async #apply(requests: readonly KernelRequest[]): Promise<void> {
    const totals = { added: 0, removed: 0 };
    this.#hasDesiredChanged = false;
    for (let from = 0; from < requests.length && !this.#isClosed; from += MAX_BATCH_REQUESTS) {
      if (this.#hasDesiredChanged) break;
      const outcomes = await this.#applyBatch(requests.slice(from, from + MAX_BATCH_REQUESTS));
      this.#vips.onResponses(outcomes, bootTimeMs());
      for (const report of this.#vips.takeReports()) {
        if (report.kind !== 'programmed') this.#report([report]);
        else {
          totals.added += report.added;
          totals.removed += report.removed;
        }
      }
    }
    if (totals.added + totals.removed > 0) this.#report([{ kind: 'programmed', ...totals }]);
    // Stay busy for one more event loop turn, so that the notifications for lbd's own changes trigger no extra reconciliation.
    await nextTurn();
  }

  async #applyBatch(requests: readonly KernelRequest[]): Promise<readonly RoutedOutcome[]> {
    try {
      return await this.#writer.write(requests);
    } catch (error) {
      // Kernel errors arrive as outcomes, so an exception is a bug. Log it and fail the batch, but keep reconciling.
      const message = errorText(error);
      this.#options.logger.error({ error: message }, 'virtual.program-failed');
      return requests.map((request) => ({ ok: false, request, errno: 'EIO', message }));
    }
  }

  #armTimer(): void {
    clearTimeout(this.#retryTimer);
    const deadline = this.#vips.deadline();
    if (deadline === NEVER) return;
    const delayMs = Math.min(MAX_TIMER_MS, Math.max(1, Math.ceil(deadline - bootTimeMs())));
    this.#retryTimer = setTimeout(() => this.#reconcile(), delayMs);
  }

  #report(reports: readonly RoutedReport[]): void {
    const { logger } = this.#options;
    for (const report of reports) {
      const { kind, ...fields } = report;
      if (kind === 'link-failed') {
        logger.problemsChanged();
        continue;
      }
      const level = kind === 'link-made' || kind === 'programmed' ? 'info' : 'warn';
      const changerPort = kind === 'repaired' ? this.#changerPortOf(report) : undefined;
      const by = changerPort === undefined ? {} : { by: netlinkProcess(changerPort) };
      logger[level]({ interface: this.#vips.interface, ...fields, ...by }, `virtual.${kind}`);
    }
  }

  /** The netlink port ID of the program whose change lbd repaired. A link change takes precedence, as it also removes VIPs and routes. */
  #changerPortOf({ link, example, routes }: Extract<RoutedReport, { kind: 'repaired' }>): number | undefined {
    return (
      (link ? this.#changerPortIds.get('link') : undefined) ??
      (example === undefined ? undefined : this.#changerPortIds.get(example)) ??
      (routes > 0 ? this.#changerPortIds.get('routes') : undefined)
    );
  }
}
