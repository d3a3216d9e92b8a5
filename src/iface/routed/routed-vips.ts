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
 * The virtual addresses of one host over time: what was wanted last, what the kernel refused and when to ask again, and
 * what other programs removed. `planVirtual()` decides what to do at a moment; this class remembers what that function
 * cannot see in the kernel. It has no clock and no I/O. Bounded by the addresses that are wanted.
 */

/**
 * lbd sends the same request at most this often in REPEATS_MS, even if the kernel grants it: another program may remove
 * an address again and again.
 */
const REPEATS_MAX = 3;
const REPEATS_MS = 1_000;

type Failure = { readonly message: string; readonly attempts: number; readonly retryAt: Instant };

export type VirtualOutcome =
  | { readonly ok: true; readonly request: KernelRequest }
  | { readonly ok: false; readonly request: KernelRequest; readonly errno: string; readonly message: string };

export type VirtualAddressesOptions = Pick<VirtualInput, 'settings' | 'isOurs' | 'kernelTags'> & {
  /** False while routers may still send traffic for the address to this host. */
  readonly mayRemove?: ((ip: Ip) => boolean) | undefined;
};

export class VirtualAddresses {
  #options: VirtualAddressesOptions;
  /** Undefined until it is known what is wanted. Until then lbd changes nothing. */
  #desired: ReadonlyMap<Ip, DesiredVirtual> | undefined;
  #isComplete = false;
  #isUnwanted: VirtualInput['isUnwanted'] = () => false;
  #isStopped = false;
  /** What the kernel refused, by `keyOf()` of the request. */
  readonly #failures = new Map<string, Failure>();
  /** Since when the kernel has had each address. */
  readonly #since = new Map<Ip, Instant>();
  /** How often each request was granted, and since when. `#sweep()` removes what is older than REPEATS_MS. */
  readonly #done = new Map<string, { readonly since: Instant; count: number }>();
  #sweptAt = 0 as Instant;
  #repairs = 0;
  /** Repairs of each address that is wanted. */
  readonly #repairsOf = new Map<Ip, number>();
  /** At the last look the link was there, up and lbd's own. */
  #hadLink = false;
  /** If lbd makes the routes itself: those that were there when they were last read, or that the kernel has granted since. */
  #hadRoutes = new Set<string>();
  /** The routes that were missing at the last look. */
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

  /**
   * Replaces the list of what is wanted. While the list is incomplete, an address that is not in it stays, unless it
   * `isUnwanted`. Returns whether anything changed.
   */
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

  /** The name that lbd's link gets from now on. */
  set interface(name: string) {
    const { settings } = this.#options;
    if (settings.interface !== name)
      this.#options = { ...this.#options, settings: { ...settings, interface: name } };
  }

  get interface(): string {
    return this.#options.settings.interface;
  }

  /** The daemon stops for good: remove all that lbd made. */
  stop(): void {
    this.#isStopped = true;
  }

  get isStopped(): boolean {
    return this.#isStopped;
  }

  /** The requests to send to the kernel now; none when all is as it should be or has to wait. */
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
      // The kernel granted this route, but lbd has not read the routes since.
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

  /** Takes the kernel's answers to the requests. */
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

  /** When to call `requests()` again even if nothing happens. */
  deadline(): Instant {
    let at = this.#nextRepeatAt;
    for (const { retryAt } of this.#failures.values()) at = earliest(at, retryAt);
    return at;
  }

  /** What happened since the last call. */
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

  /** Whether another link has the name of lbd's, or the kernel refuses to make it. */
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

  /** Notes which addresses the kernel has, and counts what is wanted and has gone as repairs. */
  #noticeChanges(plan: VirtualPlan, areRoutesKnown: boolean, now: Instant): void {
    const obstacle = plan.link.kind === 'obstructed' ? plan.link.reason : undefined;
    if (obstacle !== undefined && obstacle !== this.#obstacle)
      this.#reports.push({ kind: 'link-failed', reason: obstacle });
    // The kernel's refusal to make the link counts for as long as lbd tries.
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
    // lbd repairs nothing on a link that is somebody else's by now.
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

  /** Whether the link has to be made, raised or marked, and was in order at the last look. */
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
   * Returns the routes that another program removed since the last look. The kernel makes its routes together with the
   * address, so each one that is newly missing counts. Of lbd's own routes, those count that were there before, once the
   * routes have been read again.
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
    // What should be gone is gone, or its link went, and the notification of that will follow. It counts as done, so that
    // lbd does not repeat the request for ever if that notification never comes.
    const isGone =
      (request.kind === 'delete' && errno === 'EADDRNOTAVAIL') ||
      (request.kind === 'delete-route' && errno === 'ESRCH') ||
      errno === 'ENODEV' ||
      // A kernel without that family has nothing to configure.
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
    // EEXIST: the kernel may have answered an earlier addition before it sent the notification of it.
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

/** Also for a bridge that another lbd made: the reason holds as long as the link exists. */
function whyBridge({ type }: VirtualSettings): string | undefined {
  return type === 'auto' ? WHY_BRIDGE : undefined;
}

/**
 * Identifies a request, so that its failure is found again. The link is part of it: what a link that is being removed
 * refused or granted is no reason to wait on the next one.
 */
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
