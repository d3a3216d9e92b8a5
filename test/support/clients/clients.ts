import assert from 'node:assert/strict';
import type { LabHost } from '../lab/lab-host.ts';
import { PingLoop, type PingLoss } from './ping-loop.ts';
import { Prober } from './prober.ts';
import type { Answer, Gap, Tenure, TimeWindow } from './prober-log.ts';
import { Starvation } from './starvation.ts';

/**
 * What clients see of one address: the prober finds out which host answers, and ping is a client with a warm neighbour entry.
 *
 *   const clients = await Clients.start({ prober, pings }, ip, { daemons: () => [lbd.pid] });
 *   …
 *   const { gap, excuseMs } = await clients.stop(fromMs);
 */

export type ClientsOptions = {
  /** Default 5. */
  readonly probeMs?: number;
  /** Default 10. */
  readonly pingMs?: number;
  /** Processes of lbd. Time for which they waited for a processor does not count as a gap. */
  readonly daemons?: () => readonly number[];
};

/** Two hosts, because answers to the prober also reach the kernel of its host and change that kernel's neighbour entries. */
export type ClientHosts = { readonly prober: LabHost; readonly pings: LabHost };

export type SeenByClients = {
  /** The longest time without an answer to the prober. */
  readonly gap: Gap;
  /**
   * How long during that gap the prober or a daemon had to wait for a processor: the machine was busy, so this is no fault
   * of lbd.
   */
  readonly excuseMs: number;
  /** For how long two hosts answered at once, and how much of that is due to a busy machine. */
  readonly doubleMs: number;
  readonly doubleExcuseMs: number;
  /** The longest loss of the client with a warm neighbour entry; 0 when every ping was answered. */
  readonly warmMs: number;
  readonly losses: readonly PingLoss[];
};

export class Clients {
  readonly ip: string;
  readonly prober: Prober;
  readonly #pings: PingLoop;
  readonly #pingMs: number;
  readonly #starvation: Starvation;

  private constructor(
    ip: string,
    prober: Prober,
    pings: { readonly loop: PingLoop; readonly everyMs: number },
    starvation: Starvation,
  ) {
    this.ip = ip;
    this.prober = prober;
    this.#pings = pings.loop;
    this.#pingMs = pings.everyMs;
    this.#starvation = starvation;
  }

  /** Resolves when both get answers. */
  static async start(hosts: ClientHosts, ip: string, options: ClientsOptions = {}): Promise<Clients> {
    const prober = await Prober.start(hosts.prober, { addresses: [ip], intervalMs: options.probeMs ?? 5 });
    await prober.firstAnswer(ip);
    const everyMs = options.pingMs ?? 10;
    const loop = await PingLoop.start(hosts.pings, ip, everyMs);
    return new Clients(ip, prober, { loop, everyMs }, new Starvation(options.daemons ?? (() => [])));
  }

  /** Waits for an answer of a host with another MAC than `mac`; resolves with it. */
  firstOther(mac: string, sinceMs: number, timeoutMs = 10_000): Promise<Answer> {
    return this.prober.firstAnswer(this.ip, { notOf: mac, sinceMs, timeoutMs });
  }

  /** The last answer with `mac` so far. */
  lastOf(mac: string): number | undefined {
    return this.prober.answers(this.ip).findLast((answer) => answer.mac === mac)?.atMs;
  }

  firstOf(mac: string, sinceMs = 0): number | undefined {
    return this.prober.answers(this.ip).find((answer) => answer.mac === mac && answer.atMs >= sinceMs)?.atMs;
  }

  /** How long in that time the prober or a daemon waited for a processor. */
  excuseMs(window: TimeWindow): number {
    return lateIn(this.prober.late, window) + this.#starvation.longestIn(window);
  }

  /** Ends both; resolves with the observations from `fromMs` on. */
  async stop(fromMs: number): Promise<SeenByClients> {
    const { losses } = await this.#pings.stop();
    this.#starvation.stop();
    await this.prober.stop();
    const since = losses.filter(({ toMs }) => toMs >= fromMs);
    const gap = this.prober.longestGap(this.ip, { fromMs });
    if (gap === undefined) throw new Error(`nobody answered for ${this.ip}`);
    return {
      gap,
      excuseMs: this.excuseMs(gap),
      doubleMs: this.prober.duplicates(this.ip).overlapMs,
      doubleExcuseMs: overlaps(this.prober.macs(this.ip)).reduce((sum, one) => sum + this.excuseMs(one), 0),
      warmMs: Math.max(0, ...since.map((loss) => loss.toMs - loss.fromMs - this.#pingMs)),
      losses: since,
    };
  }
}

/** Times in which two hosts answered. */
function overlaps(tenures: readonly Tenure[]): readonly TimeWindow[] {
  return tenures.flatMap((one, index) =>
    tenures.slice(index + 1).flatMap((other) => {
      const fromMs = Math.max(one.firstMs, other.firstMs);
      const toMs = Math.min(one.lastMs, other.lastMs);
      return one.mac !== other.mac && fromMs < toMs ? [{ fromMs, toMs }] : [];
    }),
  );
}

/** The part of the window in which the prober was late. */
function lateIn(late: readonly Gap[], window: TimeWindow): number {
  const { fromMs = 0, toMs = Number.POSITIVE_INFINITY } = window;
  let sum = 0;
  for (const one of late) sum += Math.max(0, Math.min(one.toMs, toMs) - Math.max(one.fromMs, fromMs));
  return sum;
}

/** Throws when no host answered for longer than `limitMs`. Time due to a busy machine does not count. */
export function gapWithin({ gap, excuseMs }: SeenByClients, limitMs: number): void {
  assert.ok(gap.ms <= limitMs + excuseMs, `${gap.ms} ms without an answer, ${excuseMs} ms of them excused`);
}

/** Throws when two hosts answered at once for longer than `limitMs`. Time due to a busy machine does not count. */
export function doubleWithin({ doubleMs, doubleExcuseMs }: SeenByClients, limitMs: number): void {
  const text = `two answered for ${doubleMs} ms, ${doubleExcuseMs} ms of them excused`;
  assert.ok(doubleMs <= limitMs + doubleExcuseMs, text);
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
