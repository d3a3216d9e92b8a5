import { isDeepStrictEqual } from 'node:util';
import { familyOf, type Ip } from '../../lib/ip.ts';
import type { Logger } from '../../lib/log/logger.ts';
import { after, instant } from '../../lib/time.ts';
import { bootTimeMs } from '../../sys/clock.ts';
import { findHelperLink, SOURCE_LINK } from '../host/helper-links.ts';
import { addressKey, type KernelChanges } from '../host/observed.ts';
import { isProxyAddress, KUBE_ROUTER_LINK } from '../host/proxy-links.ts';
import { isRouteRequest } from '../netlink/netlink-requests.ts';
import { ANCHOR_IP, toRemoval } from '../programming/anchor.ts';
import {
  canBeSource,
  keepaliveRequest,
  SOURCE_ROUTES,
  type SourceRouteNeed,
  sourceOf,
  sourceRoute,
} from '../programming/source-routes.ts';
import { isRoutedLink } from '../routed/routed-link.ts';
import type { AddressRequest, IfIndex, KernelAddress, KernelRequest, RouteRequest } from '../types.ts';
import { AddressWriter } from './address-writer.ts';
import { createHelperLink } from './helper-link.ts';
import type { ManagedAddresses } from './managed-addresses.ts';
import type { ApplyOptions, RequestOutcome, Rtnetlink } from './netlink/rtnetlink.ts';

/** The minimum time between repairs of the VIPs' local routes. It limits CPU use if another program keeps removing them. */
const MIN_REPAIR_GAP_MS = 100;
/** The retry delay after the kernel has refused a local route to a VIP, or the helper link for those routes. */
const RETRY_MS = 10_000;
/** The minimum time between deletions of the helper link. Each blocks netlink for a while, and a tenant can cause them. */
const MIN_DELETION_GAP_MS = 10_000;

export type VipWriterOptions = {
  readonly rtnetlink: Rtnetlink;
  readonly managedAddresses: ManagedAddresses;
  readonly logger: Logger;
  /** The kernel lifetime of VIPs; 0 is permanent. */
  readonly lifetimeMs: () => number;
};

/**
 * Adds each layer 2 VIP, together with a local route if it needs one. The route makes the host use its own IP as the source when it
 * connects to the VIP (`source-routes.ts`). lbd repairs these routes at startup, when the needs or the host's address change, and after
 * another program removes them. The helper link exists from the first route until no VIP needs one.
 */
export class VipWriter {
  readonly #options: VipWriterOptions;
  readonly #writer: AddressWriter;
  /** The source IP (`src`) of lbd's local route to each VIP. A VIP briefly has two routes while its source IP changes. */
  readonly #sourcesByVip = new Map<Ip, readonly Ip[]>();
  /** The VIPs that may need a route. Undefined until the first plan, while all needs are unknown. */
  #needs: ReadonlyMap<Ip, SourceRouteNeed> | undefined;
  /** True if lbd must read its local routes to VIPs from the kernel again, because its cached copy may be wrong. */
  #areRoutesStale = true;
  /** The host's own IPv4 addresses, from which lbd picks each route's source IP. Cached until one of them changes. */
  #ownAddresses: readonly KernelAddress[] | undefined;
  /** Resolves when the last queued netlink write or route repair is done. They run one at a time, as each needs the previous result. */
  #lastJob: Promise<unknown> | undefined;
  #repairTimer: NodeJS.Timeout | undefined;
  #earliestRepairAt = instant(0);
  #createLinkRetryAt = instant(0);
  #earliestDeletionAt = instant(0);
  #isClosed = false;

  constructor(options: VipWriterOptions) {
    this.#options = options;
    this.#writer = new AddressWriter(options.rtnetlink, options.managedAddresses);
  }

  /** Schedules the first check of lbd's local routes to VIPs. Call after `Rtnetlink.start()`. */
  start(): void {
    this.#repairSoon();
  }

  plan(needs: ReadonlyMap<Ip, SourceRouteNeed>): void {
    const previous = this.#needs;
    this.#needs = needs;
    if (!isDeepStrictEqual(previous, needs)) this.#repairSoon();
  }

  kernelChanged({ addresses, hasLostLocalRoute }: KernelChanges): void {
    const changed = [...addresses.present, ...addresses.gone].filter(({ ip }) => familyOf(ip) === 'v4');
    // The kernel silently drops lbd's local routes to VIPs when their link's only address expires. Reread them if that address changed.
    const mayHaveLostRoutes = hasLostLocalRoute === true || changed.some(({ ip }) => ip === ANCHOR_IP);
    const hasHostChanged = changed.some((address) => !this.#options.managedAddresses.isOurs(address));
    const isOutOfSync =
      addresses.present.some(
        ({ ip, peer }) => peer === ANCHOR_IP && this.#wantsRoute(ip) && !this.#sourcesByVip.has(ip),
      ) || addresses.gone.some(({ ip }) => this.#sourcesByVip.has(ip));
    if (hasHostChanged) this.#ownAddresses = undefined;
    if (mayHaveLostRoutes) this.#areRoutesStale = true;
    if (mayHaveLostRoutes || hasHostChanged || isOutOfSync) this.#repairSoon();
  }

  /** Sends address requests to the kernel, and in the same batch adds or deletes the route that sets each VIP's source IP. */
  write(requests: readonly AddressRequest[], options: ApplyOptions): Promise<readonly RequestOutcome[]> {
    return this.#enqueue(async () => {
      const wantsRoute = ({ kind, peer, ip }: AddressRequest) =>
        peer === ANCHOR_IP && kind !== 'delete' && this.#wantsRoute(ip);
      const hasRoutes = requests.some(wantsRoute);
      const link = this.#sourceLinkIndex ?? (hasRoutes ? await this.#createLink() : undefined);
      if (link === undefined) return this.#writer.write(requests, options);
      const isExempt = this.#isLeftToKubeRouter();
      const batch = requests.flatMap((request): readonly KernelRequest[] => {
        if (request.peer !== ANCHOR_IP) return [request];
        const source = wantsRoute(request) ? this.#sourceOf(request) : undefined;
        return [...this.#routeChanges(link, request.ip, source, isExempt), request];
      });
      const keepalive = hasRoutes ? [keepaliveRequest(link, this.#options.lifetimeMs())] : [];
      const hadRoutes = hasRoutes || this.#sourcesByVip.size > 0;
      const outcomes = await this.#send([...keepalive, ...batch], options);
      // Remove leftovers soon: the local routes of VIPs that the kernel rejected, or the helper link's address after the last VIP.
      if (outcomes.some(({ ok }) => !ok) || (hadRoutes && this.#sourcesByVip.size === 0)) this.#repairSoon();
      const callerRequests = new Set<KernelRequest>(requests);
      return outcomes.filter((outcome): outcome is RequestOutcome => callerRequests.has(outcome.request));
    });
  }

  /** Removes all of lbd's local routes to VIPs, by deleting the helper link that they use. */
  async removeAll(): Promise<void> {
    this.close();
    await this.#enqueue(async () => {
      const ifIndex = this.#sourceLinkIndex;
      if (ifIndex !== undefined) await this.#writer.write([{ kind: 'delete-link', ifIndex }]);
    });
  }

  /** Stops repairing lbd's local routes to VIPs. The kernel removes them when the address on their helper link expires. */
  close(): void {
    this.#isClosed = true;
    clearTimeout(this.#repairTimer);
  }

  /** Runs jobs one at a time. If none is running, the job starts synchronously, because a failover may be waiting for it. */
  #enqueue<Value>(job: () => Promise<Value>): Promise<Value> {
    const result = this.#lastJob === undefined ? job() : this.#lastJob.then(job);
    const onJobDone = (): void => {
      if (this.#lastJob === running) this.#lastJob = undefined;
    };
    const running: Promise<void> = result.then(onJobDone, onJobDone);
    this.#lastJob = running;
    return result;
  }

  #wantsRoute(vip: Ip): boolean {
    const need = this.#needs === undefined ? 'unknown' : this.#needs.get(vip);
    return need === 'unknown' ? this.#sourcesByVip.has(vip) : need !== undefined;
  }

  get #sourceLinkIndex(): IfIndex | undefined {
    return findHelperLink(this.#options.rtnetlink.observed().links.values(), SOURCE_LINK)?.index;
  }

  async #createLink(): Promise<IfIndex | undefined> {
    if (bootTimeMs() < this.#createLinkRetryAt) return undefined;
    const created = await createHelperLink(this.#options.rtnetlink, SOURCE_LINK);
    if (created.ok) {
      this.#sourcesByVip.clear();
      return this.#sourceLinkIndex;
    }
    this.#createLinkRetryAt = after(bootTimeMs(), RETRY_MS);
    this.#onFailure(created.error);
    return undefined;
  }

  #sourceOf(vip: Pick<KernelAddress, 'ip' | 'ifIndex'>): Ip | undefined {
    const { addresses, links } = this.#options.rtnetlink.observed();
    this.#ownAddresses ??= [...addresses.values()].filter((address) => {
      const link = links.get(address.ifIndex);
      if (!canBeSource(address) || link === undefined || this.#options.managedAddresses.isOurs(address))
        return false;
      return !isRoutedLink(link) && !isProxyAddress(address, link);
    });
    const need = this.#needs?.get(vip.ip) ?? 'unknown';
    const admittedIps = need === 'unknown' ? (this.#sourcesByVip.get(vip.ip) ?? []) : need;
    const admitted = this.#ownAddresses.filter(({ ip }) => admittedIps.includes(ip));
    // After a change of the host's address, the plan names only the old one until the next reconciliation.
    return sourceOf(vip, admitted.length > 0 ? admitted : this.#ownAddresses);
  }

  /** Returns a predicate for VIPs that kube-router routes itself. lbd adds no route for them, as kube-router would log an error. */
  #isLeftToKubeRouter(): (vip: Ip) => boolean {
    const { addresses, links } = this.#options.rtnetlink.observed();
    const ifIndex = links.values().find(({ name }) => name === KUBE_ROUTER_LINK)?.index;
    return (ip) => ifIndex !== undefined && addresses.has(addressKey({ ifIndex, ip, prefixLength: 32 }));
  }

  /** The requests that give a VIP exactly one local route, with the source IP `source`. Without `source`, they delete the VIP's routes. */
  #routeChanges(
    link: IfIndex,
    vip: Ip,
    source: Ip | undefined,
    isExempt: (vip: Ip) => boolean,
  ): RouteRequest[] {
    const sources = this.#sourcesByVip.get(vip) ?? [];
    const isMissing = source !== undefined && !sources.includes(source) && !isExempt(vip);
    return [
      ...(isMissing ? [sourceRoute('add-route', link, vip, source)] : []),
      ...sources
        .filter((each) => each !== source)
        .map((each) => sourceRoute('delete-route', link, vip, each)),
    ];
  }

  async #send(requests: readonly KernelRequest[], options: ApplyOptions = {}) {
    const outcomes = await this.#writer.write(requests, options);
    let error: string | undefined;
    for (const outcome of outcomes) {
      const { request } = outcome;
      if (!isRouteRequest(request) || request.source === undefined) continue;
      if (outcome.ok || outcome.errno === 'EEXIST' || outcome.errno === 'ESRCH')
        this.#recordRoute(request.destination.network, request.source, request.kind === 'add-route');
      else if (outcome.errno !== 'ETIME') error ??= outcome.message;
    }
    if (error !== undefined) this.#onFailure(error);
    return outcomes;
  }

  #recordRoute(vip: Ip, source: Ip, exists: boolean): void {
    const others = (this.#sourcesByVip.get(vip) ?? []).filter((each) => each !== source);
    if (exists || others.length > 0) this.#sourcesByVip.set(vip, exists ? [...others, source] : others);
    else this.#sourcesByVip.delete(vip);
  }

  #onFailure(error: string): void {
    if (this.#isClosed) return;
    this.#options.logger.warn({ error }, 'address.source-route-failed');
    this.#areRoutesStale = true;
    this.#repairSoon(RETRY_MS);
  }

  /** Schedules a repair of lbd's local routes to VIPs. This replaces a repair that is already scheduled. */
  #repairSoon(delayMs = 0): void {
    if (this.#isClosed) return;
    clearTimeout(this.#repairTimer);
    const waitMs = Math.max(delayMs, this.#earliestRepairAt - bootTimeMs());
    this.#repairTimer = setTimeout(() => void this.#enqueue(() => this.#repair()), waitMs);
  }

  async #repair(): Promise<void> {
    if (this.#isClosed) return;
    const { rtnetlink, managedAddresses, lifetimeMs } = this.#options;
    const { addresses } = rtnetlink.observed();
    const vips = () =>
      addresses
        .values()
        .filter(
          (each) => each.peer === ANCHOR_IP && this.#wantsRoute(each.ip) && managedAddresses.isOurs(each),
        );
    const link = this.#sourceLinkIndex ?? (vips().some(() => true) ? await this.#createLink() : undefined);
    if (link === undefined) return;
    this.#earliestRepairAt = after(bootTimeMs(), MIN_REPAIR_GAP_MS);
    if (this.#areRoutesStale && !(await this.#readRoutes(link))) return;
    const sources = new Map(vips().map((vip) => [vip.ip, this.#sourceOf(vip)]));
    const isExempt = this.#isLeftToKubeRouter();
    const allVips = [...new Set([...sources.keys(), ...this.#sourcesByVip.keys()])];
    const changes = allVips.flatMap((vip) => this.#routeChanges(link, vip, sources.get(vip), isExempt));
    const keepalive = keepaliveRequest(link, lifetimeMs());
    const hasKeepalive = addresses.has(addressKey(keepalive));
    if (sources.size === 0) await this.#send([...changes, ...(hasKeepalive ? [toRemoval(keepalive)] : [])]);
    else if (changes.length > 0 || !hasKeepalive) await this.#send([keepalive, ...changes]);
    if (this.#needs?.size === 0) await this.#deleteLink(link);
  }

  async #deleteLink(ifIndex: IfIndex): Promise<void> {
    const now = bootTimeMs();
    if (now < this.#earliestDeletionAt) return this.#repairSoon(this.#earliestDeletionAt - now);
    this.#earliestDeletionAt = after(now, MIN_DELETION_GAP_MS);
    const [outcome] = await this.#writer.write([{ kind: 'delete-link', ifIndex }]);
    if (outcome?.ok === false) this.#repairSoon(RETRY_MS);
    else this.#sourcesByVip.clear();
  }

  async #readRoutes(link: IfIndex): Promise<boolean> {
    this.#areRoutesStale = false;
    const dump = await this.#options.rtnetlink.readRoutes('v4', SOURCE_ROUTES);
    if (!dump.ok) {
      this.#onFailure(dump.error);
      return false;
    }
    this.#sourcesByVip.clear();
    for (const { ifIndex, destination, source } of dump.value)
      if (ifIndex === link && source !== undefined) this.#recordRoute(destination.network, source, true);
    return true;
  }
}
