import assert from 'node:assert/strict';
import type { LabHost } from './lab/lab-host.ts';
import type { LabProcess } from './lab/lab-process.ts';

const MARK = '127.9.9.9';

/** Follows a host's kernel, to show that addresses never left it. */
export class AddressRemovals implements AsyncDisposable {
  readonly #host: LabHost;
  readonly #monitor: LabProcess;

  private constructor(host: LabHost, monitor: LabProcess) {
    this.#host = host;
    this.#monitor = monitor;
  }

  static async watch(host: LabHost): Promise<AddressRemovals> {
    return new AddressRemovals(host, await host.monitor(['stdbuf', '-oL', 'ip', '-o', 'monitor', 'address']));
  }

  /** Asserts that none of the addresses was removed since the start. Call it once. */
  async assertKept(...ips: readonly string[]): Promise<void> {
    // Notifications arrive in order: after this one, all earlier ones have been read.
    await this.#host.ipBatch([`addr add ${MARK}/32 dev lo`, `addr del ${MARK}/32 dev lo`]);
    await this.#monitor.waitForLine((line) => removedBy(line) === MARK);
    const removals = this.#monitor.lines.filter(({ text }) => ips.includes(removedBy(text) ?? ''));
    assert.deepEqual(removals, []);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#monitor.stop('SIGKILL');
  }
}

function removedBy(line: string): string | undefined {
  return /^Deleted .* inet6? ([^ /]+)/.exec(line)?.[1];
}
