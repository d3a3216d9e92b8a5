/** Lists the host's listening ports that answer on VIPs under the old load balancer, and that lbd's port filter will block. */

import type { Config } from '../../config/types.ts';
import { staticAddresses } from '../../daemon/plan/static-addresses.ts';
import { blockedPortsAt, filteredVips } from '../../features/service-ports-only/vip-ports.ts';
import { serviceItem } from '../../kube/objects.ts';
import { isInRanges } from '../../lib/ip.ts';
import { blockedPortsText, type ListeningSocket } from '../../lib/listening-ports.ts';
import { runInSlices } from '../../sys/time-slices.ts';
import { note, type Section } from '../check/check-report.ts';
import { ipsAt } from '../import/layer2.ts';
import type { Resource } from '../import/types.ts';

/** `config` has the imported pools. There is no section if nothing will be blocked. */
export async function describeBlockedPorts(
  config: Pick<Config, 'pools' | 'addresses' | 'servicePortsOnly'>,
  resources: readonly Resource[],
  sockets: readonly ListeningSocket[],
): Promise<readonly Section[]> {
  const services = resources.flatMap(({ type, body }) => {
    const service = type === 'Service' ? serviceItem(body)?.value : undefined;
    return service === undefined
      ? []
      : { service, ips: ipsAt(body, ['status', 'loadBalancer', 'ingress'], 'ip') };
  });
  const uses = services
    .flatMap(({ service, ips }) => ips.map((ip) => ({ ip, key: service.key })))
    .filter(({ ip }) => config.pools.some(({ ranges }) => isInRanges(ip, ranges)));
  const filters = await runInSlices(
    filteredVips({
      addresses: [...Map.groupBy(uses, ({ ip }) => ip)].map(([ip, users]) => ({
        ip,
        services: users.map(({ key }) => key),
      })),
      hostAddresses: new Set(),
      services: new Map(services.map(({ service }) => [service.key, service])),
      statics: staticAddresses(config.addresses),
      isEnabled: config.servicePortsOnly !== false,
      closedNicOf: () => undefined,
      previous: new Map(),
    }),
  );
  const text = blockedPortsText(
    [...filters].map(([ip, filter]) => ({ ip, blockedPorts: blockedPortsAt(ip, filter, sockets) })),
  );
  if (text === '') return [];
  const remarks = [
    note(`After the switch, the port filter blocks this host's listening ports ${text}.`),
    note(
      'If clients use one of them at a VIP, as with a hostNetwork pod, add the port to its Service, or set service_ports_only = false in ' +
        '[firewall]. Other nodes may listen on other ports.',
    ),
  ];
  return [{ title: 'Host ports on VIPs', remarks }];
}
