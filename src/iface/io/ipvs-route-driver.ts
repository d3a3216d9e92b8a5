import { familyOf, type Ip } from '../../lib/ip.ts';
import type { Logger } from '../../lib/log/logger.ts';
import { ok, type Result } from '../../lib/result.ts';
import { type Instant, NEVER } from '../../lib/time.ts';
import { pollEvery } from '../../sys/poll-every.ts';
import { inOwnLoopTurn } from '../../sys/time-slices.ts';
import { findHelperLink, IPVS_LINK } from '../host/helper-links.ts';
import { KUBE_PROXY_LINK } from '../host/proxy-links.ts';
import { anchorRequest, isAnchor } from '../programming/anchor.ts';
import {
  IPVS_ROUTE_LIFETIME_S,
  type IpvsRoutes,
  type IsProxied,
  ipvsRoute,
  nextIpvsRoutes,
  vipsOfIpvsRoutes,
} from '../programming/ipvs-routes.ts';
import { SOURCE_ROUTES } from '../programming/source-routes.ts';
import type { IfIndex, KernelRequest } from '../types.ts';
import { AddressWriter } from './address-writer.ts';
import { createHelperLink } from './helper-link.ts';
import type { ManagedAddresses } from './managed-addresses.ts';
import type { Rtnetlink } from './netlink/rtnetlink.ts';

/** Each renewal also restores what another program has removed, and retries what the kernel has refused. */
const RENEW_EVERY_S = IPVS_ROUTE_LIFETIME_S / 5;
/** The most netlink requests per batch. Small, because a layer 2 VIP's request may have to wait for one batch. */
const MAX_BATCH_REQUESTS = 64;
/** The route is already there or gone, or lbd is exiting. */
const HARMLESS_ERRORS: ReadonlySet<string> = new Set(['EEXIST', 'ESRCH', 'ECANCELED']);

export type IpvsRouteOptions = {
  readonly rtnetlink: Pick<Rtnetlink, 'observed' | 'apply' | 'readRoutes'>;
  readonly managedAddresses: ManagedAddresses;
  readonly logger: Logger;
  readonly now: () => Instant;
};

/** Writes the routes of `ipvs-routes.ts`. The helper link exists as long as a route of either family does. */
export class IpvsRouteDriver {
  readonly #options: IpvsRouteOptions;
  readonly #writer: AddressWriter;
  /** Undefined until the first plan. */
  #isProxied: IsProxied | undefined;
  /** Undefined until the routes of the previous lbd process are read. */
  #routes: IpvsRoutes | undefined;
  /** The VIPs whose routes the last update may have failed to remove. */
  #leftOver: readonly Ip[] = [];
  #isDue = false;
  #isRenewalDue = true;
  #running: Promise<void> | undefined;
  #isClosed = false;
  readonly #stopRenewals = pollEvery(RENEW_EVERY_S, () => this.renew());

  constructor(options: IpvsRouteOptions) {
    this.#options = options;
    this.#writer = new AddressWriter(options.rtnetlink, options.managedAddresses);
  }

  plan(isProxied: IsProxied): void {
    this.#isProxied = isProxied;
    this.reconcile();
  }

  /** Call when the host's links or addresses have changed. */
  reconcile(): void {
    this.#isDue = true;
    if (this.#isClosed || this.#running !== undefined || (!this.#hasProxyLink && this.#link === undefined))
      return;
    this.#running = this.#run();
  }

  renew(): void {
    this.#isRenewalDue = true;
    this.reconcile();
  }

  /** Removes the routes and their link. Resolves with the first error. */
  async removeAll(): Promise<string | undefined> {
    this.close();
    await this.#running;
    const link = this.#link;
    if (link === undefined) return undefined;
    const vips = await this.#readVips();
    return vips.ok ? this.#removeWithLink(link, vips.value) : vips.error;
  }

  /** Leaves the routes to expire. */
  close(): void {
    this.#isClosed = true;
    this.#stopRenewals();
  }

  get #hasProxyLink(): boolean {
    const { links } = this.#options.rtnetlink.observed();
    return links.values().some(({ name }) => name === KUBE_PROXY_LINK);
  }

  get #link(): IfIndex | undefined {
    return findHelperLink(this.#options.rtnetlink.observed().links.values(), IPVS_LINK)?.index;
  }

  async #run(): Promise<void> {
    while (this.#isDue) {
      // This turn of the event loop may be busy with a failover.
      await new Promise<void>((resolve) => inOwnLoopTurn(resolve));
      this.#isDue = false;
      if (this.#isClosed || this.#isProxied === undefined) break;
      const error = await this.#update(this.#isProxied);
      if (error !== undefined && !this.#isClosed)
        this.#options.logger.warn({ error }, 'address.ipvs-route-failed');
      else this.#leftOver = [];
    }
    this.#running = undefined;
  }

  async #update(isProxied: IsProxied): Promise<string | undefined> {
    const { rtnetlink, managedAddresses, now } = this.#options;
    if (this.#routes === undefined) {
      const vips = await this.#readVips();
      if (!vips.ok) return vips.error;
      this.#routes = new Map(vips.value.map((ip) => [ip, NEVER]));
    }
    const previous = this.#routes;
    const addresses = rtnetlink.observed().addresses.values();
    const held = addresses
      .filter((each) => managedAddresses.isOurs(each) && !isAnchor(each))
      .map(({ ip }) => ip);
    const routes: IpvsRoutes = this.#hasProxyLink
      ? nextIpvsRoutes(previous, held, isProxied, now())
      : new Map();
    const added = [...routes.keys().filter((ip) => this.#isRenewalDue || !previous.has(ip))];
    const removed = [...previous.keys(), ...this.#leftOver].filter((ip) => !routes.has(ip));
    this.#routes = routes;
    this.#leftOver = removed;
    this.#isRenewalDue = false;
    if (added.length > 0 && this.#link === undefined) {
      const created = await createHelperLink(rtnetlink, IPVS_LINK);
      if (!created.ok) return created.error;
    }
    const link = this.#link;
    if (link === undefined) return undefined;
    if (routes.size === 0) return this.#removeWithLink(link, removed);
    return this.#send([
      ...removed.map((ip) => ipvsRoute('delete-route', link, ip)),
      ...(added.length > 0 ? [anchorRequest(link, IPVS_ROUTE_LIFETIME_S)] : []),
      ...added.map((ip) => ipvsRoute('add-route', link, ip)),
    ]);
  }

  /** IPv4 routes go with the link. */
  #removeWithLink(link: IfIndex, vips: readonly Ip[]): Promise<string | undefined> {
    const routes = vips
      .filter((ip) => familyOf(ip) === 'v6')
      .map((ip) => ipvsRoute('delete-route', link, ip));
    return this.#send([...routes, { kind: 'delete-link', ifIndex: link }]);
  }

  async #readVips(): Promise<Result<readonly Ip[], string>> {
    const { rtnetlink } = this.#options;
    const v4 = await rtnetlink.readRoutes('v4', SOURCE_ROUTES);
    if (!v4.ok) return v4;
    const v6 = await rtnetlink.readRoutes('v6', SOURCE_ROUTES);
    return v6.ok ? ok(vipsOfIpvsRoutes([...v4.value, ...v6.value])) : v6;
  }

  async #send(requests: readonly KernelRequest[]): Promise<string | undefined> {
    let error: string | undefined;
    for (let from = 0; from < requests.length; from += MAX_BATCH_REQUESTS)
      for (const outcome of await this.#writer.write(requests.slice(from, from + MAX_BATCH_REQUESTS)))
        if (!outcome.ok && !HARMLESS_ERRORS.has(outcome.errno)) error ??= outcome.message;
    return error;
  }
}
