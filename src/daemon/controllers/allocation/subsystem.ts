import { selectsNamespaces } from '../../../config/pool-rules.ts';
import { BOTH_FAMILIES, type Ip } from '../../../lib/ip.ts';
import { valuesOf } from '../../../lib/reuse/listed-map.ts';
import { NO_STORE, TableSocket } from '../../../nft/io/table-socket.ts';
import { pollWhilePending } from '../../../sys/poll-every.ts';
import { isLocalPortOpen, probeTcpPort } from '../../../sys/sockets/port-probe.ts';
import { socketsOf } from '../../../sys/sockets/socket-queries.ts';
import { hostPoolOf } from '../../plan/host-pool.ts';
import { otherHostNames } from '../../state/cluster-hosts.ts';
import { MemberDependencies } from '../../state/protected-addresses/member-dependencies.ts';
import { ProtectedAddressWatch } from '../../state/protected-addresses/protected-address-watch.ts';
import type { ClusterSubsystem } from '../cluster-subsystem.ts';
import type { Context } from '../context.ts';
import type { Controller } from '../controller.ts';
import type { HostsSubsystem } from '../hosts-subsystem.ts';
import type { NetworkSubsystem } from '../network/subsystem.ts';
import type { RoutedSubsystem } from '../routed-subsystem.ts';
import { ApiServerBypass } from './api-server-bypass.ts';
import { type DhcpLeases, ExternalIpamController } from './external-ipam-controller.ts';
import { HostPool } from './host-pool.ts';
import { HostPorts } from './host-ports.ts';
import { trackSuspensions } from './pool-suspensions.ts';
import { Reassignments } from './reassignments.ts';

export type AllocationSubsystem = ReturnType<typeof buildAllocation>;

type Sources = {
  readonly cluster: ClusterSubsystem;
  readonly network: NetworkSubsystem;
  readonly hostWatches: HostsSubsystem;
  readonly routed: RoutedSubsystem;
  readonly dhcp: DhcpLeases & { servers(): Iterable<Ip> };
};

/** Builds the inputs of the VIP allocation: external IPAM, the host pool, protected addresses, and `lbctl reassign`. */
export function buildAllocation(context: Context, sources: Sources) {
  const { config, logger, changes, onChange } = context;
  const cluster = sources.cluster.client;
  const hostPool = buildHostPool(context, sources);
  changes.on('kernel', (change) => hostPool.kernelChanged(change));
  const externalIpam = new ExternalIpamController({
    ...context,
    cluster,
    availabilityOf: sources.routed.availabilityOf,
    leases: sources.dhcp,
  });
  const protectedAddresses = buildProtectedAddresses(context, sources);
  changes.onAny(['config', 'kernel', 'members', 'cluster', 'plan-input'], () => protectedAddresses.recheck());
  const apiBypass = buildApiBypass(context, sources);
  const suspensions = trackSuspensions(context, sources);
  let stopPolling = (): void => {};
  const hostPoolController: Controller = {
    problems: () => [...hostPool.problems(), ...apiBypass.problems()],
    close: () => apiBypass.close(),
  };
  return {
    hostPool,
    externalIpam,
    protectedAddresses,
    suspendedRanges: () => suspensions().ranges,
    reassignments: new Reassignments({ host: config.host.name, cluster, onChange, logger }),
    controllers: [externalIpam, hostPoolController, { problems: () => suspensions().problems }],
    start(): void {
      protectedAddresses.start();
      const poll = pollWhilePending(1, () => {
        void apiBypass.poll();
        return apiBypass.isPending;
      });
      changes.on('config', poll.wake);
      stopPolling = poll.stop;
    },
    /** Stops polling for protected addresses and for a blocked API server. Called at shutdown; the last state stays readable. */
    quiesce(): void {
      protectedAddresses.close();
      stopPolling();
    },
  };
}

function buildApiBypass(
  { currentConfig, logger, now }: Context,
  { cluster: { client } }: Sources,
): ApiServerBypass {
  return new ApiServerBypass({
    hasHostPool: () => hostPoolOf(currentConfig().pools) !== undefined,
    contact: () => client.contact,
    isUnreachable: () => client.hasRequestFailed,
    listensOn: (port) =>
      BOTH_FAMILIES.some((family) => socketsOf({ protocol: 'tcp', family, port }).length > 0),
    accepts: async (host, port) => (await probeTcpPort(host, port)) === 'accepted',
    // The nftables table that bypasses conntrack must not outlive this process, so its socket is not stored with systemd.
    socket: new TableSocket(NO_STORE),
    logger,
    now,
  });
}

function buildHostPool({ config, peers, now, onChange }: Context, sources: Sources): HostPool {
  const { network, hostWatches } = sources;
  const { client } = sources.cluster;
  return new HostPool({
    host: config.host.name,
    view: network.host,
    kernelState: () => {
      const { links, addresses, routes } = network.observed();
      return { links: links.values(), addresses: addresses.values(), routes };
    },
    otherHostNames: () =>
      client.areNodesListedOrDenied() ? otherHostNames(config.host.node, client.nodes(), peers()) : undefined,
    hostWith: (ip) => hostWatches.addresses.hostNameOf(ip),
    services: () => client.services(),
    ports: new HostPorts({ sockets: socketsOf, isPortOpen: isLocalPortOpen, now, onChange }),
    now,
    onChange,
  });
}

function buildProtectedAddresses(
  context: Context,
  { cluster: { client }, network, hostWatches, dhcp }: Sources,
): ProtectedAddressWatch {
  const { config, peers, now } = context;
  const memberDependencies = new MemberDependencies();
  return new ProtectedAddressWatch({
    config: context.currentConfig,
    contact: () => client.contact,
    cluster: () => ({
      services: valuesOf(client.services()),
      served: config.kubernetes,
      pools: hostWatches.prefixPool.currentPools,
      namespaces: client.namespaceLabels(selectsNamespaces(context.currentConfig().pools)),
      clusterIps: client.clusterIpRanges(),
      nodes: client.nodes(),
      endpointSlices: client.endpointSlices(),
    }),
    clusterIpsAnswered: () => client.areClusterIpsKnown(),
    routers: () => {
      const { nextHops = [] } = network.observed();
      // Skip next hops that are nodes, as in routes to their pods. No Service gets a host's IP anyway.
      const others = [...nextHops].filter((ip) => hostWatches.addresses.availabilityOf(ip) === undefined);
      return { gateways: network.host().gateways, others };
    },
    dhcpServers: () => dhcp.servers(),
    memberAddresses: () => memberDependencies.of(peers(), now()),
    areMemberAddressesExpiring: () => memberDependencies.isExpiring,
    onChange: context.onOwnMetaChange,
  });
}
