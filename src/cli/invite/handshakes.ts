import type { Socket } from 'node:net';

/** The most pending TLS handshakes. Above it, the busiest IP loses its oldest connection, so a port scanner evicts only itself. */
export const MAX_HANDSHAKES = 16;

/** Tracks connections to `lbctl invite` that have not authenticated yet. Anyone can open one, so they must not lock out joining hosts. */
export class PendingHandshakes {
  /** The unauthenticated connections, oldest first. The key is the remote IP and port, which is the same for the TCP and the TLS socket. */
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
