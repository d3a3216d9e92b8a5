/** Serves `GET /` and `GET /status.json` on the metrics port, if `[metrics] status_page = true`. */

import { createHash } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { getAsset, isSea } from 'node:sea';
import { fileURLToPath } from 'node:url';
import { parseIp } from '../../../lib/ip.ts';
import { printable } from '../../../lib/text/printable.ts';
import type { EventMemory } from '../../state/event-memory.ts';
import { PageContent } from '../../status/page-document.ts';
import type { StatusDocument } from '../../types.ts';
import type { Handler, HttpResponse } from '../metrics/metrics-server.ts';
import { PLAIN_TEXT } from '../metrics/metrics-server.ts';
import type { DatedStatus } from '../shared-status.ts';

export type StatusPageOptions = {
  readonly status: () => Promise<DatedStatus>;
  readonly events: Pick<EventMemory, 'latest'>;
  /** This host's names, which are accepted in the `Host` header. */
  readonly names: readonly string[];
  readonly nowMs?: () => number;
};

/** The most `?filter=` queries evaluated per cached status. Later queries get an unfiltered response. */
export const MAX_FILTERS = 16;
const MAX_FILTERING_MS = 10;
const MAX_FILTER_LENGTH = 200;

/** The responses cached for one status document. */
type ResponseCache = {
  readonly atMs: number;
  readonly content: PageContent;
  /** The JSON responses, keyed by the text of `?filter=`. */
  readonly bodies: Map<string, Buffer>;
  filterCount: number;
  filteringMs: number;
};

export class StatusPage {
  readonly paths: Readonly<Record<string, Handler>>;
  readonly #options: StatusPageOptions;
  readonly #nowMs: () => number;
  readonly #caches = new WeakMap<StatusDocument, ResponseCache>();

  constructor(options: StatusPageOptions) {
    this.#options = options;
    this.#nowMs = options.nowMs ?? (() => performance.now());
    const html = readPage();
    const page: HttpResponse = {
      status: 200,
      type: 'text/html; charset=utf-8',
      headers: {
        ...SECURITY_HEADERS,
        'cache-control': 'no-cache',
        'content-security-policy': securityPolicy(html),
      },
      body: html,
    };
    const withHostCheck =
      (handle: Handler): Handler =>
      (request) =>
        isHostHeaderAllowed(request.headers.host, options.names) ? handle(request) : WRONG_HOST_RESPONSE;
    this.paths = {
      '/': withHostCheck(() => page),
      '/status.json': withHostCheck(({ url = '' }) => this.#jsonResponse(filterOf(url))),
    };
  }

  async #jsonResponse(terms: readonly string[]): Promise<HttpResponse> {
    const cache = this.#cacheFor(await this.#options.status());
    return {
      status: 200,
      type: 'application/json',
      headers: {
        ...SECURITY_HEADERS,
        'cache-control': 'no-store',
        'content-security-policy': "default-src 'none'",
        // The HTTP `Age` header: how many seconds ago the status was built.
        age: String(Math.floor((this.#nowMs() - cache.atMs) / 1000)),
      },
      body: this.#jsonBody(cache, terms),
    };
  }

  #jsonBody(cache: ResponseCache, terms: readonly string[]): Buffer {
    const key = terms.join(' ');
    const cached = cache.bodies.get(key);
    if (cached !== undefined) return cached;
    const isOverBudget = cache.filterCount >= MAX_FILTERS || cache.filteringMs >= MAX_FILTERING_MS;
    if (terms.length > 0 && isOverBudget) return this.#jsonBody(cache, []);
    const startedAtMs = this.#nowMs();
    const body = Buffer.from(`${JSON.stringify(cache.content.document(terms), printableValue)}\n`);
    if (terms.length > 0) {
      cache.filterCount += 1;
      cache.filteringMs += this.#nowMs() - startedAtMs;
    }
    cache.bodies.set(key, body);
    return body;
  }

  #cacheFor({ document, atMs }: DatedStatus): ResponseCache {
    const cached = this.#caches.get(document);
    if (cached !== undefined) return cached;
    const content = new PageContent(document, this.#options.events);
    const cache: ResponseCache = { atMs, content, bodies: new Map(), filterCount: 0, filteringMs: 0 };
    this.#caches.set(document, cache);
    return cache;
  }
}

const SECURITY_HEADERS = {
  'x-content-type-options': 'nosniff',
  'referrer-policy': 'no-referrer',
  'cross-origin-resource-policy': 'same-origin',
};

const WRONG_HOST_RESPONSE: HttpResponse = {
  status: 421,
  type: PLAIN_TEXT,
  body: 'open this page by an IP address of this host, as localhost, or by its host name in lbd\n',
};

/** The page shows the strings as it parses them, so JSON's own escapes would not keep control characters out of it. */
function printableValue(_key: string, value: unknown): unknown {
  return typeof value === 'string' ? printable(value) : value;
}

/** The words of `?filter=`, in lower case. */
function filterOf(url: string): readonly string[] {
  const filter = new URLSearchParams(url.split('?', 2)[1]).get('filter') ?? '';
  return filter.slice(0, MAX_FILTER_LENGTH).toLowerCase().split(/\s+/).filter(Boolean);
}

/** Whether `Host` is an IP, `localhost` or one of `names`. Blocks DNS rebinding, by which another site could read lbd's responses. */
export function isHostHeaderAllowed(header: string | undefined, names: readonly string[]): boolean {
  const [, bracketed, name = ''] = /^(?:\[([^\]]*)\]|([^:]*))(?::\d*)?$/.exec(header ?? '') ?? [];
  if (bracketed !== undefined) return parseIp(bracketed) !== undefined;
  if (parseIp(name) !== undefined) return true;
  return ['localhost', ...names].some((allowed) => allowed.toLowerCase() === name.toLowerCase());
}

/** Reads the page, which is self-contained: style, script and icon are inline. */
function readPage(): string {
  return isSea()
    ? getAsset('status-page.html', 'utf8')
    : readFileSync(fileURLToPath(new URL('./page.html', import.meta.url)), 'utf8');
}

/** The Content-Security-Policy. It allows only the page's inline script and style, same-origin requests, and no HTML from strings. */
function securityPolicy(page: string): string {
  const hashes = (tag: string): string =>
    [...page.matchAll(new RegExp(`<${tag}>(.*?)</${tag}>`, 'gs'))]
      .map(([, text = '']) => `'sha256-${createHash('sha256').update(text).digest('base64')}'`)
      .join(' ');
  return [
    "default-src 'none'",
    `script-src ${hashes('script')}`,
    `style-src ${hashes('style')}`,
    "connect-src 'self'",
    'img-src data:',
    "base-uri 'none'",
    "form-action 'none'",
    "frame-ancestors 'none'",
    "require-trusted-types-for 'script'",
    "trusted-types 'none'",
  ].join('; ');
}
