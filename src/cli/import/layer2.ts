/**
 * Decides whether an imported pool gets `layer2 = true`, and says what the input cannot show about the pool's network.
 *
 * | Project  | Pools that were announced at layer 2                      | `interfaces` comes from        |
 * |----------|-----------------------------------------------------------|--------------------------------|
 * | MetalLB  | those with an L2Advertisement, or with `protocol: layer2` | the advertisements             |
 * | Cilium   | those with a CiliumL2AnnouncementPolicy                   | the policies                   |
 * | OpenELB  | an Eip with the protocol `layer2` or `vip`                | `interface`                    |
 * | kube-vip | all, unless its pods use another mode                     | see `kube-vip-agents.ts`       |
 * | PureLB   | none gets the key: it announces only in a node's subnets  | the LBNodeAgent                |
 *
 * A pool that was also advertised over BGP does not get `layer2`, unless the input has no peer. It gets the layer 2 node and Service
 * selectors, but no `prefer_nodes`, which would stop the other nodes from advertising it.
 */

import { familyOf, type Ip, type Prefix, parseIp, prefixRange } from '../../lib/ip.ts';
import { isPattern } from '../../lib/text/glob.ts';
import { likelySubnetOf } from '../likely-subnet.ts';
import { overlapsAny } from './addresses.ts';
import type { PoolTable, Resource } from './types.ts';
import { type ImportWarnings, isMapping, valueAt } from './warnings.ts';

/** Whether a pool was also advertised over BGP. `without-peers`: an advertisement selects it, but the input has no peer. */
export type BgpUse = 'none' | 'without-peers' | 'advertised';

const SHARED_SCOPE = 'only on the nodes and for the Services of layer 2';
/** A new rule alone would bypass the imported peers, selectors and communities. */
export const KEEP_ROUTES =
  'to keep the routes, append a [[bgp.advertise]] rule, and set local = true in it and in all other rules';

/** Returns the value of `layer2` for a pool that the other load balancer announced at layer 2. */
export function layer2Key(
  table: PoolTable,
  bgpUse: BgpUse,
  nodes: readonly Resource[],
  warnings: ImportWarnings,
): true | undefined {
  const warn = (text: string) => warnings.add(table.origin, '', text);
  // Without the key, VIPs outside the hosts' subnets keep their routes. Those inside are layer 2 either way.
  if (bgpUse === 'advertised') {
    warn(`it is announced at layer 2 and by BGP: ${bothText(table, nodes)}`);
    return undefined;
  }
  if (bgpUse === 'without-peers')
    warn(
      'it is imported as a layer 2 pool, because no BGP peer is imported: to route it, delete "layer2" and add [bgp] with a peer',
    );
  const outside = rangesOutside(table, nodes);
  if (outside.length === 0) return true;
  warn(`${outside[0]} seems to be outside the subnets of the Nodes: ${networkAdvice(table)}`);
  return true;
}

function networkAdvice({ interfaces }: PoolTable): string {
  const addKeys =
    'if the hosts have no address on that NIC, add "subnets" and "gateways", so that replies leave there';
  if (interfaces === undefined)
    return `lbd uses only the NIC with the default route, unless you set "interfaces"; ${addKeys}`;
  if (interfaces.length > 1 || interfaces.some(isPattern))
    return `lbd uses only one of its "interfaces", which "lbctl check" shows; ${addKeys}`;
  return `lbd uses the NIC in "interfaces"; ${addKeys}`;
}

function bothText(table: PoolTable, nodes: readonly Resource[]): string {
  const nearNodes = table.addresses.map((entry) => nodeInSubnetOf({ addresses: [entry] }, nodes));
  const outside = rangesOutside(table, nodes);
  if (!nearNodes.includes(undefined))
    return `it seems to be in the subnet of Node ${nearNodes[0]}, so it is layer 2 and loses its routes; ${KEEP_ROUTES}`;
  if (outside.length === table.addresses.length)
    return `it seems to be outside the subnets of the Nodes, so it is routed, ${SHARED_SCOPE}; for ARP and NDP instead, set layer2 = true`;
  return `VIPs in a subnet of the hosts are layer 2 and lose their routes, and the others are routed, ${SHARED_SCOPE}; ${KEEP_ROUTES}`;
}

/** The name of a Node whose subnet probably overlaps the pool. */
export function nodeInSubnetOf(
  { addresses }: Pick<PoolTable, 'addresses'>,
  nodes: readonly Resource[],
): string | undefined {
  const overlaps = overlapsAny(addresses);
  return nodes.find((node) => nodeIps(node).some((ip) => overlaps(prefixRange(likelySubnetOf(ip)))))?.name;
}

/** The pool's ranges that are probably in no Node's subnet. */
export function rangesOutside({ addresses }: PoolTable, nodes: readonly Resource[]): readonly string[] {
  const subnets = likelySubnets(nodes).map(prefixRange);
  return addresses.filter((entry) => !subnets.some(overlapsAny([entry])));
}

/** The subnets that the Nodes probably have. In a family in which no Node has an IP, any address may be in one. */
export function likelySubnets(nodes: readonly Resource[]): readonly Prefix[] {
  const subnets = new Map(
    nodes
      .flatMap(nodeIps)
      .map(likelySubnetOf)
      .map((each) => [each.network, each]),
  );
  const families = new Set(subnets.keys().map(familyOf));
  const unknown = (['0.0.0.0', '::'] as Ip[]).filter((network) => !families.has(familyOf(network)));
  return [...subnets.values(), ...unknown.map((network) => ({ network, length: 0 }))];
}

const nodeIpCache = new WeakMap<Resource, readonly Ip[]>();

/** Cached, because each of up to 1,000 pools is compared with all Nodes. */
export function nodeIps(node: Resource): readonly Ip[] {
  const ips = nodeIpCache.get(node) ?? ipsAt(node.body, ['status', 'addresses'], 'address');
  nodeIpCache.set(node, ips);
  return ips;
}

/** Reads the IP in `key` from each element of the list at `path`. */
export function ipsAt(body: unknown, path: readonly string[], key: string): readonly Ip[] {
  const list = valueAt(body, path);
  if (!Array.isArray(list)) return [];
  return list.flatMap((each) =>
    isMapping(each) && typeof each[key] === 'string' ? (parseIp(each[key]) ?? []) : [],
  );
}
