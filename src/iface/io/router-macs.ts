import type { Ip } from '../../lib/ip.ts';
import type { Mac } from '../../lib/mac.ts';
import type { Instant } from '../../lib/time.ts';
import { bootTimeMs } from '../../sys/clock.ts';
import { pollEvery } from '../../sys/poll-every.ts';
import { encodeNeighbourCheck, encodeNeighbourQuery } from '../netlink/netlink-neighbours.ts';
import type { PathState } from '../probing/path-check.ts';
import type { Target } from '../probing/reachability.ts';
import { SilentRouters, type TrafficByPath } from '../silent-routers.ts';
import type { ReturnPath } from '../source-routing.ts';
import type { IfIndex, Neighbour } from '../types.ts';
import { RequestSocket } from './netlink/request-socket.ts';

/** lbd polls its few routers, because notifications would report every change of every neighbour. */
const POLL_S = 1;
/** A router that the kernel cannot resolve for this long is dead. An entry that was only flushed is back sooner. */
const FORGET_AFTER_MS = 2_000;

type Router = { readonly ifIndex: IfIndex; readonly ip: Ip; readonly isSuspect?: boolean | undefined };
type KnownMac = { readonly mac: Mac; readonly missingSince?: Instant };

/** What shows whether the router of an automatic path is alive. */
export type RouterEvidence = {
  readTraffic(): Promise<TrafficByPath>;
  /** Sets the routers that get ARP or NDP probes. These are lbd's own, because a failed probe of the kernel cuts off the host's traffic. */
  probe(targets: readonly Target[]): void;
  readonly probed: (ip: Ip) => PathState;
};

/** Follows the MACs of the routers of hairpin paths and automatic paths in the kernel's neighbour table. Idle without such paths. */
export class RouterMacs {
  readonly #onChange: () => void;
  readonly #socket = new RequestSocket();
  readonly #evidence: RouterEvidence | undefined;
  #silent = new SilentRouters();
  #paths: readonly ReturnPath[] = [];
  #routers: readonly Router[] = [];
  /** The last known MAC of each router in `#routers`. */
  #macs: ReadonlyMap<string, KnownMac> = new Map();
  #lastRead: Promise<unknown> = Promise.resolve();
  #stopPolling: (() => void) | undefined;

  constructor(onChange: () => void, evidence?: RouterEvidence) {
    this.#onChange = onChange;
    this.#evidence = evidence;
  }

  /** Returns the paths with the MACs of their routers, and calls `onChange` when one of these or `isSilent()` changes later. */
  async follow(paths: readonly ReturnPath[]): Promise<readonly ReturnPath[]> {
    this.#paths = paths;
    this.#routers = paths.flatMap(routersOf);
    if (this.#routers.length === 0) {
      this.#stop();
      return paths;
    }
    this.#stopPolling ??= pollEvery(POLL_S, () => this.#poll());
    await this.#read();
    return this.#withMacs(paths);
  }

  /** Takes a path that `follow()` has returned. */
  isSilent(path: ReturnPath): boolean {
    return this.#silent.isSilent(path);
  }

  #withMacs(paths: readonly ReturnPath[]): readonly ReturnPath[] {
    return paths.map((path) => {
      const macs = new Set(routersOf(path).flatMap((router) => this.#macs.get(keyOf(router))?.mac ?? []));
      if (path.automatic !== undefined)
        return { ...path, automatic: { ...path.automatic, mac: [...macs][0] } };
      return path.hairpin === undefined ? path : { ...path, hairpin: { ...path.hairpin, macs: [...macs] } };
    });
  }

  close(): void {
    this.#paths = [];
    this.#routers = [];
    this.#stop();
    this.#socket.close();
  }

  #stop(): void {
    this.#stopPolling?.();
    this.#stopPolling = undefined;
    this.#silent = new SilentRouters();
    this.#evidence?.probe([]);
  }

  async #poll(): Promise<void> {
    const hasNewMac = await this.#read();
    if ((await this.#judgeSilence()) || hasNewMac) this.#onChange();
  }

  /** Resolves with whether a router has gone silent or has returned. */
  async #judgeSilence(): Promise<boolean> {
    if (this.#evidence === undefined) return false;
    const traffic = await this.#evidence.readTraffic();
    const paths = this.#withMacs(this.#paths);
    const verdicts = () => paths.map((path) => this.#silent.isSilent(path)).join();
    const before = verdicts();
    this.#silent.update(paths, traffic, this.#evidence.probed, bootTimeMs());
    this.#evidence.probe(this.#silent.targets);
    return verdicts() !== before;
  }

  /** Resolves with whether a MAC has changed. Reads take turns, because the socket has one request at a time. */
  #read(): Promise<boolean> {
    const read = this.#lastRead.then(async () => {
      const before = this.#macs;
      const macs = new Map<string, KnownMac>();
      for (const router of this.#routers) {
        const known = await this.#update(router, before.get(keyOf(router)));
        if (known !== undefined) macs.set(keyOf(router), known);
      }
      this.#macs = macs;
      return macs.size !== before.size || [...macs].some(([key, { mac }]) => before.get(key)?.mac !== mac);
    });
    this.#lastRead = read;
    return read;
  }

  /** Replies go directly while the router's MAC is unknown or outdated, so nothing else may ever make the kernel check it. */
  async #update(router: Router, before: KnownMac | undefined): Promise<KnownMac | undefined> {
    const { mac, state } = (await this.#query(router)) ?? {};
    if (mac !== undefined) {
      if (state === 'stale' || (state === 'reachable' && router.isSuspect))
        await this.#check('probe', router);
      return { mac };
    }
    await this.#check('resolve', router);
    const missingSince = before?.missingSince ?? bootTimeMs();
    return before && bootTimeMs() - missingSince < FORGET_AFTER_MS ? { ...before, missingSince } : undefined;
  }

  async #check(kind: 'resolve' | 'probe', { ifIndex, ip }: Router): Promise<void> {
    const sequence = this.#socket.takeSequences(1);
    await this.#socket.exchange(encodeNeighbourCheck(sequence, kind, ifIndex, ip), sequence, sequence);
  }

  async #query({ ifIndex, ip }: Router): Promise<Neighbour | undefined> {
    const sequence = this.#socket.takeSequences(1);
    const bytes = encodeNeighbourQuery(sequence, ifIndex, ip);
    const exchange = await this.#socket.exchange(bytes, sequence, sequence);
    const [response] = exchange.kind === 'answered' ? exchange.messages : [];
    return response?.kind === 'neighbour' ? response.neighbour : undefined;
  }
}

function routersOf({ ifIndex, gateway, hairpin, automatic }: ReturnPath): readonly Router[] {
  if (automatic !== undefined && gateway !== undefined)
    return [{ ifIndex, ip: gateway, isSuspect: automatic.isSuspect }];
  return (hairpin?.routers ?? []).map((ip) => ({ ifIndex, ip }));
}

function keyOf({ ifIndex, ip }: Router): string {
  return `${ifIndex} ${ip}`;
}
