import { closeSync } from 'node:fs';
import { Socket } from 'node:net';
import type { SocketStore } from '../../../nft/io/table-socket.ts';
import { AF_UNIX, SOCK_STREAM } from '../../../sys/constants.ts';
import { createShelf } from '../../../sys/sockets/descriptor-shelf.ts';
import { sockaddrUnix } from '../../../sys/sockets/sockaddr.ts';
import { RawSocket } from '../../../sys/sockets/socket.ts';
import { isSystemError } from '../../../sys/system-error.ts';
import { HELPER_SOCKET, type HelperReport, type HelperRequest } from '../protocol.ts';
import { readJsonLines } from './json-lines.ts';

/** Includes the start of the helper on a busy host. */
const TIMEOUT_MS = 10_000;
/** A request omits these while they are the same objects. */
const LARGE_PARTS = ['tracked', 'movedVips', 'v4Ring', 'v6Ring'] as const;

type Session = {
  readonly socket: Socket;
  readonly reports: AsyncIterator<unknown>;
  lastRequest: HelperRequest;
};

/** The daemon's connection to the helper. It also holds the shelf, on which the helper leaves the gate for the next process. */
export class HelperClient {
  readonly #store: SocketStore;
  #shelf: number | undefined;
  #session: Session | undefined;

  constructor(store: SocketStore) {
    this.#store = store;
    this.#shelf = store.descriptor;
  }

  /** Whether the gate may be attached, also by an earlier process. */
  get hasShelf(): boolean {
    return this.#shelf !== undefined;
  }

  /** Starts the helper if none runs. Rejects with a sentence for status. Calls must not overlap. */
  async request(request: HelperRequest): Promise<HelperReport> {
    this.#session ??= this.#connect();
    const { socket, reports, lastRequest } = this.#session;
    this.#session.lastRequest = { ...lastRequest, ...request };
    const changes = { ...request };
    for (const part of LARGE_PARTS) if (request[part] === lastRequest[part]) changes[part] = undefined;
    socket.write(`${JSON.stringify(changes)}\n`);
    const timer = setTimeout(() => socket.destroy(), TIMEOUT_MS);
    const report = await reports.next().catch(() => undefined);
    clearTimeout(timer);
    if (report?.value !== undefined) return report.value as HelperReport;
    this.disconnect();
    throw new Error('the helper has exited or does not answer; see "journalctl -u \'lbd-ebpf@*\'"');
  }

  /** Ends the helper. The gate stays attached. */
  disconnect(): void {
    this.#session?.socket.destroy();
    this.#session = undefined;
  }

  /** Ends the helper and closes the shelf, which detaches the gate. */
  release(): void {
    this.disconnect();
    if (this.#shelf === undefined) return;
    this.#store.drop();
    closeSync(this.#shelf);
    this.#shelf = undefined;
  }

  #connect(): Session {
    const raw = new RawSocket(AF_UNIX, SOCK_STREAM);
    try {
      raw.connect(sockaddrUnix(HELPER_SOCKET) as Uint8Array);
      if (this.#shelf === undefined) {
        this.#shelf = createShelf();
        this.#store.keep(this.#shelf);
      }
      const outcome = raw.sendDescriptor(Uint8Array.of(0), this.#shelf);
      if (typeof outcome !== 'string') throw outcome;
    } catch (thrown) {
      raw.close();
      if (!isSystemError(thrown)) throw thrown;
      throw new Error(
        `cannot reach the privileged helper at ${HELPER_SOCKET} (${thrown.code}); run "systemctl restart lbd-ebpf.socket"`,
      );
    }
    const socket = new Socket({ fd: raw.release() });
    return { socket, reports: readJsonLines(socket), lastRequest: {} };
  }
}
