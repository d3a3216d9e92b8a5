import { ByteWriter } from '../../../lib/bytes.ts';
import { errorText, LbdError } from '../../../lib/errors.ts';
import type { Family, Prefix } from '../../../lib/ip.ts';
import type { Logger } from '../../../lib/log/logger.ts';
import { fail, ok, type Result } from '../../../lib/result.ts';
import type { Instant } from '../../../lib/time.ts';
import type { Datagram, RawSocket } from '../../../sys/sockets/socket.ts';
import { isSystemError } from '../../../sys/system-error.ts';
import {
  addressKey,
  type Observed,
  type ObservedChanges,
  ObservedState,
  type Subject,
  subjectsOf,
} from '../../host/observed.ts';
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
import type { AddressRequest, KernelRequest, KernelRoute } from '../../types.ts';
import { GrantedAddresses } from './granted-addresses.ts';
import { describeRequest, readDump, sortDump } from './netlink-answers.ts';
import { isFromKernel, openNotificationSocket } from './netlink-socket.ts';
import { type Exchange, RequestSocket } from './request-socket.ts';

/**
 * The kernel's links, addresses and routes: keeps a copy that follows the kernel's notifications, and changes addresses and
 * lbd's own link and routes. Requests and dumps go one after the other over one socket; notifications come over another.
 *
 * The copy recovers by itself from anything that makes it doubtful: a full receive buffer (ENOBUFS, NLMSG_OVERRUN), a dump
 * during which the kernel's tables changed (NLM_F_DUMP_INTR), a broken socket. Each of them leads to a resynchronisation: a
 * new dump replaces the old state, and lbd reports what differs as changes. A regular comparison with a dump finds
 * notifications that are missing for any other reason.
 */

/** 4,000 addresses at once are 4 MB of notifications as the kernel counts them. The memory is used only while they wait. */
const NOTIFICATION_BUFFER_BYTES = 16 * 1024 * 1024;
/** Limit of one send. The event loop stands still while the kernel works on it. */
const SEND_LIMIT_BYTES = 32 * 1024;
/** Up to this many requests, lbd tries to read the answers at once (`readNow()`): an announcement may wait for them. */
const FEW_REQUESTS = 16;
const DUMP_ATTEMPTS = 5;
/** Least time between resynchronisations and between route dumps, so that they never use up the CPU. */
const RESYNC_INTERVAL_MS = 200;
/** The pause after a failed resynchronisation doubles each time, up to this. */
const RESYNC_INTERVAL_MAX_MS = 5_000;
/**
 * lbd compares everything this often, in case a notification never came. Only a fault of the kernel or of lbd can cause
 * that, so the comparison is rare; reading 20,000 addresses is 0.1 s of work.
 */
const COMPARE_INTERVAL_MS = 60_000;
/** The notification of a change that the dump has already arrives at most this long after the dump. */
const STRAGGLERS_MS = 50;
/** Routes change in groups: after this delay, one dump reads them all. */
const ROUTES_DELAY_MS = 20;
/**
 * Least time between dumps after one of lbd's own routes went. lbd restores it a few times a second at most, so
 * these dumps stay few.
 */
const LOST_ROUTE_INTERVAL_MS = 50;
/** Limit of notifications that wait for a dump to end. Beyond it, lbd repeats the dump. */
const BUFFERED_MESSAGES_LIMIT = 100_000;

export type RequestOutcome<Request extends KernelRequest = AddressRequest> =
  | { readonly ok: true; readonly request: Request }
  | {
      readonly ok: false;
      readonly request: Request;
      /** ETIME: the deadline had passed and nothing was sent. */
      readonly errno: string;
      /** For the operator, with the kernel's own text if there is any. */
      readonly message: string;
    };

export type RtnetlinkOptions = {
  readonly logger: Logger;
  /** Called at most once in a turn of the event loop, with all changes since the last call. */
  readonly onChange: (changes: ObservedChanges) => void;
  readonly notificationBufferBytes?: number;
  /** The routes that lbd makes itself; undefined when it makes none. */
  readonly ownRoutes?: RouteFilter | undefined;
  readonly compareIntervalMs?: number;
  /** Replaces the socket for notifications, for tests. */
  readonly openNotifications?: typeof openNotificationSocket;
};

export type RtnetlinkCounters = {
  readonly notifications: number;
  readonly ignored: number;
  /** Datagrams that could not be read. */
  readonly malformed: number;
  readonly resynchronisations: number;
  readonly interruptedDumps: number;
  /** Changes that only a comparison found. */
  readonly missed: number;
};

export class Rtnetlink {
  readonly #logger: Logger;
  readonly #onChange: (changes: ObservedChanges) => void;
  readonly #notificationBufferBytes: number;
  readonly #requests = new RequestSocket();
  readonly #ownRoutes: RouteFilter | undefined;
  readonly #state: ObservedState;
  readonly #granted = new GrantedAddresses();
  #notifications: RawSocket | undefined;
  /** Notifications that came during a dump of everything; lbd applies them after it. */
  #buffer: NetlinkMessage[] | undefined;
  /** The last job. Requests and dumps run one after the other. */
  #last: Promise<unknown> = Promise.resolve();
  /** Jobs that run or wait. */
  #jobCount = 0;
  #emit: NodeJS.Immediate | undefined;
  readonly #openNotifications: typeof openNotificationSocket;
  /** What notifications were about since a comparison began; undefined while there is none. */
  #heard: Set<Subject> | undefined;
  #compareTimer: NodeJS.Timeout | undefined;
  readonly #compareIntervalMs: number;
  #resyncTimer: NodeJS.Timeout | undefined;
  #routesTimer: NodeJS.Timeout | undefined;
  #routesDueAtMs = 0;
  #dumpedAtMs = Number.NEGATIVE_INFINITY;
  #resyncIntervalMs = RESYNC_INTERVAL_MS;
  #closed = false;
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
    this.#notificationBufferBytes = options.notificationBufferBytes ?? NOTIFICATION_BUFFER_BYTES;
    this.#ownRoutes = options.ownRoutes;
    this.#state = new ObservedState(options.ownRoutes, (portId) => this.#requests.isOwnPort(portId));
    this.#openNotifications = options.openNotifications ?? openNotificationSocket;
    this.#compareIntervalMs = options.compareIntervalMs ?? COMPARE_INTERVAL_MS;
  }

  /**
   * Subscribes, then reads everything. What is there at start is not reported as a change. Throws LbdError
   * `netlink.unavailable` when the kernel refuses either.
   */
  async start(): Promise<Observed> {
    try {
      this.#subscribe();
    } catch (cause) {
      throw new LbdError('netlink.unavailable', `cannot subscribe to rtnetlink: ${errorText(cause)}`, {
        cause,
      });
    }
    const failure = await this.#serialised(() => this.#dumpEverything());
    this.#state.takeChanges();
    if (failure === undefined) {
      this.#compareLater();
      return this.#state;
    }
    this.close();
    throw new LbdError('netlink.unavailable', `cannot read the kernel's links and addresses: ${failure}`);
  }

  /** The copy itself, which goes on changing. */
  observed(): Observed {
    return this.#state;
  }

  counters(): RtnetlinkCounters {
    return this.#counters;
  }

  /**
   * Sends all of `requests` to the kernel, in order and independently of each other. Returns an outcome for each in the
   * same order; by then the copy is at least as new as they are. Never rejects because of the kernel's answer. With
   * `deadline`, nothing is sent once that has come; lbd reads the clock right before each system call.
   */
  apply<Request extends KernelRequest>(
    requests: readonly Request[],
    options: { readonly deadline?: Instant } = {},
  ): Promise<readonly RequestOutcome<Request>[]> {
    return this.#serialised(async () => {
      const outcomes: RequestOutcome<Request>[] = [];
      this.#granted.begin();
      while (outcomes.length < requests.length) {
        outcomes.push(...(await this.#applyChunk(requests, outcomes.length, options.deadline)));
      }
      // The kernel reports most changes before it answers, but over the other socket. lbd delivers them first, too.
      this.#notifications?.deliverNow();
      if (this.#state.assume(this.#granted.end(outcomes, this.#state.addresses))) this.#emitSoon();
      return outcomes;
    });
  }

  /**
   * Replaces the aggregates around which the copy has routes (`aroundAggregates`). Returns undefined when it has them
   * already; otherwise resolves when they are read.
   */
  followAggregates(aggregates: Iterable<Prefix>): Promise<void> | undefined {
    if (!this.#state.followAggregates(aggregates)) return undefined;
    return this.#serialised(() => this.#refreshRoutes());
  }

  /** Reads routes that the copy does not follow. */
  async readRoutes(family: Family, filter: RouteFilter): Promise<Result<readonly KernelRoute[], string>> {
    const encode = (sequence: number) => encodeDumpRoutes(sequence, family, filter);
    const dump = await this.#serialised(() => this.#dump('routes', encode));
    return dump.ok ? ok(dump.value.flatMap((each) => (each.kind === 'route' ? each.routes : []))) : dump;
  }

  /** Requests that run, and later ones, end as `ECANCELED`. */
  close(): void {
    this.#closed = true;
    this.#notifications?.close();
    this.#notifications = undefined;
    this.#requests.close();
    clearImmediate(this.#emit);
    clearTimeout(this.#compareTimer);
    clearTimeout(this.#resyncTimer);
    clearTimeout(this.#routesTimer);
  }

  /**
   * Runs one job after the other. If no other runs, the job begins within this call, and its request leaves
   * for the kernel at once.
   */
  #serialised<Value>(job: () => Promise<Value>): Promise<Value> {
    const isAlone = this.#jobCount === 0;
    this.#jobCount += 1;
    const result = isAlone ? job() : this.#last.then(job);
    const ended = () => {
      this.#jobCount -= 1;
    };
    this.#last = result.then(ended, ended);
    return result;
  }

  async #applyChunk<Request extends KernelRequest>(
    requests: readonly Request[],
    from: number,
    deadline: Instant | undefined,
  ): Promise<readonly RequestOutcome<Request>[]> {
    const limit = Math.min(requests.length, from + this.#requests.inFlightLimit);
    const first = this.#requests.takeSequences(limit - from);
    const writer = new ByteWriter(SEND_LIMIT_BYTES);
    const count = writeRequests(writer, first, requests.slice(from, limit), SEND_LIMIT_BYTES);
    const chunk = requests.slice(from, from + count);
    const last = first + count - 1;
    const exchanging = this.#requests.exchange(writer.finish(), first, last, { deadline });
    if (requests.length <= FEW_REQUESTS) this.#requests.readNow();
    const exchange = await exchanging;
    const answers = exchange.kind === 'not-sent' ? [] : exchange.messages;
    const outcomes = new Map<number, RequestOutcome<Request>>();
    for (const answer of answers) {
      if (answer.kind !== 'ack') continue;
      const request = chunk[answer.sequence - first];
      if (request !== undefined) outcomes.set(answer.sequence, this.#outcome(request, answer));
    }
    if (exchange.kind === 'lost') await this.#dumpAfterLoss(exchange);
    return chunk.map((request, index) => {
      return outcomes.get(first + index) ?? this.#unanswered(request, exchange);
    });
  }

  #outcome<Request extends KernelRequest>(
    request: Request,
    answer: Extract<NetlinkMessage, { kind: 'ack' }>,
  ): RequestOutcome<Request> {
    const { errno, text } = answer.status;
    if (errno === 0) return { ok: true, request };
    const name = errnoName(errno);
    return this.#failed(request, name, text ?? '');
  }

  #failed<Request extends KernelRequest>(
    request: Request,
    errno: string,
    text: string,
  ): RequestOutcome<Request> {
    const action = describeRequest(request, this.#state.links);
    const hint = errno === 'EPERM' ? 'Operation not permitted: lbd needs CAP_NET_ADMIN' : text;
    return {
      ok: false,
      request,
      errno,
      message: hint === '' ? `${action}: ${errno}` : `${action}: ${errno}: ${hint}`,
    };
  }

  /**
   * The outcome of a request without an answer of its own: the kernel answers only failures and the last
   * request of a chunk.
   */
  #unanswered<Request extends KernelRequest>(request: Request, exchange: Exchange): RequestOutcome<Request> {
    if (exchange.kind === 'answered') return { ok: true, request };
    if (exchange.kind === 'not-sent') return this.#failed(request, exchange.errno, exchange.text);
    // The kernel handled the request, but its answer was lost. The present state tells the outcome.
    if (this.#isFulfilled(request)) return { ok: true, request };
    const text = `the kernel's response was lost (${exchange.text}), and the request had no visible effect`;
    return this.#failed(request, exchange.errno, text);
  }

  #isFulfilled(request: KernelRequest): boolean {
    // For links and routes, the caller looks again and asks again.
    if (!isAddressRequest(request)) return false;
    const known = this.#state.addresses.get(addressKey(request));
    if (request.kind === 'delete') return known === undefined;
    if (known === undefined || known.protocol !== request.protocol) return false;
    // Two seconds for the exchange and the dump, and for the kernel's rounding.
    return known.validSeconds >= request.validSeconds - 2 && known.validSeconds <= request.validSeconds;
  }

  async #dumpAfterLoss(exchange: Extract<Exchange, { kind: 'lost' }>): Promise<void> {
    if (this.#closed) return;
    this.#logger.warn({ errno: exchange.errno, error: exchange.text }, 'netlink.answer-lost');
    await this.#dumpEverything();
    this.#emitSoon();
  }

  #subscribe(): void {
    const socket = this.#openNotifications(this.#notificationBufferBytes, this.#ownRoutes?.protocol);
    this.#notifications = socket;
    socket.startPolling({
      onDatagrams: (datagrams) => this.#notified(datagrams),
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
    this.#notifications?.close();
    this.#notifications = undefined;
  }

  #notified(datagrams: readonly Datagram[]): void {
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
      for (const message of messages) this.#notifiedOf(message);
    }
    this.#followRoutes();
    this.#emitSoon();
  }

  #notifiedOf(message: NetlinkMessage): void {
    this.#granted.heard(message);
    if (this.#heard !== undefined) for (const subject of subjectsOf(message)) this.#heard.add(subject);
    if (message.kind === 'overrun') this.#resyncSoon('NLMSG_OVERRUN');
    else if (this.#buffer === undefined) this.#state.apply(message);
    else if (this.#buffer.length < BUFFERED_MESSAGES_LIMIT) this.#buffer.push(message);
    else this.#resyncSoon('too many notifications during a dump');
  }

  #emitSoon(): void {
    if (this.#closed) return;
    this.#emit ??= setImmediate(() => {
      this.#emit = undefined;
      // A dump is under way; lbd reports everything at its end.
      if (this.#buffer !== undefined) return;
      const changes = this.#state.takeChanges();
      if (changes !== undefined) this.#onChange(changes);
    });
  }

  #resyncSoon(reason: string): void {
    if (this.#closed || this.#resyncTimer !== undefined) return;
    this.#logger.warn({ reason }, 'netlink.resync');
    this.#counters.resynchronisations += 1;
    const pause = Math.max(0, this.#dumpedAtMs + this.#resyncIntervalMs - performance.now());
    this.#resyncTimer = setTimeout(() => void this.#serialised(() => this.#resync()), pause);
  }

  async #resync(): Promise<void> {
    // From here on, a new doubt asks for another resynchronisation.
    this.#resyncTimer = undefined;
    if (this.#closed) return;
    const failure = this.#resubscribe() ?? (await this.#dumpEverything());
    this.#dumpedAtMs = performance.now();
    if (failure === undefined) this.#resyncIntervalMs = RESYNC_INTERVAL_MS;
    else {
      this.#resyncIntervalMs = Math.min(RESYNC_INTERVAL_MAX_MS, this.#resyncIntervalMs * 2);
      // The cause is not known, so both sockets start anew.
      this.#unsubscribe();
      this.#resyncSoon(failure);
    }
    this.#emitSoon();
  }

  #resubscribe(): string | undefined {
    try {
      if (this.#notifications === undefined) this.#subscribe();
      return undefined;
    } catch (thrown) {
      if (!isSystemError(thrown)) throw thrown;
      return `cannot subscribe: ${errorText(thrown)}`;
    }
  }

  #compareLater(): void {
    if (this.#closed) return;
    this.#compareTimer = setTimeout(
      () => void this.#compare().then(() => this.#compareLater()),
      this.#compareIntervalMs,
    ).unref();
  }

  /** Reads everything again. If that shows a change that no notification reported, lbd replaces the socket. */
  async #compare(): Promise<void> {
    const heard = new Set<Subject>();
    this.#heard = heard;
    let differing: ReadonlySet<Subject> = new Set();
    const failure = await this.#serialised(() => this.#dumpEverything((found) => (differing = found)));
    this.#emitSoon();
    if (failure !== undefined) this.#resyncSoon(failure);
    await new Promise((resolve) => setTimeout(resolve, STRAGGLERS_MS).unref());
    this.#heard = undefined;
    const missed = [...differing].filter((subject) => !heard.has(subject));
    if (this.#closed || missed.length === 0) return;
    this.#counters.missed += missed.length;
    this.#logger.warn({ changes: missed.length, example: missed[0] }, 'netlink.missed');
    this.#unsubscribe();
    this.#resyncSoon('the kernel did not report some changes');
  }

  /** Replaces the state by a dump of everything; returns why that failed. Runs as a serialised job. */
  async #dumpEverything(onCompared?: (differing: ReadonlySet<Subject>) => void): Promise<string | undefined> {
    const buffer: NetlinkMessage[] = [];
    this.#buffer = buffer;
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
      const dump = sortDump(messages, routes.ok ? routes.value : []);
      this.#granted.read();
      const differing = this.#state.replaceAll(dump, onCompared !== undefined);
      onCompared?.(differing);
      return undefined;
    } finally {
      // A notification may be older or newer than the dump. The last one about each thing tells its present state.
      this.#buffer = undefined;
      for (const message of buffer) this.#state.apply(message);
      this.#dumpedAtMs = performance.now();
      this.#followRoutes();
    }
  }

  #followRoutes(): void {
    if (this.#closed || !this.#state.routesStale || this.#buffer !== undefined) return;
    const nowMs = performance.now();
    const intervalMs = this.#state.hasLostRoute ? LOST_ROUTE_INTERVAL_MS : RESYNC_INTERVAL_MS;
    const dueAtMs = Math.max(nowMs + ROUTES_DELAY_MS, this.#dumpedAtMs + intervalMs);
    if (this.#routesTimer !== undefined && this.#routesDueAtMs <= dueAtMs) return;
    clearTimeout(this.#routesTimer);
    this.#routesDueAtMs = dueAtMs;
    this.#routesTimer = setTimeout(() => void this.#serialised(() => this.#refreshRoutes()), dueAtMs - nowMs);
  }

  async #refreshRoutes(): Promise<void> {
    clearTimeout(this.#routesTimer);
    this.#routesTimer = undefined;
    if (this.#closed) return;
    this.#state.beginRouteDump();
    const routes = await this.#dumpRoutes();
    this.#dumpedAtMs = performance.now();
    if (routes.ok) this.#state.replaceRoutes(routes.value);
    else this.#resyncSoon(routes.error);
    this.#followRoutes();
    this.#emitSoon();
  }

  async #dumpRoutes(): Promise<Result<readonly KernelRoute[], string>> {
    const routes: KernelRoute[] = [];
    const own = this.#ownRoutes;
    const beginFilter = () => {
      const isWanted = this.#state.routeDumpFilter();
      return (message: NetlinkMessage) => message.kind !== 'route' || message.routes.some(isWanted);
    };
    const filters = own === undefined || own.table === MAIN_ROUTES.table ? [MAIN_ROUTES] : [MAIN_ROUTES, own];
    for (const filter of filters) {
      for (const family of ['v4', 'v6'] as const) {
        const encode = (sequence: number) => encodeDumpRoutes(sequence, family, filter);
        const dump = await this.#dump('routes', encode, beginFilter);
        if (!dump.ok) return dump;
        for (const message of dump.value) if (message.kind === 'route') routes.push(...message.routes);
      }
    }
    return ok(routes);
  }

  /**
   * Reads one dump, and repeats it while the kernel says that its tables changed meanwhile. After DUMP_ATTEMPTS, lbd uses
   * what it has read, and reads everything again a little later.
   */
  async #dump(
    what: string,
    encode: (sequence: number) => Uint8Array,
    beginFilter?: () => (message: NetlinkMessage) => boolean,
  ): Promise<Result<readonly NetlinkMessage[], string>> {
    let result: Result<readonly NetlinkMessage[], string> = fail(`no dump of ${what}`);
    for (let attempt = 1; attempt <= DUMP_ATTEMPTS && !this.#closed; attempt++) {
      const sequence = this.#requests.takeSequences(1);
      const exchange = await this.#requests.exchange(encode(sequence), sequence, sequence, {
        isWanted: beginFilter?.(),
      });
      result = readDump(what, exchange);
      if (!result.ok) continue;
      if (!result.value.some((message) => message.interrupted)) return result;
      this.#counters.interruptedDumps += 1;
    }
    if (result.ok) this.#resyncSoon(`${what} changed during each of ${DUMP_ATTEMPTS} dumps`);
    return result;
  }
}
