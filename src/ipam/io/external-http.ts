/** Sends JSON requests to an external IPAM. Error messages never contain the token, even if the response does. */

import { readFileSync } from 'node:fs';
import { Agent as HttpAgent } from 'node:http';
import { Agent as HttpsAgent } from 'node:https';
import type { ExternalIpamConfig } from '../../config/types.ts';
import { errorText, LbdError } from '../../lib/errors.ts';
import { memoize } from '../../lib/memoize.ts';
import { decodeText, encodingProblem } from '../../lib/text/decode-text.ts';
import { parseInSteps } from '../../lib/text/parse-in-steps.ts';
import { SecretFilter } from '../../lib/text/secret-filter.ts';
import { readSecretFile, type SecretKind, secretFileError } from '../../sys/files/secret-file.ts';
import {
  boundedRequest,
  type HttpResponse,
  HttpSizeError,
  HttpTimeoutError,
} from '../../sys/http-request.ts';
import { runInSlices } from '../../sys/time-slices.ts';

/** The size limit and timeout of one response. A page of 1,000 NetBox records is about 1 MB. */
const RESPONSE_LIMITS = { maxBytes: 16 * 1_024 * 1_024, timeoutMs: 10_000 };
/** Enough parallel requests to record 1,000 addresses within seconds, even if each request takes 50 ms. */
export const MAX_CONCURRENT_REQUESTS = 16;
/** Short enough that lbd closes an idle connection before the web server does. */
const IDLE_TIMEOUT_MS = 4_000;
const MAX_DETAIL_LENGTH = 300;
const BAD_TOKEN = ', so the token is wrong or lacks a permission';
const STATUS_MEANINGS: Readonly<Record<number, string>> = {
  401: BAD_TOKEN,
  403: BAD_TOKEN,
  404: ', so check the path in "url"',
};

const TOKEN_SECRET: SecretKind = {
  code: 'register.bad-token',
  content: 'a token',
  maxBytes: 4_096,
  adviceIfAbsent: 'write the token of the external IPAM to it (owner root:lbd, mode 0640)',
  adviceIfExposed: 'replace the token if others could have read it',
};

export type IpamResponse = { readonly status: number; readonly body: unknown; readonly detail: string };

export type Method = 'OPTIONS' | 'GET' | 'POST' | 'PUT' | 'PATCH' | 'DELETE';

export class IpamHttp {
  readonly #config: ExternalIpamConfig;
  readonly #authHeaderOf: (token: string) => string;
  readonly #agent: HttpAgent | HttpsAgent;
  readonly #tokenFilterOf = memoize(1, (token) => new SecretFilter([Buffer.from(token)]));
  #tokenFilter = new SecretFilter([]);

  /** `authHeaderOf` formats the `Authorization` header for a token. */
  constructor(config: ExternalIpamConfig, authHeaderOf: (token: string) => string) {
    this.#config = config;
    this.#authHeaderOf = authHeaderOf;
    const options = { keepAlive: true, maxSockets: MAX_CONCURRENT_REQUESTS, timeout: IDLE_TIMEOUT_MS };
    this.#agent = config.url.startsWith('https:') ? new HttpsAgent(options) : new HttpAgent(options);
  }

  /** Resolves if the HTTP status is 2xx or in `expected`. Otherwise rejects with an LbdError that has a `register.*` code. */
  async request(
    method: Method,
    path: string,
    body?: unknown,
    expected: readonly number[] = [],
  ): Promise<IpamResponse> {
    const { name, url, tokenFile, caFile } = this.#config;
    const token = tokenFile === undefined ? undefined : readToken(tokenFile);
    if (token !== undefined) this.#tokenFilter = this.#tokenFilterOf(token);
    const requestError = (what: string, status?: number) =>
      new LbdError('register.request-failed', `${name} (${url}): ${what}`, { fields: { name, status } });
    const payload = body === undefined ? undefined : JSON.stringify(body);
    const headers = {
      accept: 'application/json',
      ...(payload === undefined
        ? {}
        : { 'content-type': 'application/json', 'content-length': Buffer.byteLength(payload) }),
      ...(token === undefined ? {} : { authorization: this.#authHeaderOf(token) }),
    };
    let response: HttpResponse;
    try {
      const ca = caFile === undefined ? {} : { ca: readFileSync(caFile) };
      const options = { method, headers, body: payload, agent: this.#agent, ...ca, ...RESPONSE_LIMITS };
      response = await boundedRequest(`${url}${path}`, options);
    } catch (error) {
      if (error instanceof HttpTimeoutError)
        throw requestError(`no response within ${RESPONSE_LIMITS.timeoutMs / 1_000} s`);
      throw requestError(
        this.redactAndTruncate(
          `${error instanceof HttpSizeError ? 'a response of ' : ''}${errorText(error)}`,
        ),
      );
    }
    const { status, text } = response;
    const parsed = await parseJson(text);
    const detail = this.redactAndTruncate(text.trim());
    const isSuccess = status >= 200 && status < 300;
    if (isSuccess && text !== '' && parsed === undefined)
      throw requestError('expected JSON, got something else');
    if (isSuccess || expected.includes(status)) return { status, body: parsed, detail };
    const meaning = STATUS_MEANINGS[status] ?? '';
    throw requestError(`${method} ${path.split('?')[0]} returned ${status}${meaning}: ${detail}`, status);
  }

  /** Removes the token from response text, and truncates the text to fit an Event. */
  redactAndTruncate(text: string): string {
    return this.#tokenFilter.excerpt(text, MAX_DETAIL_LENGTH);
  }

  close(): void {
    this.#agent.destroy();
  }
}

/** Throws an LbdError `register.bad-token` if the file does not contain a valid token. */
export function readToken(file: string): string {
  const token = decodeText(readSecretFile(file, TOKEN_SECRET)).trim();
  if (token === '') throw secretFileError(file, TOKEN_SECRET, 'expected a token, got an empty file');
  if (!/^[\x21-\x7e]+$/.test(token))
    throw secretFileError(
      file,
      TOKEN_SECRET,
      encodingProblem(token) ?? 'expected one token of ASCII characters without spaces, got something else',
    );
  return token;
}

async function parseJson(text: string): Promise<unknown> {
  try {
    return await runInSlices(parseInSteps(text));
  } catch {
    return undefined;
  }
}

/** Runs `work` for each item with limited concurrency, and returns the results in order. Starts no more work after a failure. */
export async function inParallel<Item, Result>(
  items: readonly Item[],
  work: (item: Item) => Promise<Result>,
): Promise<Result[]> {
  const results: Result[] = [];
  const remaining = items.entries();
  let hasFailed = false;
  const worker = async () => {
    for (const [index, item] of remaining) {
      if (hasFailed) return;
      try {
        results[index] = await work(item);
      } catch (error) {
        hasFailed = true;
        throw error;
      }
    }
  };
  await Promise.all(Array.from({ length: MAX_CONCURRENT_REQUESTS }, worker));
  return results;
}
