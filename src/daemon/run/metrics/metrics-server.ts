/** The HTTP server on the metrics port, if one is configured. It has no authentication, and allows only GET and HEAD. */

import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http';
import { errorText, LbdError } from '../../../lib/errors.ts';
import type { Ip } from '../../../lib/ip.ts';
import type { Logger } from '../../../lib/log/logger.ts';
import { limitConnections } from './connection-limit.ts';

export type HttpResponse = {
  readonly status: 200 | 421 | 503;
  readonly type: string;
  readonly headers?: Readonly<Record<string, string>>;
  readonly body: string | Buffer;
};

/** Handles GET and HEAD for one path. */
export type Handler = (request: IncomingMessage) => HttpResponse | Promise<HttpResponse>;

export type MetricsLimits = {
  /** Maximum number of open connections. At the limit, a new connection evicts an old one. */
  readonly maxConnections: number;
  /** Time allowed for a complete request, from connecting or from the end of the previous request. It is checked at the same interval. */
  readonly requestTimeoutMs: number;
  /** Closes a connection with no traffic in either direction for this long. */
  readonly idleTimeoutMs: number;
};

const DEFAULT_LIMITS: MetricsLimits = { maxConnections: 16, requestTimeoutMs: 5_000, idleTimeoutMs: 30_000 };

const RETRY_MS = 5_000;
export const PLAIN_TEXT = 'text/plain; charset=utf-8';

export type MetricsServerOptions = {
  readonly ip: Ip;
  /** Tests pass 0 for any free port. */
  readonly port: number;
  readonly paths: Readonly<Record<string, Handler>>;
  readonly logger: Logger;
  readonly limits?: MetricsLimits;
};

export class MetricsServer {
  readonly #options: MetricsServerOptions;
  readonly #server: Server;
  #listenError: string | undefined;
  #retryTimer: NodeJS.Timeout | undefined;
  #isClosed = false;

  constructor(options: MetricsServerOptions) {
    this.#options = options;
    const { requestTimeoutMs, maxConnections, idleTimeoutMs } = options.limits ?? DEFAULT_LIMITS;
    const serverOptions = {
      requestTimeout: requestTimeoutMs,
      // Each check wakes lbd, also without any client.
      connectionsCheckingInterval: requestTimeoutMs,
      keepAliveTimeout: idleTimeoutMs,
    };
    this.#server = createServer(
      serverOptions,
      (request, response) => void this.#handleRequest(request, response),
    );
    limitConnections(this.#server, maxConnections);
    this.#server.setTimeout(idleTimeoutMs);
    this.#server.on('clientError', (_error, socket) => socket.destroy());
  }

  /** Listens, and retries until that works: the IP may come up after lbd, or another program may hold the port. */
  start(): void {
    this.listen().then(
      () => {
        this.#listenError = undefined;
      },
      (error: unknown) => {
        this.#listenError = errorText(error);
        this.#options.logger.problemsChanged();
        if (!this.#isClosed) this.#retryTimer = setTimeout(() => this.start(), RETRY_MS);
      },
    );
  }

  /** Why lbd cannot listen on the metrics port, or undefined if it is listening. */
  get problem(): string | undefined {
    return this.#listenError;
  }

  /** Resolves with the bound port. Rejects with `LbdError` if lbd cannot listen on it. */
  async listen(): Promise<number> {
    const { ip, port, logger } = this.#options;
    try {
      await new Promise<void>((resolve, reject) => {
        this.#server.once('error', reject);
        this.#server.listen(port, ip, () => {
          this.#server.off('error', reject);
          resolve();
        });
      });
    } catch (error) {
      throw new LbdError('metrics.listen-failed', `cannot listen on ${ip} port ${port} for Prometheus`, {
        fields: { ip, port },
        cause: error,
      });
    }
    this.#server.on('error', (error) => logger.error({ error: errorText(error) }, 'metrics.accept-failed'));
    const address = this.#server.address();
    return typeof address === 'object' && address !== null ? address.port : port;
  }

  close(): Promise<void> {
    this.#isClosed = true;
    clearTimeout(this.#retryTimer);
    this.#server.closeAllConnections();
    return new Promise((resolve) => this.#server.close(() => resolve()));
  }

  async #handleRequest(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const { paths, logger } = this.#options;
    try {
      const path = (request.url ?? '').split('?', 1)[0] ?? '';
      const handle = Object.hasOwn(paths, path) ? paths[path] : undefined;
      if (handle === undefined) return respond(response, 404, `expected ${Object.keys(paths).join(', ')}\n`);
      if (request.method !== 'GET' && request.method !== 'HEAD') {
        response.setHeader('allow', 'GET, HEAD');
        return respond(response, 405, `${request.method} is not allowed here\n`);
      }
      const { status, type, headers, body } = await handle(request);
      respond(response, status, body, { 'content-type': type, ...headers });
    } catch (error) {
      logger.error({ error: errorText(error) }, 'metrics.request-failed');
      respond(response, 500, 'internal error; see the log\n');
    }
  }
}

function respond(
  response: ServerResponse,
  status: number,
  body: string | Buffer,
  headers: HttpResponse['headers'] = { 'content-type': PLAIN_TEXT },
): void {
  if (response.headersSent) return;
  response.writeHead(status, headers);
  response.end(body);
}
