import { readPassword } from '../../bgp/io/password.ts';
import { ownLabels } from '../../bgp/selectors.ts';
import type { Config } from '../../config/types.ts';
import type { LocalDriver } from '../../iface/io/layer2-driver.ts';
import type { ManagedAddresses } from '../../iface/io/managed-addresses.ts';
import type { Rtnetlink } from '../../iface/io/netlink/rtnetlink.ts';
import type { KernelAddress } from '../../iface/types.ts';
import type { KubeCluster } from '../../kube/io/cluster.ts';
import type { Logger } from '../../lib/log/logger.ts';
import { hostSeen } from '../state/bgp-host-view.ts';
import type { EndpointsOf } from '../state/endpoint-counts.ts';
import type { AddressPlaces } from '../state/vip-modes.ts';
import { BgpService } from './bgp-controller.ts';
import type { DescriptorStore } from './descriptors.ts';
import type { VirtualService } from './routed-controller.ts';

export type BgpSources = {
  readonly config: Config;
  readonly store: DescriptorStore;
  readonly rtnetlink: Rtnetlink;
  readonly ownership: ManagedAddresses;
  readonly local: LocalDriver;
  readonly virtual: VirtualService;
  readonly places: Pick<AddressPlaces, 'poolOf'>;
  readonly cluster: Pick<KubeCluster, 'services' | 'nodeLabels'>;
  /** Undefined until lbd knows the endpoints. */
  readonly endpointsOf: () => EndpointsOf | undefined;
  readonly logger: Logger;
  readonly onPeers: () => void;
};

/** The BGP speaker, with what it reads of the host and the cluster. */
export function makeBgpService(sources: BgpSources): BgpService {
  const { config, store, rtnetlink, ownership, local, virtual, places, cluster, endpointsOf, logger } =
    sources;
  const isOurs = (address: KernelAddress) => ownership.isOurs(address);
  return new BgpService({
    config,
    store,
    environment: process.env,
    host: () => {
      const { links, addresses, routes } = rtnetlink.observed();
      const facts = { links: links.values(), addresses: addresses.values(), routes };
      return hostSeen({ name: config.host.name, facts, isOurs });
    },
    labels: () => ownLabels(cluster.nodeLabels(), config.host.node),
    links: () => rtnetlink.observed().links.values(),
    nicsUp: () => local.host().nics.flatMap(({ name, up }) => (up ? [name] : [])),
    ifIndexOf: (nic) => {
      const { links } = rtnetlink.observed();
      return links.values().find(({ name }) => name === nic)?.index ?? 0;
    },
    held: () => {
      const ours = rtnetlink.observed().addresses.values().filter(isOurs);
      return new Set(ours.map(({ ip }) => ip));
    },
    isOurs,
    virtualHeld: () => virtual.present(),
    poolOf: (ip) => places.poolOf(ip),
    services: () => cluster.services(),
    endpointsOf,
    readPassword,
    logger,
    onRemovable: () => virtual.removalAllowed(),
    onPeers: sources.onPeers,
  });
}
