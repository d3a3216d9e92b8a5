/**
 * Serves JSON over HTTP on a unix socket, for `lbctl` and `curl --unix-socket`: documents such as `GET /v1/status`, and commands such
 * as `POST /v1/drain`. The socket's permissions control access: root and members of the groups `lbctl` and `lbd` may use both.
 */

import { lchownSync, lstatSync, rmSync } from 'node:fs';
import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http';
import { dirname } from 'node:path';
import { errorText, LbdError } from '../../../lib/errors.ts';
import type { Logger } from '../../../lib/log/logger.ts';
import { jsonParts } from '../../../lib/text/json-parts.ts';
import { printableJson } from '../../../lib/text/printable.ts';
import { makeDirectory } from '../../../sys/files/directory.ts';
import { groupId, OPERATORS_GROUP, SERVICE_GROUP, shareWithGroup } from '../../../sys/files/group.ts';
import { runInSlices } from '../../../sys/time-slices.ts';
import { ControlRefusal } from '../../messages/control-refusal.ts';
import { limitConnections } from '../metrics/connection-limit.ts';
import { ResponseQueue } from './response-queue.ts';

/** The socket gets mode 0660. */
const SOCKET_UMASK = 0o117;

export type ControlLimits = {
  /** Maximum number of open connections. At the limit, a new connection evicts an old one. */
  readonly maxConnections: number;
  /** Time allowed from connecting until the request is complete. It is checked at the same interval. */
  readonly requestTimeoutMs: number;
  /** Closes a connection with no traffic in either direction for this long, such as one whose client does not read the response. */
  readonly idleTimeoutMs: number;
};

const DEFAULT_LIMITS: ControlLimits = { maxConnections: 64, requestTimeoutMs: 5_000, idleTimeoutMs: 10_000 };

/** No command takes a body. lbd reads at most this much of one before it rejects the request. */
const MAX_BODY_BYTES = 1_024;

/** Returns the response body, a promise of it, or a generator that builds it in steps. May throw or reject with `ControlRefusal`. */
type Handler = (query: URLSearchParams) => unknown;

/** The handlers of GET (`documents`) and POST (`commands`) requests, by URL path. Identical queued GET requests share one call. */
export type ControlApi = {
  readonly documents: Readonly<Record<string, Handler>>;
  readonly commands: Readonly<Record<string, Handler>>;
};

export class ControlServer {
  readonly #path: string;
  readonly #server: Server;
  readonly #logger: Logger;
  readonly #queue = new ResponseQueue();

  constructor(path: string, api: ControlApi, logger: Logger, limits: ControlLimits = DEFAULT_LIMITS) {
    this.#path = path;
    this.#logger = logger;
    const requestTimeout = limits.requestTimeoutMs;
    // Each check wakes lbd, also without any client. Slow clients cannot block others meanwhile, because new connections evict them.
    const options = { requestTimeout, connectionsCheckingInterval: requestTimeout };
    this.#server = createServer(options, (request, response) => {
      // A client that waits for lbd is not idle. On a slow host, it must still learn the outcome of its command.
      const socket = request.socket.setTimeout(0);
      serveRequest(request, response, api, this.#queue)
        .catch((error: unknown) => {
          if (error instanceof ControlRefusal)
            return respond(response, error.status, { error: error.message });
          logger.error({ path: request.url, error: errorText(error) }, 'control.request-failed');
          respond(response, 500, { error: errorText(error) });
        })
        .finally(() => socket.setTimeout(limits.idleTimeoutMs));
    });
    limitConnections(this.#server, limits.maxConnections);
    // A client may half-close after the request, as `socat` does, and must still get the response.
    Object.assign(this.#server, { httpAllowHalfOpen: true });
    // Allow one request per connection, so that a single connection cannot fill the request queue.
    this.#server.maxRequestsPerSocket = 1;
    this.#server.setTimeout(limits.idleTimeoutMs);
    // The client disconnected or sent invalid HTTP.
    this.#server.on('clientError', (_error, socket) => socket.destroy());
  }

  /** Binds the control socket, replacing an old one. The caller must hold the single-instance lock. Throws `LbdError`. */
  async listen(): Promise<void> {
    try {
      makeDirectory(dirname(this.#path));
      removeStaleSocket(this.#path);
      await new Promise<void>((resolve, reject) => {
        this.#server.once('error', reject);
        // Set the mode through the umask, because chmod(2) would follow a symlink that user lbd puts in the socket's place.
        const umask = process.umask(SOCKET_UMASK);
        try {
          this.#server.listen(this.#path, () => resolve());
        } finally {
          process.umask(umask);
        }
      });
      this.#server.on('error', (error) => {
        this.#logger.error({ error: errorText(error) }, 'control.accept-failed');
      });
    } catch (error) {
      throw new LbdError('control.listen-failed', `cannot listen on the control socket "${this.#path}"`, {
        fields: { path: this.#path },
        cause: error,
      });
    }
    this.#grantAccess(groupId(SERVICE_GROUP), groupId(OPERATORS_GROUP));
  }

  /** Lets the groups `lbd` and `lbctl` use the control socket, if they exist. */
  #grantAccess(serviceGid: number | undefined, operatorsGid: number | undefined): void {
    try {
      if (serviceGid !== undefined) lchownSync(this.#path, -1, serviceGid);
    } catch {
      // Only root or a member may assign the group `lbd`. Otherwise the socket keeps this process's group.
    }
    try {
      if (operatorsGid !== undefined) shareWithGroup(this.#path, operatorsGid);
    } catch (error) {
      this.#logger.warn({ group: OPERATORS_GROUP, error: errorText(error) }, 'control.group-refused');
    }
  }

  close(): Promise<void> {
    this.#server.closeAllConnections();
    return new Promise((resolve) => this.#server.close(() => resolve()));
  }
}

/** Removes the path only if it is a socket, because a typo in the configuration could name any other file. */
function removeStaleSocket(path: string): void {
  const stats = lstatSync(path, { throwIfNoEntry: false });
  if (stats === undefined) return;
  if (!stats.isSocket())
    throw new Error('it exists and is not a socket; remove it or configure a different path');
  rmSync(path);
}

async function serveRequest(
  request: IncomingMessage,
  response: ServerResponse,
  api: ControlApi,
  queue: ResponseQueue,
): Promise<void> {
  const { method, url = '', socket } = request;
  const enqueue = <Body>(key: unknown, make: () => Body) => queue.add(key, make, () => socket.destroyed);
  const [path = '', query] = url.split('?', 2);
  const document = Object.hasOwn(api.documents, path) ? api.documents[path] : undefined;
  const command = Object.hasOwn(api.commands, path) ? api.commands[path] : undefined;
  if (document !== undefined && (method === 'GET' || method === 'HEAD'))
    return respond(response, 200, await enqueue(url, () => buildJson(document, query, queue)));
  if (command !== undefined && method === 'POST') {
    await requireEmptyBody(request);
    return respond(response, 200, await enqueue(request, () => buildJson(command, query, queue)));
  }
  await enqueue(request, () => {});
  if (document === undefined && command === undefined) {
    const paths = [...new Set([...Object.keys(api.documents), ...Object.keys(api.commands)])];
    return respond(response, 404, { error: `no such path: ${path}`, paths });
  }
  const allowed = [
    ...(document === undefined ? [] : ['GET', 'HEAD']),
    ...(command === undefined ? [] : ['POST']),
  ];
  response.setHeader('allow', allowed.join(', '));
  respond(response, 405, { error: `${method} is not allowed here` });
}

/** Resolves when a request ends with no body or with `{}`. Rejects for any other body. */
function requireEmptyBody(request: IncomingMessage): Promise<void> {
  return new Promise((resolve, reject) => {
    let text = '';
    const refuse = (): void => {
      reject(new ControlRefusal(400, `expected no body, got ${JSON.stringify(text.slice(0, 40))}`));
    };
    request.setEncoding('utf8');
    request.on('data', (chunk: string) => {
      if (text.length > MAX_BODY_BYTES) return;
      text += chunk;
      if (text.length > MAX_BODY_BYTES) refuse();
    });
    request.on('end', () => (['', '{}'].includes(text.trim()) ? resolve() : refuse()));
    request.on('close', () => reject(new ControlRefusal(400, 'the request was aborted')));
  });
}

/** Calls the handler and serializes its result as JSON. A large result takes several event loop turns, and delays later requests. */
function buildJson(handler: Handler, query: string | undefined, queue: ResponseQueue): Promise<Buffer> {
  function* jsonSteps(body: unknown): Generator<unknown, Buffer> {
    const chunks: Buffer[] = [];
    for (const part of jsonParts(body instanceof Iterator ? yield* body : body)) {
      chunks.push(Buffer.from(printableJson(part)));
      yield;
    }
    return Buffer.concat([...chunks, Buffer.from('\n')]);
  }
  const serialize = (body: unknown) => runInSlices(jsonSteps(body), (tookMs) => queue.chargeCpu(tookMs));
  const body = handler(new URLSearchParams(query));
  return body instanceof Promise ? body.then(serialize) : serialize(body);
}

function respond(response: ServerResponse, code: number, body: unknown): void {
  if (response.headersSent) return;
  const json = Buffer.isBuffer(body) ? body : Buffer.from(`${printableJson(JSON.stringify(body))}\n`);
  response.writeHead(code, {
    'content-type': 'application/json',
    'content-length': json.length,
    connection: 'close',
  });
  response.end(json);
}
