/** With `flannel-iface` and without `node-ip`, k3s does not start while that NIC has a VIP (`kube/k3s-args.ts`). */

import { join } from 'node:path';
import { IFA_F_TEMPORARY, RT_SCOPE_LINK } from '../../iface/netlink/netlink-constants.ts';
import type { KernelAddress } from '../../iface/types.ts';
import { K3S_CONFIG_FILE, K3S_DROP_IN, k3sConfigFileOf } from '../../kube/k3s-args.ts';
import { nodeItem } from '../../kube/objects.ts';
import { type RawRecord, recordOf } from '../../kube/raw.ts';
import type { Node } from '../../kube/types.ts';
import { type Family, familyOf, type Ip } from '../../lib/ip.ts';
import type { ObservedHost } from '../check/observe-host.ts';
import { configFilesOfUnits, filesWithNodeIp } from './k3s-files.ts';
import { isPathTaken, type Workaround } from './workaround.ts';

/**
 * Plans a drop-in with `node-ip`. Any NIC that can hold layer 2 VIPs gets one, because a pool for it may be added at any time.
 * Undefined if k3s needs none, or reads another configuration file. `root` replaces `/` in tests.
 */
export function k3sWorkaround(
  rawNode: RawRecord,
  { host, addresses }: Pick<ObservedHost, 'host' | 'addresses'>,
  root = '/',
): Workaround | undefined {
  const node = nodeItem(rawNode)?.value;
  const nic = host.nics.find(({ name }) => name === node?.k3sNodeIpNic);
  if (node === undefined || nic === undefined) return undefined;
  const annotations = recordOf(recordOf(rawNode['metadata'])['annotations']);
  if ([k3sConfigFileOf(annotations), ...configFilesOfUnits(root)].some((file) => file !== K3S_CONFIG_FILE))
    return undefined;
  const path = join(root, K3S_DROP_IN);
  // The drop-in would override the key in config.yaml, and k3s would append a flag's IPs to it.
  if (isPathTaken(path) || filesWithNodeIp(root).length > 0) return undefined;
  const ips = nodeIpsOf(
    node,
    addresses.filter(
      ({ ifIndex, ip, scope }) =>
        ifIndex === nic.ifIndex && scope < RT_SCOPE_LINK && host.ownAddresses.has(ip),
    ),
  ).join(',');
  if (ips === '') return undefined;
  return {
    path,
    body:
      `# Without node-ip, k3s does not start while ${nic.name} has a VIP.\n` +
      '# Delete this file if you set node-ip in config.yaml or with a flag.\n' +
      `node-ip: "${ips}"\n`,
    explanation:
      `k3s has flannel-iface and no node-ip, so it cannot start while ${nic.name} has a VIP. ` +
      `A drop-in with "node-ip: ${ips}" prevents that. If this host's own IP changes later, change it there too.`,
  };
}

/** The IPs that the Node has now, IPv4 first, as k3s orders them. Empty if the NIC lacks a family that the pods need. */
function nodeIpsOf({ internalIps, podNetworks = [] }: Node, own: readonly KernelAddress[]): readonly Ip[] {
  const choose = (family: Family) => {
    // For IPv4, that flag means "secondary".
    const candidates = own.filter(
      ({ ip, flags }) => familyOf(ip) === family && (family === 'v4' || (flags & IFA_F_TEMPORARY) === 0),
    );
    return candidates.find(({ ip }) => internalIps.includes(ip)) ?? candidates[0];
  };
  const [v4, v6] = [choose('v4'), choose('v6')];
  const needs = (family: Family) => podNetworks.some(({ network }) => familyOf(network) === family);
  if ((needs('v4') && v4 === undefined) || (needs('v6') && v6 === undefined)) return [];
  // k3s also takes an IPv6 address that an IPv4 cluster does not need. One from SLAAC must not be pinned: it changes with the prefix.
  const keepsV6 =
    v6 !== undefined &&
    (needs('v6') ||
      (internalIps.includes(v6.ip) && (!needs('v4') || v6.validSeconds === Number.POSITIVE_INFINITY)));
  return [v4, keepsV6 ? v6 : undefined].flatMap((address) => address?.ip ?? []);
}
