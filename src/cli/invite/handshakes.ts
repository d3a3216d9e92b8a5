import type { Socket } from 'node:net';

/** Beyond this limit, the IP with the most handshakes loses its oldest, so a port scanner evicts only its own connections. */
export const MAX_HANDSHAKES = 16;

/** Tracks connections that have not authenticated yet. Anyone can open one, so they must not lock out real guests. */
export class PendingHandshakes {
  /** Oldest first, keyed by the remote endpoint, which a TLS socket shares with its TCP socket. */
  readonly #pending = new Map<string, Socket>();
  readonly #timeoutMs: number;

  constructor(timeoutMs: number) {
    this.#timeoutMs = timeoutMs;
  }

  begin(socket: Socket): void {
    const peer = peerOf(socket);
    const isOpen = () => this.#pending.get(peer) === socket;
    // Use our own timer, because Node.js only reports its handshake timeout and leaves the connection open.
    const timer = setTimeout(() => isOpen() && socket.destroy(), this.#timeoutMs);
    socket.once('close', () => {
      clearTimeout(timer);
      if (isOpen()) this.#pending.delete(peer);
    });
    this.#pending.set(peer, socket);
    if (this.#pending.size > MAX_HANDSHAKES) this.#evict();
  }

  /** Stops tracking a connection once its peer has authenticated. */
  complete(socket: Socket): void {
    this.#pending.delete(peerOf(socket));
  }

  close(): void {
    for (const socket of this.#pending.values()) socket.destroy();
  }

  #evict(): void {
    const byAddress = Map.groupBy(this.#pending, ([, socket]) => socket.remoteAddress);
    const [busiest = []] = [...byAddress.values()].sort((left, right) => right.length - left.length);
    for (const [peer, socket] of busiest.slice(0, 1)) {
      this.#pending.delete(peer);
      socket.destroy();
    }
  }
}

function peerOf({ remoteAddress, remotePort }: Socket): string {
  return `${remoteAddress} ${remotePort}`;
}
