import { NO_KERNEL_CHANGES } from '../../../iface/host/observed.ts';
import { ManagedAddresses } from '../../../iface/io/managed-addresses.ts';
import { Rtnetlink } from '../../../iface/io/netlink/rtnetlink.ts';
import { VipWriter } from '../../../iface/io/vip-writer.ts';
import { Wire } from '../../../iface/io/wire.ts';
import { arpNdpSenderOf } from '../../../iface/wire/arp-ndp-sender.ts';
import type { NodeName } from '../../../kube/types.ts';
import { CoordinatorDriver } from '../../../layer2-coordinator/io/coordinator-driver.ts';
import type { Ip } from '../../../lib/ip.ts';
import { isAllocatorOutsideGossip } from '../../plan/allocator-outside-gossip.ts';
import { staticAddresses } from '../../plan/static-addresses.ts';
import type { ClusterSubsystem } from '../cluster-subsystem.ts';
import type { Context } from '../context.ts';
import { addressFilePath } from './address-record.ts';
import { CiliumRecord } from './cilium-record.ts';
import { ipvsRouteController } from './ipvs-routes.ts';
import { NeededLinks } from './needed-links.ts';
import { nicRules } from './nic-rules.ts';
import { buildProbeRequests, type ProbeRequests } from './probe-requests.ts';
import { SourceRouteController } from './source-routes.ts';

export type NetworkSubsystem = ReturnType<typeof buildNetwork>;

/** Builds the view of the kernel's links, addresses and routes, the ARP and NDP sockets, and the layer 2 state machine. */
export function buildNetwork(context: Context, { cluster }: { readonly cluster: ClusterSubsystem }) {
  const { config, logger, changes } = context;
  const managedAddresses = new ManagedAddresses({ file: addressFilePath(config.state.directory), logger });
  const neededLinks: NeededLinks = new NeededLinks({
    config: context.currentConfig,
    chosenNames: () => layer2Driver.chosenNics.names,
    nicsInUse: () => layer2Driver.nics(),
  });
  const rtnetlink = new Rtnetlink({
    logger,
    ownRoutes: config.virtual.routes,
    onChange: changes.emitter('kernel'),
    podLinks: { isNeeded: (link) => neededLinks.has(link), onRoutesChange: changes.emitter('pod-routes') },
  });
  const wire: Wire = new Wire({
    logger,
    onFrame: (ifIndex, message, at, hasWaited) => {
      if (probeRequests.handleReply(message)) coordinator.replyReceived(ifIndex, arpNdpSenderOf(message), at);
      else coordinator.frameReceived(ifIndex, arpNdpSenderOf(message), at, hasWaited);
    },
  });
  const lifetimeMs = () => coordinator.layer2Driver.lifetimeMs();
  const writer = new VipWriter({ rtnetlink, managedAddresses, logger, lifetimeMs });
  const coordinator: CoordinatorDriver = new CoordinatorDriver({
    rtnetlink,
    wire,
    managedAddresses,
    writer,
    settings: config.local,
    rules: nicRules(config),
    logger,
    defersToAllocator: () => isAllocatorOutsideGossip(cluster.client.otherAllocator(), context.peers()),
    onReport: changes.emitter('vip-report'),
    onRemoving: changes.emitter('vips-leaving'),
    onAddressFree: changes.emitter('address-free'),
    onReachability: changes.emitter('host-answers'),
    onVipsChanged: changes.emitter('vips-changed'),
    onDampedUpdate: () => changes.emit('kernel', NO_KERNEL_CHANGES),
  });
  const probeRequests: ProbeRequests = buildProbeRequests(config.host.name, wire, coordinator, {
    services: () => cluster.client.services(),
    isStatic: (ip) => staticAddresses(context.currentConfig().addresses).has(ip),
    election: context.election,
  });
  const { layer2Driver } = coordinator;
  const cilium = new CiliumRecord({
    directory: config.state.directory,
    links: () => rtnetlink.observed().links.values(),
    now: context.now,
    logger,
  });
  changes.on('kernel', ({ links }) => cilium.noteLinks(links.present));
  return {
    managedAddresses,
    neededLinks,
    rtnetlink,
    wire,
    coordinator,
    layer2Driver,
    probeRequests,
    ipvsRoutes: ipvsRouteController({ rtnetlink, managedAddresses, logger, now: context.now }, () =>
      cluster.client.services(),
    ),
    sourceRoutes: new SourceRouteController({
      driver: writer,
      services: () => cluster.client.services(),
      host: () => layer2Driver.host(),
    }),
    reachability: coordinator.reachability,
    clusterNetworks: cluster.networks,
    nodeIps: () => cluster.nodes()?.get(config.host.node as NodeName)?.internalIps ?? [],
    host: () => layer2Driver.host(),
    observed: () => rtnetlink.observed(),
    /** Whether this host holds the layer 2 VIP. */
    isHeld: (ip: Ip) => layer2Driver.state(ip) === 'held',
    /** Reads the kernel's state, and adopts the VIPs that the previous lbd process left. */
    async start(): Promise<void> {
      await rtnetlink.start();
      layer2Driver.start(cilium.start());
    },
    close(): void {
      cilium.close();
      wire.close();
      rtnetlink.close();
    },
  };
}
