import { errorText, LbdError } from '../../../lib/errors.ts';
import { formatEndpoint, type Ip } from '../../../lib/ip.ts';
import type { Logger } from '../../../lib/log/logger.ts';

/** The bind errors which mean that the host lacks an address family, such as IPv6, or cannot use it. */
const NO_FAMILY_ERRORS: ReadonlySet<unknown> = new Set(['EAFNOSUPPORT', 'EADDRNOTAVAIL']);

/** The delay before retrying a bind. An address that is missing or still tentative can usually be bound soon. */
const BIND_RETRY_MS = 200;

export const WILDCARD_ADDRESSES: readonly Ip[] = ['0.0.0.0' as Ip, '::' as Ip];

export type ListenersOptions<Socket> = {
  readonly protocol: 'UDP' | 'TCP';
  readonly port: number;
  readonly logger: Logger;
  /** Opens a socket on the IP. Rejects with the system's error if the bind fails. */
  readonly open: (ip: Ip) => Promise<Socket>;
  readonly close: (socket: Socket) => void;
  readonly onOpened?: () => void;
};

type Listener<Socket> = {
  readonly ip: Ip;
  socket: Socket | undefined;
  retryTimer: NodeJS.Timeout | undefined;
  /** The last bind error that was logged for this IP, so that retries do not log it again. */
  failure: string | undefined;
};

/** Keeps a socket bound to one port on each of a set of IPs, and retries failed binds until they succeed. */
export class Listeners<Socket> {
  readonly #options: ListenersOptions<Socket>;
  readonly #listeners = new Map<Ip, Listener<Socket>>();

  constructor(options: ListenersOptions<Socket>) {
    this.#options = options;
  }

  get(ip: Ip): Socket | undefined {
    return this.#listeners.get(ip)?.socket;
  }

  *open(): Iterable<readonly [Ip, Socket]> {
    for (const { ip, socket } of this.#listeners.values()) if (socket !== undefined) yield [ip, socket];
  }

  /** Listens on the given IPs, and retries those that the host does not have yet. Rejects with an `LbdError` on any other bind error. */
  async start(addresses: Iterable<Ip>): Promise<void> {
    for (const ip of addresses) {
      const listener = this.#addListener(ip);
      try {
        listener.socket = await this.#options.open(ip);
        this.#options.onOpened?.();
      } catch (thrown) {
        if ((thrown as NodeJS.ErrnoException).code !== 'EADDRNOTAVAIL') throw this.#bindError(ip, thrown);
        this.#retryBind(listener, thrown);
      }
    }
  }

  /** Listens on the wildcard addresses. Skips an address family that the host lacks, and rejects if the port is in use. */
  async startOnWildcards(): Promise<void> {
    let failure: unknown;
    for (const ip of WILDCARD_ADDRESSES) {
      const listener = this.#addListener(ip);
      try {
        listener.socket = await this.#options.open(ip);
      } catch (thrown) {
        failure = this.#bindError(ip, thrown);
        if (!NO_FAMILY_ERRORS.has((thrown as NodeJS.ErrnoException).code)) throw failure;
        this.#listeners.delete(ip);
      }
    }
    if (this.#listeners.size === 0) throw failure;
  }

  /** Sets the IPs to listen on. Any wildcard sockets stay open. */
  set(addresses: ReadonlySet<Ip>): void {
    for (const [ip, listener] of this.#listeners) {
      if (addresses.has(ip) || WILDCARD_ADDRESSES.includes(ip)) continue;
      this.#listeners.delete(ip);
      this.#close(listener);
    }
    for (const ip of addresses) if (!this.#listeners.has(ip)) this.#open(this.#addListener(ip));
  }

  /** Replaces a socket that has failed permanently. */
  reopen(ip: Ip, thrown: unknown): void {
    const listener = this.#listeners.get(ip);
    if (listener === undefined) return;
    this.#close(listener);
    this.#retryBind(listener, thrown);
  }

  close(): void {
    const listeners = [...this.#listeners.values()];
    this.#listeners.clear();
    for (const listener of listeners) this.#close(listener);
  }

  #addListener(ip: Ip): Listener<Socket> {
    const listener: Listener<Socket> = { ip, socket: undefined, retryTimer: undefined, failure: undefined };
    this.#listeners.set(ip, listener);
    return listener;
  }

  #open(listener: Listener<Socket>): void {
    listener.retryTimer = undefined;
    this.#options.open(listener.ip).then(
      (socket) => {
        if (this.#listeners.get(listener.ip) !== listener) return this.#options.close(socket);
        listener.socket = socket;
        listener.failure = undefined;
        this.#options.onOpened?.();
      },
      (thrown) => this.#retryBind(listener, thrown),
    );
  }

  #close(listener: Listener<Socket>): void {
    clearTimeout(listener.retryTimer);
    const { socket } = listener;
    listener.socket = undefined;
    if (socket !== undefined) this.#options.close(socket);
  }

  #retryBind(listener: Listener<Socket>, thrown: unknown): void {
    if (this.#listeners.get(listener.ip) !== listener) return;
    const failure = errorText(thrown);
    if (failure !== listener.failure) {
      this.#options.logger.debug({ ip: listener.ip, error: failure }, 'gossip.bind.waits');
      listener.failure = failure;
    }
    listener.retryTimer = setTimeout(() => this.#open(listener), BIND_RETRY_MS);
  }

  /** Builds the bind error for the operator, with a hint at the program that most likely holds the port. */
  #bindError(ip: Ip, cause: unknown): LbdError {
    const { protocol, port } = this.#options;
    const endpointText = `${protocol} ${formatEndpoint(ip, port)}`;
    const hint =
      (cause as NodeJS.ErrnoException | undefined)?.code === 'EADDRINUSE'
        ? "; another program is using it, such as MetalLB's speaker, which also uses port 7946: set gossip.port"
        : '';
    return new LbdError(
      'gossip.bind-failed',
      `cannot listen on ${endpointText}: ${errorText(cause)}${hint}`,
      { fields: { ip, port }, cause },
    );
  }
}
