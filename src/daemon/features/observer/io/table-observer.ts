import type { IfIndex } from '../../../../iface/types.ts';
import { type Family, familyOf, type Ip } from '../../../../lib/ip.ts';
import { after, type Instant } from '../../../../lib/time.ts';
import { readElement, readElements } from '../../../../nft/io/read-table.ts';
import { SimpleTable } from '../../../../nft/io/simple-table.ts';
import { NO_STORE, TableSocket } from '../../../../nft/io/table-socket.ts';
import type { NftSet } from '../../../../nft/sets.ts';
import type { Controller } from '../../../controllers/controller.ts';
import type { FeatureHost } from '../../../controllers/feature.ts';
import { problem } from '../../../messages/problems/problem.ts';
import type { Problem } from '../../../types.ts';
import type { Observer, PodSighting, PortSighting, VipPort } from '../../common/observer.ts';
import { OBSERVER_TABLE, podSet, portSet, type Watched } from '../observer-table.ts';

/** Installs the table `lbd-observer` while anything is watched, and reads its sets. The table vanishes with this process. */
export class TableObserver implements Observer, Controller {
  readonly #now: FeatureHost['now'];
  readonly #socket = new TableSocket(NO_STORE);
  readonly #table: SimpleTable<Watched, Problem>;
  #watched: Watched = { podVips: new Set(), ports: new Map(), nics: new Set() };
  #podFamilies: ReadonlySet<Family> = new Set();
  #portFamilies: ReadonlySet<Family> = new Set();

  constructor({ now, logger }: Pick<FeatureHost, 'now' | 'logger'>) {
    this.#now = now;
    this.#table = new SimpleTable({
      socket: this.#socket,
      definition: OBSERVER_TABLE,
      log: (reason) => logger.warn({ reason }, 'observer.refused'),
      problems: (reason) => [problem('clients-not-observed', { reason })],
    });
  }

  watchPods(podVips: ReadonlySet<Ip>): void {
    this.#podFamilies = new Set(podVips.values().map(familyOf));
    this.#watch({ podVips });
  }

  watchPorts(ports: ReadonlyMap<string, VipPort>, nics: ReadonlySet<IfIndex>): void {
    this.#portFamilies = new Set(ports.values().map(({ ip }) => familyOf(ip)));
    this.#watch({ ports, nics });
  }

  waitingPods(): Promise<readonly PodSighting[]> {
    return this.#readPods('waiting-pods');
  }

  acceptingPods(): Promise<readonly PodSighting[]> {
    return this.#readPods('accepting-pods');
  }

  unansweredPorts(): Promise<readonly PortSighting[]> {
    return this.#readPorts('unanswered');
  }

  answeredPorts(): Promise<readonly PortSighting[]> {
    return this.#readPorts('answered');
  }

  forwardedPorts(): Promise<readonly VipPort[]> {
    return this.#readPorts('forwarded');
  }

  async answeredAt(port: VipPort): Promise<Instant | undefined> {
    const element = await this.#readPort('answered', port);
    return element && after(this.#now(), -element.ageMs);
  }

  async wasProbed(port: VipPort): Promise<boolean> {
    return (await this.#readPort('probed', port)) !== undefined;
  }

  problems(): readonly Problem[] {
    return this.#table.problems();
  }

  close(): Promise<void> {
    return this.#table.close();
  }

  #watch(change: Partial<Watched>): void {
    this.#watched = { ...this.#watched, ...change };
    void this.#table.set(this.#podFamilies.size + this.#portFamilies.size > 0 ? this.#watched : undefined);
  }

  #readPods(name: 'waiting-pods' | 'accepting-pods'): Promise<readonly PodSighting[]> {
    const setOf = (family: Family) => podSet(family, name);
    return this.#read(this.#podFamilies, setOf, ([vip, ip, port], at) => ({ vip, ip, port, at }));
  }

  #readPort(name: 'answered' | 'probed', { ip, protocol, port }: VipPort) {
    const family = familyOf(ip);
    return readElement(this.#socket, OBSERVER_TABLE.in(family), portSet(family, name), [
      ip,
      protocol,
      port,
    ] as const);
  }

  #readPorts(name: 'unanswered' | 'answered' | 'forwarded'): Promise<readonly PortSighting[]> {
    const setOf = (family: Family) => portSet(family, name);
    return this.#read(this.#portFamilies, setOf, ([ip, protocol, port], at, attempts) => ({
      ip,
      protocol,
      port,
      at,
      attempts,
    }));
  }

  async #read<Key, Sighting>(
    families: ReadonlySet<Family>,
    setOf: (family: Family) => NftSet<Key>,
    sightingOf: (key: Key, at: Instant, packets: number) => Sighting,
  ): Promise<readonly Sighting[]> {
    const sightings: Sighting[] = [];
    for (const family of families) {
      const elements = await readElements(this.#socket, OBSERVER_TABLE.in(family), setOf(family));
      const now = this.#now();
      for (const { key, ageMs, packets } of elements ?? [])
        sightings.push(sightingOf(key, after(now, -ageMs), packets));
    }
    return sightings;
  }
}
