import { type Family, familyOf, type Ip } from '../../../../lib/ip.ts';
import { after } from '../../../../lib/time.ts';
import { readElements } from '../../../../nft/io/read-table.ts';
import { SimpleTable } from '../../../../nft/io/simple-table.ts';
import { NO_STORE, TableSocket } from '../../../../nft/io/table-socket.ts';
import type { Controller } from '../../../controllers/controller.ts';
import type { FeatureHost } from '../../../controllers/feature.ts';
import { problem } from '../../../messages/problems/problem.ts';
import type { Problem } from '../../../types.ts';
import type { Observer, PodSighting } from '../../common/observer.ts';
import { OBSERVER_TABLE, podSet, type Watched } from '../observer-table.ts';

/** Installs the table `lbd-observer` while anything is watched, and reads its sets. The table vanishes with this process. */
export class TableObserver implements Observer, Controller {
  readonly #now: FeatureHost['now'];
  readonly #socket = new TableSocket(NO_STORE);
  readonly #table: SimpleTable<Watched, Problem>;
  #families: ReadonlySet<Family> = new Set();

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
    this.#families = new Set(podVips.values().map(familyOf));
    void this.#table.set(podVips.size > 0 ? { podVips } : undefined);
  }

  waitingPods(): Promise<readonly PodSighting[]> {
    return this.#readPods('waiting-pods');
  }

  acceptingPods(): Promise<readonly PodSighting[]> {
    return this.#readPods('accepting-pods');
  }

  problems(): readonly Problem[] {
    return this.#table.problems();
  }

  close(): Promise<void> {
    return this.#table.close();
  }

  async #readPods(name: 'waiting-pods' | 'accepting-pods'): Promise<readonly PodSighting[]> {
    const sightings: PodSighting[] = [];
    for (const family of this.#families) {
      const elements = await readElements(this.#socket, OBSERVER_TABLE.in(family), podSet(family, name));
      const now = this.#now();
      for (const { key, ageMs } of elements ?? []) {
        const [vip, ip, port] = key;
        sightings.push({ vip, ip, port, at: after(now, -ageMs) });
      }
    }
    return sightings;
  }
}
