/**
 * Holds the state for a host's routed VIPs that `routed-diff.ts` cannot read from the kernel: the desired VIPs, the backoff for
 * rejected requests, and what other programs have removed. It has no clock and no I/O, and is bounded by the desired VIPs.
 */

import { formatPrefix, type Ip } from '../../lib/ip.ts';
import { after, earliest, type Instant, NEVER } from '../../lib/time.ts';
import type { KernelState } from '../host/observed.ts';
import { isAddressRequest, isRouteRequest } from '../netlink/netlink-requests.ts';
import { retryAtAfterFailure } from '../programming/kernel-backoff.ts';
import type { AddressRequest, AddressStatus, KernelRequest, RouteRequest } from '../types.ts';
import { type LinkTypeChoice, linkTypeWithoutCilium } from './link-type.ts';
import {
  cleanupRequests,
  diffRoutedVips,
  mayStay,
  prefixLengthOf,
  type RoutedDiff,
  type RoutedInput,
} from './routed-diff.ts';
import { isRoutedLink, loadModuleAdvice, type RoutedLinkType } from './routed-link.ts';
import type { DesiredRoutedVip, RoutedLinkStatus, RoutedReport } from './routed-types.ts';

/** The most times that lbd repeats a successful request per `REPEAT_WINDOW_MS`, in case another program keeps undoing it. */
const MAX_REQUEST_REPEATS = 3;
const REPEAT_WINDOW_MS = 1_000;

type Failure = { readonly message: string; readonly attempts: number; readonly retryAt: Instant };

export type RoutedOutcome =
  | { readonly ok: true; readonly request: KernelRequest }
  | { readonly ok: false; readonly request: KernelRequest; readonly errno: string; readonly message: string };

export type RoutedVipsOptions = Pick<RoutedInput, 'settings' | 'isOurs' | 'hasProtocolTags'> & {
  /** Returns false while routers may still send traffic for the VIP to this host. */
  readonly mayRemove?: ((ip: Ip) => boolean) | undefined;
  /** Resolves `settings.type` for the host as it is now. Default: as on a host without Cilium. */
  readonly chooseLinkType?: (() => LinkTypeChoice) | undefined;
};

export class RoutedVips {
  #options: RoutedVipsOptions;
  /** The routed VIPs, and whether this host should serve each. Undefined until they are known; lbd changes nothing until then. */
  #desired: ReadonlyMap<Ip, DesiredRoutedVip> | undefined;
  #isComplete = false;
  #isUnwanted: RoutedInput['isUnwanted'] = () => false;
  #isStopped = false;
  /** The netlink requests that the kernel rejected, each with its error and retry time. */
  readonly #failures = new Map<string, Failure>();
  /** When each VIP was first seen in the kernel. */
  readonly #heldSince = new Map<Ip, Instant>();
  /** How often each netlink request has recently succeeded. lbd limits repeats, in case another program keeps undoing the request. */
  readonly #successCounts = new Map<string, { readonly since: Instant; count: number }>();
  #countsExpiredAt = 0 as Instant;
  #repairCount = 0;
  readonly #repairCountByIp = new Map<Ip, number>();
  /** True if lbd's dummy link existed and was up at the last reconciliation. */
  #hadLink = false;
  /** The routes that lbd created and believes to exist: those in the last dump, and those that the kernel has accepted since. */
  #knownRoutes = new Set<string>();
  /** The VIPs' routes that were missing from the kernel at the last reconciliation, so that each loss is counted once. */
  #missingRoutes: ReadonlySet<string> = new Set();
  /** The preferred type that the kernel has turned out to lack. */
  #missingLinkType: RoutedLinkType | undefined;
  #linkError: string | undefined;
  #nextRepeatAt: Instant = NEVER;
  #reports: RoutedReport[] = [];

  constructor(options: RoutedVipsOptions) {
    this.#options = options;
  }

  /** Sets the desired routed VIPs, and returns whether they changed. If the list is incomplete, lbd removes only `isUnwanted` VIPs. */
  setDesired(
    desired: readonly DesiredRoutedVip[],
    isComplete: boolean,
    isUnwanted: RoutedInput['isUnwanted'] = () => false,
  ): boolean {
    const previous = this.#desired;
    const isSame =
      previous?.size === desired.length &&
      isComplete === this.#isComplete &&
      desired.every((address) => isSameDesiredVip(address, previous.get(address.ip)));
    this.#desired = new Map(desired.map((address) => [address.ip, address]));
    this.#isComplete = isComplete;
    this.#isUnwanted = isUnwanted;
    if (isSame) return false;
    for (const map of [this.#heldSince, this.#repairCountByIp])
      for (const ip of map.keys()) if (!this.#desired.has(ip)) map.delete(ip);
    return true;
  }

  set interface(name: string) {
    const { settings } = this.#options;
    if (settings.interface !== name)
      this.#options = { ...this.#options, settings: { ...settings, interface: name } };
  }

  get interface(): string {
    return this.#options.settings.interface;
  }

  /** Makes `requests()` remove everything that lbd created, because the daemon is stopping, not restarting. */
  stop(): void {
    this.#isStopped = true;
  }

  get isStopped(): boolean {
    return this.#isStopped;
  }

  /** The requests to send to the kernel now. Empty if the kernel is up to date, or if all requests are in backoff. */
  requests(observed: KernelState, now: Instant): readonly KernelRequest[] {
    if (this.#isStopped) return cleanupRequests({ ...this.#options, type: this.#linkType, observed });
    const diff = this.#diff(observed);
    if (diff === undefined) return [];
    this.#detectDrift(diff, observed.connectedRoutes !== undefined, now);
    this.#expireSuccessCounts(now);
    if (this.#failures.size > 0) {
      const requestKeys = new Set(diff.requests.map(keyOf));
      for (const key of this.#failures.keys()) if (!requestKeys.has(key)) this.#failures.delete(key);
    }
    this.#nextRepeatAt = NEVER;
    const areRoutesKnown = observed.connectedRoutes !== undefined;
    return diff.requests.filter((request) => {
      if (request.kind === 'delete' && this.#mustStay(request.ip)) return false;
      // The route dump is outdated. Skip a route that the kernel has already accepted, instead of adding it twice.
      if (!areRoutesKnown && request.kind === 'add-route' && this.#hasRoute(request)) return false;
      return this.#isDue(keyOf(request), now);
    });
  }

  #mustStay(ip: Ip): boolean {
    const wanted = this.#desired?.get(ip);
    return (wanted === undefined || !mayStay(wanted)) && this.#options.mayRemove?.(ip) === false;
  }

  #hasRoute({ destination }: RouteRequest): boolean {
    return this.#knownRoutes.has(formatPrefix(destination));
  }

  #onRouteAccepted({ kind, destination }: RouteRequest): void {
    if (this.#options.settings.routes === undefined) return;
    const route = formatPrefix(destination);
    if (kind === 'add-route') this.#knownRoutes.add(route);
    else this.#knownRoutes.delete(route);
  }

  onResponses(outcomes: readonly RoutedOutcome[], now: Instant): void {
    let added = 0;
    let removed = 0;
    for (const outcome of outcomes) {
      if (outcome.ok) {
        this.#failures.delete(keyOf(outcome.request));
        this.#countSuccess(keyOf(outcome.request), now);
        if (outcome.request.kind === 'add') added += 1;
        else if (outcome.request.kind === 'delete') removed += 1;
        else if (outcome.request.kind === 'create-link') this.#onLinkCreated(outcome.request.type);
        else if (isRouteRequest(outcome.request)) this.#onRouteAccepted(outcome.request);
      } else this.#onFailure(outcome, now);
    }
    if (added + removed > 0) this.#reports.push({ kind: 'programmed', added, removed });
  }

  /** When to call `requests()` again, even if nothing changes. */
  deadline(): Instant {
    let at = this.#nextRepeatAt;
    for (const { retryAt } of this.#failures.values()) at = earliest(at, retryAt);
    return at;
  }

  /** Returns the log events since the last call. */
  takeReports(): readonly RoutedReport[] {
    const reports = this.#reports;
    this.#reports = [];
    return reports;
  }

  statuses(observed: KernelState, now: Instant): readonly AddressStatus[] {
    const diff = this.#diff(observed);
    if (diff === undefined || this.#desired === undefined) return [];
    return [...this.#desired.values()].map((wanted) => this.#status(wanted, diff, now));
  }

  /** Whether the dummy link cannot be created, because another link has its name or the kernel rejects it. */
  get lacksLink(): boolean {
    return this.#linkError !== undefined;
  }

  linkStatus(observed: KernelState): RoutedLinkStatus {
    const { settings, isOurs } = this.#options;
    const link = [...observed.links.values()].find(({ name }) => name === settings.interface);
    const isOwn = link !== undefined && isRoutedLink(link);
    let addresses = 0;
    if (isOwn) {
      for (const address of observed.addresses.values())
        if (address.ifIndex === link.index && isOurs(address)) addresses += 1;
    }
    return {
      interface: settings.interface,
      type: isOwn ? (link.kind as RoutedLinkType) : undefined,
      addresses,
      repairs: this.#repairCount,
      obstacle: this.#linkError,
      note: isOwn ? this.#linkTypeChoice.notes[link.kind as RoutedLinkType] : undefined,
    };
  }

  get #linkTypeChoice(): LinkTypeChoice {
    const { chooseLinkType, settings } = this.#options;
    return chooseLinkType?.() ?? linkTypeWithoutCilium(settings.type);
  }

  get #linkType(): RoutedLinkType {
    const { preferred, fallback = preferred } = this.#linkTypeChoice;
    return preferred === this.#missingLinkType ? fallback : preferred;
  }

  #diff(observed: KernelState): RoutedDiff | undefined {
    if (this.#desired === undefined) return undefined;
    const { settings, isOurs, hasProtocolTags } = this.#options;
    const desired = this.#desired;
    return diffRoutedVips({
      settings,
      isOurs,
      hasProtocolTags,
      desired,
      isComplete: this.#isComplete,
      isUnwanted: this.#isUnwanted,
      observed,
      type: this.#linkType,
    });
  }

  #isDue(key: string, now: Instant): boolean {
    const failure = this.#failures.get(key);
    if (failure !== undefined && now < failure.retryAt) return false;
    const successes = this.#successCounts.get(key);
    if (successes === undefined || successes.count < MAX_REQUEST_REPEATS) return true;
    const allowedAt = after(successes.since, REPEAT_WINDOW_MS);
    if (now >= allowedAt) return true;
    this.#nextRepeatAt = earliest(this.#nextRepeatAt, allowedAt);
    return false;
  }

  #countSuccess(key: string, now: Instant): void {
    const successes = this.#successCounts.get(key);
    if (successes === undefined || now >= after(successes.since, REPEAT_WINDOW_MS))
      this.#successCounts.set(key, { since: now, count: 1 });
    else successes.count += 1;
  }

  #expireSuccessCounts(now: Instant): void {
    if (now < after(this.#countsExpiredAt, REPEAT_WINDOW_MS)) return;
    this.#countsExpiredAt = now;
    for (const [key, { since }] of this.#successCounts)
      if (now >= after(since, REPEAT_WINDOW_MS)) this.#successCounts.delete(key);
  }

  /** Records which VIPs the kernel has, and reports the VIPs, routes or link that have disappeared and will be repaired. */
  #detectDrift(diff: RoutedDiff, areRoutesKnown: boolean, now: Instant): void {
    const linkError = diff.link.kind === 'obstructed' ? diff.link.reason : undefined;
    if (linkError !== undefined && linkError !== this.#linkError)
      this.#reports.push({ kind: 'link-failed', reason: linkError });
    // While lbd retries creating the dummy link, keep showing the kernel's last error.
    if (diff.link.kind !== 'missing' || !diff.requests.some(({ kind }) => kind === 'create-link'))
      this.#linkError = linkError;
    const missingVips: Ip[] = [];
    for (const { ip, placement } of this.#desired?.values() ?? []) {
      if (diff.present.has(ip)) {
        if (!this.#heldSince.has(ip)) this.#heldSince.set(ip, now);
      } else if (this.#heldSince.delete(ip) && placement === 'here') missingVips.push(ip);
    }
    const hasLostLink = this.#detectLostLink(diff);
    const lostRoutes = this.#detectLostRoutes(diff, areRoutesKnown);
    // Report no repairs if the link is blocked by another program, because lbd changes nothing on it.
    if (linkError !== undefined) return;
    for (const ip of missingVips) this.#repairCountByIp.set(ip, (this.#repairCountByIp.get(ip) ?? 0) + 1);
    const repairs = missingVips.length + lostRoutes.length + (hasLostLink ? 1 : 0);
    if (repairs === 0) return;
    this.#repairCount += repairs;
    this.#reports.push({
      kind: 'repaired',
      link: hasLostLink,
      addresses: missingVips.length,
      routes: lostRoutes.length,
      example: missingVips[0],
      route: lostRoutes[0],
    });
  }

  /** Whether the dummy link has been removed, set down or given another MAC since the last reconciliation. */
  #detectLostLink({ link, requests }: RoutedDiff): boolean {
    const hadLink = this.#hadLink;
    const needsSetup = requests.some(isLinkSetup);
    this.#hadLink = link.kind === 'ready' && !needsSetup;
    // Forget lbd's routes if the link is missing or down, because the kernel has removed them.
    const isUp = link.kind === 'ready' && !requests.some(({ kind }) => kind === 'raise-link');
    if (!isUp) this.#knownRoutes.clear();
    return hadLink && needsSetup;
  }

  /**
   * Returns the routes that another program removed since the last reconciliation. A route that the kernel creates counts as soon as
   * it is missing, because it came with its address. A route that lbd creates counts only if it existed before and a fresh dump lacks
   * it.
   */
  #detectLostRoutes({ requests, routes }: RoutedDiff, areRoutesKnown: boolean): readonly string[] {
    const createsOwnRoutes = this.#options.settings.routes !== undefined;
    const missingRoutes = new Set<string>();
    for (const request of requests)
      if (request.kind === 'add-route') missingRoutes.add(formatPrefix(request.destination));
    const previous = this.#missingRoutes;
    this.#missingRoutes = areRoutesKnown ? missingRoutes : missingRoutes.union(previous);
    if (!createsOwnRoutes) return [...missingRoutes.difference(previous)];
    if (!areRoutesKnown) return [];
    const knownRoutes = this.#knownRoutes;
    this.#knownRoutes = new Set(routes);
    return [...missingRoutes.intersection(knownRoutes)];
  }

  #onLinkCreated(type: RoutedLinkType): void {
    this.#linkError = undefined;
    this.#reports.push({ kind: 'link-made', type, reason: this.#linkTypeChoice.notes[type] });
  }

  #onFailure({ request, errno, message }: Extract<RoutedOutcome, { ok: false }>, now: Instant): void {
    // The address, route or link is already gone. Count the request as a success, so that the limit on repeated requests applies to it.
    const isGone =
      (request.kind === 'delete' && errno === 'EADDRNOTAVAIL') ||
      (request.kind === 'delete-route' && errno === 'ESRCH') ||
      errno === 'ENODEV' ||
      // There is nothing to configure if the kernel lacks the address family.
      (request.kind === 'configure-link' && errno === 'EAFNOSUPPORT');
    if (isGone) return this.#countSuccess(keyOf(request), now);
    const isTypeMissing = request.kind === 'create-link' && errno === 'EOPNOTSUPP';
    const { preferred, fallback } = this.#linkTypeChoice;
    if (isTypeMissing && fallback !== undefined && request.type === preferred) {
      this.#missingLinkType = preferred;
      return;
    }
    const key = keyOf(request);
    const attempts = (this.#failures.get(key)?.attempts ?? 0) + 1;
    const reason = isTypeMissing
      ? `the kernel has no ${request.type} device for ${request.name}: ${loadModuleAdvice(request.type)}`
      : message;
    const retryAt = retryAtAfterFailure(attempts, now);
    this.#failures.set(key, { message: reason, attempts, retryAt });
    if (request.kind === 'create-link') {
      this.#linkError = reason;
      if (attempts === 1) this.#reports.push({ kind: 'link-failed', reason });
      return;
    }
    // Report EEXIST only on the second attempt. The first may be lbd's own address, whose notification has not arrived yet.
    if (attempts === (errno === 'EEXIST' ? 2 : 1)) this.#reports.push({ kind: 'failed', reason });
  }

  #status(wanted: DesiredRoutedVip, diff: RoutedDiff, now: Instant): AddressStatus {
    const { ip, services, placement, reason } = wanted;
    const { settings } = this.#options;
    const isPresent = diff.present.has(ip);
    const prefixLength = prefixLengthOf(wanted, settings);
    const since = this.#heldSince.get(ip) ?? now;
    const common = {
      ip,
      services,
      kind: 'virtual' as const,
      interface: isPresent ? settings.interface : undefined,
      prefixLength: isPresent ? prefixLength : undefined,
      lifetimeLeftMs: isPresent ? ('permanent' as const) : undefined,
      heldSinceMs: isPresent ? now - since : undefined,
      announcements: 0,
      unsentFrames: 0,
      repairs: this.#repairCountByIp.get(ip) ?? 0,
      reason,
    };
    if (isPresent) return { ...common, state: 'held' };
    const isServedByOthers = placement === 'kept' && wanted.others !== undefined && wanted.others !== 'none';
    if (placement === 'elsewhere' || isServedByOthers) return { ...common, state: 'elsewhere' };
    if (placement !== 'here') return { ...common, state: 'unserved' };
    const linkError = diff.link.kind === 'obstructed' ? diff.link.reason : this.#linkError;
    if (diff.link.kind !== 'ready' && linkError !== undefined)
      return { ...common, state: 'no-interface', reason: linkError };
    const ifIndex = diff.link.kind === 'ready' ? diff.link.link.index : undefined;
    const failure =
      ifIndex === undefined
        ? undefined
        : this.#failures.get(addressKey({ kind: 'add', ip, prefixLength, ifIndex }));
    if (failure !== undefined) return { ...common, state: 'failed', reason: failure.message };
    return { ...common, state: 'adding' };
  }
}

function isLinkSetup({ kind }: KernelRequest): boolean {
  return kind === 'create-link' || kind === 'raise-link' || kind === 'mark-link';
}

function isSameDesiredVip(wanted: DesiredRoutedVip, previous: DesiredRoutedVip | undefined): boolean {
  if (previous === undefined || wanted.placement !== previous.placement) return false;
  const [route, previousRoute] = [wanted.route, previous.route];
  return route.length === previousRoute.length && route.network === previousRoute.network;
}

/** Identifies a request for backoff. The key includes the link's index, so that a recreated link starts without backoff. */
function keyOf(request: KernelRequest): string {
  if (isAddressRequest(request)) return addressKey(request);
  if (isRouteRequest(request))
    return `${request.kind} ${formatPrefix(request.destination)} on ${request.ifIndex}`;
  if (request.kind === 'create-link') return request.kind;
  const family = request.kind === 'configure-link' ? request.family : '';
  return `${request.kind} ${family} ${request.ifIndex}`;
}

function addressKey({
  kind,
  ip,
  prefixLength,
  ifIndex,
}: Pick<AddressRequest, 'kind' | 'ip' | 'prefixLength' | 'ifIndex'>): string {
  return `${kind} ${ip}/${prefixLength} on ${ifIndex}`;
}
