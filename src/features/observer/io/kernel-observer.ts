import type { Controller } from '../../../daemon/controllers/controller.ts';
import type { FeatureHost } from '../../../daemon/controllers/feature.ts';
import { problem } from '../../../daemon/messages/problems/problem.ts';
import type { Problem } from '../../../daemon/types.ts';
import type { IfIndex } from '../../../iface/types.ts';
import { type Family, familyOf, type Ip } from '../../../lib/ip.ts';
import { after, type Instant } from '../../../lib/time.ts';
import { readElement, readElements } from '../../../nft/io/read-table.ts';
import { SimpleTable } from '../../../nft/io/simple-table.ts';
import { NO_STORE, TableSocket } from '../../../nft/io/table-socket.ts';
import type { NftSet } from '../../../nft/sets.ts';
import { IPPROTO_TCP } from '../../../sys/constants.ts';
import type { Gate, SightingQuery } from '../../common/gate.ts';
import {
  type Observer,
  type PodSighting,
  type PortSighting,
  type VipPort,
  vipPortKey,
} from '../../common/observer.ts';
import { OBSERVER_TABLE, podSet, portSet, type Watched } from '../observer-table.ts';

type ObservingGate = Pick<Gate, 'isInUse' | 'onChange' | 'sightings'>;

/**
 * Installs the table `lbd-observer` while anything is watched, and reads its sets. The table vanishes with this process. Beside Cilium
 * it would see no client, so the gate observes the TCP ports instead.
 */
export class KernelObserver implements Observer, Controller {
  readonly #now: FeatureHost['now'];
  readonly #host: FeatureHost['host'];
  readonly #gate: ObservingGate;
  readonly #socket = new TableSocket(NO_STORE);
  readonly #table: SimpleTable<Watched, Problem>;
  #watched: Watched = { podVips: new Set(), ports: new Map(), nics: new Set() };
  #ports: Watched['ports'] = new Map();
  #podFamilies: ReadonlySet<Family> = new Set();
  #portFamilies: ReadonlySet<Family> = new Set();

  constructor({ now, host, logger }: Pick<FeatureHost, 'now' | 'host' | 'logger'>, gate: ObservingGate) {
    this.#now = now;
    this.#host = host;
    this.#gate = gate;
    gate.onChange(() => this.watchPorts(this.#ports, this.#watched.nics));
    this.#table = new SimpleTable({
      socket: this.#socket,
      definition: OBSERVER_TABLE,
      onRejected: () => logger.problemsChanged(),
      problems: (reason) => [problem('clients-not-observed', { reason })],
    });
  }

  watchPods(podVips: ReadonlySet<Ip>): void {
    this.#podFamilies = new Set(podVips.values().map(familyOf));
    this.#watch({ podVips });
  }

  watchPorts(all: ReadonlyMap<string, VipPort>, nics: ReadonlySet<IfIndex>): void {
    this.#ports = all;
    const ports = this.#gate.isInUse ? new Map<string, VipPort>() : all;
    this.#portFamilies = new Set(ports.values().map(({ ip }) => familyOf(ip)));
    this.#watch({ ports, nics, hasIpvs: this.#host().hasIpvs });
  }

  waitingPods(): Promise<readonly PodSighting[]> {
    return this.#readPods('waiting-pods');
  }

  acceptingPods(): Promise<readonly PodSighting[]> {
    return this.#readPods('accepting-pods');
  }

  unansweredPorts(): Promise<readonly PortSighting[]> {
    return this.#gate.isInUse ? this.#readGate({ kind: 'unanswered' }) : this.#readPorts('unanswered');
  }

  answeredPorts(): Promise<readonly PortSighting[]> {
    return this.#gate.isInUse ? this.#readGate({ kind: 'answered' }) : this.#readPorts('answered');
  }

  forwardedPorts(): Promise<readonly VipPort[]> {
    return this.#readPorts('forwarded');
  }

  answeredAt(port: VipPort): Promise<Instant | undefined> {
    return this.#readPort('answered', port);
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

  async #readPort(
    kind: 'answered' | 'probed',
    { ip, protocol, port }: VipPort,
  ): Promise<Instant | undefined> {
    if (this.#gate.isInUse) return (await this.#readGate({ kind, only: { ip, port } }))[0]?.at;
    const family = familyOf(ip);
    const key = [ip, protocol, port] as const;
    const element = await readElement(this.#socket, OBSERVER_TABLE.in(family), portSet(family, kind), key);
    return element && after(this.#now(), -element.ageMs);
  }

  async #readGate(query: SightingQuery): Promise<readonly PortSighting[]> {
    const sightings = await this.#gate.sightings(query);
    const now = this.#now();
    return sightings
      .map(({ ageMs, ...sighting }) => ({ ...sighting, protocol: IPPROTO_TCP, at: after(now, -ageMs) }))
      .filter((sighting) => this.#ports.has(vipPortKey(sighting)));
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
