import assert from 'node:assert/strict';
import type { StatusDocument } from '../../src/daemon/types.ts';
import { Cluster } from './cluster.ts';
import type { LabHost } from './lab/lab-host.ts';
import { type Lbd, lbdCommand } from './lab/lab-lbd.ts';
import { BINARY } from './scenario.ts';
import { waitFor } from './wait.ts';

export const KEYS = '/etc/lbd/gossip.key';

/** The warning of lbd on a busy machine. */
const SLOW_HOST = /^WARNING .* responds too slowly .*\n(?: .*\n)*/m;
/** doctor waits 2.5 s for the API server, which a busy machine may exceed. No test makes the API server hang. */
const SLOW_API_SERVER = /^\S.* API server .*no response within/m;

export type DoctorLab = {
  readonly cluster: Cluster;
  readonly h1: LabHost;
  readonly h2: LabHost;
  readonly h3: LabHost;
  /** The content of `KEYS`. */
  readonly keys: string;
};

/** Three Nodes with a gossip key, on which lbd is not started yet. */
export async function doctorLab(): Promise<DoctorLab> {
  const cluster: Cluster = await Cluster.start({
    hosts: 3,
    gossip: (host) => `${cluster.seeds(host)}\nkey_file = "${KEYS}"`,
  });
  const [h1, h2, h3] = cluster.hosts as [LabHost, LabHost, LabHost];
  const keys = await cluster.writeKeys(h1, KEYS);
  for (const host of [h2, h3]) await host.writeFile(KEYS, keys);
  await cluster.createNodes();
  return { cluster, h1, h2, h3, keys };
}

/**
 * Resolves with the output of `lbctl doctor`, without findings about a slow machine. Asserts that it exits with 1 exactly when it
 * finds an error. `user`: arguments of setpriv.
 */
export async function doctor(
  host: LabHost,
  args: readonly string[] = [],
  user: readonly string[] = [],
): Promise<string> {
  const command = ['setpriv', ...user, ...lbdCommand('lbctl', BINARY), 'doctor', ...args];
  const { stdout, stderr, code } = await waitFor(
    async () => {
      const result = await host.run(command, { mayFail: true });
      return !SLOW_API_SERVER.test(result.stdout) && result;
    },
    { describe: 'a run of doctor in which the API server answers in time' },
  );
  assert.equal(stderr, '');
  assert.equal(code, /^ERROR/m.test(stdout) ? 1 : 0, stdout);
  return stdout.replace(SLOW_HOST, '');
}

/** Asserts that the first finding matches. */
export async function finds(host: LabHost, expected: RegExp, args: readonly string[] = []): Promise<void> {
  const text = await doctor(host, args);
  const first = text.split('\n').find((line) => !/^(?:ok|skipped|unknown) /.test(line)) ?? '';
  assert.match(first, expected, text);
}

/** Ends a fault, also after a failure, so that the next test does not see it. */
export function undo(end: () => Promise<unknown>): AsyncDisposable {
  return { [Symbol.asyncDispose]: async () => void (await end()) };
}

export function sees(
  lbd: Lbd,
  what: string,
  predicate: (status: StatusDocument) => unknown,
): Promise<StatusDocument> {
  return lbd.waitForStatus(predicate, { describe: `${lbd.host.name} to see ${what}` });
}
