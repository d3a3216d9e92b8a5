import { k3sNodeIpProblem } from '../../daemon/messages/k3s-node-ip.ts';
import { nodeItem } from '../../kube/objects.ts';
import { nameMatcher } from '../../lib/text/glob.ts';
import { familiesOf } from './addresses.ts';
import { nodeInSubnetOf } from './layer2.ts';
import type { Resource, Tables } from './types.ts';
import { type ImportWarnings, titleOf } from './warnings.ts';

/** Warns about each Node on which an imported pool may keep k3s from starting. */
export function reportK3sNodes(
  tables: Tables,
  resources: readonly Resource[],
  warnings: ImportWarnings,
): void {
  for (const node of resources.filter(({ type }) => type === 'Node')) {
    const found = k3sNodeIpProblem(nodeItem(node.body)?.value, (nic) => mayUseNic(tables, node, nic));
    if (found !== undefined) warnings.alert(titleOf(node), '', found.text);
  }
}

/** The input shows only that the Node's IP is on the NIC. So a layer 2 pool that names no interfaces may use it too. */
function mayUseNic({ pool: pools, local }: Tables, node: Resource, nic: string): boolean {
  return pools.some((pool) => {
    const addresses = pool.addresses.filter((entry) => familiesOf([entry]).includes('v4'));
    if (addresses.length === 0) return false;
    if (nodeInSubnetOf({ addresses }, [node]) !== undefined) return true;
    const byNode = new Map(Object.entries(pool.node_interfaces ?? {}));
    const interfaces = byNode.get(node.name) ?? pool.interfaces ?? local?.interfaces;
    return pool.layer2 === true && (interfaces === undefined || nameMatcher(interfaces)(nic));
  });
}
