import { readPassword } from '../../bgp/io/password.ts';
import { ownLabels } from '../../bgp/selectors.ts';
import type { BgpConfig, Config } from '../../config/types.ts';
import type { Layer2Driver } from '../../iface/io/layer2-driver.ts';
import type { ManagedAddresses } from '../../iface/io/managed-addresses.ts';
import type { Rtnetlink } from '../../iface/io/netlink/rtnetlink.ts';
import type { KernelAddress } from '../../iface/types.ts';
import type { KubeCluster } from '../../kube/io/cluster.ts';
import type { Ip } from '../../lib/ip.ts';
import type { Logger } from '../../lib/log/logger.ts';
import { bgpHostViewOf } from '../state/bgp-host-view.ts';
import type { EndpointsOf } from '../state/endpoint-counts.ts';
import type { VipModes } from '../state/vip-modes.ts';
import { BgpController } from './bgp-controller.ts';
import type { DescriptorStore } from './descriptors.ts';
import type { RoutedController } from './routed-controller.ts';

export type BgpSources = {
  readonly config: Config;
  readonly inUse: (wanted: BgpConfig) => BgpConfig;
  readonly store: DescriptorStore;
  readonly rtnetlink: Rtnetlink;
  readonly managedAddresses: ManagedAddresses;
  readonly layer2Driver: Layer2Driver;
  readonly routed: RoutedController;
  readonly vipModes: Pick<VipModes, 'poolOf'>;
  readonly cluster: Pick<KubeCluster, 'services' | 'nodeLabels'>;
  /** Returns a lookup of each Service's endpoint counts, or undefined until the EndpointSlices are listed. */
  readonly endpointsOf: () => EndpointsOf | undefined;
  readonly logger: Logger;
  readonly holdsRoute: (ip: Ip) => boolean;
  readonly onPeers: () => void;
  readonly onSessionReplaced: () => void;
};

export function makeBgpController(sources: BgpSources): BgpController {
  const {
    config,
    store,
    rtnetlink,
    managedAddresses,
    layer2Driver,
    routed,
    vipModes,
    cluster,
    endpointsOf,
    logger,
  } = sources;
  const isVip = (address: KernelAddress) => managedAddresses.isOurs(address);
  return new BgpController({
    config,
    store,
    inUse: sources.inUse,
    environment: process.env,
    host: () => {
      const { links, addresses, routes } = rtnetlink.observed();
      const kernelState = { links: links.values(), addresses: addresses.values(), routes };
      return bgpHostViewOf({ name: config.host.name, kernelState, isVip });
    },
    labels: () => ownLabels(cluster.nodeLabels(), config.host.node),
    links: () => rtnetlink.observed().links.values(),
    nicsWithCarrier: () => layer2Driver.host().nics.flatMap(({ name, up }) => (up ? [name] : [])),
    ifIndexOf: (nic) => {
      const { links } = rtnetlink.observed();
      return links.values().find(({ name }) => name === nic)?.index ?? 0;
    },
    heldVips: () => {
      const ours = rtnetlink.observed().addresses.values().filter(isVip);
      return new Set(ours.map(({ ip }) => ip));
    },
    isOwnVip: isVip,
    heldRoutedVips: () => routed.presentVips(),
    holdsRoute: sources.holdsRoute,
    poolOf: (ip) => vipModes.poolOf(ip),
    services: () => cluster.services(),
    endpointsOf,
    readPassword,
    logger,
    onRemovable: () => routed.removalAllowed(),
    onPeersChange: sources.onPeers,
    onSessionReplaced: sources.onSessionReplaced,
  });
}
