/** What the labs of the Service probe share: Services whose pods a test controls, and what lbd reports about them. */

import assert from 'node:assert/strict';
import type { ProbeDocument } from '../../src/daemon/types.ts';
import { NewConnections } from './clients/new-connections.ts';
import type { Cluster } from './cluster.ts';
import type { NewService } from './lab/lab-api.ts';
import type { LabHost } from './lab/lab-host.ts';
import { findProblem } from './outcomes.ts';
import { probeWarningsIn } from './probe-counter.ts';
import { Nodes } from './stand-ins/kube-proxy.ts';
import { reportSync, startProxyProcess } from './stand-ins/kube-proxy-process.ts';
import { unixRequest } from './unix-http.ts';
import { waitFor } from './wait.ts';

const SLICES = '/apis/discovery.k8s.io/v1/namespaces/default/endpointslices';
const MERGE = 'application/merge-patch+json';

/** The last part of its addresses is `number`. `Nodes` gives each host's pod the number 2. */
export type Pod = { readonly host: LabHost; readonly number?: number };

export function podIps({ host, number = 2 }: Pod): readonly [string, string] {
  const node = host.name.slice(1);
  return [`10.244.${node}.${number}`, `fd24:${node}::${number}`];
}

export function inPod({ name }: LabHost): readonly string[] {
  return ['ip', 'netns', 'exec', `pod-${name}`];
}

/** Ready Nodes with a pod each, and stand-ins for kube-proxy. */
export async function startNodes(cluster: Cluster): Promise<Nodes> {
  await cluster.createNodes();
  await cluster.setReady(cluster.hosts, true);
  for (const host of cluster.hosts) {
    await startProxyProcess(host);
    await reportSync(host, Date.now(), Date.now());
  }
  return await Nodes.start(cluster.hosts, undefined);
}

export async function setPods(
  { lab: { api } }: Cluster,
  service: string,
  pods: readonly Pod[],
  protocol: 'TCP' | 'UDP' = 'TCP',
): Promise<void> {
  for (const [index, addressType] of ['IPv4', 'IPv6'].entries()) {
    const name = `${service}-${addressType.toLowerCase()}`;
    const endpoints = pods.map((pod) => ({ addresses: [podIps(pod)[index]], nodeName: pod.host.name }));
    if ((await api.request('PATCH', `${SLICES}/${name}`, { endpoints }, MERGE)).code < 400) continue;
    const metadata = { name, labels: { 'kubernetes.io/service-name': service } };
    const slice = {
      apiVersion: 'discovery.k8s.io/v1',
      kind: 'EndpointSlice',
      metadata,
      addressType,
      endpoints,
    };
    await api.expect('POST', SLICES, { ...slice, ports: [{ port: 8080, protocol }] });
  }
}

/** Creates a dual-stack Service, and resolves with its VIPs. By default, each host has a pod. */
export async function serve(
  cluster: Cluster,
  service: NewService,
  pods: readonly Pod[] = cluster.hosts.map((host) => ({ host })),
): Promise<readonly string[]> {
  const { api } = cluster.lab;
  await setPods(cluster, service.name, pods);
  const families = { ipFamilyPolicy: 'RequireDualStack', ipFamilies: ['IPv4', 'IPv6'] };
  await api.createService({ ...service, spec: { ...families, ...service.spec } });
  return (await api.waitForAddresses(service.name)).addresses;
}

/** The host drops new connections to the VIP, as it would with outdated rules. Resolves with the repair. */
export async function breakVip(host: LabHost, vip: string): Promise<() => Promise<unknown>> {
  const match = `${vip.includes(':') ? 'ip6' : 'ip'} daddr ${vip} tcp dport 80`;
  const stdin = `table inet broken { chain prerouting { type filter hook prerouting priority raw; ${match} drop; }; }`;
  await host.run(['nft', '-f', '-'], { stdin });
  return () => host.run(['nft', 'delete table inet broken']);
}

/** A client that keeps connecting to port 80 of these VIPs. lbd checks only ports that have one. */
export function knock(from: LabHost, vips: readonly string[]): Promise<NewConnections> {
  return NewConnections.start(from, { targets: vips.map((ip) => ({ ip, port: 80, protocol: 'TCP' })) });
}

export async function waitForWarning(
  cluster: Cluster,
  subjects: { readonly address: string; readonly host: string },
  hosts = cluster.hosts,
): Promise<void> {
  await using _client = await knock(cluster.client, [subjects.address]);
  for (const host of hosts)
    await cluster.lbd(host).waitForStatus((status) => findProblem(status, 'probe-failed', subjects), {
      describe: `the warning on ${host.name}`,
      everyMs: 1_000,
    });
}

/** The VIPs that the running daemons have ever warned about. */
export function warnedVips(cluster: Cluster): readonly unknown[] {
  const lines = cluster.hosts.flatMap((host) => probeWarningsIn(cluster.lbd(host).logs, host.name));
  return [...new Set(lines.map(({ ip }) => ip))];
}

/** Probes the VIP's first port from `from`. The result for each host is `all`, `some`, `none`, or why probes cannot tell. */
export async function probe(from: LabHost, vip: string): Promise<Readonly<Record<string, string>>> {
  const { code, text } = await unixRequest(
    from.outside('/run/lbd/lbd.sock'),
    'GET',
    `/v1/probe?address=${vip}`,
  );
  assert.equal(code, 200, text);
  const [{ hosts, skipped } = assert.fail(text)] = (JSON.parse(text) as ProbeDocument).ports;
  if (skipped !== undefined) return { all: skipped };
  const shareOf = (sent: number, answered: number) =>
    answered === sent ? 'all' : answered > 0 ? 'some' : 'none';
  return Object.fromEntries(hosts.map((row) => [row.host, row.skipped ?? shareOf(row.sent, row.answered)]));
}

/** Waits until each host of the cluster finds that all probes are answered through `hosts`, and has no other row. */
export async function untilAnswered(cluster: Cluster, vips: readonly string[], hosts = cluster.hosts) {
  const expected = Object.fromEntries(hosts.map(({ name }) => [name, 'all']));
  for (const vip of vips)
    for (const from of cluster.hosts) {
      const isAnswered = async () => assert.deepEqual(await probe(from, vip), expected) ?? true;
      await waitFor(isAnswered, { describe: `answers of ${vip} to ${from.name}`, everyMs: 500 });
    }
}
