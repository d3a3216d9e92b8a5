import type { Socket } from 'node:net';

/** Overflow: the address with the most of them loses its oldest, so a port scanner displaces only its own connections. */
export const HANDSHAKES_MAX = 16;

/** The connections whose peers have not proved yet that they know the code. Anybody can open them, so they must not keep guests out. */
export class Handshakes {
  /** By the peer's endpoint, which a TLS socket has in common with its TCP socket. Oldest first. */
  readonly #open = new Map<string, Socket>();
  readonly #timeoutMs: number;

  constructor(timeoutMs: number) {
    this.#timeoutMs = timeoutMs;
  }

  begin(socket: Socket): void {
    const peer = peerOf(socket);
    const isOpen = () => this.#open.get(peer) === socket;
    // Node.js only reports its own handshake timeout, and leaves the connection open.
    const timer = setTimeout(() => isOpen() && socket.destroy(), this.#timeoutMs);
    socket.once('close', () => {
      clearTimeout(timer);
      if (isOpen()) this.#open.delete(peer);
    });
    this.#open.set(peer, socket);
    if (this.#open.size > HANDSHAKES_MAX) this.#evict();
  }

  /** The peer knows the code. */
  complete(socket: Socket): void {
    this.#open.delete(peerOf(socket));
  }

  close(): void {
    for (const socket of this.#open.values()) socket.destroy();
  }

  #evict(): void {
    const byAddress = Map.groupBy(this.#open, ([, socket]) => socket.remoteAddress);
    const [most = []] = [...byAddress.values()].sort((left, right) => right.length - left.length);
    for (const [peer, socket] of most.slice(0, 1)) {
      this.#open.delete(peer);
      socket.destroy();
    }
  }
}

function peerOf({ remoteAddress, remotePort }: Socket): string {
  return `${remoteAddress} ${remotePort}`;
}
