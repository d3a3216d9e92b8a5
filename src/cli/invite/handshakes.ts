import type { Socket } from 'node:net';

/** The most pending TLS handshakes. Above it, the busiest IP loses its oldest connection, so a port scanner evicts only itself. */
export const MAX_HANDSHAKES = 16;

/** Tracks connections to `lbctl invite` that have not authenticated yet. Anyone can open one, so they must not lock out joining hosts. */
export class PendingHandshakes {
  /** The unauthenticated connections, oldest first. The key is the remote IP and port, which is the same for the TCP and the TLS socket. */
  readonly #socketsByPeer = new Map<string, Socket>();
  readonly #handshakeTimeoutMs: number;

  constructor(timeoutMs: number) {
    this.#handshakeTimeoutMs = timeoutMs;
  }

  begin(socket: Socket): void {
    const peer = peerOf(socket);
    const isPending = () => this.#socketsByPeer.get(peer) === socket;
    // Use our own timer, because Node.js only reports its handshake timeout and leaves the connection open.
    const timer = setTimeout(() => isPending() && socket.destroy(), this.#handshakeTimeoutMs);
    socket.once('close', () => {
      clearTimeout(timer);
      if (isPending()) this.#socketsByPeer.delete(peer);
    });
    this.#socketsByPeer.set(peer, socket);
    if (this.#socketsByPeer.size > MAX_HANDSHAKES) this.#dropOneOfBusiestIp();
  }

  /** Stops tracking a connection once its peer has authenticated. */
  complete(socket: Socket): void {
    this.#socketsByPeer.delete(peerOf(socket));
  }

  close(): void {
    for (const socket of this.#socketsByPeer.values()) socket.destroy();
  }

  #dropOneOfBusiestIp(): void {
    const byAddress = Map.groupBy(this.#socketsByPeer, ([, socket]) => socket.remoteAddress);
    const [busiest = []] = [...byAddress.values()].sort((left, right) => right.length - left.length);
    for (const [peer, socket] of busiest.slice(0, 1)) {
      this.#socketsByPeer.delete(peer);
      socket.destroy();
    }
  }
}

function peerOf({ remoteAddress, remotePort }: Socket): string {
  return `${remoteAddress} ${remotePort}`;
}
