import type { LabHost } from '../lab/lab-host.ts';
import { TIMEOUT_MS } from '../wait.ts';
import { PingLoop, type PingLoss } from './ping-loop.ts';
import { Prober } from './prober.ts';
import type { Answer, Gap, TimeWindow } from './prober-log.ts';

/**
 * What clients see of one address: the prober finds out which host answers, and ping is a client with a warm neighbour entry.
 *
 *   const clients = await Clients.start({ prober, pings }, ip);
 *   …
 *   const { losses, doubleMs } = await clients.stop(fromMs);
 */

export type ClientsOptions = {
  /** Default 5. */
  readonly probeMs?: number;
  /** Default 10. */
  readonly pingMs?: number;
};

/** Two hosts, because answers to the prober also reach the kernel of its host and change that kernel's neighbour entries. */
export type ClientHosts = { readonly prober: LabHost; readonly pings: LabHost };

export type SeenByClients = {
  /** The longest time without an answer to the prober. It depends on the machine, so it is for benchmarks. */
  readonly gap: Gap;
  /** For how long two hosts answered at once; 0 when the first stopped before the second began. */
  readonly doubleMs: number;
  /** The longest loss of the client with a warm neighbour entry; 0 when every ping was answered. */
  readonly warmMs: number;
  /** Pings that were never answered, by their sequence numbers. A slow machine causes none. */
  readonly losses: readonly PingLoss[];
};

export class Clients {
  readonly ip: string;
  readonly prober: Prober;
  readonly #pings: PingLoop;
  readonly #pingMs: number;

  private constructor(
    ip: string,
    prober: Prober,
    pings: { readonly loop: PingLoop; readonly everyMs: number },
  ) {
    this.ip = ip;
    this.prober = prober;
    this.#pings = pings.loop;
    this.#pingMs = pings.everyMs;
  }

  /** Resolves when both get answers. */
  static async start(hosts: ClientHosts, ip: string, options: ClientsOptions = {}): Promise<Clients> {
    const prober = await Prober.start(hosts.prober, { addresses: [ip], intervalMs: options.probeMs ?? 5 });
    await prober.firstAnswer(ip);
    const everyMs = options.pingMs ?? 10;
    const loop = await PingLoop.start(hosts.pings, ip, everyMs);
    return new Clients(ip, prober, { loop, everyMs });
  }

  /** Waits for an answer of a host with another MAC than `mac`; resolves with it. */
  firstOther(mac: string, sinceMs: number, timeoutMs = TIMEOUT_MS): Promise<Answer> {
    return this.prober.firstAnswer(this.ip, { notOf: mac, sinceMs, timeoutMs });
  }

  /** The last answer with `mac` so far. */
  lastOf(mac: string): number | undefined {
    return this.prober.answers(this.ip).findLast((answer) => answer.mac === mac)?.atMs;
  }

  firstOf(mac: string, sinceMs = 0): number | undefined {
    return this.prober.answers(this.ip).find((answer) => answer.mac === mac && answer.atMs >= sinceMs)?.atMs;
  }

  /** Ends both; resolves with the observations from `fromMs` on. */
  async stop(fromMs: number): Promise<SeenByClients> {
    const { losses } = await this.#pings.stop();
    await this.prober.stop();
    const since = losses.filter(({ toMs }) => toMs >= fromMs);
    const gap = this.prober.longestGap(this.ip, { fromMs });
    if (gap === undefined) throw new Error(`nobody answered for ${this.ip}`);
    return {
      gap,
      doubleMs: this.prober.duplicates(this.ip).overlapMs,
      warmMs: Math.max(0, ...since.map((loss) => loss.toMs - loss.fromMs - this.#pingMs)),
      losses: since,
    };
  }
}

/** From the first frame of the new owner, whose first answer is `taken`, to the last answer of the former one. */
export function overlapOf(
  prober: Prober,
  ip: string,
  formerMac: string,
  taken: Answer,
): Required<TimeWindow> {
  const announced = prober.seen(ip, 'arp-announcement').find(({ mac }) => mac === taken.mac);
  return {
    fromMs: Math.min(announced?.atMs ?? taken.atMs, taken.atMs),
    toMs: prober.answers(ip).findLast(({ mac }) => mac === formerMac)?.atMs ?? taken.atMs,
  };
}
