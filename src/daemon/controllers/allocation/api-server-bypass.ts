/**
 * Keeps an API server on this host reachable for lbd. A Service on the host's own IP can add the API server's port. kube-proxy then
 * captures that port, and lbd could never revoke the VIP (safety rule 14). So lbd bypasses conntrack and kube-proxy:
 *
 *   tracked ──the API server is unreachable, but this host listens on its port──► bypassing
 *      ▲──────reachable for BYPASS_MS, or untracked connections fail too─────────────┘
 *
 * The bypass is temporary, because a firewall may drop untracked packets.
 */

import type { ApiContact } from '../../../kube/io/cluster.ts';
import type { Logger } from '../../../lib/log/logger.ts';
import { after, type Instant } from '../../../lib/time.ts';
import type { TableWriter } from '../../../nft/io/installed-tables.ts';
import { SimpleTable } from '../../../nft/io/simple-table.ts';
import { problem } from '../../messages/problems/problem.ts';
import type { Problem } from '../../types.ts';
import { API_PATH_TABLE } from './api-path-table.ts';

/** How long API connections bypass conntrack at a time. Long enough for lbd to revoke the VIP and for kube-proxy to react. */
export const BYPASS_MS = 60_000;
/** The delay before trying again when bypassing conntrack did not make the API server reachable. */
export const BYPASS_RETRY_MS = 5_000;

export type ApiServerBypassOptions = {
  /** Whether a pool has `addresses = ["host"]`, so that Services may get the host's own IP. */
  readonly hasHostPool: () => boolean;
  readonly contact: () => Pick<ApiContact, 'server' | 'proxyUrl'>;
  /** Whether the last request to the API server got no response. */
  readonly isUnreachable: () => boolean;
  readonly listensOn: (port: number) => boolean;
  readonly accepts: (host: string, port: number) => Promise<boolean>;
  readonly socket: TableWriter;
  readonly logger: Pick<Logger, 'info' | 'problemsChanged'>;
  readonly now: () => Instant;
};

type Server = { readonly host: string; readonly port: number };

export class ApiServerBypass {
  readonly #options: ApiServerBypassOptions;
  readonly #table: SimpleTable<number, Problem>;
  /** The API server port that currently bypasses conntrack, and until when; undefined while connections are tracked normally. */
  #activeBypass: { readonly port: number; readonly until: Instant } | undefined;
  #retryAt: Instant | undefined;
  /** The port to which even untracked connections fail. */
  #blockedPort: number | undefined;
  #pendingPoll: Promise<void> | undefined;

  constructor(options: ApiServerBypassOptions) {
    this.#options = options;
    this.#table = new SimpleTable({
      socket: options.socket,
      definition: API_PATH_TABLE,
      onRejected: () => options.logger.problemsChanged(),
      problems: (reason) => [problem('api-bypass-rejected', { variant: 'rejected', reason })],
    });
  }

  problems(): readonly Problem[] {
    const port = this.#blockedPort;
    return port === undefined
      ? this.#table.problems()
      : [problem('api-bypass-rejected', { variant: 'useless', port })];
  }

  /** Starts or ends the conntrack bypass as needed. Call this every second. Never rejects. */
  poll(): Promise<void> {
    this.#pendingPoll ??= this.#updateBypass().finally(() => {
      this.#pendingPoll = undefined;
    });
    return this.#pendingPoll;
  }

  /** Whether `poll()` may have work to do before the next reload. */
  get isPending(): boolean {
    return this.#options.hasHostPool() || this.#table.wanted !== undefined;
  }

  /** Closes the netlink socket, which makes the kernel remove the nftables table of the conntrack bypass. */
  async close(): Promise<void> {
    await this.#pendingPoll;
    await this.#table.close();
  }

  async #updateBypass(): Promise<void> {
    const { accepts, logger, now } = this.#options;
    const server = this.#blockedServer();
    if (server === undefined) {
      this.#blockedPort = undefined;
      if (this.#table.wanted !== undefined && now() >= (this.#activeBypass?.until ?? 0))
        await this.#removeBypass();
      return;
    }
    if (this.#retryAt !== undefined && now() < this.#retryAt) return;
    const { host, port } = server;
    await this.#table.set(port);
    if (this.#table.error !== undefined) return;
    if (await accepts(host, port)) {
      if (this.#activeBypass?.port !== port) logger.info({ port }, 'api-path.bypassing');
      this.#blockedPort = undefined;
      this.#activeBypass = { port, until: after(now(), BYPASS_MS) };
      return;
    }
    this.#blockedPort = port;
    logger.problemsChanged();
    this.#retryAt = after(now(), BYPASS_RETRY_MS);
    await this.#removeBypass();
  }

  /** Returns the API server's host and port if a Service might be capturing that port. */
  #blockedServer(): Server | undefined {
    const { hasHostPool, isUnreachable, contact, listensOn } = this.#options;
    if (!hasHostPool() || !isUnreachable()) return undefined;
    const { server, proxyUrl } = contact();
    const url = proxyUrl === undefined ? URL.parse(server) : null;
    // No bypass is needed through a proxy, or for a loopback address, which no Service can capture.
    if (url === null || /^(?:localhost|127\.[\d.]+|\[::1\])$/.test(url.hostname)) return undefined;
    const port = Number(url.port || (url.protocol === 'https:' ? 443 : 80));
    return listensOn(port) ? { host: url.hostname.replace(/^\[|\]$/g, ''), port } : undefined;
  }

  async #removeBypass(): Promise<void> {
    this.#activeBypass = undefined;
    await this.#table.set(undefined);
  }
}
