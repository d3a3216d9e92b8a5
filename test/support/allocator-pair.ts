import assert from 'node:assert/strict';
import { createLab, type Lab } from './lab/lab.ts';
import { addressesOf, type ServiceObject } from './lab/lab-api.ts';
import type { Lbd } from './lab/lab-lbd.ts';
import { BINARY } from './scenario.ts';
import { PATIENT_TIMERS } from './timers.ts';
import { waitFor } from './wait.ts';

/** In no host's subnet, so the hosts do not compete for the addresses. */
const FAR_POOL = '198.18.0.0/22';

export function pool(addresses: string): string {
  return `[[pool]]\nname = "default"\naddresses = ["${addresses}"]\n`;
}

/** A lab with an API server and the hosts h1 and h2. */
export async function pairLab(): Promise<Lab> {
  const lab = await createLab({ hosts: { api: {}, h1: {}, h2: {} } });
  await lab.startApiServer();
  return lab;
}

/**
 * Starts lbd on h1 and h2. Without gossip they share only the Lease. Resolves with the allocator and the other one, once both
 * agree on the roles.
 */
export async function startPair(
  lab: Lab,
  { gossips }: { readonly gossips: boolean },
): Promise<readonly [holder: Lbd, other: Lbd]> {
  const start = (name: string, other: string) => {
    const gossip = `[gossip]\ninsecure = true\ndrain_on_stop = false\nseeds = ["${lab.host(other).ip}"]\n${PATIENT_TIMERS}\n`;
    return lab.startLbd(name, { binary: BINARY, toml: `${gossips ? gossip : ''}${pool(FAR_POOL)}` });
  };
  const [first, second] = await Promise.all([start('h1', 'h2'), start('h2', 'h1')]);
  return waitFor(
    async () => {
      const [one, two] = [await first.status(), await second.status()].map(
        ({ kubernetes }) => kubernetes.allocator,
      );
      if (one?.holder === undefined || one.holder !== two?.holder || one.self === two.self) return undefined;
      return one.self ? ([first, second] as const) : ([second, first] as const);
    },
    { describe: 'one allocator of two' },
  );
}

/** Checks that each Service gets an address no other Service ever had, and keeps the first one it got. */
export async function eachOnce(lab: Lab, names: readonly string[]): Promise<void> {
  for (const name of names) await lab.api.waitForAddresses(name);
  const owners = new Map<string, string>();
  for (const name of names) {
    const had = new Set(lab.api.serviceEvents(name).flatMap(({ object }) => addressesOf(object)));
    assert.equal(had.size, 1, `${name} had ${[...had]}`);
    for (const ip of had) {
      assert.equal(owners.get(ip), undefined, `${ip} was given to ${owners.get(ip)} and ${name}`);
      owners.set(ip, name);
    }
  }
  const { body } = await lab.api.expect('GET', '/api/v1/namespaces/default/services');
  const now = (body['items'] as readonly ServiceObject[]).flatMap(addressesOf);
  assert.equal(new Set(now).size, now.length, 'no address is in two statuses');
}
