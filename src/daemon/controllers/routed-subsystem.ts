import { servingPools } from '../../config/serving-pools.ts';
import type { AddressAvailability } from '../../iface/layer2/layer2-types.ts';
import { familyOf, type Ip } from '../../lib/ip.ts';
import { isIpv6Disabled } from '../../sys/sysctl.ts';
import { OutageWatch } from '../state/hosts/outage-watch.ts';
import { VipModes } from '../state/vip-modes.ts';
import type { BgpController } from './bgp-controller.ts';
import type { ClusterSubsystem } from './cluster-subsystem.ts';
import type { Context } from './context.ts';
import type { HostsSubsystem } from './hosts-subsystem.ts';
import { makeBgpService } from './make-bgp-controller.ts';
import { AggregateBypass } from './network/aggregate-bypass.ts';
import { type SourceRouting, sourceRoutingOf } from './network/source-routing.ts';
import type { NetworkSubsystem } from './network/subsystem.ts';
import { RoutedController } from './routed-controller.ts';
import { SelectorController } from './selector-controller.ts';
import { StandbyController } from './standby-controller.ts';

export type RoutedSubsystem = ReturnType<typeof buildRouted>;

type Sources = {
  readonly cluster: ClusterSubsystem;
  readonly network: NetworkSubsystem;
  readonly hosts: HostsSubsystem;
};

/** Builds everything for routed VIPs: their classification, the dummy interface `kube-lb0`, routing rules and BGP. */
export function buildRouted(context: Context, { cluster, network, hosts }: Sources) {
  const { config, currentConfig, logger, changes, descriptors } = context;
  const { rtnetlink, ownership, local, host } = network;
  const bypass = new AggregateBypass({
    config: currentConfig,
    host,
    rtnetlink,
    isOfHost: (ip) => hosts.addresses.availabilityOf(ip) !== undefined,
    settle: () => sourceRouting.syncNow(),
    refused: () => sourceRouting.refused,
  });
  const socket = descriptors.socket('free-addresses');
  const sourceRouting: SourceRouting = sourceRoutingOf(
    currentConfig,
    rtnetlink,
    host,
    bypass,
    socket,
    logger,
  );
  const places = new VipModes({
    ...context,
    rtnetlink,
    host,
    chosenNics: local.chosenNics,
    forwarding: hosts.forwarding,
    isDrained: () => hosts.drain.isDraining,
    isStopping: () => hosts.drain.isForStop,
    aggregatesWithoutRules: () => bypass.lacking,
  });
  const virtual = new RoutedController({
    ...context,
    rtnetlink,
    ownership,
    host,
    places,
    bypass,
    mayRemove: (ip) => bgp.mayRemove(ip),
    onProgrammed: changes.emitter('routed-vips'),
  });
  const bgp: BgpController = makeBgpService({
    config,
    store: descriptors.rest,
    rtnetlink,
    ownership,
    local,
    virtual,
    places,
    cluster: cluster.client,
    endpointsOf: cluster.endpointsOf,
    logger,
    onPeers: context.onChange,
  });
  const outages = new OutageWatch({
    lacksLink: () => virtual.lacksLink,
    lacksRouter: () => bgp.lacksRouter,
    lacksPeer: () => currentConfig().bgp !== undefined && bgp.peers().length === 0,
    lacksIpv6: () =>
      servingPools(currentConfig()).some(({ ranges }) =>
        ranges.some(({ first }) => familyOf(first) === 'v6'),
      ) && isIpv6Disabled(virtual.linkName),
    now: context.now,
    onChange: context.onOwnChange,
    onFault: context.onChange,
  });
  const selectors = new SelectorController({
    config: currentConfig,
    cluster: cluster.client,
    onChange: context.onChange,
  });
  const standby = new StandbyController({
    ...context,
    bgp,
    mayRoute: () => currentConfig().bgp !== undefined || places.linkName !== undefined,
    reachability: network.reachability,
    onTags: changes.emitter('own-meta'),
  });
  changes.on('members', () => standby.membersChanged());
  changes.on('host-answers', () => standby.answersChanged());
  return {
    standby,
    routeClasses: () => bgp.routeClasses(!virtual.lacksLink),
    places,
    virtual,
    sourceRouting,
    bgp,
    outages,
    selectors,
    // BGP comes first, so that it withdraws a route before the route's last VIP is removed.
    parts: [bgp, places, virtual, selectors, standby],
    /** Whether a Service may get the IP, and if not, why. */
    verdict: (ip: Ip): AddressAvailability => {
      const here = places.availabilityOf(ip) ?? local.availabilityOf(ip);
      return here.kind === 'blocked' ? here : (hosts.addresses.availabilityOf(ip) ?? here);
    },
    start(): void {
      bgp.start();
      outages.start(bgp.lackedRouter);
    },
    /** Stops polling. The state stays readable. */
    quiesce: () => outages.close(),
  };
}
