import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { Cluster } from './cluster.ts';
import { onlyOn } from './cluster-waits.ts';
import type { LabHost } from './lab/lab-host.ts';
import type { LabProcess } from './lab/lab-process.ts';
import { waitForNoProblem } from './outcomes.ts';
import { held, shown } from './scenario.ts';
import { ApiEndpoint } from './stand-ins/api-endpoint.ts';
import { startKeepalived, vrrpConfig } from './stand-ins/keepalived.ts';

/** Migrates a control plane VIP from another program to lbd by the steps of docs/control-plane.md, for a test and a benchmark. */

const PAGE = readFileSync(new URL('../../docs/control-plane.md', import.meta.url), 'utf8');
export const VIP = '10.77.0.100';
const TOML = `
[[address]]
name = "control-plane"
v4 = "${VIP}"
check = "https://:6443/readyz"
`;

/** What serves the VIP before lbd does. */
export type Former = {
  readonly start: (hosts: readonly LabHost[]) => Promise<void>;
  /** Takes it off one host. */
  readonly remove: (host: LabHost) => Promise<void>;
};

export function keepalived(): Former {
  const running = new Map<LabHost, LabProcess>();
  return {
    start: async (hosts) => {
      for (const [index, host] of hosts.entries()) {
        const conf = vrrpConfig(host, 100 - index, { address: VIP, advertS: 1 });
        running.set(host, await startKeepalived(host, conf));
      }
    },
    remove: async (host) => {
      await running.get(host)?.stop('SIGTERM');
    },
  };
}

/** kube-vip has exited and left the VIP on a NIC. */
export function kubeVip(): Former {
  const [, command = ''] = /`(ip address del 10\.0\.0\.10\/[^`]+)`/.exec(PAGE) ?? [];
  return {
    start: async ([first]) => {
      await first?.ipBatch([`address add ${VIP}/32 dev eth0 preferred_lft 0`]);
    },
    remove: async (host) => {
      if ((await shown(host, VIP)) === undefined) return;
      await host.run(command.replace('10.0.0.10', VIP).split(' '));
    },
  };
}

/** Boots two hosts, each with an API server and without lbd. */
export async function startHosts(timers: string): Promise<Cluster> {
  const cluster = await Cluster.start({ hosts: 2, toml: TOML, timers });
  await Promise.all(cluster.hosts.map((host) => ApiEndpoint.start(host)));
  return cluster;
}

/**
 * Starts lbd beside `former`, which has been started, and then removes `former`. Resolves when lbd has the VIP.
 * `isSameHost`: whether lbd takes it on the host that has it now.
 */
export async function migrate(cluster: Cluster, former: Former, isSameHost: boolean): Promise<void> {
  const before = await cluster.ownerOf(VIP);
  const others = cluster.others(before);
  // The first host whose check passes is the one that will take the VIP.
  const [first, ...rest] = isSameHost ? [before, ...others] : [...others, before];
  assert.ok(first);
  const lbd = await cluster.startLbd(first, { kubeconfig: null });
  await lbd.waitForLog(isSameHost ? 'address.waiting' : 'address.conflict', { ip: VIP });
  for (const host of rest) await cluster.startLbd(host, { kubeconfig: null });
  await cluster.joined();
  for (const host of rest) await waitForNoProblem(cluster.lbd(host), 'check-fails', 'check-fails-everywhere');
  assert.deepEqual(await cluster.holders(VIP), [before]);
  for (const host of [...others, before]) await former.remove(host);
  await held(lbd, VIP);
  await onlyOn(cluster, VIP, first);
}
