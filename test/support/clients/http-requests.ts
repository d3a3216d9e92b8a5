import { fileURLToPath } from 'node:url';
import type { LabHost } from '../lab/lab-host.ts';
import { favoured, type LabProcess } from '../lab/lab-process.ts';
import type { Gap } from './prober-log.ts';

const PROGRAM = fileURLToPath(new URL('http-load.ts', import.meta.url));

/** A request that takes longer has failed. A test must not count a slow machine, and a benchmark counts what a user would. */
const TIMEOUT_MS = 20_000;
export const BENCH_TIMEOUT_MS = 2_000;

const SERVER = `require('node:http')
  .createServer((request, response) => response.end(require('node:os').hostname()))
  .listen({ port: 80, host: '::', backlog: 1024 }, () => console.log('listening'))`;

/** Answers with the name of the host, on all its present and future addresses. */
export async function startWebServer(host: LabHost): Promise<void> {
  const server = await host.spawn(favoured([process.execPath, '-e', SERVER]));
  await server.waitForLine(/listening/);
}

/** One request. Times are `labTimeMs`. */
export type HttpRequest = {
  readonly at: number;
  /** How long it took. */
  readonly ms: number;
  /** The answer: the name of the host, from `startWebServer()`. */
  readonly by?: string;
  /** Why it failed; undefined when it was answered. */
  readonly error?: string;
};

export type Failures = {
  /** Requests that overlapped with the time in which both hosts had the address. */
  readonly atSwitch: readonly HttpRequest[];
  readonly others: readonly HttpRequest[];
};

/** A client in the lab that sends HTTP requests at a constant rate, each on a new connection. */
export class HttpLoad {
  readonly #program: LabProcess;

  private constructor(program: LabProcess) {
    this.#program = program;
  }

  /** Resolves when the first requests are sent. `target`: an address, or a URL. */
  static async start(
    client: LabHost,
    target: string,
    perSecond = 200,
    timeoutMs = TIMEOUT_MS,
  ): Promise<HttpLoad> {
    const program = await client.spawn(
      favoured([process.execPath, PROGRAM, target, String(perSecond), String(timeoutMs)]),
    );
    await program.waitForLine(/started/);
    return new HttpLoad(program);
  }

  /** Resolves when the last request was answered. */
  async stop(): Promise<readonly HttpRequest[]> {
    await this.#program.stop('SIGINT');
    return this.requests;
  }

  /** The requests that have ended so far. */
  get requests(): readonly HttpRequest[] {
    return this.#program.stdout
      .split('\n')
      .flatMap((line) => (line.startsWith('{') && line.endsWith('}') ? [JSON.parse(line)] : []));
  }
}

/** The failed requests, divided into those during the time in which both hosts had the address, and the others. */
export function failuresOf(
  requests: readonly HttpRequest[],
  overlap: { readonly fromMs: number; readonly toMs: number },
): Failures {
  const failed = requests.filter(({ error }) => error !== undefined);
  const met = Map.groupBy(failed, ({ at, ms }) => at <= overlap.toMs && at + ms >= overlap.fromMs);
  return { atSwitch: met.get(true) ?? [], others: met.get(false) ?? [] };
}

/**
 * Time from `fromMs` until host `to` answered all requests: until its first answer after which no request failed or was
 * answered by another host. Undefined when that never happened.
 */
export function followedAfterMs(
  requests: readonly HttpRequest[],
  to: string,
  fromMs: number,
): number | undefined {
  const since = requests.filter(({ at, ms }) => at + ms >= fromMs).sort((left, right) => left.at - right.at);
  const over = since.slice(since.findLastIndex(({ by }) => by !== to) + 1);
  return over.length === 0 ? undefined : Math.min(...over.map(({ at, ms }) => at + ms)) - fromMs;
}

/** The longest time after `fromMs` in which no request was answered. `ms`: without the pause between requests. */
export function longestSilence(requests: readonly HttpRequest[], fromMs: number, everyMs: number): Gap {
  const answered = requests.filter(({ error }) => error === undefined).map(({ at, ms }) => at + ms);
  const times = [fromMs, ...answered.filter((at) => at > fromMs).sort((left, right) => left - right)];
  const silences = times.map((at, index) => {
    const toMs = times[index + 1] ?? at;
    return { fromMs: at, toMs, ms: Math.max(0, toMs - at - everyMs) };
  });
  return silences.reduce((longest, each) => (each.ms > longest.ms ? each : longest));
}
