import assert from 'node:assert/strict';
import { fileURLToPath } from 'node:url';
import type { LabHost } from '../lab/lab-host.ts';
import { favoured, type LabProcess } from '../lab/lab-process.ts';
import { TIMEOUT_MS } from '../wait.ts';
import type { Question, Report } from './long-connections-program.ts';

const PROGRAM = fileURLToPath(new URL('long-connections-program.ts', import.meta.url));
/** For benchmarks, a connection without an echo for this long is lost. */
const HANGING_MS = 1_000;

export type Outcome = {
  readonly alive: number;
  readonly ended: number;
  /** Why they ended, such as `ECONNRESET`. */
  readonly endedBy: readonly string[];
  /** Neither alive nor ended: the client still waits. */
  readonly hanging: number;
  /** The longest wait for an echo of those that are alive. It depends on the machine, so it is for benchmarks. */
  readonly longestMs: number;
};

/** How many connections do not survive. Default: none. */
export type Losses = Partial<Pick<Outcome, 'ended' | 'hanging'>>;

/** Connections from a host of the lab that stay open. */
export class LongConnections {
  readonly #program: LabProcess;
  #asked = 0;

  private constructor(program: LabProcess) {
    this.#program = program;
  }

  /** Opens `count` to each IP, and resolves when all have had an echo. Idle ones send nothing until the next `roundTrip()`. */
  static async open(
    client: Pick<LabHost, 'spawn'>,
    ips: string | readonly string[],
    count: number,
    pace: 'busy' | 'idle' = 'busy',
  ): Promise<LongConnections> {
    const program = await client.spawn(
      favoured([process.execPath, PROGRAM, String(ips), String(count), pace]),
    );
    await program.waitForLine(/connected/);
    return new LongConnections(program);
  }

  /** Waits until each connection has ended or made a round trip that began after this call, and until the expected ones have ended. */
  async roundTrip({ ended = 0, hanging = 0 }: Losses = {}): Promise<Outcome> {
    return outcomeOf(await this.#ask({ ended, hanging, withinMs: TIMEOUT_MS }), ({ isFresh }) => isFresh);
  }

  /** Waits until `count` have ended, without sending anything on idle ones. */
  async untilEnded(count: number): Promise<Outcome> {
    const question = { ended: count, hanging: count, withinMs: TIMEOUT_MS, isPassive: true };
    return outcomeOf(await this.#ask(question), () => true);
  }

  /** Closes them after a `roundTrip()`. */
  async close(expected: Losses = {}): Promise<Outcome> {
    const outcome = await this.roundTrip(expected);
    await this.#program.stop('SIGKILL');
    return outcome;
  }

  /** Closes them, and asserts that exactly these losses occurred. */
  async closeAndAssert({ ended = 0, hanging = 0 }: Losses = {}): Promise<void> {
    const outcome = await this.close({ ended, hanging });
    assert.deepEqual([outcome.ended, outcome.hanging], [ended, hanging], JSON.stringify(outcome));
  }

  /** For benchmarks: closes them without waiting. Those with an echo in the last second count as alive. */
  async closeNow(): Promise<Outcome> {
    const reports = await this.#ask({ ended: 0, hanging: 0, withinMs: 0 });
    await this.#program.stop('SIGKILL');
    return outcomeOf(reports, ({ silentMs }) => silentMs < HANGING_MS);
  }

  async #ask(question: Omit<Question, 'id'>): Promise<readonly Report[]> {
    this.#asked += 1;
    const prefix = `${this.#asked} `;
    this.#program.write(`${JSON.stringify({ id: this.#asked, ...question })}\n`);
    const line = await this.#program.waitForLine((text) => text.startsWith(prefix), {
      timeoutMs: question.withinMs + TIMEOUT_MS,
    });
    return JSON.parse(line.slice(prefix.length));
  }
}

function outcomeOf(reports: readonly Report[], isAlive: (report: Report) => boolean): Outcome {
  const ended = reports.flatMap(({ endedBy }) => endedBy ?? []);
  const open = reports.filter(({ endedBy }) => endedBy === undefined);
  const alive = open.filter(isAlive);
  return {
    alive: alive.length,
    ended: ended.length,
    endedBy: [...new Set(ended)],
    hanging: open.length - alive.length,
    longestMs: Math.max(0, ...alive.map(({ longestMs }) => longestMs)),
  };
}
