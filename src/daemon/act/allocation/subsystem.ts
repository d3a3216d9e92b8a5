import type { Ip } from '../../../lib/ip.ts';
import { answersAt } from '../../../sys/sockets/answers-at.ts';
import { socketsOf } from '../../../sys/sockets/socket-queries.ts';
import { otherHostNames } from '../../facts/host-facts.ts';
import { MemberNeeds } from '../../facts/needs/member-needs.ts';
import { NeedsService } from '../../facts/needs/needs-service.ts';
import type { ClusterSubsystem } from '../cluster-subsystem.ts';
import type { Context } from '../context.ts';
import type { HostsSubsystem } from '../hosts-subsystem.ts';
import type { NetworkSubsystem } from '../network/subsystem.ts';
import type { RoutedSubsystem } from '../routed-subsystem.ts';
import { HostPool } from './host-pool.ts';
import { HostPorts } from './host-ports.ts';
import { Reassignments } from './reassignments.ts';
import { type Leases, RegisterService } from './register-service.ts';

export type AllocationSubsystem = ReturnType<typeof buildAllocation>;

type Sources = {
  readonly cluster: ClusterSubsystem;
  readonly network: NetworkSubsystem;
  readonly hosts: HostsSubsystem;
  readonly routed: RoutedSubsystem;
  readonly dhcp: Leases & { servers(): Iterable<Ip> };
};

/** What the allocation consults: external IPAM, the host's own address, addresses that hosts need, and `lbctl reassign`. */
export function buildAllocation(context: Context, sources: Sources) {
  const { config, logger, changes, onChange } = context;
  const cluster = sources.cluster.client;
  const hostPool = buildHostPool(context, sources);
  changes.on('kernel', (what) => hostPool.kernelChanged(what));
  const registers = new RegisterService({
    ...context,
    cluster,
    verdict: sources.routed.verdict,
    leases: sources.dhcp,
  });
  const needs = buildNeeds(context, sources);
  return {
    hostPool,
    registers,
    needs,
    reassignments: new Reassignments({ host: config.host.name, cluster, onChange, logger }),
    parts: [registers],
    start: () => needs.start(),
    /** Stops polling. The state stays readable. */
    quiesce: () => needs.close(),
  };
}

function buildHostPool({ config, election, now, onChange }: Context, sources: Sources): HostPool {
  const { network, hosts } = sources;
  const { client } = sources.cluster;
  return new HostPool({
    host: config.host.name,
    view: network.host,
    facts: () => {
      const { links, addresses, routes } = network.observed();
      return { links: links.values(), addresses: addresses.values(), routes };
    },
    others: () =>
      client.nodesAnswered() ? otherHostNames(config.host, client.nodes(), election()) : undefined,
    hostWith: (ip) => hosts.addresses.nameOf(ip),
    services: () => client.services(),
    ports: new HostPorts({ sockets: socketsOf, answersAt, now, onChange }),
    now,
    onChange,
  });
}

function buildNeeds(context: Context, { cluster: { client }, network, hosts, dhcp }: Sources): NeedsService {
  const { config, election, now } = context;
  const memberNeeds = new MemberNeeds(config.host.name);
  return new NeedsService({
    config: context.currentConfig,
    contact: () => client.contact,
    cluster: () => ({
      services: client.services().values(),
      served: config.kubernetes,
      clusterIps: client.clusterIpRanges(),
      nodes: client.nodes(),
      endpointSlices: client.endpointSlices(),
    }),
    clusterIpsAnswered: () => client.clusterIpsAnswered(),
    routers: () => {
      const { nextHops = [] } = network.observed();
      // Other nodes are the next hops to their pods. No Service gets the address of a host anyway.
      const others = [...nextHops].filter((ip) => hosts.addresses.verdict(ip) === undefined);
      return { gateways: network.host().gateways, others };
    },
    dhcpServers: () => dhcp.servers(),
    others: () => memberNeeds.of(election(), now()),
    onChange: context.onOwnChange,
  });
}
