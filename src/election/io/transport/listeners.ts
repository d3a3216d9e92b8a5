import { errorText, LbdError } from '../../../lib/errors.ts';
import { formatEndpoint, type Ip } from '../../../lib/ip.ts';
import type { Logger } from '../../../lib/log/logger.ts';

/** The bind errors which mean that the host lacks an address family, such as IPv6, or cannot use it. */
const NO_FAMILY_ERRORS: ReadonlySet<unknown> = new Set(['EAFNOSUPPORT', 'EADDRNOTAVAIL']);

/** The delay before retrying a bind. An address that is missing or still tentative can usually be bound soon. */
const RETRY_MS = 200;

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

type Slot<Socket> = {
  readonly ip: Ip;
  socket: Socket | undefined;
  retry: NodeJS.Timeout | undefined;
  /** The last bind error that was logged for this IP, so that retries do not log it again. */
  failure: string | undefined;
};

/** Keeps a socket bound to one port on each of a set of IPs, and retries failed binds until they succeed. */
export class Listeners<Socket> {
  readonly #options: ListenersOptions<Socket>;
  readonly #slots = new Map<Ip, Slot<Socket>>();

  constructor(options: ListenersOptions<Socket>) {
    this.#options = options;
  }

  get(ip: Ip): Socket | undefined {
    return this.#slots.get(ip)?.socket;
  }

  *open(): Iterable<readonly [Ip, Socket]> {
    for (const { ip, socket } of this.#slots.values()) if (socket !== undefined) yield [ip, socket];
  }

  /** Listens on the given IPs, and retries those that the host does not have yet. Rejects with an `LbdError` on any other bind error. */
  async start(addresses: Iterable<Ip>): Promise<void> {
    for (const ip of addresses) {
      const slot = this.#add(ip);
      try {
        slot.socket = await this.#options.open(ip);
        this.#options.onOpened?.();
      } catch (thrown) {
        if ((thrown as NodeJS.ErrnoException).code !== 'EADDRNOTAVAIL') throw this.#bindError(ip, thrown);
        this.#retry(slot, thrown);
      }
    }
  }

  /** Listens on the wildcard addresses. Skips an address family that the host lacks, and rejects if the port is in use. */
  async startOnWildcards(): Promise<void> {
    let failure: unknown;
    for (const ip of WILDCARD_ADDRESSES) {
      const slot = this.#add(ip);
      try {
        slot.socket = await this.#options.open(ip);
      } catch (thrown) {
        failure = this.#bindError(ip, thrown);
        if (!NO_FAMILY_ERRORS.has((thrown as NodeJS.ErrnoException).code)) throw failure;
        this.#slots.delete(ip);
      }
    }
    if (this.#slots.size === 0) throw failure;
  }

  /** Sets the IPs to listen on. Any wildcard sockets stay open. */
  set(addresses: ReadonlySet<Ip>): void {
    for (const [ip, slot] of this.#slots) {
      if (addresses.has(ip) || WILDCARD_ADDRESSES.includes(ip)) continue;
      this.#slots.delete(ip);
      this.#close(slot);
    }
    for (const ip of addresses) if (!this.#slots.has(ip)) this.#open(this.#add(ip));
  }

  /** Replaces a socket that has failed permanently. */
  reopen(ip: Ip, thrown: unknown): void {
    const slot = this.#slots.get(ip);
    if (slot === undefined) return;
    this.#close(slot);
    this.#retry(slot, thrown);
  }

  close(): void {
    const slots = [...this.#slots.values()];
    this.#slots.clear();
    for (const slot of slots) this.#close(slot);
  }

  #add(ip: Ip): Slot<Socket> {
    const slot: Slot<Socket> = { ip, socket: undefined, retry: undefined, failure: undefined };
    this.#slots.set(ip, slot);
    return slot;
  }

  #open(slot: Slot<Socket>): void {
    slot.retry = undefined;
    this.#options.open(slot.ip).then(
      (socket) => {
        if (this.#slots.get(slot.ip) !== slot) return this.#options.close(socket);
        slot.socket = socket;
        slot.failure = undefined;
        this.#options.onOpened?.();
      },
      (thrown) => this.#retry(slot, thrown),
    );
  }

  #close(slot: Slot<Socket>): void {
    clearTimeout(slot.retry);
    const { socket } = slot;
    slot.socket = undefined;
    if (socket !== undefined) this.#options.close(socket);
  }

  #retry(slot: Slot<Socket>, thrown: unknown): void {
    if (this.#slots.get(slot.ip) !== slot) return;
    const failure = errorText(thrown);
    if (failure !== slot.failure) {
      this.#options.logger.debug({ ip: slot.ip, error: failure }, 'gossip.bind.waits');
      slot.failure = failure;
    }
    slot.retry = setTimeout(() => this.#open(slot), RETRY_MS);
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
