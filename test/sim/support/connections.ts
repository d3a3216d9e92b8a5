import type { CloseReason } from '../../../src/election/failure-detector/detector-types.ts';
import type { Message } from '../../../src/election/wire/message.ts';
import type { SimHost } from './host.ts';
import type { Power, StreamOptions } from './lan.ts';
import type { Link } from './lan-plan.ts';
import type { World } from './world.ts';

/** TCP between the hosts' processes. Data may arrive late or never, and each end learns when the other one closes. */

type Connection = {
  readonly from: SimHost;
  readonly to: SimHost;
  readonly link: Link;
  /** Callbacks of the host that opened the connection. */
  readonly onMessage: (message: Message) => void;
  readonly onClosed: (how: CloseReason) => void;
  isOpen: boolean;
};

const CONNECT_TIMEOUT_MS = 3_000;

export class Connections {
  readonly #world: World;
  readonly #open = new Map<number, Connection>();
  #nextId = 1;

  constructor(world: World) {
    this.#world = world;
  }

  /** Connects, and then sends the first message; returns the number of the connection. */
  connect(
    from: SimHost,
    to: SimHost,
    link: Link,
    first: () => Message,
    handlers: Pick<Connection, 'onMessage' | 'onClosed'> & { readonly onOpened?: () => void },
  ): number {
    const id = this.#nextId++;
    const connection: Connection = { from, to, link, ...handlers, isOpen: true };
    this.#open.set(id, connection);
    const refused = (how: CloseReason): void => from.toProcess(() => this.#end(id, how));
    const arrived = (): void => {
      if (!to.isUp) return this.#world.queue.in(CONNECT_TIMEOUT_MS, () => refused('timeout'));
      if (to.process === undefined) return this.#stream(to, from, link, () => refused('rst'));
      // The kernel accepts the connection even while the process is paused.
      this.#stream(to, from, link, () => {
        from.deliver(() => {
          if (!connection.isOpen) return;
          handlers.onOpened?.();
          this.send(from, id, first());
        });
      });
    };
    const fail = (): void => refused('timeout');
    this.#stream(from, to, link, arrived, { fail, timeoutMs: CONNECT_TIMEOUT_MS });
    return id;
  }

  /** Sends a message from either end to the other. */
  send(sender: SimHost, id: number, message: Message): void {
    const connection = this.#open.get(id);
    if (connection === undefined) return;
    const { from, to, link } = connection;
    const sentAt = this.#world.now;
    if (sender === from) {
      this.#stream(from, to, link, () => {
        if (connection.isOpen) to.take(message, from, link, id, sentAt);
      });
      return;
    }
    this.#stream(to, from, link, () => {
      from.deliver(() => {
        if (!connection.isOpen) return;
        this.#world.invariants.heard(from, to, sentAt, link);
        connection.onMessage(message);
      });
    });
  }

  #stream(from: SimHost, to: SimHost, link: Link, deliver: () => void, options: StreamOptions = {}): void {
    const power = (): Power => from.power;
    this.#world.lanOf(link).stream(from.portOn(link), to.portOn(link), deliver, { ...options, power });
  }

  /** The host that opened the connection closes it. */
  close(id: number): void {
    const connection = this.#open.get(id);
    if (connection !== undefined) connection.isOpen = false;
    this.#open.delete(id);
  }

  /** A process ended. Its kernel closes the connections, unless the whole machine vanished. */
  processEnded(host: SimHost, how: 'killed' | 'vanished'): void {
    for (const [id, connection] of this.#open) {
      if (connection.from === host) this.close(id);
      else if (connection.to === host && how === 'killed') {
        const { from, link } = connection;
        this.#stream(host, from, link, () => from.deliver(() => this.#end(id, 'rst')));
      }
    }
  }

  #end(id: number, how: CloseReason): void {
    const connection = this.#open.get(id);
    if (connection === undefined) return;
    this.close(id);
    connection.onClosed(how);
  }
}
