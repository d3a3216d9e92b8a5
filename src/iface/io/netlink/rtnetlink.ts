/**
 * lbd's rtnetlink client. It caches the kernel's links, addresses and routes, and changes addresses and lbd's own links and routes.
 * Requests and dumps run one at a time on one socket, and notifications arrive on another.
 *
 * The cache resynchronises itself after a full receive buffer (ENOBUFS, NLMSG_OVERRUN), an interrupted dump (NLM_F_DUMP_INTR) or a
 * broken socket: a new dump replaces it, and the differences are reported as changes. A periodic comparison with a dump detects
 * notifications that were missed for any other reason.
 */

import { ByteWriter } from '../../../lib/bytes.ts';
import { errorText, LbdError } from '../../../lib/errors.ts';
import { BOTH_FAMILIES, type Family, type Prefix } from '../../../lib/ip.ts';
import type { Logger } from '../../../lib/log/logger.ts';
import { fail, ok, type Result } from '../../../lib/result.ts';
import type { Instant } from '../../../lib/time.ts';
import { bootTimeMs } from '../../../sys/clock.ts';
import type { Datagram, RawSocket } from '../../../sys/sockets/socket.ts';
import { isSystemError } from '../../../sys/system-error.ts';
import {
  addressKey,
  type ChangeSubject,
  type KernelChanges,
  type KernelState,
  KernelStateCache,
  subjectsOf,
} from '../../host/observed.ts';
import { CatchUp } from '../../netlink/catch-up.ts';
import { decodeDatagram, type NetlinkMessage } from '../../netlink/netlink-codec.ts';
import { errnoName } from '../../netlink/netlink-constants.ts';
import {
  encodeDumpAddresses,
  encodeDumpLinks,
  encodeDumpRoutes,
  isAddressRequest,
  MAIN_ROUTES,
  type RouteFilter,
  writeRequests,
} from '../../netlink/netlink-requests.ts';
import type { RouteQuery } from '../../netlink/netlink-rule-requests.ts';
import type { AddressRequest, KernelRequest, KernelRoute, Link } from '../../types.ts';
import { withLinkType } from './link-type.ts';
import { lookUpRoute } from './look-up-route.ts';
import { describeRequest, groupDump, readDump } from './netlink-responses.ts';
import { dropQuietEchoes, isFromKernel, openNotificationSocket, QUIET_SEQUENCE } from './netlink-socket.ts';
import { isPlainRenewal, QuietRenewals } from './quiet-renewals.ts';
import { type Exchange, RequestSocket } from './request-socket.ts';
import { UnreportedAddresses } from './unreported-addresses.ts';

/** The notification socket's receive buffer. Changing 4,000 addresses needs 4 MB. Memory is used only while messages are queued. */
const NOTIFICATION_BUFFER_BYTES = 16 * 1024 * 1024;
/** The maximum size of one send, which blocks the event loop while the kernel processes it. */
const MAX_SEND_BYTES = 32 * 1024;
/** For batches up to this size, lbd reads the kernel's responses at once, because a VIP's announcement may be waiting for them. */
const MAX_READ_NOW_REQUESTS = 16;

export type ApplyOptions = {
  readonly deadline?: Instant;
  /** Lets the requests prolong a turn of the event loop, if all turns are long (`catch-up.ts`). */
  readonly mayCatchUp?: boolean;
};
const MAX_DUMP_ATTEMPTS = 5;
/** The minimum time between two dumps of the kernel's state or routes, to bound their CPU use. */
const RESYNC_INTERVAL_MS = 200;
/** The longest delay before retrying a failed dump of the kernel's state. The delay doubles after each failure. */
const MAX_RESYNC_INTERVAL_MS = 5_000;
/** How often the cache is compared with a full dump. Rare, as only a bug causes a difference, and 20,000 addresses take 0.1 s to read. */
const COMPARE_INTERVAL_MS = 60_000;
/** If a dump shows an unreported change, lbd waits this long for its notification. After that, the notification counts as missed. */
const LATE_NOTIFICATION_MS = 50;
/** Routes change in bursts, so lbd waits this long and then reads them all in one dump. */
const ROUTE_DUMP_DELAY_MS = 20;
/** The minimum time between route dumps after one of lbd's routes was deleted. It can be short, because repairs have their own backoff. */
const LOST_ROUTE_INTERVAL_MS = 50;
/** The maximum number of notifications to buffer during a dump. Above it, lbd repeats the dump. */
const MAX_BUFFERED_MESSAGES = 100_000;

export type RequestOutcome<Request extends KernelRequest = AddressRequest> =
  | { readonly ok: true; readonly request: Request }
  | {
      readonly ok: false;
      readonly request: Request;
      /** The error's name. ETIME means that the request's deadline had passed, so nothing was sent. */
      readonly errno: string;
      /** The error message for the operator, including the kernel's text, if any. */
      readonly message: string;
    };

export type RtnetlinkOptions = {
  readonly logger: Logger;
  /** Reports changes of the kernel's links, addresses and routes. Called at most once per event loop turn. */
  readonly onChange: (changes: KernelChanges) => void;
  /** If set, changes on pods' links do not go to `onChange` (`host/pod-links.ts`). */
  readonly podLinks?: {
    /** Whether lbd needs the link even if it looks like a pod's. Call `recheckPodLinks()` when that may have changed. */
    readonly isNeeded: (link: Link) => boolean;
    readonly onRoutesChange: () => void;
  };
  readonly notificationBufferBytes?: number;
  /** The table and protocol of the routes that lbd creates, if any. */
  readonly ownRoutes?: RouteFilter | undefined;
  readonly compareIntervalMs?: number;
  /** Replaces the notification socket, for tests. */
  readonly openNotifications?: typeof openNotificationSocket;
};

export type RtnetlinkCounters = {
  readonly notifications: number;
  readonly ignored: number;
  /** The number of datagrams that could not be decoded. */
  readonly malformed: number;
  readonly resynchronisations: number;
  readonly interruptedDumps: number;
  /** The number of kernel changes that had no notification, and that only the periodic comparison with a dump found. */
  readonly missed: number;
};

export class Rtnetlink {
  readonly #logger: Logger;
  readonly #onChange: (changes: KernelChanges) => void;
  readonly #onPodRoutesChange: (() => void) | undefined;
  readonly #notificationBufferBytes: number;
  readonly #requestSocket = new RequestSocket();
  readonly #ownRouteFilter: RouteFilter | undefined;
  readonly #cache: KernelStateCache;
  readonly #unreportedAddresses = new UnreportedAddresses();
  readonly #catchUp = new CatchUp();
  readonly #quietRenewals = new QuietRenewals();
  #notificationSocket: RawSocket | undefined;
  /** The port whose quiet requests the notification socket's filter knows. */
  #quietPortId: number | undefined;
  #bufferedNotifications: NetlinkMessage[] | undefined;
  /** Resolves when the last queued request or dump is done. They run one at a time. */
  #lastJob: Promise<unknown> = Promise.resolve();
  #jobCount = 0;
  #reportImmediate: NodeJS.Immediate | undefined;
  readonly #openNotifications: typeof openNotificationSocket;
  /** The links, addresses and routes that the kernel sent notifications for. Collected only while lbd compares its cache with a dump. */
  #notifiedSubjects: Set<ChangeSubject> | undefined;
  #compareTimer: NodeJS.Timeout | undefined;
  readonly #compareIntervalMs: number;
  #resyncTimer: NodeJS.Timeout | undefined;
  #routesTimer: NodeJS.Timeout | undefined;
  #routeDumpDueAtMs = 0;
  #dumpedAtMs = Number.NEGATIVE_INFINITY;
  #resyncIntervalMs = RESYNC_INTERVAL_MS;
  #isClosed = false;
  #counters = {
    notifications: 0,
    ignored: 0,
    malformed: 0,
    resynchronisations: 0,
    interruptedDumps: 0,
    missed: 0,
  };

  constructor(options: RtnetlinkOptions) {
    this.#logger = options.logger;
    this.#onChange = options.onChange;
    this.#onPodRoutesChange = options.podLinks?.onRoutesChange;
    this.#notificationBufferBytes = options.notificationBufferBytes ?? NOTIFICATION_BUFFER_BYTES;
    this.#ownRouteFilter = options.ownRoutes;
    this.#cache = new KernelStateCache(
      options.ownRoutes,
      (portId) => this.#requestSocket.isOwnPort(portId),
      options.podLinks?.isNeeded,
    );
    this.#openNotifications = options.openNotifications ?? openNotificationSocket;
    this.#compareIntervalMs = options.compareIntervalMs ?? COMPARE_INTERVAL_MS;
  }

  /** Subscribes to notifications, then loads the initial state without reporting it as changes. Throws `netlink.unavailable` on failure. */
  async start(): Promise<KernelState> {
    try {
      this.#subscribe();
    } catch (cause) {
      throw new LbdError('netlink.unavailable', `cannot subscribe to rtnetlink: ${errorText(cause)}`, {
        cause,
      });
    }
    const failure = await this.#enqueue(() => this.#dumpEverything());
    this.#cache.takeChanges();
    if (failure === undefined) {
      this.#compareLater();
      return this.#cache;
    }
    this.close();
    throw new LbdError('netlink.unavailable', `cannot read the kernel's links and addresses: ${failure}`);
  }

  /** The live cache of the kernel's state, not a snapshot. */
  observed(): KernelState {
    return this.#cache;
  }

  counters(): RtnetlinkCounters {
    return this.#counters;
  }

  /**
   * Sends `requests` to the kernel in order; a failure does not affect the others. Returns one outcome per request, once the cache
   * reflects them all. Never rejects because of a kernel error. `deadline` is checked just before each system call.
   */
  apply<Request extends KernelRequest>(
    requests: readonly Request[],
    options: ApplyOptions = {},
  ): Promise<readonly RequestOutcome<Request>[]> {
    return this.#enqueue(async () => {
      const outcomes: RequestOutcome<Request>[] = [];
      this.#unreportedAddresses.begin();
      while (outcomes.length < requests.length) {
        outcomes.push(...(await this.#applyChunk(requests, outcomes.length, options)));
      }
      // Read the notifications that these requests caused, which arrive on the other socket, so that the cache is current on return.
      this.#notificationSocket?.deliverNow();
      if (this.#cache.assumePresent(this.#unreportedAddresses.end(outcomes, this.#cache.addresses)))
        this.#reportChangesSoon();
      return outcomes;
    });
  }

  /** Starts caching the routes that cover these aggregate prefixes. Resolves once they are read; undefined if nothing changed. */
  trackAggregates(aggregates: Iterable<Prefix>): Promise<void> | undefined {
    if (!this.#cache.trackAggregates(aggregates)) return undefined;
    return this.#enqueue(() => this.#refreshRoutes());
  }

  /** Turns the pods' links that lbd now needs into ordinary links. The cache shows that at once. */
  recheckPodLinks(): void {
    this.#cache.recheckPodLinks();
    this.#scheduleRouteDump();
    this.#reportChangesSoon();
  }

  /** Reads the routes that match `filter` from the kernel, for tables that are not cached. */
  async readRoutes(family: Family, filter: RouteFilter): Promise<Result<readonly KernelRoute[], string>> {
    const encode = (sequence: number) => encodeDumpRoutes(sequence, family, filter);
    const dump = await this.#enqueue(() => this.#dump('routes', encode));
    return dump.ok ? ok(dump.value.flatMap((each) => (each.kind === 'route' ? each.routes : []))) : dump;
  }

  lookUp(query: RouteQuery): Promise<Result<KernelRoute, string>> {
    return this.#enqueue(() => lookUpRoute(this.#requestSocket, query));
  }

  /** Closes both sockets. Pending and later requests fail with `ECANCELED`. */
  close(): void {
    this.#isClosed = true;
    this.#notificationSocket?.close();
    this.#notificationSocket = undefined;
    this.#requestSocket.close();
    clearImmediate(this.#reportImmediate);
    clearTimeout(this.#compareTimer);
    clearTimeout(this.#resyncTimer);
    clearTimeout(this.#routesTimer);
  }

  /** Runs jobs one at a time. If the queue is empty, the job starts synchronously, so its request reaches the kernel at once. */
  #enqueue<Value>(job: () => Promise<Value>): Promise<Value> {
    const isQueueEmpty = this.#jobCount === 0;
    this.#jobCount += 1;
    const result = isQueueEmpty ? job() : this.#lastJob.then(job);
    const onJobDone = () => {
      this.#jobCount -= 1;
    };
    this.#lastJob = result.then(onJobDone, onJobDone);
    return result;
  }

  async #applyChunk<Request extends KernelRequest>(
    requests: readonly Request[],
    from: number,
    { deadline, mayCatchUp = false }: ApplyOptions,
  ): Promise<readonly RequestOutcome<Request>[]> {
    const limit = Math.min(requests.length, from + this.#requestSocket.inFlightLimit);
    const candidates = requests.slice(from, limit);
    const isQuiet = candidates.every((request) => isPlainRenewal(request, this.#cache.addresses));
    if (isQuiet) this.#beginQuietRenewals();
    const first = this.#requestSocket.takeSequences(limit - from) + (isQuiet ? QUIET_SEQUENCE : 0);
    const writer = new ByteWriter(MAX_SEND_BYTES);
    const count = writeRequests(writer, first, candidates, MAX_SEND_BYTES);
    const chunk = requests.slice(from, from + count);
    const last = first + count - 1;
    const exchanging = this.#requestSocket.exchange(writer.finish(), first, last, { deadline });
    const sentAt = bootTimeMs();
    const isCatchingUp = mayCatchUp && this.#catchUp.isActive(sentAt);
    if (isCatchingUp) this.#requestSocket.readNow();
    const isReadNow =
      isCatchingUp || (requests.length <= MAX_READ_NOW_REQUESTS && this.#requestSocket.readOncePerTurn());
    const exchange = await exchanging;
    if (!isReadNow && exchange.kind === 'answered')
      this.#catchUp.onWaited(bootTimeMs() - sentAt, bootTimeMs());
    const responses = exchange.kind === 'not-sent' ? [] : exchange.messages;
    const outcomes = new Map<number, RequestOutcome<Request>>();
    for (const response of responses) {
      if (response.kind !== 'ack') continue;
      const request = chunk[response.sequence - first];
      if (request !== undefined) outcomes.set(response.sequence, this.#outcome(request, response));
    }
    if (isQuiet) await this.#endQuietRenewals(chunk);
    if (exchange.kind === 'lost') await this.#dumpAfterLoss(exchange);
    return chunk.map((request, index) => {
      return outcomes.get(first + index) ?? this.#implicitOutcome(request, exchange);
    });
  }

  #beginQuietRenewals(): void {
    this.#quietRenewals.begin();
    const { portId } = this.#requestSocket;
    if (portId === undefined || portId === this.#quietPortId || this.#notificationSocket === undefined)
      return;
    this.#quietPortId = portId;
    try {
      dropQuietEchoes(this.#notificationSocket, portId, this.#ownRouteFilter?.protocol);
    } catch (thrown) {
      // The old filter stays, and the echoes only cost CPU time.
      if (!isSystemError(thrown)) throw thrown;
    }
  }

  async #endQuietRenewals(renewals: readonly KernelRequest[]): Promise<void> {
    this.#notificationSocket?.deliverNow();
    if (!this.#quietRenewals.end(renewals) || this.#isClosed) return;
    const failure = await this.#dumpEverything();
    if (failure !== undefined) this.#resyncSoon(failure);
    this.#reportChangesSoon();
  }

  #outcome<Request extends KernelRequest>(
    request: Request,
    response: Extract<NetlinkMessage, { kind: 'ack' }>,
  ): RequestOutcome<Request> {
    const { errno, text } = response.status;
    if (errno === 0) return { ok: true, request };
    const name = errnoName(errno);
    return this.#failureOutcome(request, name, text ?? '');
  }

  #failureOutcome<Request extends KernelRequest>(
    request: Request,
    errno: string,
    text: string,
  ): RequestOutcome<Request> {
    const action = describeRequest(request, this.#cache.links);
    const hint = errno === 'EPERM' ? 'Operation not permitted: lbd needs CAP_NET_ADMIN' : text;
    return {
      ok: false,
      request,
      errno,
      message: hint === '' ? `${action}: ${errno}` : `${action}: ${errno}: ${hint}`,
    };
  }

  /** Infers the outcome of a request without a response. The kernel responds only to failed requests and to the last of a datagram. */
  #implicitOutcome<Request extends KernelRequest>(
    request: Request,
    exchange: Exchange,
  ): RequestOutcome<Request> {
    if (exchange.kind === 'answered') return { ok: true, request };
    if (exchange.kind === 'not-sent') return this.#failureOutcome(request, exchange.errno, exchange.text);
    // The kernel processed the request, but the response was lost, so infer the outcome from the current state.
    if (this.#hasTakenEffect(request)) return { ok: true, request };
    const text = `the kernel's response was lost (${exchange.text}), and the request had no visible effect`;
    return this.#failureOutcome(request, exchange.errno, text);
  }

  #hasTakenEffect(request: KernelRequest): boolean {
    // Only address requests can be checked against the cache. Link and route requests count as failed, and the caller retries them.
    if (!isAddressRequest(request)) return false;
    const address = this.#cache.addresses.get(addressKey(request));
    if (request.kind === 'delete') return address === undefined;
    if (address === undefined || address.protocol !== request.protocol) return false;
    // Compare lifetimes to see whether the request took effect. Allow 2 s for the time since the request and for the kernel's rounding.
    return address.validSeconds >= request.validSeconds - 2 && address.validSeconds <= request.validSeconds;
  }

  async #dumpAfterLoss(exchange: Extract<Exchange, { kind: 'lost' }>): Promise<void> {
    if (this.#isClosed) return;
    this.#logger.warn({ errno: exchange.errno, error: exchange.text }, 'netlink.answer-lost');
    await this.#dumpEverything();
    this.#reportChangesSoon();
  }

  #subscribe(): void {
    const socket = this.#openNotifications(this.#notificationBufferBytes, this.#ownRouteFilter?.protocol);
    this.#notificationSocket = socket;
    this.#quietPortId = undefined;
    socket.startPolling({
      onDatagrams: (datagrams) => this.#onDatagrams(datagrams),
      onError: (error) => {
        if (error.stopped || error.code !== 'ENOBUFS') this.#unsubscribe();
        this.#resyncSoon(errorText(error));
      },
      onThrow: (thrown) => {
        throw thrown;
      },
    });
  }

  #unsubscribe(): void {
    this.#notificationSocket?.close();
    this.#notificationSocket = undefined;
  }

  #onDatagrams(datagrams: readonly Datagram[]): void {
    for (const datagram of datagrams) {
      if (!isFromKernel(datagram)) continue;
      const { messages, ignored, problems } = decodeDatagram(datagram.bytes);
      this.#counters.notifications += messages.length;
      this.#counters.ignored += ignored;
      if (problems.length > 0 || datagram.isTruncated) {
        this.#counters.malformed += 1;
        const length = datagram.fullLength;
        this.#logger.warn({ length, problem: problems[0]?.code ?? 'truncated' }, 'netlink.unreadable');
        this.#resyncSoon('a notification could not be read');
      }
      for (const message of messages) this.#onNotification(withLinkType(message));
    }
    this.#scheduleRouteDump();
    this.#reportChangesSoon();
  }

  #onNotification(message: NetlinkMessage): void {
    this.#unreportedAddresses.onNotification(message);
    this.#quietRenewals.onNotification(message, this.#requestSocket.isOwnPort(message.portId));
    if (this.#notifiedSubjects !== undefined)
      for (const subject of subjectsOf(message)) this.#notifiedSubjects.add(subject);
    if (message.kind === 'overrun') this.#resyncSoon('NLMSG_OVERRUN');
    else if (this.#bufferedNotifications === undefined) this.#cache.apply(message);
    else if (this.#bufferedNotifications.length < MAX_BUFFERED_MESSAGES)
      this.#bufferedNotifications.push(message);
    else this.#resyncSoon('too many notifications during a dump');
  }

  #reportChangesSoon(): void {
    if (this.#isClosed) return;
    this.#reportImmediate ??= setImmediate(() => {
      this.#reportImmediate = undefined;
      // Report nothing during a full dump. The changes are reported when it ends.
      if (this.#bufferedNotifications !== undefined) return;
      const changes = this.#cache.takeChanges();
      if (changes !== undefined) this.#onChange(changes);
      if (this.#cache.takePodRoutesChanged()) this.#onPodRoutesChange?.();
    });
  }

  #resyncSoon(reason: string): void {
    if (this.#isClosed || this.#resyncTimer !== undefined) return;
    this.#logger.warn({ reason }, 'netlink.resync');
    this.#counters.resynchronisations += 1;
    const delayMs = Math.max(0, this.#dumpedAtMs + this.#resyncIntervalMs - performance.now());
    this.#resyncTimer = setTimeout(() => void this.#enqueue(() => this.#resync()), delayMs);
  }

  async #resync(): Promise<void> {
    // Clear the timer first, so that an error during this resynchronisation can schedule another one.
    this.#resyncTimer = undefined;
    if (this.#isClosed) return;
    const failure = this.#resubscribe() ?? (await this.#dumpEverything());
    this.#dumpedAtMs = performance.now();
    if (failure === undefined) this.#resyncIntervalMs = RESYNC_INTERVAL_MS;
    else {
      this.#resyncIntervalMs = Math.min(MAX_RESYNC_INTERVAL_MS, this.#resyncIntervalMs * 2);
      // The resynchronisation failed for an unknown reason, so reopen the notification socket on the next attempt too.
      this.#unsubscribe();
      this.#resyncSoon(failure);
    }
    this.#reportChangesSoon();
  }

  #resubscribe(): string | undefined {
    try {
      if (this.#notificationSocket === undefined) this.#subscribe();
      return undefined;
    } catch (thrown) {
      if (!isSystemError(thrown)) throw thrown;
      return `cannot subscribe: ${errorText(thrown)}`;
    }
  }

  #compareLater(): void {
    if (this.#isClosed) return;
    this.#compareTimer = setTimeout(
      () => void this.#compareWithDump().then(() => this.#compareLater()),
      this.#compareIntervalMs,
    ).unref();
  }

  /** Compares the cache with a full dump. If a change had no notification, reopens the notification socket. */
  async #compareWithDump(): Promise<void> {
    const notifiedSubjects = new Set<ChangeSubject>();
    this.#notifiedSubjects = notifiedSubjects;
    let differing: ReadonlySet<ChangeSubject> = new Set();
    const failure = await this.#enqueue(() => this.#dumpEverything((found) => (differing = found)));
    this.#reportChangesSoon();
    if (failure !== undefined) this.#resyncSoon(failure);
    await new Promise((resolve) => setTimeout(resolve, LATE_NOTIFICATION_MS).unref());
    this.#notifiedSubjects = undefined;
    const missed = [...differing].filter((subject) => !notifiedSubjects.has(subject));
    if (this.#isClosed || missed.length === 0) return;
    this.#counters.missed += missed.length;
    this.#logger.warn({ changes: missed.length, example: missed[0] }, 'netlink.missed');
    this.#unsubscribe();
    this.#resyncSoon('the kernel did not report some changes');
  }

  /** Replaces the cache with a full dump, and returns any error. Call only inside `#enqueue()`, as it uses the request socket. */
  async #dumpEverything(
    onCompared?: (differing: ReadonlySet<ChangeSubject>) => void,
  ): Promise<string | undefined> {
    const buffer: NetlinkMessage[] = [];
    this.#bufferedNotifications = buffer;
    try {
      const dumps = [
        await this.#dump('links', encodeDumpLinks),
        await this.#dump('addresses', (sequence) => encodeDumpAddresses(sequence, 'v4')),
        await this.#dump('addresses', (sequence) => encodeDumpAddresses(sequence, 'v6')),
      ];
      const routes = await this.#dumpRoutes();
      const failed = [...dumps, routes].find((result) => !result.ok);
      if (failed?.ok === false) return failed.error;
      const messages = dumps.flatMap((result) => (result.ok ? result.value : []));
      const dump = groupDump(
        messages.map((each) => withLinkType(each)),
        routes.ok ? routes.value : [],
      );
      this.#unreportedAddresses.onFullDump();
      const differing = this.#cache.replaceAll(dump, onCompared !== undefined);
      onCompared?.(differing);
      return undefined;
    } finally {
      // Replay the notifications that arrived during the dump. Some may predate it, but the last one for each object is current.
      this.#bufferedNotifications = undefined;
      for (const message of buffer) this.#cache.apply(message);
      this.#dumpedAtMs = performance.now();
      this.#scheduleRouteDump();
    }
  }

  #scheduleRouteDump(): void {
    if (this.#isClosed || !this.#cache.routesStale || this.#bufferedNotifications !== undefined) return;
    const nowMs = performance.now();
    const intervalMs = this.#cache.hasLostRoute ? LOST_ROUTE_INTERVAL_MS : RESYNC_INTERVAL_MS;
    const dueAtMs = Math.max(nowMs + ROUTE_DUMP_DELAY_MS, this.#dumpedAtMs + intervalMs);
    if (this.#routesTimer !== undefined && this.#routeDumpDueAtMs <= dueAtMs) return;
    clearTimeout(this.#routesTimer);
    this.#routeDumpDueAtMs = dueAtMs;
    this.#routesTimer = setTimeout(() => void this.#enqueue(() => this.#refreshRoutes()), dueAtMs - nowMs);
  }

  async #refreshRoutes(): Promise<void> {
    clearTimeout(this.#routesTimer);
    this.#routesTimer = undefined;
    if (this.#isClosed) return;
    this.#cache.beginRouteDump();
    const routes = await this.#dumpRoutes();
    this.#dumpedAtMs = performance.now();
    if (routes.ok) this.#cache.replaceRoutes(routes.value);
    else this.#resyncSoon(routes.error);
    this.#scheduleRouteDump();
    this.#reportChangesSoon();
  }

  async #dumpRoutes(): Promise<Result<readonly KernelRoute[], string>> {
    const routes: KernelRoute[] = [];
    const ownRoutes = this.#ownRouteFilter;
    const createFilter = () => {
      const isWanted = this.#cache.routeDumpFilter();
      return (message: NetlinkMessage) => message.kind !== 'route' || message.routes.some(isWanted);
    };
    const filters =
      ownRoutes === undefined || ownRoutes.table === MAIN_ROUTES.table
        ? [MAIN_ROUTES]
        : [MAIN_ROUTES, ownRoutes];
    for (const filter of filters) {
      for (const family of BOTH_FAMILIES) {
        const encode = (sequence: number) => encodeDumpRoutes(sequence, family, filter);
        const dump = await this.#dump('routes', encode, createFilter);
        if (!dump.ok) return dump;
        for (const message of dump.value) if (message.kind === 'route') routes.push(...message.routes);
      }
    }
    return ok(routes);
  }

  /** Reads one dump, and retries while the kernel flags it as interrupted. After `MAX_DUMP_ATTEMPTS`, uses the result and schedules a resync. */
  async #dump(
    dumpName: string,
    encode: (sequence: number) => Uint8Array,
    createFilter?: () => (message: NetlinkMessage) => boolean,
  ): Promise<Result<readonly NetlinkMessage[], string>> {
    let result: Result<readonly NetlinkMessage[], string> = fail(`no dump of ${dumpName}`);
    for (let attempt = 1; attempt <= MAX_DUMP_ATTEMPTS && !this.#isClosed; attempt++) {
      const sequence = this.#requestSocket.takeSequences(1);
      const exchange = await this.#requestSocket.exchange(encode(sequence), sequence, sequence, {
        isWanted: createFilter?.(),
      });
      result = readDump(dumpName, exchange);
      if (!result.ok) continue;
      if (!result.value.some((message) => message.interrupted)) return result;
      this.#counters.interruptedDumps += 1;
    }
    if (result.ok) this.#resyncSoon(`${dumpName} changed during each of ${MAX_DUMP_ATTEMPTS} dumps`);
    return result;
  }
}
