import { fileURLToPath } from 'node:url';
import { LbdError } from '../../../src/lib/errors.ts';
import type { LabHost } from '../lab/lab-host.ts';
import { favoured, type LabProcess } from '../lab/lab-process.ts';
import { labTimeMs } from '../lab/lab-time.ts';
import { firstOfFamily, linkLocal } from '../lab/lab-topology.ts';
import { TIMEOUT_MS, waitFor, within } from '../wait.ts';
import {
  type Answer,
  type Duplicates,
  duplicates,
  type Gap,
  longestGap,
  type Tenure,
  type TimeWindow,
  tenures,
} from './prober-log.ts';

/**
 * Measures gaps and duplicate answers: sends ARP requests (or neighbour solicitations for v6) for an address every few
 * milliseconds from a host of the lab, and records which MAC answered when. All times are `labTimeMs`.
 *
 *   await using prober = await Prober.start(lab.host('client'), { addresses: ['10.77.0.200'] });
 *   const { mac, atMs } = await prober.firstAnswer('10.77.0.200');
 */

export type ProberOptions = {
  readonly addresses: readonly string[];
  /** Default 10; 1 is the least. */
  readonly intervalMs?: number;
  /** Default eth0. */
  readonly nic?: string;
};

/** The task for the agent process. */
export type ProberTask = {
  readonly nic: string;
  readonly mac: string;
  readonly sources: { readonly v4: string | undefined; readonly v6: string | undefined };
  readonly addresses: readonly string[];
  readonly intervalMs: number;
};

export type SeenKind =
  /** Gratuitous ARP in its request form and in its reply form. */
  | 'arp-announcement'
  | 'arp-announcement-reply'
  /** An ARP probe, with sender 0.0.0.0 (RFC 5227). */
  | 'arp-probe'
  | 'arp-request'
  /** A neighbour solicitation from ::, as in duplicate address detection. */
  | 'ns-probe'
  | 'ns-request'
  | 'na-unsolicited';

/** A packet that the prober saw but did not request. `ip`: the address that it is about; `mac`: the sender. */
export type Seen = {
  readonly atMs: number;
  readonly kind: SeenKind;
  readonly ip: string;
  readonly mac: string;
};

export type ProberReport =
  | { readonly kind: 'started'; readonly atMs: number }
  | {
      readonly kind: 'answers';
      readonly list: readonly (readonly [
        atMs: number,
        ip: string,
        mac: string,
        probe: number,
        sentAtMs: number,
      ])[];
    }
  | {
      readonly kind: 'seen';
      readonly list: readonly (readonly [atMs: number, kind: SeenKind, ip: string, mac: string])[];
    }
  /** The prober itself could not send in this time. */
  | { readonly kind: 'late'; readonly fromMs: number; readonly toMs: number }
  | { readonly kind: 'error'; readonly text: string };

export type AnswerWait = {
  /** Only answers since then count; default: all. */
  readonly sinceMs?: number;
  /** Only answers of this MAC count. */
  readonly mac?: string;
  /** Answers of this MAC do not count. */
  readonly notOf?: string;
  /** Default 10 s. */
  readonly timeoutMs?: number;
};

const AGENT = fileURLToPath(new URL('prober-agent.ts', import.meta.url));
/** A MAC that misses this many requests, over at least this time, has stopped answering. */
const PAUSE_PROBES = 5;
const LEAST_PAUSE_MS = 20;

export class Prober {
  readonly intervalMs: number;
  readonly #agent: LabProcess;
  readonly #answers = new Map<string, Answer[]>();
  readonly #seen: Seen[] = [];
  readonly #late: Gap[] = [];
  readonly #errors: string[] = [];
  readonly #listeners = new Set<(ip: string, answer: Answer) => void>();

  private constructor(agent: LabProcess, intervalMs: number) {
    this.#agent = agent;
    this.intervalMs = intervalMs;
    agent.onLine((line, stream) => {
      if (stream === 'stdout') this.#take(JSON.parse(line));
    });
  }

  /** Resolves when the first requests are sent. */
  static async start(host: LabHost, options: ProberOptions): Promise<Prober> {
    const nic = host.nic(options.nic ?? 'eth0');
    const task: ProberTask = {
      nic: nic.name,
      mac: nic.mac,
      sources: {
        v4: firstOfFamily(nic.addresses, 'v4'),
        v6: firstOfFamily(nic.addresses, 'v6') ?? linkLocal(nic.mac),
      },
      addresses: options.addresses,
      intervalMs: options.intervalMs ?? 10,
    };
    // With more processor time than others. Otherwise a busy machine would cause gaps that no client sees.
    const agent = await host.spawn(favoured([process.execPath, AGENT, JSON.stringify(task)]));
    const prober = new Prober(agent, task.intervalMs);
    await agent.waitForLine(/"started"/, { timeoutMs: TIMEOUT_MS });
    return prober;
  }

  /** Also sends requests for these addresses from now on. */
  add(addresses: readonly string[]): void {
    this.#agent.write(`${JSON.stringify(addresses)}\n`);
  }

  /** All answers so far for an address, in order of time. */
  answers(ip: string): readonly Answer[] {
    return this.#answers.get(ip) ?? [];
  }

  /** Resolves with the first answer since `sinceMs`, past or future. */
  async firstAnswer(ip: string, options: AnswerWait = {}): Promise<Answer> {
    const counts = (answer: Answer) =>
      answer.atMs >= (options.sinceMs ?? 0) &&
      answer.mac !== options.notOf &&
      (options.mac === undefined || answer.mac === options.mac);
    const known = this.answers(ip).find(counts);
    if (known !== undefined) return known;
    const { promise, resolve } = Promise.withResolvers<Answer>();
    const listener = (from: string, answer: Answer) => {
      if (from === ip && counts(answer)) resolve(answer);
    };
    this.#listeners.add(listener);
    try {
      const who = options.mac === undefined ? '' : ` of ${options.mac}`;
      return await within(
        promise,
        options.timeoutMs ?? TIMEOUT_MS,
        () => `an answer${who} for ${ip}; so far: ${JSON.stringify(this.macs(ip))} ${this.#complaints()}`,
      );
    } finally {
      this.#listeners.delete(listener);
    }
  }

  /** Waits until nobody has answered for `quietMs`; resolves with the time of the last answer, or undefined. */
  async silence(
    ip: string,
    options: { readonly quietMs?: number; readonly timeoutMs?: number } = {},
  ): Promise<number | undefined> {
    const quietMs = options.quietMs ?? this.#pauseMs;
    const startedAtMs = labTimeMs();
    await waitFor(() => labTimeMs() - Math.max(this.answers(ip).at(-1)?.atMs ?? 0, startedAtMs) > quietMs, {
      timeoutMs: options.timeoutMs ?? TIMEOUT_MS,
      describe: `${quietMs} ms without an answer for ${ip}`,
    });
    return this.answers(ip).at(-1)?.atMs;
  }

  /** The longest time between answers; undefined when there are none to measure between. */
  longestGap(ip: string, window?: TimeWindow): Gap | undefined {
    return longestGap(this.answers(ip), window);
  }

  /** Which MACs answered for the address, from when to when. */
  macs(ip: string): readonly Tenure[] {
    return tenures(this.answers(ip), this.#pauseMs);
  }

  /** How often, and for how long, two hosts answered for the address at once. */
  duplicates(ip: string): Duplicates {
    return duplicates(this.answers(ip), this.#pauseMs);
  }

  /** Packets that the prober did not request: announcements, probes and requests of others, for one address or all. */
  seen(ip?: string, kind?: SeenKind): readonly Seen[] {
    return this.#seen.filter(
      (entry) => (ip === undefined || entry.ip === ip) && (kind === undefined || entry.kind === kind),
    );
  }

  /** Times in which the prober itself sent late. Gaps in these times are not the hosts' fault. */
  get late(): readonly Gap[] {
    return this.#late;
  }

  async stop(): Promise<void> {
    await this.#agent.stop('SIGKILL');
    if (this.#errors.length > 0) throw new LbdError('lab.prober', this.#complaints());
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#agent.stop('SIGKILL');
  }

  get #pauseMs(): number {
    return Math.max(PAUSE_PROBES * this.intervalMs, LEAST_PAUSE_MS);
  }

  #complaints(): string {
    return `${this.#errors.slice(0, 5).join('; ')} ${this.#agent.stderr.trim()}`;
  }

  #take(report: ProberReport): void {
    switch (report.kind) {
      case 'started':
        break;
      case 'answers':
        for (const [atMs, ip, mac, probe, sentAtMs] of report.list) {
          this.#takeAnswer(ip, { atMs, mac, probe, sentAtMs });
        }
        break;
      case 'seen':
        for (const [atMs, kind, ip, mac] of report.list) this.#seen.push({ atMs, kind, ip, mac });
        break;
      case 'late':
        this.#late.push({ ms: report.toMs - report.fromMs, fromMs: report.fromMs, toMs: report.toMs });
        break;
      case 'error':
        this.#errors.push(report.text);
        break;
      default:
        report satisfies never;
    }
  }

  #takeAnswer(ip: string, answer: Answer): void {
    const known = this.#answers.get(ip) ?? [];
    known.push(answer);
    this.#answers.set(ip, known);
    for (const listener of this.#listeners) listener(ip, answer);
  }
}
