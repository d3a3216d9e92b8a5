import assert from 'node:assert/strict';
import type { Cluster } from './cluster.ts';
import type { NewService } from './lab/lab-api.ts';
import type { LabHost } from './lab/lab-host.ts';
import { onLink } from './virtual-lab.ts';
import { waitForEqual } from './wait-equal.ts';

/** The pools and labels of docs/node-selectors.md, for labs. */

export const ZONE = 'example.com/zone=dmz';
export const FAST = 'example.com/nic=fast';

export const LAYER2_RANGE = '10.77.0.224/28';
export const ROUTED_RANGE = '203.0.113.0/28';

/** A pool that allows the nodes with `ZONE`, and prefers those with `FAST`. */
export function selectingPool(name: string, range: string): string {
  return `[[pool]]
name = "${name}"
addresses = ["${range}"]
node_selector = "${ZONE}"
prefer_nodes = ["${FAST}"]
`;
}

/** Gives the Nodes of `hosts` the label, in this order, and then removes it from the other Nodes. `label` is `key=value`. */
export async function labelOnly(cluster: Cluster, label: string, hosts: readonly LabHost[]): Promise<void> {
  const [key = '', value = ''] = label.split('=');
  for (const host of hosts) await cluster.labelNode(host, { [key]: value });
  const { body } = await cluster.lab.api.expect('GET', '/api/v1/nodes');
  for (const { metadata } of body['items'] as readonly { metadata: { name: string } }[]) {
    const host = cluster.lab.host(metadata.name);
    if (!hosts.includes(host)) await cluster.labelNode(host, { [key]: null });
  }
}

/** Waits until exactly these hosts have each VIP, on their NIC or on kube-lb0. It does not look at hosts in `but`. */
export async function servedBy(
  cluster: Cluster,
  vips: readonly string[],
  hosts: readonly LabHost[],
  but: readonly LabHost[] = [],
): Promise<void> {
  const running = cluster.hosts.filter((host) => !but.includes(host));
  const expected = hosts.map(({ name }) => name).sort();
  for (const vip of vips)
    await waitForEqual(() => holders(running, vip), expected, `${vip} on ${expected.join() || 'no host'}`);
}

async function holders(hosts: readonly LabHost[], vip: string): Promise<readonly string[]> {
  const link = vip.startsWith('10.77.') ? 'eth0' : undefined;
  const shown = await Promise.all(hosts.map((host) => onLink(host, link)));
  return hosts.filter((_, index) => shown[index]?.some(({ local }) => local === vip)).map(({ name }) => name);
}

/** Creates a Service in the pool; resolves with its VIP. */
export async function vipFrom(cluster: Cluster, pool: string, service: NewService): Promise<string> {
  const { api } = cluster.lab;
  await api.createService({ ...service, annotations: { 'lbd.io/pool': pool, ...service.annotations } });
  const { addresses } = await api.waitForAddresses(service.name, {
    namespace: service.namespace ?? 'default',
  });
  return addresses[0] ?? assert.fail();
}

/** Asserts that the output of a command contains each part. */
export function assertHas(output: string, ...parts: readonly string[]): void {
  for (const part of parts) assert.ok(output.includes(part), `no "${part}" in:\n${output}`);
}
