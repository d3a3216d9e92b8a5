import { drainOwner } from './clients/follow-owner.ts';
import type { Cluster } from './cluster.ts';
import type { LabHost } from './lab/lab-host.ts';
import { listed } from './spread-lab.ts';
import { waitFor } from './wait.ts';

/** Waits until each other host has the rule that would pass older connections on to the owner if the VIP came to that host. */
export async function untilOthersPrepared(cluster: Cluster, ip: string, owner: LabHost): Promise<void> {
  const [family, to] = ip.includes(':') ? ['ip6', owner.ip6] : ['ip', owner.ip];
  const element = new RegExp(` \\. ${RegExp.escape(ip)} [^:]*: ${RegExp.escape(to)}\\b`);
  for (const host of cluster.others(owner))
    await waitFor(async () => element.test(await listed(host, `map ${family} lbd last-host`)), {
      describe: `the rule on ${host.name} for connections to ${ip} on ${owner.name}`,
    });
}

/** As `drainOwner()`, and waits until all hosts are prepared for the next move. */
export async function moveByDrain(cluster: Cluster, ip: string, owner: LabHost): Promise<LabHost> {
  const next = await drainOwner(cluster, ip, owner);
  await untilOthersPrepared(cluster, ip, next);
  return next;
}
