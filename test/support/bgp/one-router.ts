import { once } from 'node:events';
import { type AddressInfo, createServer, type Server, type Socket } from 'node:net';
import { KEEPALIVE_MESSAGE, MessageStream } from '../../../src/bgp/messages.ts';
import { encodeOpen } from '../../../src/bgp/open.ts';
import type { Asn } from '../../../src/bgp/types.ts';
import type { Ip } from '../../../src/lib/ip.ts';
import { AF_INET, SO_RCVBUF, SOCK_STREAM, SOL_SOCKET } from '../../../src/sys/constants.ts';
import { sockaddrInet } from '../../../src/sys/sockets/sockaddr.ts';
import { RawSocket } from '../../../src/sys/sockets/socket.ts';
import { waitFor } from '../wait.ts';
import { BgpReceiver, type ReceivedRoute } from './bgp-receiver.ts';

/** What a connection takes while the router does not read. By default the kernel decides, and takes up to megabytes. */
const BUFFER_BYTES = 4_096;

/** A simulated router on the loopback interface that accepts routes. It runs in the process of a unit test. */
export class OneRouter {
  readonly port: number;
  readonly #asn: number;
  readonly #server: Server;
  /** The routes of each open session. */
  readonly #sessions = new Map<Socket, BgpReceiver>();

  private constructor(server: Server, asn: number) {
    this.#server = server;
    this.#asn = asn;
    this.port = (server.address() as AddressInfo).port;
    server.on('connection', (socket) => this.#serve(socket));
  }

  static async listen(asn: number): Promise<OneRouter> {
    const socket = new RawSocket(AF_INET, SOCK_STREAM);
    socket.setOption(SOL_SOCKET, SO_RCVBUF, BUFFER_BYTES);
    socket.bind(sockaddrInet(Uint8Array.of(127, 0, 0, 1), 0));
    const server = createServer().listen({ fd: socket.release() });
    await once(server, 'listening');
    return new OneRouter(server, asn);
  }

  /** The routes of all sessions, by prefix. */
  routes(): ReadonlyMap<string, ReceivedRoute> {
    return new Map([...this.#sessions.values()].flatMap((session) => [...session.routes]));
  }

  /** Resolves when it has exactly these routes. */
  async has(routes: readonly string[]): Promise<void> {
    const wanted = routes.toSorted().join();
    await waitFor(() => [...this.routes().keys()].sort().join() === wanted, {
      describe: `the router to have ${wanted || 'nothing'}`,
    });
  }

  /** From now on it reads nothing, so that its connections take no more after a while. */
  stopReading(): void {
    for (const socket of this.#sessions.keys()) socket.pause();
  }

  close(): void {
    for (const socket of this.#sessions.keys()) socket.destroy();
    this.#server.close();
  }

  #serve(socket: Socket): void {
    const stream = new MessageStream();
    const session = new BgpReceiver();
    this.#sessions.set(socket, session);
    socket.on('error', () => {});
    socket.on('close', () => this.#sessions.delete(socket));
    socket.on('data', (bytes: Uint8Array) => {
      stream.push(bytes, ({ type, body }) => {
        if (type === 'open') socket.write(Buffer.concat([this.#open(), KEEPALIVE_MESSAGE]));
        else if (type === 'keepalive') socket.write(KEEPALIVE_MESSAGE);
        else if (type === 'update') session.update(body);
        else if (type === 'notification') socket.end();
        return true;
      });
    });
  }

  #open(): Uint8Array {
    return encodeOpen({
      asn: this.#asn as Asn,
      routerId: '10.0.0.1' as Ip,
      holdTimeMs: 90_000,
      restartTimeMs: 0,
      hostName: 'router',
      hasRestarted: false,
      keptForwarding: false,
    });
  }
}
