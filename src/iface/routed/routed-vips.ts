import { formatPrefix, type Ip } from '../../lib/ip.ts';
import { after, earliest, type Instant, NEVER } from '../../lib/time.ts';
import type { Observed } from '../host/observed.ts';
import { isAddressRequest, isRouteRequest } from '../netlink/netlink-requests.ts';
import { retryAfterRefusal } from '../programming/kernel-backoff.ts';
import type { AddressRequest, AddressStatus, KernelRequest, RouteRequest } from '../types.ts';
import {
  mayStay,
  planRemoval,
  planVirtual,
  prefixLengthOf,
  type VirtualInput,
  type VirtualPlan,
} from './routed-diff.ts';
import { isVirtualLink, loadModule, type VirtualLinkType, WHY_BRIDGE } from './routed-link.ts';
import type { DesiredVirtual, VirtualLinkStatus, VirtualReport, VirtualSettings } from './routed-types.ts';

/**
 * Holds the state for a host's routed VIPs that `routed-diff.ts` cannot read from the kernel: the desired VIPs, the backoff for
 * rejected requests, and what other programs have removed. It has no clock and no I/O, and is bounded by the desired VIPs.
 */

/** Limits how often an identical request succeeds per `REPEAT_WINDOW_MS`, because another program may keep removing an address. */
const REPEATS_MAX = 3;
const REPEATS_MS = 1_000;

type Failure = { readonly message: string; readonly attempts: number; readonly retryAt: Instant };

export type VirtualOutcome =
  | { readonly ok: true; readonly request: KernelRequest }
  | { readonly ok: false; readonly request: KernelRequest; readonly errno: string; readonly message: string };

export type VirtualAddressesOptions = Pick<VirtualInput, 'settings' | 'isOurs' | 'kernelTags'> & {
  /** Returns false while routers may still send traffic for the VIP to this host. */
  readonly mayRemove?: ((ip: Ip) => boolean) | undefined;
};

export class VirtualAddresses {
  #options: VirtualAddressesOptions;
  /** Undefined until the desired VIPs are known. Until then, lbd changes nothing. */
  #desired: ReadonlyMap<Ip, DesiredVirtual> | undefined;
  #isComplete = false;
  #isUnwanted: VirtualInput['isUnwanted'] = () => false;
  #isStopped = false;
  /** The requests that the kernel rejected, by `keyOf()`. */
  readonly #failures = new Map<string, Failure>();
  /** When each VIP was first seen in the kernel. */
  readonly #since = new Map<Ip, Instant>();
  /** How often each request has succeeded in its current window. `#sweep()` removes expired windows. */
  readonly #done = new Map<string, { readonly since: Instant; count: number }>();
  #sweptAt = 0 as Instant;
  #repairs = 0;
  /** The number of repairs of each desired VIP. */
  readonly #repairsOf = new Map<Ip, number>();
  /** True if the dummy link existed, was up and was lbd's at the last reconciliation. */
  #hadLink = false;
  /** The routes created by lbd that were in the last dump, or that the kernel has accepted since. */
  #hadRoutes = new Set<string>();
  /** The routes that were missing at the last reconciliation. */
  #lackedRoutes: ReadonlySet<string> = new Set();
  #type: VirtualLinkType;
  #obstacle: string | undefined;
  #nextRepeatAt: Instant = NEVER;
  #reports: VirtualReport[] = [];

  constructor(options: VirtualAddressesOptions) {
    this.#options = options;
    const { type } = options.settings;
    this.#type = type === 'auto' ? 'dummy' : type;
  }

  /** Sets the desired VIPs, and returns whether they changed. While the list is incomplete, an unlisted address stays unless `isUnwanted`. */
  want(
    desired: readonly DesiredVirtual[],
    isComplete: boolean,
    isUnwanted: VirtualInput['isUnwanted'] = () => false,
  ): boolean {
    const before = this.#desired;
    const isSame =
      before?.size === desired.length &&
      isComplete === this.#isComplete &&
      desired.every((address) => isSameRequest(address, before.get(address.ip)));
    this.#desired = new Map(desired.map((address) => [address.ip, address]));
    this.#isComplete = isComplete;
    this.#isUnwanted = isUnwanted;
    if (isSame) return false;
    for (const map of [this.#since, this.#repairsOf])
      for (const ip of map.keys()) if (!this.#desired.has(ip)) map.delete(ip);
    return true;
  }

  /** Sets the name for lbd's dummy link. */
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
  requests(observed: Observed, now: Instant): readonly KernelRequest[] {
    if (this.#isStopped) return planRemoval({ ...this.#options, type: this.#type, observed });
    const plan = this.#plan(observed);
    if (plan === undefined) return [];
    this.#noticeChanges(plan, observed.connectedRoutes !== undefined, now);
    this.#sweep(now);
    if (this.#failures.size > 0) {
      const asked = new Set(plan.requests.map(keyOf));
      for (const key of this.#failures.keys()) if (!asked.has(key)) this.#failures.delete(key);
    }
    this.#nextRepeatAt = NEVER;
    const areRoutesKnown = observed.connectedRoutes !== undefined;
    return plan.requests.filter((request) => {
      if (request.kind === 'delete' && this.#hasToStay(request.ip)) return false;
      // The kernel has accepted this route, but lbd has not dumped the routes since.
      if (!areRoutesKnown && request.kind === 'add-route' && this.#hasRoute(request)) return false;
      return this.#isDue(keyOf(request), now);
    });
  }

  #hasToStay(ip: Ip): boolean {
    const wanted = this.#desired?.get(ip);
    return (wanted === undefined || !mayStay(wanted)) && this.#options.mayRemove?.(ip) === false;
  }

  #hasRoute({ destination }: RouteRequest): boolean {
    return this.#hadRoutes.has(formatPrefix(destination));
  }

  #routeGranted({ kind, destination }: RouteRequest): void {
    if (this.#options.settings.routes === undefined) return;
    const route = formatPrefix(destination);
    if (kind === 'add-route') this.#hadRoutes.add(route);
    else this.#hadRoutes.delete(route);
  }

  /** Records the kernel's responses to the requests. */
  answered(outcomes: readonly VirtualOutcome[], now: Instant): void {
    let added = 0;
    let removed = 0;
    for (const outcome of outcomes) {
      if (outcome.ok) {
        this.#failures.delete(keyOf(outcome.request));
        this.#count(keyOf(outcome.request), now);
        if (outcome.request.kind === 'add') added += 1;
        else if (outcome.request.kind === 'delete') removed += 1;
        else if (outcome.request.kind === 'create-link') this.#linkMade();
        else if (isRouteRequest(outcome.request)) this.#routeGranted(outcome.request);
      } else this.#failed(outcome, now);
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
  takeReports(): readonly VirtualReport[] {
    const reports = this.#reports;
    this.#reports = [];
    return reports;
  }

  statuses(observed: Observed, now: Instant): readonly AddressStatus[] {
    const plan = this.#plan(observed);
    if (plan === undefined || this.#desired === undefined) return [];
    return [...this.#desired.values()].map((wanted) => this.#status(wanted, plan, now));
  }

  /** Whether the dummy link cannot be created, because another link has its name or the kernel rejects it. */
  get lacksLink(): boolean {
    return this.#obstacle !== undefined;
  }

  linkStatus(observed: Observed): VirtualLinkStatus {
    const { settings, isOurs } = this.#options;
    const link = [...observed.links.values()].find(({ name }) => name === settings.interface);
    const isOwn = link !== undefined && isVirtualLink(link);
    let addresses = 0;
    if (isOwn) {
      for (const address of observed.addresses.values())
        if (address.ifIndex === link.index && isOurs(address)) addresses += 1;
    }
    return {
      interface: settings.interface,
      type: isOwn ? (link.kind as VirtualLinkType) : undefined,
      addresses,
      repairs: this.#repairs,
      obstacle: this.#obstacle,
      note: isOwn && link.kind === 'bridge' ? whyBridge(settings) : undefined,
    };
  }

  #plan(observed: Observed): VirtualPlan | undefined {
    if (this.#desired === undefined) return undefined;
    const { settings, isOurs, kernelTags } = this.#options;
    const desired = this.#desired;
    return planVirtual({
      settings,
      isOurs,
      kernelTags,
      desired,
      isComplete: this.#isComplete,
      isUnwanted: this.#isUnwanted,
      observed,
      type: this.#type,
    });
  }

  #isDue(key: string, now: Instant): boolean {
    const failure = this.#failures.get(key);
    if (failure !== undefined && now < failure.retryAt) return false;
    const done = this.#done.get(key);
    if (done === undefined || done.count < REPEATS_MAX) return true;
    const againAt = after(done.since, REPEATS_MS);
    if (now >= againAt) return true;
    this.#nextRepeatAt = earliest(this.#nextRepeatAt, againAt);
    return false;
  }

  #count(key: string, now: Instant): void {
    const done = this.#done.get(key);
    if (done === undefined || now >= after(done.since, REPEATS_MS))
      this.#done.set(key, { since: now, count: 1 });
    else done.count += 1;
  }

  #sweep(now: Instant): void {
    if (now < after(this.#sweptAt, REPEATS_MS)) return;
    this.#sweptAt = now;
    for (const [key, { since }] of this.#done) if (now >= after(since, REPEATS_MS)) this.#done.delete(key);
  }

  /** Records which VIPs the kernel has, and counts desired objects that have disappeared as repairs. */
  #noticeChanges(plan: VirtualPlan, areRoutesKnown: boolean, now: Instant): void {
    const obstacle = plan.link.kind === 'obstructed' ? plan.link.reason : undefined;
    if (obstacle !== undefined && obstacle !== this.#obstacle)
      this.#reports.push({ kind: 'link-failed', reason: obstacle });
    // Keep the kernel's error about creating the link for as long as lbd retries.
    if (plan.link.kind !== 'missing' || !plan.requests.some(({ kind }) => kind === 'create-link'))
      this.#obstacle = obstacle;
    const missing: Ip[] = [];
    for (const { ip, standing } of this.#desired?.values() ?? []) {
      if (plan.present.has(ip)) {
        if (!this.#since.has(ip)) this.#since.set(ip, now);
      } else if (this.#since.delete(ip) && standing === 'here') missing.push(ip);
    }
    const hasLostLink = this.#noticeLink(plan);
    const lostRoutes = this.#noticeRoutes(plan, areRoutesKnown);
    // lbd repairs nothing on a link that now belongs to another program.
    if (obstacle !== undefined) return;
    for (const ip of missing) this.#repairsOf.set(ip, (this.#repairsOf.get(ip) ?? 0) + 1);
    const repairs = missing.length + lostRoutes.length + (hasLostLink ? 1 : 0);
    if (repairs === 0) return;
    this.#repairs += repairs;
    this.#reports.push({
      kind: 'repaired',
      link: hasLostLink,
      addresses: missing.length,
      routes: lostRoutes.length,
      example: missing[0],
      route: lostRoutes[0],
    });
  }

  /** Whether the link was intact at the last reconciliation, and must now be created, brought up or given its MAC back. */
  #noticeLink({ link, requests }: VirtualPlan): boolean {
    const hadLink = this.#hadLink;
    const isToBeMade = requests.some(makesLink);
    this.#hadLink = link.kind === 'ready' && !isToBeMade;
    // The kernel removes all addresses with the link, and all routes when the link goes down.
    const isUp = link.kind === 'ready' && !requests.some(({ kind }) => kind === 'raise-link');
    if (!isUp) this.#hadRoutes.clear();
    return hadLink && isToBeMade;
  }

  /**
   * Returns the routes that another program removed since the last reconciliation. Every newly missing kernel-created route counts,
   * because it came with its address. A route that lbd creates counts only if it existed before and is missing from a fresh dump.
   */
  #noticeRoutes({ requests, routes }: VirtualPlan, areKnown: boolean): readonly string[] {
    const isOwn = this.#options.settings.routes !== undefined;
    const lacked = new Set<string>();
    for (const request of requests)
      if (request.kind === 'add-route') lacked.add(formatPrefix(request.destination));
    const before = this.#lackedRoutes;
    this.#lackedRoutes = areKnown ? lacked : lacked.union(before);
    if (!isOwn) return [...lacked.difference(before)];
    if (!areKnown) return [];
    const had = this.#hadRoutes;
    this.#hadRoutes = new Set(routes);
    return [...lacked.intersection(had)];
  }

  #linkMade(): void {
    this.#obstacle = undefined;
    const reason = this.#type === 'bridge' ? whyBridge(this.#options.settings) : undefined;
    this.#reports.push({ kind: 'link-made', type: this.#type, reason });
  }

  #failed({ request, errno, message }: Extract<VirtualOutcome, { ok: false }>, now: Instant): void {
    // The object or its link is already gone, and a notification will follow. Count a success, so that retries are limited if none arrives.
    const isGone =
      (request.kind === 'delete' && errno === 'EADDRNOTAVAIL') ||
      (request.kind === 'delete-route' && errno === 'ESRCH') ||
      errno === 'ENODEV' ||
      // There is nothing to configure if the kernel lacks the address family.
      (request.kind === 'configure-link' && errno === 'EAFNOSUPPORT');
    if (isGone) return this.#count(keyOf(request), now);
    const isTypeMissing = request.kind === 'create-link' && errno === 'EOPNOTSUPP';
    if (isTypeMissing && this.#options.settings.type === 'auto' && this.#type === 'dummy') {
      this.#type = 'bridge';
      return;
    }
    const key = keyOf(request);
    const attempts = (this.#failures.get(key)?.attempts ?? 0) + 1;
    const reason = isTypeMissing
      ? `the kernel has no ${this.#type} device for ${request.name}: ${loadModule(this.#type)}`
      : message;
    const retryAt = retryAfterRefusal(attempts, now);
    this.#failures.set(key, { message: reason, attempts, retryAt });
    if (request.kind === 'create-link') {
      this.#obstacle = reason;
      if (attempts === 1) this.#reports.push({ kind: 'link-failed', reason });
      return;
    }
    // A first EEXIST is not reported, because the kernel may acknowledge an earlier add before it sends the notification.
    if (attempts === (errno === 'EEXIST' ? 2 : 1)) this.#reports.push({ kind: 'failed', reason });
  }

  #status(wanted: DesiredVirtual, plan: VirtualPlan, now: Instant): AddressStatus {
    const { ip, services, standing, reason } = wanted;
    const { settings } = this.#options;
    const isPresent = plan.present.has(ip);
    const prefixLength = prefixLengthOf(wanted, settings);
    const since = this.#since.get(ip) ?? now;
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
      repairs: this.#repairsOf.get(ip) ?? 0,
      reason,
    };
    if (isPresent) return { ...common, state: 'held' };
    const isLeft = standing === 'kept' && wanted.others !== undefined && wanted.others !== 'none';
    if (standing === 'elsewhere' || isLeft) return { ...common, state: 'elsewhere' };
    if (standing !== 'here') return { ...common, state: 'unserved' };
    const obstacle = plan.link.kind === 'obstructed' ? plan.link.reason : this.#obstacle;
    if (plan.link.kind !== 'ready' && obstacle !== undefined)
      return { ...common, state: 'no-interface', reason: obstacle };
    const ifIndex = plan.link.kind === 'ready' ? plan.link.link.index : undefined;
    const failure =
      ifIndex === undefined
        ? undefined
        : this.#failures.get(addressKey({ kind: 'add', ip, prefixLength, ifIndex }));
    if (failure !== undefined) return { ...common, state: 'failed', reason: failure.message };
    return { ...common, state: 'adding' };
  }
}

function makesLink({ kind }: KernelRequest): boolean {
  return kind === 'create-link' || kind === 'raise-link' || kind === 'mark-link';
}

function isSameRequest(wanted: DesiredVirtual, before: DesiredVirtual | undefined): boolean {
  if (before === undefined || wanted.standing !== before.standing) return false;
  const [now, then] = [wanted.route, before.route];
  return now.length === then.length && now.network === then.network;
}

/** Explains the fallback to a bridge. Also applies to a bridge created by an earlier lbd process. */
function whyBridge({ type }: VirtualSettings): string | undefined {
  return type === 'auto' ? WHY_BRIDGE : undefined;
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
