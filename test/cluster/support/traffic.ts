import assert from 'node:assert/strict';
import { join } from 'node:path';
import type { TestContext } from 'node:test';
import type { LabHost } from '../../support/lab/lab-host.ts';
import type { LabProcess } from '../../support/lab/lab-process.ts';
import { CLUSTER_TIMEOUT_MS } from './node.ts';

/** The judge of the real cluster's tests: a client that opens new connections continuously and holds long ones. */

const PROGRAM = join(import.meta.dirname, 'traffic-program.ts');

export type Connection = {
  readonly vip: string;
  /** `labTimeMs()`. */
  readonly startedMs: number;
  /** The node of the pod that answered, and the client's address as the pod saw it. */
  readonly node?: string;
  readonly client?: string;
  /** A SYN that had to be repeated shows here. It is no failure, because that depends on the machine's speed. */
  readonly answeredAfterMs?: number;
  /** The client's port, and when a long connection last had an answer. */
  readonly port?: number | undefined;
  readonly lastAnswerMs?: number;
  /** It was refused, reset or closed, or it got no answer for a minute. */
  readonly error?: string;
};

export type Report = { readonly opened: readonly Connection[]; readonly held: readonly Connection[] };

export class Traffic {
  readonly #program: LabProcess;

  private constructor(program: LabProcess) {
    this.#program = program;
  }

  /** Resolves when `held` long connections to each VIP have had their first answer. */
  static async start(client: LabHost, to: string | readonly string[], held = 0): Promise<Traffic> {
    const vips = [to].flat();
    const program = await client.spawn([process.execPath, PROGRAM, ...vips]);
    await program.waitForLine(/^started$/);
    const traffic = new Traffic(program);
    if (held > 0) assert.equal((await traffic.hold(held)).length, held * vips.length, 'long connections');
    return traffic;
  }

  /** Opens `count` more long connections to each VIP. Resolves with `VIP PORT` for each that got an answer. */
  async hold(count: number): Promise<readonly string[]> {
    const request = `hold ${count} #${this.#program.lines.length}`;
    this.#program.write(`${request}\n`);
    const line = await this.#program.waitForLine(new RegExp(`^${request},`), {
      timeoutMs: CLUSTER_TIMEOUT_MS,
    });
    return line.split(',').slice(1);
  }

  /** Ends the client when all its connections have a result. New connections from before `sinceMs` are left out. */
  async stop(sinceMs = 0): Promise<Report> {
    this.#program.write(`${sinceMs}\n`);
    return JSON.parse(await this.#program.waitForLine(/^\{/, { timeoutMs: CLUSTER_TIMEOUT_MS }));
  }

  /** Fails if a connection has failed. Prints the slowest one as a figure. */
  async assertNoFailure(context: TestContext, sinceMs = 0): Promise<Report> {
    const report = await this.stop(sinceMs);
    const { opened, held } = report;
    const slowestMs = Math.round(Math.max(...opened.map(({ answeredAfterMs = 0 }) => answeredAfterMs)));
    context.diagnostic(
      `${context.name}: ${opened.length} new and ${held.length} long connections, slowest ${slowestMs} ms`,
    );
    assert.deepEqual({ opened: failed(opened), held: failed(held) }, { opened: [], held: [] });
    return report;
  }

  [Symbol.dispose](): void {
    this.#program.kill('SIGKILL');
  }
}

export function failed(connections: readonly Connection[]): readonly Connection[] {
  return connections.filter(({ error }) => error !== undefined);
}

/** The distinct values of a field, sorted. */
export function distinct(
  connections: readonly Connection[],
  field: 'node' | 'client',
): readonly (string | undefined)[] {
  return [...new Set(connections.map((connection) => connection[field]))].sort();
}
