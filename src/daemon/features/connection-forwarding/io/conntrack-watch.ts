import { readFileSync } from 'node:fs';
import type { Config } from '../../../../config/types.ts';
import type { Part } from '../../../controllers/part.ts';

const TCP_LOOSE = '/proc/sys/net/netfilter/nf_conntrack_tcp_loose';

/**
 * Reports a conntrack that takes no packet in the middle of a connection which it does not know. After a move, such packets are neither
 * new to the rules of `KeptConnections`, which would pass them on, nor to kube-proxy, whose pods would reset the connection.
 */
export class ConntrackWatch implements Part {
  readonly problemCode = 'conntrack-strict';
  readonly #file: string;
  #isMoving: boolean;

  /** `file` replaces that of the kernel, for tests. */
  constructor(config: Config, file = TCP_LOOSE) {
    this.#file = file;
    this.#isMoving = mayMove(config);
  }

  reconfigure(config: Config): void {
    this.#isMoving = mayMove(config);
  }

  problems(): readonly string[] {
    if (!this.#isMoving || !this.#isStrict()) return [];
    return [
      'connections hang when a layer 2 VIP moves: conntrack does not pick up connections that began on ' +
        'another host (nf_conntrack_tcp_loose is 0)',
    ];
  }

  #isStrict(): boolean {
    try {
      return readFileSync(this.#file, 'utf8').trim() === '0';
    } catch {
      // The kernel has loaded no conntrack.
      return false;
    }
  }
}

/** Without gossip, addresses stay where they are. */
function mayMove({ gossip }: Config): boolean {
  return gossip !== undefined;
}
