import { readFileSync } from 'node:fs';
import type { Config } from '../../../config/types.ts';
import type { Controller } from '../../../daemon/controllers/controller.ts';
import { problem } from '../../../daemon/messages/problems/problem.ts';
import type { Problem } from '../../../daemon/types.ts';

const TCP_LOOSE_SYSCTL = '/proc/sys/net/netfilter/nf_conntrack_tcp_loose';

/**
 * Reports a problem if `nf_conntrack_tcp_loose` is 0. Conntrack then ignores mid-stream TCP packets, so neither lbd nor kube-proxy
 * handles them. When a VIP moves, its connections hang instead of being forwarded or reset.
 */
export class ConntrackWatch implements Controller {
  readonly #sysctlPath: string;
  #canVipsMove: boolean;

  /** Tests pass a `file` to replace the sysctl. */
  constructor(config: Config, file = TCP_LOOSE_SYSCTL) {
    this.#sysctlPath = file;
    this.#canVipsMove = canVipsMove(config);
  }

  reconfigure(config: Config): void {
    this.#canVipsMove = canVipsMove(config);
  }

  problems(): readonly Problem[] {
    return this.#canVipsMove && this.#isConntrackStrict() ? [problem('conntrack-strict', {})] : [];
  }

  #isConntrackStrict(): boolean {
    try {
      return readFileSync(this.#sysctlPath, 'utf8').trim() === '0';
    } catch {
      // The sysctl cannot be read, because the conntrack module is not loaded.
      return false;
    }
  }
}

function canVipsMove({ gossip }: Config): boolean {
  return gossip !== undefined;
}
