/** An HTTP client for the API server, for JSON requests and watch streams. Sizes and times are bounded. Failures are ApiErrors. */

import { ClientRequest, request as httpRequest, type IncomingMessage } from 'node:http';
import { request as httpsRequest } from 'node:https';
import type { Socket } from 'node:net';
import { TLSSocket } from 'node:tls';
import { gunzipSync } from 'node:zlib';
import { errorText, LbdError } from '../../lib/errors.ts';
import { type Ip, parseIp } from '../../lib/ip.ts';
import type { SecretFilter } from '../../lib/text/secret-filter.ts';
import type { Instant } from '../../lib/time.ts';
import { ownLoopTurn } from '../../sys/time-slices.ts';
import { type ApiFailure, failureText, httpFailure, loopbackHint, otherFailure } from '../api-failure.ts';
import { LINE_TOO_LONG, LineSplitter } from '../watch/line-splitter.ts';
import { KEEPALIVE_MS } from './credentials/agents.ts';
import type { Connection, Credentials } from './credentials/credentials.ts';

export const MAX_BODY_BYTES = 32 * 1_024 * 1_024;
/** The longest line in a watch stream. A line is one object: up to 1.5 MiB in etcd, and six times that with JSON escapes. */
export const MAX_LINE_BYTES = 10 * 1_024 * 1_024;
const DEFAULT_TIMEOUT_MS = 10_000;
/** A write may wait for admission webhooks. kube-apiserver abandons it after 34 s. */
const DEFAULT_WRITE_TIMEOUT_MS = 35_000;
/** A response above this size takes a millisecond or more to parse, so it is parsed in its own event loop turn. */
const LARGE_BODY_BYTES = 32 * 1_024;

/** A failed API request, with the code `kube.request-failed`. */
export class ApiError extends LbdError {
  readonly failure: ApiFailure;

  constructor(failure: ApiFailure, verb: string, resource: string) {
    super('kube.request-failed', failureText(failure, verb, resource), {
      fields: { verb, resource, status: failure.status, reason: failure.reason },
    });
    this.failure = failure;
  }
}

/** No object of lbd has this resourceVersion. An apply with it creates a missing object, but fails with 409 if the object exists. */
export const ABSENT_VERSION = '1';

export type ApiRequest = {
  /** The verb and resource as RBAC names them, such as `patch` and `services/status`. */
  readonly verb: string;
  readonly resource: string;
  readonly method: 'GET' | 'POST' | 'PUT' | 'PATCH' | 'DELETE';
  /** Path and query. */
  readonly path: string;
  readonly body?: unknown;
  readonly contentType?:
    | 'application/json'
    | 'application/merge-patch+json'
    | 'application/strategic-merge-patch+json'
    | 'application/apply-patch+yaml';
  /** The Accept header. Default: `application/json`. */
  readonly accept?: string;
  /** A response that is larger, before or after decompression, fails with `too-large`. Default: `MAX_BODY_BYTES`. */
  readonly maxBytes?: number | undefined;
  /** The timeout for the whole response, or for the headers of a watch. */
  readonly timeoutMs?: number;
  /** A shorter timeout for the TCP and TLS handshakes, so that patience with a slow server does not hide an unreachable one. */
  readonly connectTimeoutMs?: number;
  readonly signal?: AbortSignal;
  /** Returns false to cancel the request. Called again right before sending, because the process may have stalled while connecting. */
  readonly maySend?: () => boolean;
  /** Called with the response's headers and socket, before the body is read. */
  readonly onResponse?: (response: IncomingMessage) => void;
  /** Called with the size of the decompressed body. */
  readonly onBodyRead?: (bytes: number) => void;
};

export type WatchHandlers = { readonly opened: () => void; readonly line: (line: string) => void };

/** Whether the API server responds, for `lbctl status`. */
export type Reachability = {
  readonly reachable: boolean;
  readonly lastResponseAt: Instant | undefined;
  readonly error: string | undefined;
};

type Access = Pick<
  Credentials,
  'current' | 'reloadAfterRejection' | 'closeIdle' | 'filter' | 'anonymousReason'
>;

export class ApiClient {
  readonly #credentials: Access;
  readonly #now: () => Instant;
  readonly #onReachability: () => void;
  #reachability: Reachability = { reachable: false, lastResponseAt: undefined, error: undefined };
  #peerIp: Ip | undefined;
  #isClosed = false;

  constructor(credentials: Access, now: () => Instant, onReachability: () => void = () => {}) {
    this.#onReachability = onReachability;
    this.#credentials = credentials;
    this.#now = now;
  }

  get reachability(): Reachability {
    return this.#reachability;
  }

  /** Redacts lbd's credentials from response text. */
  get filter(): SecretFilter {
    return this.#credentials.filter;
  }

  /** The IP of the server or proxy that sent the last response. Undefined before the first response. */
  get address(): Ip | undefined {
    return this.#peerIp;
  }

  /** Resolves with the parsed body of a 2xx response. Rejects with ApiError otherwise. */
  async request(request: ApiRequest): Promise<unknown> {
    const response = await this.#sendWithReauth(request);
    request.onResponse?.(response);
    const body = await this.#readBody(request, response);
    const status = response.statusCode ?? 0;
    if (status >= 200 && status < 300) return body;
    throw this.#httpError(request, response, body);
  }

  /** Streams a watch line by line until the server closes it (resolves) or it fails (ApiError). Handler exceptions are not caught. */
  async watch(request: ApiRequest, handlers: WatchHandlers): Promise<void> {
    const response = await this.#sendWithReauth(request);
    const status = response.statusCode ?? 0;
    if (status !== 200) {
      throw this.#httpError(request, response, await this.#readBody(request, response));
    }
    handlers.opened();
    const splitter = new LineSplitter(MAX_LINE_BYTES);
    await this.#readChunks(request, response, (chunk) => {
      const lines = splitter.push(chunk);
      if (lines === LINE_TOO_LONG) return `a line of more than ${MAX_LINE_BYTES} bytes`;
      for (const line of lines) handlers.line(line);
      return undefined;
    });
  }

  /** Fails all further requests. Call before closing the connections, or the requests on them would be retried on new ones. */
  close(): void {
    this.#isClosed = true;
  }

  #httpError(request: ApiRequest, response: IncomingMessage, body: unknown): ApiError {
    const status = response.statusCode ?? 0;
    const failure = httpFailure(status, body, response.headers['retry-after'], this.filter);
    // If the request was anonymous, report that instead of suggesting an RBAC rule.
    const remedy = status === 401 || status === 403 ? this.#credentials.anonymousReason : undefined;
    return new ApiError({ ...failure, remedy }, request.verb, request.resource);
  }

  /** Sends the request and resolves with the response headers. After a 401, retries once with new credentials. */
  async #sendWithReauth(request: ApiRequest): Promise<IncomingMessage> {
    const connection = await this.#getConnection(request);
    const response = await this.#sendWithRetry(request, connection);
    if (response.statusCode !== 401) return response;
    const renewed = await this.#credentials.reloadAfterRejection(connection).catch(() => false);
    if (!renewed) return response;
    response.resume();
    return this.#sendWithRetry(request, await this.#getConnection(request));
  }

  async #getConnection(request: ApiRequest): Promise<Connection> {
    try {
      return await this.#credentials.current();
    } catch (error) {
      throw new ApiError(otherFailure('credentials', errorText(error)), request.verb, request.resource);
    }
  }

  /** Sends the request. Retries if the server had closed the idle connection. Watches are not retried: the server may have restarted. */
  async #sendWithRetry(request: ApiRequest, connection: Connection): Promise<IncomingMessage> {
    for (let attempt = 0; ; attempt++) {
      if (this.#isClosed) throw this.#transportError(request, otherFailure('withdrawn', 'lbd is stopping'));
      const outcome = await sendOnce(request, connection);
      if (outcome.kind === 'answered') {
        this.#setReachability({ reachable: true, lastResponseAt: this.#now(), error: undefined });
        this.#peerIp = parseIp(outcome.response.socket.remoteAddress ?? '') ?? this.#peerIp;
        return outcome.response;
      }
      if (outcome.isStaleSocket && request.verb !== 'watch' && attempt < 3) continue;
      throw this.#transportError(request, outcome.failure);
    }
  }

  #setReachability(reachability: Reachability): void {
    const hasChanged = reachability.reachable !== this.#reachability.reachable;
    this.#reachability = reachability;
    if (hasChanged) this.#onReachability();
  }

  #transportError(request: ApiRequest, failure: ApiFailure): ApiError {
    if (request.signal?.aborted !== true && (failure.kind === 'network' || failure.kind === 'timeout')) {
      this.#setReachability({ ...this.#reachability, reachable: false, error: failure.message });
    }
    // After a timeout, the idle connections are probably dead too. Close them, so that the next attempts do not time out on each.
    if (failure.kind === 'timeout') this.#credentials.closeIdle();
    return new ApiError(failure, request.verb, request.resource);
  }

  async #readBody(request: ApiRequest, response: IncomingMessage): Promise<unknown> {
    const { maxBytes = MAX_BODY_BYTES } = request;
    const chunks: Buffer[] = [];
    let bytes = 0;
    await this.#readChunks(request, response, (chunk) => {
      bytes += chunk.length;
      if (bytes > maxBytes) return tooLargeText(maxBytes);
      chunks.push(chunk);
      return undefined;
    });
    const isCompressed = response.headers['content-encoding'] === 'gzip';
    // Parse a large body in its own event loop turn, because several responses may complete together.
    if (isCompressed || bytes > LARGE_BODY_BYTES) await ownLoopTurn();
    const body = isCompressed ? decompress(request, Buffer.concat(chunks), maxBytes) : Buffer.concat(chunks);
    request.onBodyRead?.(body.length);
    const text = body.toString('utf8');
    try {
      return JSON.parse(text);
    } catch {
      if ((response.statusCode ?? 0) >= 300) return text;
      throw new ApiError(
        otherFailure('protocol', 'the response is not JSON'),
        request.verb,
        request.resource,
      );
    }
  }

  /** Reads the response to its end. If `onChunk` returns a message, the request fails as `too-large`. */
  #readChunks(
    request: ApiRequest,
    response: IncomingMessage,
    onChunk: (chunk: Buffer) => string | undefined,
  ): Promise<void> {
    return new Promise((resolve, reject) => {
      let isDone = false;
      const fail = (kind: 'network' | 'too-large', message: string) => {
        if (isDone) return;
        isDone = true;
        reject(this.#transportError(request, otherFailure(kind, message)));
      };
      response.on('data', (chunk: Buffer) => {
        if (isDone) return;
        const tooLarge = onChunk(chunk);
        if (tooLarge === undefined) return;
        fail('too-large', tooLarge);
        response.destroy();
      });
      response.on('end', () => {
        isDone = true;
        resolve();
      });
      response.on('error', (error) => fail('network', networkText(error)));
      response.on('close', () => fail('network', 'the connection was closed in the middle of a response'));
    });
  }
}

function tooLargeText(maxBytes: number): string {
  return `a response of more than ${maxBytes} bytes`;
}

/** Throws ApiError for a body that is not valid gzip, and as soon as the result exceeds `maxBytes`. */
function decompress({ verb, resource }: ApiRequest, body: Buffer, maxBytes: number): Buffer {
  try {
    return gunzipSync(body, { maxOutputLength: maxBytes });
  } catch (error) {
    const failure =
      error instanceof Error && 'code' in error && error.code === 'ERR_BUFFER_TOO_LARGE'
        ? otherFailure('too-large', tooLargeText(maxBytes))
        : otherFailure('protocol', `the response is not valid gzip: ${errorText(error)}`);
    throw new ApiError(failure, verb, resource);
  }
}

type SendOutcome =
  | { readonly kind: 'answered'; readonly response: IncomingMessage }
  | { readonly kind: 'failed'; readonly failure: ApiFailure; readonly isStaleSocket: boolean };

function sendOnce(request: ApiRequest, connection: Connection): Promise<SendOutcome> {
  // If the request is already cancelled, fail before connecting, to avoid a needless TLS handshake.
  if (request.maySend?.() === false)
    return Promise.resolve({
      kind: 'failed',
      failure: otherFailure('withdrawn', 'not sent'),
      isStaleSocket: false,
    });
  return new Promise((resolve) => {
    const timeoutMs =
      request.timeoutMs ?? (request.method === 'GET' ? DEFAULT_TIMEOUT_MS : DEFAULT_WRITE_TIMEOUT_MS);
    const outgoing = tryStartRequest(request, connection);
    if (!(outgoing instanceof ClientRequest)) {
      resolve({ kind: 'failed', failure: outgoing, isStaleSocket: false });
      return;
    }
    let incoming: IncomingMessage | undefined;
    let timedOut = false;
    let withdrawn = false;
    const end = (reason: string) => (incoming ?? outgoing).destroy(new Error(reason));
    const abort = () => end('cancelled');
    const failAfter = (ms: number) =>
      setTimeout(() => {
        timedOut = true;
        end(`no response within ${Number((ms / 1_000).toPrecision(2))} s`);
      }, ms);
    const timer = failAfter(timeoutMs);
    const connectTimer = failAfter(request.connectTimeoutMs ?? request.timeoutMs ?? DEFAULT_TIMEOUT_MS);
    const cleanUp = () => {
      clearTimeout(connectTimer);
      clearTimeout(timer);
      request.signal?.removeEventListener('abort', abort);
    };
    const send = () => {
      clearTimeout(connectTimer);
      if (outgoing.destroyed) return;
      withdrawn = request.maySend?.() === false;
      if (withdrawn) end('not sent');
      else outgoing.end(request.body === undefined ? undefined : JSON.stringify(request.body));
    };
    outgoing.on('socket', (socket) => {
      socket.setKeepAlive(true, KEEPALIVE_MS);
      whenConnected(socket, send);
    });
    outgoing.on('response', (response) => {
      incoming = response;
      if (request.verb === 'watch') clearTimeout(timer);
      response.on('close', cleanUp);
      resolve({ kind: 'answered', response });
    });
    outgoing.on('error', (error) => {
      cleanUp();
      const code = 'code' in error ? error.code : undefined;
      const isStaleSocket = outgoing.reusedSocket && !timedOut && (code === 'ECONNRESET' || code === 'EPIPE');
      const kind = withdrawn ? 'withdrawn' : timedOut ? 'timeout' : 'network';
      const failure = otherFailure(kind, networkText(error, connection.server));
      resolve({ kind: 'failed', failure, isStaleSocket });
    });
    request.signal?.addEventListener('abort', abort, { once: true });
    if (request.signal?.aborted === true) abort();
  });
}

/** Calls `ready` once the socket has connected and finished any TLS handshake, so that a write is sent at once, not queued. */
function whenConnected(socket: Socket, ready: () => void): void {
  const isTls = socket instanceof TLSSocket;
  const isHandshaking = isTls && 'secureConnecting' in socket && socket.secureConnecting === true;
  if (!socket.connecting && !isHandshaking) ready();
  else socket.once(isTls ? 'secureConnect' : 'connect', ready);
}

/** Starts the request. Returns a failure if Node.js rejects a header or PEM text, both of which come from the kubeconfig. */
function tryStartRequest(request: ApiRequest, connection: Connection): ClientRequest | ApiFailure {
  try {
    return startRequest(request, connection);
  } catch (error) {
    return otherFailure('credentials', `cannot use the credentials in the kubeconfig: ${errorText(error)}`);
  }
}

function startRequest(request: ApiRequest, { server, headers, agent }: Connection): ClientRequest {
  const send = server.protocol === 'https:' ? httpsRequest : httpRequest;
  const basePath = server.pathname === '/' ? '' : server.pathname;
  return send({
    method: request.method,
    host: server.hostname.replace(/^\[|\]$/g, ''),
    port: server.port === '' ? (server.protocol === 'https:' ? 443 : 80) : server.port,
    path: basePath + request.path,
    agent,
    headers: {
      ...headers,
      accept: request.accept ?? 'application/json',
      // kube-apiserver compresses responses above 128 KiB. A watch stays plain, so that no proxy holds its events back to compress them.
      ...(request.verb === 'watch' ? {} : { 'accept-encoding': 'gzip' }),
      'user-agent': 'lbd',
      ...(request.body === undefined ? {} : { 'content-type': request.contentType ?? 'application/json' }),
    },
  });
}

/** Describes a network error. If every IP of a host name fails, Node.js throws an empty AggregateError, so use its first error. */
function networkText(error: Error, server?: URL): string {
  const first: unknown = error instanceof AggregateError ? (error.errors[0] ?? error) : error;
  const code = first instanceof Error && 'code' in first ? first.code : undefined;
  // Remove the advice of Node.js about its own command line options, which lbd does not have.
  const text = errorText(first).replace(/; if the root CA is installed locally.*$/, '');
  const hint = code === 'ECONNREFUSED' && server !== undefined ? loopbackHint(server.href) : undefined;
  if (hint !== undefined) return `${text}: ${hint}`;
  if (typeof code === 'string' && UNKNOWN_CA_CODES.includes(code)) {
    return `${text}: the server's certificate is not signed by the CA of the kubeconfig (or, if that names none, by a CA of this system)`;
  }
  // Suggest checking the clock, because a host without a battery-backed clock boots with an old time.
  if (code === 'CERT_NOT_YET_VALID' || code === 'CERT_HAS_EXPIRED')
    return `${text}, according to this host's clock: check it with "timedatectl"`;
  return text;
}

const UNKNOWN_CA_CODES = [
  'SELF_SIGNED_CERT_IN_CHAIN',
  'DEPTH_ZERO_SELF_SIGNED_CERT',
  'UNABLE_TO_GET_ISSUER_CERT',
  'UNABLE_TO_GET_ISSUER_CERT_LOCALLY',
  'UNABLE_TO_VERIFY_LEAF_SIGNATURE',
  'CERT_SIGNATURE_FAILURE',
];
