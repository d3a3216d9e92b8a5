import type { Cluster } from '../cluster.ts';
import type { LabHost } from '../lab/lab-host.ts';
import { waitFor } from '../wait.ts';

/** Waits until the VIP has left `former` and the client's neighbour entry, if it has one, points to the new owner. Resolves with that host. */
export async function followOwner(
  cluster: Cluster,
  ip: string,
  former: LabHost,
  client = cluster.client,
): Promise<LabHost> {
  const owner = await cluster.ownerOf(ip, { but: [former] });
  const hasFollowed = async (): Promise<boolean> => {
    const { stdout } = await client.run(['ip', 'neigh', 'show', 'to', ip]);
    const macs = owner.plan.nics.map(({ name }) => owner.nic(name).mac);
    return !stdout.includes('lladdr') || macs.some((mac) => stdout.includes(mac));
  };
  await waitFor(hasFollowed, { describe: `the client to send packets for ${ip} to ${owner.name}` });
  return owner;
}

/** Drains the owner, which stays drained. Resolves with the new owner when the client uses it. */
export async function drainOwner(cluster: Cluster, ip: string, owner: LabHost): Promise<LabHost> {
  await cluster.drain(owner);
  return followOwner(cluster, ip, owner);
}
