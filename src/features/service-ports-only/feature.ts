import type { Feature, FeatureHost } from '../../daemon/controllers/feature.ts';
import type { NodeName } from '../../kube/types.ts';
import { familyOf, type Ip } from '../../lib/ip.ts';
import { listeningSockets } from '../../sys/sockets/listening-sockets.ts';
import { socketsOf } from '../../sys/sockets/socket-queries.ts';
import { CiliumBackends } from './io/cilium-backends.ts';
import { FilterDriver } from './io/filter-driver.ts';
import { PortFilter } from './io/port-filter.ts';
import { blockedPortsAt } from './vip-ports.ts';

/**
 * `[firewall] service_ports_only`: blocks the host's own ports, such as SSH, on the VIPs of Services. On a NIC that the host needs only
 * for VIP networks, the filter cannot be turned off, and drops all other traffic too.
 */
export function servicePortsOnlyFeature(core: FeatureHost): Feature {
  const driver = new FilterDriver(core.socket('service-ports', (): boolean => filter.isBestEffort));
  const backends = new CiliumBackends(core, driver);
  const filter = new PortFilter({ ...core, nodeIps: () => nodeIpsOf(core), driver, backends });
  core.changes.on('kube-proxy', () => filter.reconfigure());
  core.changes.on('vips-changed', () => filter.hostChanged());
  return {
    controllers: [backends, filter],
    start: () => filter.start(),
    status: () => ({ portFilterError: filter.rejection }),
    explainAddress(ip) {
      const vip = filter.filterOf(ip);
      const blockedPorts = vip && blockedPortsAt(ip, vip, listeningSockets(socketsOf));
      return blockedPorts === undefined ? {} : { blockedPorts };
    },
  };
}

/** Until the Nodes are listed, any IPv4 address of a node may be its Node's. Closing that NIC would make its pods unreachable (safety rule 7). */
function nodeIpsOf({ nodes, isNode, host, config }: FeatureHost): readonly Ip[] {
  const listed = nodes();
  if (listed !== undefined) return listed.get(config.host.node as NodeName)?.internalIps ?? [];
  return isNode() ? [...host().ownAddresses.keys()].filter((ip) => familyOf(ip) === 'v4') : [];
}
