import assert from 'node:assert/strict';
import { ANCHOR_IP } from '../../src/iface/programming/anchor.ts';
import type { LabHost } from './lab/lab-host.ts';
import { listAddresses, listsOfAgent, misled } from './node-address-models.ts';
import { waitFor } from './wait.ts';
import { waitForEqual } from './wait-equal.ts';

/** The link by which lbd knows Cilium. */
export function addCiliumLink(host: LabHost): Promise<void> {
  return host.ipBatch(['link add cilium_host type veth peer name cilium_net']);
}

/**
 * Checks that after `act` no program picks another IPv4 address than the host's own, not even a cilium-agent that started
 * before, and that the NIC had each of `vips` after every single change.
 */
export async function assertMovesWithoutGap(
  host: LabHost,
  vips: readonly string[],
  act: () => Promise<unknown>,
): Promise<void> {
  const monitor = await host.monitor(['ip', '-o', 'monitor', 'address', 'dev', 'eth0']);
  const atStart = await listAddresses(host);
  assert.ok('ciliumFirst' in misled(atStart, host.ip), 'Cilium is misled before');
  await act();
  const lists = () =>
    listsOfAgent(
      atStart,
      monitor.lines.map(({ text }) => text),
    );
  const isMoved = () =>
    lists()
      .at(-1)
      ?.every(({ ip, scope }) => ip !== ANCHOR_IP && scope !== 'host');
  await waitFor(isMoved, { describe: 'the anchor and all VIPs beside it to be gone' });
  assert.deepEqual(misled(lists().at(-1) ?? [], host.ip), {});
  await waitForEqual(async () => misled(await listAddresses(host), host.ip), {}, 'no program to be misled');
  for (const list of lists()) {
    const present = new Set<string>(list.map(({ ip }) => ip));
    assert.deepEqual(
      vips.filter((vip) => !present.has(vip)),
      [],
      'missing from the NIC',
    );
  }
  monitor.kill('SIGTERM');
}
