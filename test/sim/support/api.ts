import { httpFailure, otherFailure } from '../../../src/kube/api-failure.ts';
import {
  type ApiClient,
  ApiError,
  type ApiRequest,
  type WatchHandlers,
} from '../../../src/kube/io/api-client.ts';
import { recordOf } from '../../../src/kube/raw.ts';
import type { Ip } from '../../../src/lib/ip.ts';
import type { Random } from '../../../src/lib/prng.ts';
import { buildApiClient } from '../../unit/builders/api-client.ts';
import type { EventQueue } from './event-queue.ts';

type Fields = Readonly<Record<string, unknown>>;
type StoredService = { readonly metadata: Fields; readonly spec: Fields; readonly status: Fields };
type Change = { readonly type: 'ADDED' | 'MODIFIED' | 'DELETED'; readonly object: StoredService };
/** An open watch: the version of the last change that it brought. */
type Stream = {
  readonly reader: number;
  readonly handlers: WatchHandlers;
  readonly end: (error?: ApiError) => void;
  seen: number;
  isSending: boolean;
};

/** Most requests are answered within twice this time. */
const LATENCY_MS = 1;
/** Small, so that few Services make several pages. */
const PAGE_LIMIT = 10;

/**
 * The Services of an API server, as lbd's client sees them on the clock of the simulation: lists in pages, watches, and writes
 * of statuses. What goes wrong is up to the test.
 */
export class SimApi {
  readonly services = new Map<string, StoredService>();
  /** Addresses that a write took from a Service. */
  readonly taken: string[] = [];
  readonly #queue: EventQueue;
  readonly #random: Random;
  /** The first one made version 1. */
  readonly #changes: Change[] = [];
  /** Watches and lists from an earlier version are refused (410). */
  #oldest = 0;
  /** The lists whose further pages may be asked for, by version. */
  readonly #listed = new Map<number, readonly StoredService[]>();
  readonly #streams = new Set<Stream>();
  readonly #stalledUntil = new Map<number, number>();
  #listMs = 0;
  #failures = 0;

  constructor(queue: EventQueue, random: Random) {
    this.#queue = queue;
    this.#random = random;
  }

  get version(): number {
    return this.#changes.length;
  }

  create(name: string): void {
    const metadata = { name, namespace: 'default', uid: `uid-${this.version}`, creationTimestamp: CREATED };
    this.#store('ADDED', { metadata, spec: { type: 'LoadBalancer', ports: [{ port: 80 }] }, status: {} });
  }

  delete(name: string): void {
    const service = this.services.get(name);
    if (service === undefined) throw new Error(`there is no Service ${name}`);
    this.#store('DELETED', service);
  }

  /** The addresses in the statuses of all Services. */
  addresses(): readonly Ip[] {
    return [...this.services.values()].flatMap(addressesOf);
  }

  client(reader: number): ApiClient {
    return buildApiClient({
      request: async (request) => {
        if (request.maySend?.() === false) throw failed(otherFailure('withdrawn', 'not sent'), request.verb);
        await this.#latency();
        const answer = this.#answer(request);
        await this.#latency(request.verb === 'list' ? this.#listMs : 0);
        return answer;
      },
      watch: async (request, handlers) => {
        await this.#latency();
        await this.#watch(reader, request, handlers);
      },
    });
  }

  // --- faults ---------------------------------------------------------------------------------------------------------

  /** Forgets all old versions: what reads them gets 410. */
  expire(): void {
    this.#oldest = this.version;
    this.#listed.clear();
    for (const stream of this.#streams) this.#send(stream);
  }

  /** Ends all watches: in order, or by a broken connection. */
  endWatches(isBroken: boolean): void {
    const error = isBroken ? failed(otherFailure('network', 'socket hang up'), 'watch') : undefined;
    for (const stream of this.#streams) stream.end(error);
  }

  /** The reader gets nothing of its watch for this long. */
  stall(reader: number, ms: number): void {
    this.#stalledUntil.set(reader, this.#queue.now + ms);
  }

  /** Each page of a list takes this long. */
  slowLists(ms: number): void {
    this.#listMs = ms;
  }

  /** The next requests fail: half of them after the server has carried them out. */
  failRequests(count: number): void {
    this.#failures = count;
  }

  /** Everything works from now on. */
  recover(): void {
    this.#stalledUntil.clear();
    this.#listMs = 0;
    this.#failures = 0;
  }

  // --- requests -------------------------------------------------------------------------------------------------------

  #latency(more = 0): Promise<void> {
    return new Promise((resolve) => this.#queue.in(more + 2 * LATENCY_MS * this.#random(), resolve));
  }

  #answer(request: ApiRequest): unknown {
    const isFailing = this.#failures > 0;
    if (isFailing) this.#failures -= 1;
    if (isFailing && this.#random() < 0.5) throw failed(httpFailure(500, {}, undefined), request.verb);
    const answer = request.verb === 'list' ? this.#page(queryOf(request)) : this.#patch(request);
    if (isFailing) throw failed(otherFailure('network', 'socket hang up'), request.verb);
    return answer;
  }

  #page(query: URLSearchParams): unknown {
    const [version = this.version, from = 0] =
      (query.get('continue') ?? undefined)?.split(' ').map(Number) ?? [];
    const isFirst = !query.has('continue');
    if (isFirst) this.#listed.set(version, [...this.services.values()].sort(byName));
    const listed = this.#listed.get(version);
    if (listed === undefined) throw failed(httpFailure(410, {}, undefined), 'list');
    const limit = Number(query.get('limit'));
    const end = limit === 0 ? listed.length : from + Math.min(limit, PAGE_LIMIT);
    const metadata = { resourceVersion: String(version) };
    return {
      metadata: end < listed.length ? { ...metadata, continue: `${version} ${end}` } : metadata,
      items: listed.slice(from, end),
    };
  }

  #patch({ path, body }: ApiRequest): unknown {
    const service = this.services.get(path.split('/').at(-2) ?? '');
    if (service === undefined) throw failed(httpFailure(404, {}, undefined), 'patch');
    const { metadata, status } = body as StoredService;
    const isCurrent = (['uid', 'resourceVersion'] as const).every(
      (field) => service.metadata[field] === metadata[field],
    );
    if (!isCurrent) throw failed(httpFailure(409, {}, undefined), 'patch');
    const changed = { ...service, status: merged(service.status, status) };
    const lost = addressesOf(service).filter((ip) => !addressesOf(changed).includes(ip));
    if (lost.length > 0) this.taken.push(`${lost.join()} from ${service.metadata['name']}`);
    return this.#store('MODIFIED', changed);
  }

  #store(type: Change['type'], { metadata, ...rest }: StoredService): StoredService {
    const object = { metadata: { ...metadata, resourceVersion: String(this.version + 1) }, ...rest };
    const name = String(metadata['name']);
    if (type === 'DELETED') this.services.delete(name);
    else this.services.set(name, object);
    this.#changes.push({ type, object });
    for (const stream of this.#streams) this.#send(stream);
    return object;
  }

  #watch(reader: number, request: ApiRequest, handlers: WatchHandlers): Promise<void> {
    const seen = Number(queryOf(request).get('resourceVersion'));
    if (seen < this.#oldest) throw failed(httpFailure(410, {}, undefined), 'watch');
    return new Promise((resolve, reject) => {
      const stream: Stream = {
        reader,
        handlers,
        seen,
        isSending: false,
        end: (error) => {
          if (!this.#streams.delete(stream)) return;
          if (error === undefined) resolve();
          else reject(error);
        },
      };
      this.#streams.add(stream);
      request.signal?.addEventListener('abort', () => stream.end());
      handlers.opened();
      this.#send(stream);
    });
  }

  /** Sends what is new to the watch soon, together with what happens until then. */
  #send(stream: Stream): void {
    if (stream.isSending || stream.seen === this.version) return;
    stream.isSending = true;
    const stalledMs = Math.max(0, (this.#stalledUntil.get(stream.reader) ?? 0) - this.#queue.now);
    this.#queue.in(stalledMs + 2 * LATENCY_MS * this.#random(), () => {
      stream.isSending = false;
      if (stream.seen < this.#oldest) {
        this.#line(stream, { type: 'ERROR', object: { code: 410, reason: 'Expired' } });
        return stream.end();
      }
      while (stream.seen < this.version && this.#streams.has(stream))
        this.#line(stream, this.#changes[stream.seen++]);
    });
  }

  #line(stream: Stream, line: unknown): void {
    if (this.#streams.has(stream)) stream.handlers.line(JSON.stringify(line));
  }
}

const CREATED = '2026-01-01T00:00:00Z';

function failed(failure: ConstructorParameters<typeof ApiError>[0], verb: string): ApiError {
  return new ApiError(failure, verb, 'services');
}

function queryOf({ path }: ApiRequest): URLSearchParams {
  return new URLSearchParams(path.split('?')[1]);
}

function addressesOf({ status }: StoredService): readonly Ip[] {
  const ingress = recordOf(status['loadBalancer'])['ingress'];
  return Array.isArray(ingress) ? ingress.map(({ ip }) => ip) : [];
}

function byName(left: StoredService, right: StoredService): number {
  return String(left.metadata['name']) < String(right.metadata['name']) ? -1 : 1;
}

/** The strategic merge of a status: conditions by their type, everything else as a whole. */
function merged(status: Fields, { conditions, ...patch }: Fields): Fields {
  const byType = new Map(entriesOf(status['conditions']).map((each) => [each['type'], each]));
  for (const { $patch, ...condition } of entriesOf(conditions)) {
    if ($patch === 'delete') byType.delete(condition['type']);
    else byType.set(condition['type'], { ...byType.get(condition['type']), ...condition });
  }
  return { ...status, ...patch, conditions: [...byType.values()] };
}

function entriesOf(conditions: unknown): readonly Fields[] {
  return Array.isArray(conditions) ? conditions : [];
}
