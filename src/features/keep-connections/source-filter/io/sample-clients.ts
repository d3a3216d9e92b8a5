/**
 * Chooses the addresses of test packets. Those of a real client pass the same filters as its forwarded packets would. A made-up
 * client could fail at a hypervisor's firewall that admits only the real ones, and a host's address could pass a source filter.
 */

import type { FeatureHost } from '../../../../daemon/controllers/feature.ts';
import type { PlannedVip } from '../../../../daemon/plan/vip-plan.ts';
import type { Nic } from '../../../../iface/host/nic.ts';
import { selectNic } from '../../../../iface/host/nic-selection.ts';
import type { ServiceKey } from '../../../../kube/types.ts';
import { type Family, familyOf, type Ip } from '../../../../lib/ip.ts';
import { eachInSteps } from '../../../../lib/steps.ts';
import { runInSlices } from '../../../../sys/time-slices.ts';
import type { servedFlows } from '../../io/served-flows.ts';
import type { Cause, Sample } from '../types.ts';

/** Reading this many conntrack entries takes 0.1 s. */
const MAX_ENTRIES = 20_000;
/** How many clients of each group get a route lookup. */
const MAX_CLIENTS = 64;
/** Addresses for benchmarks (RFC 2544, RFC 5180), which are routed like a remote client's. */
const MADE_UP_CLIENTS = { v4: '198.19.255.254', v6: '2001:2::1' } as Readonly<Record<Family, Ip>>;

export type SampleSources = Pick<FeatureHost, 'host' | 'services' | 'routeTo' | 'ebpfProxy'> & {
  readonly servedFlows: typeof servedFlows;
};

type Client = Pick<Sample, 'client' | 'vip' | 'port'>;

/** The layer 2 VIPs of one NIC and IP family, or the routed VIPs of a family, which arrive wherever the route to their client leaves. */
type Group = { readonly nic: Nic | undefined; readonly clients: Map<Ip, Client>; madeUp?: Client };

/** One sample for each NIC and IP family on which clients of `vips` reach this host. Never rejects. */
export async function sampleClients(
  vips: readonly PlannedVip[],
  cause: Cause,
  sources: SampleSources,
): Promise<readonly Sample[]> {
  const groupByVip = await groupsOf(vips, sources);
  const limits = { maxConnections: MAX_ENTRIES, maxEntries: MAX_ENTRIES };
  const flows = await sources.servedFlows(new Set(groupByVip.keys()), limits).catch(() => undefined);
  const { ownAddresses } = sources.host();
  for (const { client, vip, port } of flows?.connections ?? []) {
    const clients = groupByVip.get(vip)?.clients;
    if (clients && clients.size < MAX_CLIENTS && !ownAddresses.has(client))
      clients.set(client, { client, vip, port });
  }
  // Conntrack does not have the connections of an eBPF proxy.
  const mayMakeUp = cause === 'in-use' || sources.ebpfProxy() !== undefined;
  const candidates: Candidate[] = [];
  for (const { nic, clients, madeUp } of new Set(groupByVip.values())) {
    const all = [...clients.values(), ...(mayMakeUp && madeUp ? [madeUp] : [])];
    for (const client of all) candidates.push(...(await locate(client, nic, client === madeUp, sources)));
  }
  // A filter may admit the hosts' whole subnet, so a remote client says more than a neighbour. The last candidate for a key wins.
  const merit = ({ isMadeUp, isRemote }: Candidate) => (isMadeUp ? 0 : 1 + Number(isRemote));
  candidates.sort((left, right) => merit(left) - merit(right));
  return [...new Map(candidates.map((each) => [`${each.nic.name} ${familyOf(each.vip)}`, each])).values()];
}

async function groupsOf(vips: readonly PlannedVip[], { host, services }: SampleSources) {
  const groups = new Map<string, Group>();
  const groupByVip = new Map<Ip, Group>();
  const [view, serviceByKey] = [host(), services()];
  const add = ({ ip, kind, services: keys }: PlannedVip): void => {
    const selection = kind === 'local' ? selectNic(ip, view) : undefined;
    if (selection !== undefined && selection.kind !== 'nic') return;
    const key = `${selection?.nic.name} ${familyOf(ip)}`;
    const group = groups.getOrInsertComputed(key, () => ({ nic: selection?.nic, clients: new Map() }));
    groupByVip.set(ip, group);
    if (group.madeUp !== undefined) return;
    const ports = keys.flatMap((each) => serviceByKey.get(each as ServiceKey)?.ports ?? []);
    const port = ports.find(({ protocol }) => protocol === 'TCP')?.port;
    if (port !== undefined) group.madeUp = { client: MADE_UP_CLIENTS[familyOf(ip)], vip: ip, port };
  };
  await runInSlices(eachInSteps(vips, add));
  return groupByVip;
}

type Candidate = Sample & { readonly isRemote: boolean };

/** Empty for a pod or a container on this host, which is on-link on another interface. No host forwards its packets. */
async function locate(
  client: Client,
  vipNic: Nic | undefined,
  isMadeUp: boolean,
  { host, routeTo }: SampleSources,
): Promise<readonly Candidate[]> {
  const route = await routeTo(client.client);
  const nic = vipNic ?? host().nics.find(({ ifIndex }) => ifIndex === route?.ifIndex);
  const isRemote = route === undefined || route.gateway !== undefined;
  return nic && (isRemote || route.ifIndex === nic.ifIndex) ? [{ ...client, nic, isMadeUp, isRemote }] : [];
}
