/** Runs one reflector (`../watch/reflector.ts`): turns its effects into requests and timers, and responses into events. */

import type { Logger } from '../../lib/log/logger.ts';
import type { Random } from '../../lib/prng.ts';
import { type Instant, NEVER } from '../../lib/time.ts';
import { ownLoopTurn } from '../../sys/time-slices.ts';
import { httpFailure, otherFailure } from '../api-failure.ts';
import { type Item, resourceVersionOf } from '../objects.ts';
import { integerOf, listOf, recordOf, shortTextOf } from '../raw.ts';
import type { ReflectorStatus } from '../types.ts';
import {
  initialReflector,
  MAX_PAGE_BYTES,
  reflectorDeadline,
  reflectorStatus,
  stepReflector,
} from '../watch/reflector.ts';
import type {
  ReflectorConfig,
  ReflectorEffect,
  ReflectorEvent,
  ReflectorState,
} from '../watch/reflector-types.ts';
import { WatchStability } from '../watch/watch-stability.ts';
import { type ApiClient, ApiError } from './api-client.ts';

const LIST_TIMEOUT_MS = 30_000;
const WATCH_OPEN_TIMEOUT_MS = 10_000;
/** How long a test watch stays open. It reveals changes that the main watch has missed, and the server sends those at once. */
const TEST_WATCH_S = 1;
const MAX_TIMER_MS = 60_000;
/** The most objects read from one page of a list: a safety limit, far above any page size that lbd requests. */
const MAX_PAGE_ITEMS = 100_000;
const MAX_CONTINUE_LENGTH = 16_384;

export type ReflectorDependencies = {
  readonly client: ApiClient;
  readonly logger: Logger;
  readonly random: Random;
  readonly now: () => Instant;
  /** Called when the server responds again after a failure. */
  readonly recovered: () => void;
};

type ReflectorDriverOptions<Value> = ReflectorDependencies & {
  readonly config: ReflectorConfig<Value>;
  /** The collection's API path, such as `/api/v1/services`. `query` is an optional selector. */
  readonly path: string;
  readonly query?: string;
  readonly convert: (raw: unknown) => Item<Value> | undefined;
  readonly cached: readonly Item<Value>[];
  /** Whether the list shows that the cache file was saved for a different cluster. Default: no. */
  readonly isOtherCluster?: () => boolean;
  /** Called on changes, possibly several times per event loop turn. With `change`, only that object changed. */
  readonly notify: (change?: Change<Value>) => void;
};

type Change<Value> = { readonly before: Value | undefined; readonly after: Value | undefined };

export class ReflectorDriver<Value> {
  readonly #options: ReflectorDriverOptions<Value>;
  #state: ReflectorState<Value>;
  #timer: NodeJS.Timeout | undefined;
  #requestAborter = new AbortController();
  #isVerifying = false;
  readonly #stability = new WatchStability();

  constructor(options: ReflectorDriverOptions<Value>) {
    this.#options = options;
    this.#state = initialReflector(options.config, options.cached);
  }

  /** The stored objects, as a live map that is updated in place. */
  get objects(): ReadonlyMap<string, Value> {
    return this.#state.store.objects;
  }

  get synced(): boolean {
    return this.#state.synced;
  }

  get isForbidden(): boolean {
    return this.#state.isForbidden === true;
  }

  /** Whether a complete list was started at or after `instant`, so that the stored objects are at least that recent. */
  isListedSince(instant: Instant): boolean {
    return this.#state.listedSince !== undefined && this.#state.listedSince >= instant;
  }

  /** Whether the last list was started at or after `instant` and was denied (401, 403). */
  isDeniedSince(instant: Instant): boolean {
    return this.#state.deniedSince !== undefined && this.#state.deniedSince >= instant;
  }

  /** Returns since when the watch has worked without interruption, or undefined while it is broken. */
  steadySince(): Instant | undefined {
    return this.#stability.since(this.#options.now());
  }

  /** Lists all objects again, for a caller that needs changes that the watch may not have delivered yet. */
  relist(): void {
    this.#dispatch({ kind: 'list-wanted' });
  }

  /** Ends any backoff, because another request succeeded. */
  serverRecovered(): void {
    this.#dispatch({ kind: 'server-recovered' });
  }

  status(): ReflectorStatus {
    return reflectorStatus(this.#state, this.#options.now());
  }

  start(): void {
    this.#dispatch({ kind: 'started' });
  }

  stop(): void {
    this.#dispatch({ kind: 'stopped' });
    clearTimeout(this.#timer);
  }

  /** Stores the response to lbd's own write, without waiting for the watch to deliver it. */
  written(item: Item<Value>): void {
    this.#dispatch({ kind: 'object-written', item });
  }

  /** Closes the watch because its connection seems dead. A new watch resumes from the last version seen. */
  interrupt(reason: string): void {
    if (this.#state.phase.kind !== 'watching') return;
    this.#dispatch({
      kind: 'request-failed',
      attempt: this.#state.attempt,
      failure: otherFailure('timeout', reason),
    });
  }

  /** Detects a silently dead watch by opening a second, short one from the same version. Returns false if the server timed out. */
  async verify(timeoutMs: number): Promise<boolean> {
    const { attempt, resourceVersion, phase } = this.#state;
    if (phase.kind !== 'watching' || resourceVersion === undefined || this.#isVerifying) return true;
    this.#isVerifying = true;
    let hasSeenChange = false;
    const query = `watch=1&resourceVersion=${resourceVersion}&timeoutSeconds=${TEST_WATCH_S}`;
    try {
      await this.#options.client.watch(this.#buildRequest('watch', query, timeoutMs), {
        opened: () => {},
        line: (line) => {
          const change = parseWatchEvent(line);
          const version = resourceVersionOf(recordOf(recordOf(change?.object)['metadata']));
          if (hasSeenChange || change === undefined || version === undefined) return;
          if (change.type === 'BOOKMARK' || change.type === 'ERROR') return;
          hasSeenChange = true;
          this.#dispatch({ kind: 'change-verified', attempt, resourceVersion: version });
        },
      });
      return true;
    } catch (error) {
      if (!(error instanceof ApiError)) throw error;
      return error.failure.kind !== 'timeout';
    } finally {
      this.#isVerifying = false;
    }
  }

  #dispatch(event: ReflectorEvent<Value>): void {
    const now = this.#options.now();
    const key = 'item' in event ? event.item.key : undefined;
    const before = key === undefined ? undefined : this.objects.get(key);
    const { state, effects } = stepReflector(this.#state, event, now, this.#options.random);
    this.#state = state;
    this.#stability.record(state.phase.kind === 'watching' && state.error === undefined, now);
    const change = key === undefined ? undefined : { before, after: this.objects.get(key) };
    for (const effect of effects) this.#runEffect(effect, change);
    this.#setTimer();
  }

  #runEffect(effect: ReflectorEffect, change: Change<Value> | undefined): void {
    switch (effect.kind) {
      case 'cancel':
        this.#requestAborter.abort();
        return;
      case 'list':
        this.#startRequest(effect.attempt, (signal) => this.#list(effect, signal));
        return;
      case 'watch':
        this.#startRequest(effect.attempt, (signal) => this.#watch(effect, signal));
        return;
      case 'check-version':
        void this.#checkVersion(effect);
        return;
      case 'notify':
        this.#options.notify(change);
        return;
      case 'recovered':
        this.#options.recovered();
        return;
      case 'status-changed':
        this.#options.logger.problemsChanged();
        return;
      case 'log':
        this.#options.logger[effect.level](effect.fields, effect.event);
        return;
      default:
        effect satisfies never;
    }
  }

  #startRequest(attempt: number, work: (signal: AbortSignal) => Promise<void>): void {
    this.#requestAborter = new AbortController();
    work(this.#requestAborter.signal).catch((error: unknown) => {
      if (!(error instanceof ApiError)) throw error;
      this.#dispatch({ kind: 'request-failed', attempt, failure: error.failure });
    });
  }

  async #list(effect: Extract<ReflectorEffect, { kind: 'list' }>, signal: AbortSignal): Promise<void> {
    const token =
      effect.continueToken === undefined ? '' : `&continue=${encodeURIComponent(effect.continueToken)}`;
    const request = this.#buildRequest('list', `limit=${effect.limit}${token}`, LIST_TIMEOUT_MS);
    const maxBytes = effect.limit > 1 ? MAX_PAGE_BYTES : undefined;
    let bytes = 0;
    const onBodyRead = (size: number) => {
      bytes = size;
    };
    const page = recordOf(await this.#options.client.request({ ...request, maxBytes, signal, onBodyRead }));
    // Yield to the event loop, because parsing the page took long.
    await ownLoopTurn();
    const metadata = recordOf(page['metadata']);
    const resourceVersion = resourceVersionOf(metadata);
    if (!Array.isArray(page['items']) || resourceVersion === undefined) {
      throw new ApiError(
        otherFailure('protocol', 'expected a list with items and metadata.resourceVersion'),
        'list',
        this.#options.config.resource,
      );
    }
    const items = listOf(page['items'], MAX_PAGE_ITEMS).flatMap((raw) => this.#options.convert(raw) ?? []);
    this.#dispatch({
      kind: 'page-listed',
      attempt: effect.attempt,
      items,
      bytes,
      isOtherCluster: this.#options.isOtherCluster?.() === true,
      resourceVersion,
      continueToken: shortTextOf(metadata['continue'], MAX_CONTINUE_LENGTH),
    });
  }

  async #watch(effect: Extract<ReflectorEffect, { kind: 'watch' }>, signal: AbortSignal): Promise<void> {
    const { attempt } = effect;
    const timeoutSeconds = Math.round(effect.timeoutMs / 1_000);
    const query = `watch=1&allowWatchBookmarks=true&resourceVersion=${effect.resourceVersion}&timeoutSeconds=${timeoutSeconds}`;
    const request = this.#buildRequest('watch', query, WATCH_OPEN_TIMEOUT_MS);
    await this.#options.client.watch(
      { ...request, signal },
      {
        opened: () => this.#dispatch({ kind: 'watch-opened', attempt }),
        line: (line) => this.#onLine(attempt, line),
      },
    );
    this.#dispatch({ kind: 'watch-closed', attempt });
  }

  /** Fetches the server's current resourceVersion, to detect an etcd restore. Ignores failures, which the watch reports too. */
  async #checkVersion(effect: Extract<ReflectorEffect, { kind: 'check-version' }>): Promise<void> {
    try {
      const list = recordOf(
        await this.#options.client.request(this.#buildRequest('list', 'limit=1', LIST_TIMEOUT_MS)),
      );
      const resourceVersion = resourceVersionOf(recordOf(list['metadata']));
      if (resourceVersion === undefined) return;
      const { attempt, resumedFrom } = effect;
      this.#dispatch({ kind: 'version-checked', attempt, resumedFrom, resourceVersion });
    } catch (error) {
      if (!(error instanceof ApiError)) throw error;
    }
  }

  #onLine(attempt: number, line: string): void {
    const change = parseWatchEvent(line);
    const failed = (message: string) =>
      this.#dispatch({ kind: 'request-failed', attempt, failure: otherFailure('protocol', message) });
    switch (change?.type) {
      case 'ADDED':
      case 'MODIFIED':
      case 'DELETED': {
        const item = this.#options.convert(change.object);
        // An object without a valid name is never stored, so ignore its changes.
        if (item === undefined) return;
        this.#dispatch({ kind: 'object-changed', attempt, item, deleted: change.type === 'DELETED' });
        return;
      }
      case 'BOOKMARK': {
        const resourceVersion = resourceVersionOf(recordOf(recordOf(change.object)['metadata']));
        if (resourceVersion !== undefined) this.#dispatch({ kind: 'bookmarked', attempt, resourceVersion });
        return;
      }
      case 'ERROR': {
        const code = integerOf(recordOf(change.object)['code'], 100, 599) ?? 500;
        this.#dispatch({
          kind: 'request-failed',
          attempt,
          failure: httpFailure(code, change.object, undefined, this.#options.client.filter),
        });
        return;
      }
      default:
        failed('expected a watch event, got a line of something else');
    }
  }

  #buildRequest(verb: 'list' | 'watch', query: string, timeoutMs: number) {
    const { path, query: selector = '', config } = this.#options;
    const fullQuery = selector === '' ? query : `${selector}&${query}`;
    return {
      verb,
      resource: config.resource,
      method: 'GET',
      path: `${path}?${fullQuery}`,
      timeoutMs,
    } as const;
  }

  /** Sets the timer for the next deadline. The delay is capped, because timers stop while the host is suspended. */
  #setTimer(): void {
    clearTimeout(this.#timer);
    const deadline = reflectorDeadline(this.#state);
    if (deadline === NEVER) return;
    const waitMs = Math.min(MAX_TIMER_MS, Math.max(0, deadline - this.#options.now()));
    this.#timer = setTimeout(() => this.#dispatch({ kind: 'deadline-passed' }), Math.ceil(waitMs));
  }
}

function parseWatchEvent(line: string): { readonly type: unknown; readonly object: unknown } | undefined {
  try {
    const record = recordOf(JSON.parse(line));
    return { type: record['type'], object: record['object'] };
  } catch {
    return undefined;
  }
}
