/** Runs agent-program.ts in a network namespace of the lab. */

import { join } from 'node:path';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { favoured } from '../../support/lab/lab-process.ts';
import { TIMEOUT_MS, within } from '../../support/wait.ts';

export type Connect = {
  readonly kind: 'connect';
  readonly protocol: string;
  readonly ip: string;
  readonly port: number;
  readonly from?: string;
  readonly timeoutMs?: number;
  /** Keeps the TCP connection open under this number. */
  readonly keepAs?: number;
};
export type Call =
  | Connect
  | { readonly kind: 'reuse' | 'close'; readonly kept: number }
  | { readonly kind: 'resolve'; readonly ip: string };

export type Reply = {
  /** The addresses of the server and of its peer, as the server sees them. */
  readonly server?: string;
  readonly peer?: string;
  /** The MACs that answered an ARP or NDP request. */
  readonly macs?: readonly string[];
  readonly error?: string;
};

export type Agent = (call: Call) => Promise<Reply>;

/** The agent serves TCP and UDP at `addresses`. `prefix` is a command that enters another namespace. */
export async function startAgent(
  host: LabHost,
  addresses = [host.ip, host.ip6],
  prefix: readonly string[] = [],
): Promise<Agent> {
  const program = await host.spawn([
    ...prefix,
    ...favoured([process.execPath, join(import.meta.dirname, 'agent-program.ts'), ...addresses]),
  ]);
  await program.waitForLine(/^listening$/);
  const pending = new Map<number, (reply: Reply) => void>();
  let calls = 0;
  program.onLine((line, stream) => {
    if (stream !== 'stdout') return;
    const { id, reply } = JSON.parse(line);
    pending.get(id)?.(reply);
    pending.delete(id);
  });
  return (call) => {
    const { promise, resolve } = Promise.withResolvers<Reply>();
    pending.set(++calls, resolve);
    program.write(`${JSON.stringify({ id: calls, call })}\n`);
    return within(promise, TIMEOUT_MS, () => `the agent on ${host.name}: ${program.stderr}`);
  };
}
