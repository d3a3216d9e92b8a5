import assert from 'node:assert/strict';
import { Administrator } from './administrator.ts';
import { type RealCluster, until } from './real-cluster.ts';

/** Checks `kubectl lbd status` and `explain` on the client, which has no lbd. The cluster must have a Service with a layer 2 VIP. */
export async function tryFromWorkstation(cluster: RealCluster): Promise<void> {
  const administrator = await Administrator.of(cluster);
  const lbd = async (args: string) => (await administrator.run(`kubectl lbd ${args}`)).stdout;
  const { ip, service } = await until('an announced VIP in lbd-status', async () => {
    const { vips } = await administrator.status();
    const vip = vips.find(({ services, owner }) => owner !== undefined && services[0]?.includes('/'));
    return vip && { ip: vip.ip, service: vip.services[0] };
  });
  const status = await lbd('status');
  assert.match(status, /^ +view +of \S+, the allocator, written \w+ ago$/m);
  assert.match(status, new RegExp(`^${ip} +${service}`, 'm'));
  for (const { name } of cluster.nodes) assert.match(status, new RegExp(`\\b${name}\\b`));
  assert.match(
    await lbd(`explain ${service}`),
    new RegExp(`lbd.io/Allocated +True.*^${ip}.*^ +owner +\\S+$`, 'ms'),
  );
}
