import type { Cluster } from './cluster.ts';
import type { LabApi } from './lab/lab-api.ts';
import type { LabHost } from './lab/lab-host.ts';
import type { Lbd } from './lab/lab-lbd.ts';
import { waitFor } from './wait.ts';

/** Waits for states of a `Cluster` that are only eventually true. */

/** Waits until `host` has the VIP and no other host has it. */
export async function onlyOn(cluster: Cluster, ip: string, host: LabHost): Promise<void> {
  const holders = async () => (await cluster.holders(ip)).map(({ name }) => name).join();
  await waitFor(async () => (await holders()) === host.name, { describe: `${ip} only on ${host.name}` });
}

/** Waits until the VIP has left `former` and one other host has it; resolves with that host. */
export async function movedFrom(cluster: Cluster, ip: string, former: LabHost): Promise<LabHost> {
  return waitFor(
    async () => {
      const [holder, ...more] = await cluster.holders(ip);
      return holder !== former && more.length === 0 && holder;
    },
    { describe: `${ip} to move from ${former.name}` },
  );
}

/** The owner and the epoch of each VIP, once all hosts agree. The epoch changes when a VIP moves or is claimed again. */
export async function agreedClaims(cluster: Cluster): Promise<readonly string[]> {
  await cluster.settled();
  const { election } = await cluster.lbd(cluster.lab.host('h1')).status();
  return (election?.owners ?? []).map(({ ip, owner, epoch }) => `${ip} ${owner} ${epoch}`).sort();
}

/** Reloads lbd, and waits until it has applied the configuration. */
export async function reloaded(lbd: Lbd, toml?: string): Promise<void> {
  const reloads = () => lbd.logs.filter(({ event }) => event === 'config.reloaded').length;
  const before = reloads();
  await lbd.reload(toml);
  await waitFor(() => reloads() > before, { describe: `a reload on ${lbd.host.name}` });
}

/** Waits until the status has a problem that contains or matches `expected`. */
export async function hasProblem(lbd: Lbd, expected: string | RegExp): Promise<void> {
  const matches = (text: string) =>
    typeof expected === 'string' ? text.includes(expected) : expected.test(text);
  await lbd.waitForStatus(({ problems }) => problems.some(({ text }) => matches(text)), {
    describe: `the problem ${expected} on ${lbd.host.name}`,
  });
}

/** Waits for an Event of the Service whose `reason: message` starts with `start`; resolves with that text. */
export function hasEvent(api: LabApi, service: string, start: string): Promise<string> {
  return waitFor(async () => (await api.eventsOf(service)).find((text) => text.startsWith(start)), {
    describe: `an Event "${start}" of ${service}`,
  });
}

/** Waits until the assertions in `check` pass. It polls slowly, because such checks usually start a program. */
export async function eventually(describe: string, check: () => Promise<void>): Promise<void> {
  await waitFor(() => check().then(() => true), { describe, everyMs: 200 });
}

/** Pings until the first reply. */
export async function answersPing(client: LabHost, ip: string): Promise<void> {
  await client.run(['ping', '-n', '-c', '1', '-i', '0.2', '-w', '60', ip]);
}
