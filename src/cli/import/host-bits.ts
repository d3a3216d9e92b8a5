/**
 * Judges prefixes with host bits, such as 192.0.2.220/29. The other load balancers use the whole prefix, and so does the import. If
 * that contains a node or a gateway, its author probably wrote a VIP with the length of its subnet.
 */

import {
  familyOf,
  formatPrefix,
  formatRange,
  type Ip,
  ipFromNumber,
  ipToNumber,
  parseIp,
  prefixContains,
  prefixOf,
  prefixRange,
} from '../../lib/ip.ts';
import { likelySubnetOf } from '../likely-subnet.ts';
import { likelySubnets, nodeIps } from './layer2.ts';
import type { Resource, Tables } from './types.ts';
import type { ImportWarnings } from './warnings.ts';

export function reportHostBits({ bgp }: Tables, nodes: readonly Resource[], warnings: ImportWarnings): void {
  const subnets = likelySubnets(nodes);
  const machines = [
    ...nodes.flatMap((node) => nodeIps(node).map((ip) => ({ ip, role: `Node ${node.name}` }))),
    ...(bgp?.peer ?? []).flatMap(({ address = '' }) => {
      const ip = parseIp(address);
      return ip === undefined ? [] : { ip, role: 'a BGP peer' };
    }),
  ];
  for (const { fields, key, ip, length } of warnings.prefixesWithHostBits) {
    const prefix = prefixOf(ip, length);
    const gateways = subnets.some((subnet) => prefixContains(subnet, ip))
      ? [{ ip: likelyGatewayOf(ip), role: 'probably a gateway' }]
      : [];
    const machine = [...machines, ...gateways].find((each) => prefixContains(prefix, each.ip));
    const { first, last } = prefixRange(prefix);
    const text = `${ip}/${length} has host bits set, and means ${formatRange({ first, last })}`;
    if (machine === undefined) fields.warn(key, `${text}, so lbd gets ${formatPrefix(prefix)}`);
    else
      fields.error(
        key,
        `${text}, which contains ${machine.ip} (${machine.role}): write ${formatPrefix(prefix)} for the whole prefix, or a range such as ${formatRange({ first: ip, last })}`,
      );
  }
}

/** No Kubernetes object names the gateway. It usually has the first address of its subnet. */
function likelyGatewayOf(ip: Ip): Ip {
  return ipFromNumber(familyOf(ip), ipToNumber(likelySubnetOf(ip).network) + 1n);
}
