import { fileURLToPath } from 'node:url';
import type { LabHost } from '../lab/lab-host.ts';
import { favoured, type LabProcess } from '../lab/lab-process.ts';
import { labTimeMs } from '../lab/lab-time.ts';
import { TIMEOUT_MS, waitFor } from '../wait.ts';

/** An impatient client that opens new connections at a steady rate, to find out when the last one fails. Pods answer with `node=NAME`. */

const PROGRAM = fileURLToPath(new URL('new-connections-program.ts', import.meta.url));

/** Each target gets a connection this often. */
export const EVERY_MS = 100;
/** A connection without an answer has failed after this time. A UDP flow is one datagram, which is not repeated. */
export const GIVE_UP_MS = 2_500;

/** So many connections begin in this time that chance hardly keeps all of them from a broken pod. */
const QUIET_MS = 5_000;

export type Target = { readonly ip: string; readonly port: number; readonly protocol: 'TCP' | 'UDP' };

export type Load = {
  readonly targets: readonly Target[];
  /** Addresses of the client, which it uses in turn. Default: the kernel chooses. */
  readonly sources?: readonly string[];
  /** How many connections to each TCP target stay open and idle. They are not judged. */
  readonly idle?: number;
};

export type Attempt = {
  /** An index of `Load.targets`. */
  readonly target: number;
  /** `labTimeMs()`. */
  readonly startedMs: number;
  /** Of the pod that answered. Undefined if the connection failed. */
  readonly node: string | undefined;
};

export class NewConnections {
  readonly #program: LabProcess;
  readonly #attempts: Attempt[] = [];

  private constructor(program: LabProcess) {
    this.#program = program;
    program.onLine((line, stream) => {
      if (stream === 'stdout') this.#attempts.push(JSON.parse(line));
    });
  }

  static async start(client: LabHost, load: Load): Promise<NewConnections> {
    const argv = favoured([process.execPath, PROGRAM, JSON.stringify(load)]);
    return new NewConnections(await client.spawn(argv));
  }

  /** Resolves with the connections that began in this period, when all of them have a result. */
  async between(fromMs: number, untilMs: number): Promise<readonly Attempt[]> {
    await waitFor(() => this.#decidedUntilMs > untilMs, {
      describe: 'the result of each connection',
      timeoutMs: untilMs - labTimeMs() + TIMEOUT_MS,
      everyMs: EVERY_MS,
    });
    return this.#attempts.filter(({ startedMs }) => startedMs >= fromMs && startedMs < untilMs);
  }

  /** Waits until no connection has failed for `quietMs` after `sinceMs`. Resolves with the connections since then. */
  untilNoneFails(
    sinceMs: number,
    { quietMs = QUIET_MS, timeoutMs = TIMEOUT_MS } = {},
  ): Promise<readonly Attempt[]> {
    const probe = () => {
      const attempts = this.#attempts.filter(({ startedMs }) => startedMs >= sinceMs);
      if (this.#decidedUntilMs > sinceMs + lastFailureMs(attempts, sinceMs) + quietMs) return attempts;
      const failed = attempts.filter(({ node }) => node === undefined);
      throw new Error(
        `${failed.length} of ${attempts.length} have failed: ${JSON.stringify(failed.slice(-5))}`,
      );
    };
    return waitFor(probe, { describe: 'new connections to stop failing', timeoutMs, everyMs: 500 });
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#program.stop('SIGKILL');
  }

  /** The program's timers fire in order, so a result implies those of all connections that are older by the timeout. */
  get #decidedUntilMs(): number {
    if (this.#program.exited !== undefined) throw new Error(`the client has exited: ${this.#program.stderr}`);
    return (this.#attempts.at(-1)?.startedMs ?? 0) - GIVE_UP_MS - EVERY_MS;
  }
}

/** How long after `sinceMs` the last failed connection began. 0 if none has failed. */
export function lastFailureMs(attempts: readonly Attempt[], sinceMs: number): number {
  return attempts.reduce(
    (last, { node, startedMs }) => (node === undefined ? Math.max(last, startedMs - sinceMs) : last),
    0,
  );
}
