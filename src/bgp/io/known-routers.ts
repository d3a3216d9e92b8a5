import * as z from 'zod/mini';
import type { Logger } from '../../lib/log/logger.ts';
import { recordText, StateRecord } from '../../sys/files/state-record.ts';
import type { PeerTarget } from '../peers.ts';

/** Beyond this, lbd forgets the router that it learned first. */
export const MAX_KNOWN_ROUTERS = 1_024;
const MAX_FILE_BYTES = MAX_KNOWN_ROUTERS * 128;

type Router = Pick<PeerTarget, 'address' | 'nic'>;

/** The routers with which lbd has ever had a session, in `bgp-peers.json`. For these, the migration is over although `compat` is set. */
export class KnownRouters {
  readonly #file: StateRecord<readonly string[]>;
  #keys: readonly string[];

  constructor(directory: string, logger: Logger) {
    this.#file = new StateRecord({
      directory,
      name: 'bgp-peers',
      maxBytes: MAX_FILE_BYTES,
      read: ({ routers }) => {
        const { data } = z.array(z.string()).safeParse(routers);
        if (data === undefined) throw new Error('expected a list of routers');
        return data;
      },
      text: () => recordText({ routers: this.#keys }),
      isWrittenAtOnce: true,
      logger,
    });
    this.#keys = this.#file.load() ?? [];
  }

  has(router: Router): boolean {
    return this.#keys.includes(keyOf(router));
  }

  add(router: Router): void {
    if (this.has(router)) return;
    this.#keys = [...this.#keys, keyOf(router)].slice(-MAX_KNOWN_ROUTERS);
    this.#file.changed();
  }

  delete(router: Router): void {
    this.#keys = this.#keys.filter((key) => key !== keyOf(router));
    this.#file.changed();
  }

  close(): Promise<void> {
    return this.#file.close();
  }
}

function keyOf({ address, nic }: Router): string {
  return nic === undefined ? address : `${address}%${nic}`;
}
