import type { TableSocket } from '../../../iface/io/netfilter/table-socket.ts';
import { removeApiPathTable, replaceApiPathTable } from '../../../iface/netfilter/api-path-table.ts';
import type { ApiContact } from '../../../kube/io/cluster.ts';
import type { Logger } from '../../../lib/log/logger.ts';
import { after, type Instant } from '../../../lib/time.ts';

/**
 * Keeps lbd's way to an API server on this host open. With `addresses = ["host"]`, kube-proxy takes the API server's port for a Service that
 * adds it, and lbd needs that very port to take the address away (safety rule 14). So lbd bypasses kube-proxy (`api-path-table.ts`):
 *
 *   tracked ──the API server is unreachable, but this host listens on its port──► bypassing
 *      ▲──────it has answered for KEEP_MS, or a connection fails even so─────────────┘
 *
 * Not all the time, because a firewall may drop untracked packets.
 */

/** Enough to write the status, and for kube-proxy to follow. If not, the bypass starts again. */
export const KEEP_MS = 60_000;
/** The pause after a bypass that did not help. */
export const RETRY_MS = 5_000;

export type ApiPathOptions = {
  /** Whether Services may have the host's own address. */
  readonly hasHostPool: () => boolean;
  readonly contact: () => Pick<ApiContact, 'server' | 'proxyUrl'>;
  /** The last request to the API server got no answer. */
  readonly isAway: () => boolean;
  readonly listensOn: (port: number) => boolean;
  readonly accepts: (host: string, port: number) => Promise<boolean>;
  readonly socket: Pick<TableSocket, 'change' | 'remove' | 'close'>;
  readonly logger: Pick<Logger, 'info' | 'warn'>;
  readonly now: () => Instant;
};

type Server = { readonly host: string; readonly port: number };

export class ApiPath {
  readonly #options: ApiPathOptions;
  /** Undefined while connections are tracked. */
  #bypass: { readonly port: number; readonly until: Instant } | undefined;
  #retryAt: Instant | undefined;
  /** The last failure in the log. */
  #failure: string | undefined;
  #running: Promise<void> | undefined;

  constructor(options: ApiPathOptions) {
    this.#options = options;
  }

  /** Call this every second. Never rejects. */
  poll(): Promise<void> {
    this.#running ??= this.#advance().finally(() => {
      this.#running = undefined;
    });
    return this.#running;
  }

  /** The kernel removes the table with its socket. */
  async close(): Promise<void> {
    await this.#running;
    await this.#options.socket.close();
  }

  async #advance(): Promise<void> {
    const { socket, accepts, logger, now } = this.#options;
    const server = this.#blockedServer();
    if (server === undefined) {
      this.#failure = undefined;
      if (this.#bypass !== undefined && now() >= this.#bypass.until) await this.#end();
      return;
    }
    if (this.#retryAt !== undefined && now() < this.#retryAt) return;
    const { host, port } = server;
    const isNew = this.#bypass?.port !== port;
    const refusal = isNew ? await socket.change(replaceApiPathTable(port)) : undefined;
    const error = refusal ?? ((await accepts(host, port)) ? undefined : 'untracked connections fail, too');
    if (error === undefined) {
      if (isNew) logger.info({ port }, 'api-path.bypassing');
      this.#bypass = { port, until: after(now(), KEEP_MS) };
      return;
    }
    if (error !== this.#failure) logger.warn({ port, error }, 'api-path.blocked');
    this.#failure = error;
    this.#retryAt = after(now(), RETRY_MS);
    await this.#end();
  }

  /** The API server, if a Service may be in its way. */
  #blockedServer(): Server | undefined {
    const { hasHostPool, isAway, contact, listensOn } = this.#options;
    if (!hasHostPool() || !isAway()) return undefined;
    const { server, proxyUrl } = contact();
    const url = proxyUrl === undefined ? URL.parse(server) : null;
    // No Service has a loopback address.
    if (url === null || /^(?:localhost|127\.[\d.]+|\[::1\])$/.test(url.hostname)) return undefined;
    const port = Number(url.port || (url.protocol === 'https:' ? 443 : 80));
    return listensOn(port) ? { host: url.hostname.replace(/^\[|\]$/g, ''), port } : undefined;
  }

  async #end(): Promise<void> {
    this.#bypass = undefined;
    await this.#options.socket.remove(removeApiPathTable());
  }
}
