import type { Ip } from '../../lib/ip.ts';
import type { Mac } from '../../lib/mac.ts';
import { pollEvery } from '../../sys/poll-every.ts';
import { encodeNeighbourQuery, encodeNeighbourUse } from '../netlink/netlink-neighbours.ts';
import type { ReturnPath } from '../source-routing.ts';
import type { IfIndex } from '../types.ts';
import { RequestSocket } from './netlink/request-socket.ts';

/** lbd polls its few routers, because notifications would report every change of every neighbour. */
const POLL_S = 1;

type Router = { readonly ifIndex: IfIndex; readonly ip: Ip };

/** Follows the MACs of the hairpin paths' routers in the kernel's neighbour table. Idle without such paths. */
export class RouterMacs {
  readonly #onChange: () => void;
  readonly #socket = new RequestSocket();
  #routers: readonly Router[] = [];
  /** The last known MAC of each router in `#routers`. It outlasts the kernel's entry, which expires when unused. */
  #macs: ReadonlyMap<string, Mac> = new Map();
  #lastRead: Promise<unknown> = Promise.resolve();
  #stopPolling: (() => void) | undefined;

  constructor(onChange: () => void) {
    this.#onChange = onChange;
  }

  /** Returns the paths with the MACs of their routers, and calls `onChange` when one of these changes later. */
  async follow(paths: readonly ReturnPath[]): Promise<readonly ReturnPath[]> {
    this.#routers = paths.flatMap(routersOf);
    if (this.#routers.length === 0) {
      this.#stop();
      return paths;
    }
    this.#stopPolling ??= pollEvery(POLL_S, () => void this.#poll());
    await this.#read();
    return paths.map((path) => {
      const macs = new Set(routersOf(path).flatMap((router) => this.#macs.get(keyOf(router)) ?? []));
      return path.hairpin === undefined ? path : { ...path, hairpin: { ...path.hairpin, macs: [...macs] } };
    });
  }

  close(): void {
    this.#routers = [];
    this.#stop();
    this.#socket.close();
  }

  #stop(): void {
    this.#stopPolling?.();
    this.#stopPolling = undefined;
  }

  async #poll(): Promise<void> {
    if (await this.#read()) this.#onChange();
  }

  /** Resolves with whether a MAC has changed. Reads take turns, because the socket has one request at a time. */
  #read(): Promise<boolean> {
    const read = this.#lastRead.then(async () => {
      const before = this.#macs;
      const macs = new Map<string, Mac>();
      for (const router of this.#routers) {
        const mac = (await this.#query(router)) ?? before.get(keyOf(router));
        if (mac === undefined) await this.#resolve(router);
        else macs.set(keyOf(router), mac);
      }
      this.#macs = macs;
      return [...macs].some(([key, mac]) => before.get(key) !== mac);
    });
    this.#lastRead = read;
    return read;
  }

  /** Replies go directly while the router's MAC is unknown, so nothing else may ever make the kernel resolve it. */
  async #resolve({ ifIndex, ip }: Router): Promise<void> {
    const sequence = this.#socket.takeSequences(1);
    await this.#socket.exchange(encodeNeighbourUse(sequence, ifIndex, ip), sequence, sequence);
  }

  async #query({ ifIndex, ip }: Router): Promise<Mac | undefined> {
    const sequence = this.#socket.takeSequences(1);
    const bytes = encodeNeighbourQuery(sequence, ifIndex, ip);
    const exchange = await this.#socket.exchange(bytes, sequence, sequence);
    const [response] = exchange.kind === 'answered' ? exchange.messages : [];
    return response?.kind === 'neighbour' ? response.neighbour.mac : undefined;
  }
}

function routersOf({ ifIndex, hairpin }: ReturnPath): readonly Router[] {
  return (hairpin?.routers ?? []).map((ip) => ({ ifIndex, ip }));
}

function keyOf({ ifIndex, ip }: Router): string {
  return `${ifIndex} ${ip}`;
}
