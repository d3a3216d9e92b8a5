/** Says what an imported configuration would do to the cluster's Services, without looking at the machine that runs lbctl. */

import { matchesAnySelector } from '../../bgp/selectors.ts';
import { parseConfig } from '../../config/parse.ts';
import type { Config, PoolConfig } from '../../config/types.ts';
import type { Allocation } from '../../ipam/types.ts';
import { fullListOf } from '../../kube/raw.ts';
import type { Node } from '../../kube/types.ts';
import { type Ip, isInRanges, parseIp } from '../../lib/ip.ts';
import { note, type Remark, type Section, unseen, warning } from '../check/check-report.ts';
import { truncateRemarks } from '../check/describe-services.ts';
import { likelySubnetOf } from '../likely-subnet.ts';
import { describeWithoutHost } from '../workstation/describe-without-host.ts';
import type { Client } from './api-reader.ts';
import { ipsAt, likelySubnets } from './layer2.ts';
import { renderTable, renderTables } from './toml.ts';
import type { Resource, Tables } from './types.ts';
import { valueAt } from './warnings.ts';

/** The section on what the preview cannot see from here. */
export const HOSTS_TITLE = 'Hosts';

/** `server` is the API server's URL. Rejects with an LbdError if a request fails. */
export async function previewOf(
  tables: Tables,
  resources: readonly Resource[],
  { client, server }: { readonly client: Client; readonly server: string },
): Promise<readonly Section[]> {
  const ofType = (wanted: string) => resources.filter(({ type }) => type === wanted);
  const parsed = parseImported(tables, resources);
  if (!parsed.ok)
    return [
      { title: 'Services', remarks: parsed.error.map(({ key, message }) => unseen(`${key}: ${message}`)) },
    ];
  const { config } = parsed.value;
  return [
    await describeWithoutHost(config, resources, { client, server }, (allocations, nodes) => [
      ...describeKeptVips(config, allocations, nodes),
      describeAbandonedVips(config, allocations, ofType('Service')),
    ]),
    { title: 'Ports', remarks: truncateRemarks(describeExternalIps(config, ofType('Service'))) },
    {
      title: HOSTS_TITLE,
      remarks: [
        unseen('their NICs and subnets, which decide whether a VIP is layer 2 or routed, and on which NIC.'),
        unseen('the return paths of VIPs on a second NIC.'),
        unseen(
          `their firewalls, which must allow UDP and TCP port ${tables.host?.gossip?.port} between the hosts.`,
        ),
        note('Once lbd is installed, "lbctl check --services" on a node checks these.'),
      ],
    },
  ];
}

/** Parses the imported tables as a configuration of their own. */
export function parseImported(tables: Tables, resources: readonly Resource[]) {
  const text = [
    renderTables('', tables),
    ...renderTable('[kubernetes]', tables.host?.kubernetes).flat(),
  ].join('\n');
  const subnets = likelySubnets(resources.filter(({ type }) => type === 'Node'));
  return parseConfig(text, 'import', { hostName: 'host', hostSubnets: () => subnets });
}

/** Returns one remark for each VIP that a Service keeps, grouped by what it says. */
function describeKeptVips(
  config: Config,
  allocations: readonly Allocation[],
  nodes: readonly Node[],
): readonly (readonly Remark[])[] {
  const nodeNetworks = new Set(
    nodes
      .flatMap(({ internalIps, externalIps }) => [...internalIps, ...externalIps])
      .map((ip) => likelySubnetOf(ip).network),
  );
  const unserved = new Set(config.pools.filter((pool) => !hasNode(pool, nodes)));
  const outcomeOf = (ip: Ip): Remark => {
    const pool = config.pools.find(({ ranges }) => isInRanges(ip, ranges));
    if (pool === undefined) return warning('is in no imported pool');
    const subject = `of pool "${pool.name}"`;
    if (unserved.has(pool)) return warning(`${subject} will not answer: its node_selector matches no Node`);
    if (pool.layer2 !== undefined) return note(`${subject} will be layer 2`);
    if (nodeNetworks.has(likelySubnetOf(ip).network)) return note(`${subject} will probably be layer 2`);
    const routed = `${subject} will probably be routed`;
    return config.bgp === undefined ? warning(`${routed}, but no BGP peer is imported`) : note(routed);
  };
  const lines = allocations.flatMap((allocation) =>
    allocation.kind === 'refused' || allocation.kind === 'release'
      ? []
      : allocation.addresses
          .filter((ip) => allocation.kind === 'settled' || allocation.current.includes(ip))
          .map((ip) => ({ subject: `${allocation.service}: ${ip}`, ...outcomeOf(ip) })),
  );
  return [...Map.groupBy(lines, ({ text }) => text).values()].map((group) =>
    group.map(({ severity, subject, text }) => ({ severity, text: `${subject} ${text}` })),
  );
}

/** A class or an annotation is no evidence that a third program serves a VIP from the old load balancer's own pools. */
function describeAbandonedVips(
  { pools }: Config,
  allocations: readonly Allocation[],
  services: readonly Resource[],
): readonly Remark[] {
  const managed = new Set<string>(allocations.map(({ service }) => service));
  return services.flatMap(({ namespace, name, body }) => {
    const key = `${namespace}/${name}`;
    if (managed.has(key)) return [];
    return ipsAt(body, ['status', 'loadBalancer', 'ingress'], 'ip')
      .filter((ip) => pools.some(({ ranges }) => isInRanges(ip, ranges)))
      .map((ip) =>
        warning(
          `${key}: ${ip} is in an imported pool, but lbd ignores this Service. It stops answering at the switch, unless another program serves it`,
        ),
      );
  });
}

function hasNode({ rules }: PoolConfig, nodes: readonly Node[]): boolean {
  const selector = rules?.nodeSelector;
  return selector === undefined || nodes.some(({ labels = {} }) => matchesAnySelector(selector, labels));
}

/** Finds the Services that are reached at the VIP of another namespace, which lbd's port filter prevents. */
function describeExternalIps({ pools }: Config, services: readonly Resource[]): readonly Remark[] {
  const vipsOf = ({ body }: Resource) => ipsAt(body, ['status', 'loadBalancer', 'ingress'], 'ip');
  const owners = Map.groupBy(
    services.flatMap((service) => vipsOf(service).map((ip) => ({ ip, namespace: service.namespace }))),
    ({ ip }) => ip,
  );
  return services.flatMap((service) =>
    fullListOf(valueAt(service.body, ['spec', 'externalIPs']))
      .flatMap((text) => parseIp(String(text)) ?? [])
      .filter((ip) => owners.get(ip)?.every(({ namespace }) => namespace !== service.namespace))
      .filter((ip) => pools.some(({ ranges }) => isInRanges(ip, ranges)))
      .map((ip) =>
        warning(
          `${service.namespace}/${service.name} has another namespace's VIP ${ip} in externalIPs. lbd closes its ports there, unless you set service_ports_only = false in [firewall]`,
        ),
      ),
  );
}
