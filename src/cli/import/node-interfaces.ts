/**
 * Builds `[pool.node_interfaces]` for a pool whose NICs differ between nodes. Other load balancers select those nodes by labels,
 * while lbd names them. So a node that cannot be named is left out of the pool: `interfaces` could be another network there.
 *
 * The most general advertisement sets `interfaces`. Without Nodes in the input, each `kubernetes.io/hostname` value is taken as a
 * Node's name, and the nodes that other labels select are left out.
 */

import { MAX_NODES } from '../../config/schema/pool-schema.ts';
import { DNS_SUBDOMAIN, MAX_INTERFACES } from '../../config/schema/schema-text.ts';
import { parseLabelSelector } from '../../lib/label-selector.ts';
import { HOST_NAME_LABEL, hostNamesIn } from './selector-fields.ts';
import { covers, intersection, MAX_SELECTORS, matches, type Selection, union } from './selectors.ts';
import type { Labels, PoolTable, Resource } from './types.ts';
import type { ImportWarnings } from './warnings.ts';

/** An entry of `[pool.node_interfaces]` cannot ask for lbd's default NIC. */
const ANY_NIC = '*';
const ANY_NIC_NOTE = `it names no interface, so [pool.node_interfaces] has "${ANY_NIC}" for its nodes: replace that with their NICs`;

/** Nodes that announce on the same interfaces. Undefined if the source names none. */
export type NicGroup = { readonly nodes: Selection; readonly interfaces: Interfaces };
type Interfaces = readonly string[] | undefined;

export type NodeInterfaces<Group> = {
  /** The nodes that may serve the pool. */
  readonly nodes: Selection;
  readonly table: PoolTable['node_interfaces'];
  /** The groups whose nodes are left out, each with the reason. */
  readonly omitted: ReadonlyMap<Group, string>;
};

/** `labels` is undefined for a node that only a selector mentions. */
type NamedNode = { readonly name: string; readonly hostName: string; readonly labels: Labels | undefined };

/** Adds the nodes of `others` to a pool that has the nodes and interfaces of `base`. A node in several groups gets the NICs of all. */
export function nodeInterfaces<Group extends NicGroup & { readonly origin: string }>(
  base: NicGroup,
  others: readonly Group[],
  inputNodes: readonly Resource[],
  warnings: ImportWarnings,
): NodeInterfaces<Group> {
  const candidates = others.length === 0 ? [] : namedNodes(others, inputNodes);
  const byName = new Map<string, Interfaces>();
  const omitted = new Map<Group, string>();
  let { nodes } = base;
  for (const group of others) {
    const isByHostName = hostNamesIn(group.nodes) !== undefined;
    if (!isByHostName && inputNodes.length === 0) {
      omitted.set(
        group,
        'its nodes have other interfaces, which lbd sets by name: add the Nodes to the input',
      );
      continue;
    }
    // The other labels of a node that is not in the input are unknown.
    const members = candidates.filter((node) => (isByHostName || node.labels) && isIn(group.nodes, node));
    const entries = members.map((node) => {
      const initial = isIn(base.nodes, node) ? base.interfaces : [];
      return [
        node.name,
        joined(group.interfaces, byName.has(node.name) ? byName.get(node.name) : initial),
      ] as const;
    });
    const added = intersection(group.nodes, withHostNames(members)) ?? [];
    const widened = union(nodes, added);
    if (
      byName.size + entries.filter(([name]) => !byName.has(name)).length > MAX_NODES ||
      entries.some(([, names = []]) => names.length > MAX_INTERFACES) ||
      widened.length > MAX_SELECTORS
    ) {
      omitted.set(
        group,
        `lbd accepts at most ${MAX_NODES} nodes with their own interfaces, and ${MAX_INTERFACES} for each`,
      );
      continue;
    }
    nodes = widened;
    for (const [name, names] of entries) byName.set(name, names);
    if (group.interfaces === undefined && base.interfaces !== undefined && members.length > 0)
      warnings.add(group.origin, '', ANY_NIC_NOTE);
    const note = noteFor(members, isByHostName && covers(added, group.nodes));
    if (note !== undefined) warnings.add(group.origin, '', note);
  }
  const differing = [...byName].filter(
    ([, names]) => names?.toSorted().join() !== base.interfaces?.toSorted().join(),
  );
  const table = Object.fromEntries(differing.map(([name, names = [ANY_NIC]]) => [name, names]));
  return { nodes, table: differing.length === 0 ? undefined : table, omitted };
}

/** The Nodes of the input, and a node for each further host name that a selector lists. Omits those that TOML keys or selectors cannot name. */
function namedNodes(groups: readonly NicGroup[], inputNodes: readonly Resource[]): readonly NamedNode[] {
  const known = inputNodes.map(({ name, labels }) => {
    const hostName = labels[HOST_NAME_LABEL] ?? name;
    return { name, hostName, labels: { ...labels, [HOST_NAME_LABEL]: hostName } };
  });
  const usedNames = new Set(known.flatMap(({ name, hostName }) => [name, hostName]));
  const assumed = [...new Set(groups.flatMap(({ nodes }) => hostNamesIn(nodes) ?? []))]
    .map((hostName) => ({ name: hostName.toLowerCase(), hostName, labels: undefined }))
    .filter(({ name, hostName }) => !usedNames.has(name) && !usedNames.has(hostName));
  return [...known, ...assumed].filter(
    ({ name, hostName }) =>
      DNS_SUBDOMAIN.test(name) && /^[-\w.]+$/.test(hostName) && parseLabelSelector(`key=${hostName}`).ok,
  );
}

function isIn(selection: Selection, node: NamedNode): boolean {
  return node.labels === undefined
    ? covers(selection, withHostNames([node]))
    : matches(selection, node.labels);
}

function withHostNames(nodes: readonly NamedNode[]): Selection {
  const values = [...new Set(nodes.map(({ hostName }) => hostName))];
  return values.length === 0 ? [] : [[{ key: HOST_NAME_LABEL, operator: 'In', values }]];
}

/** The order matters: outside the hosts' subnets, lbd uses the first of equally suitable NICs. */
function joined(first: Interfaces, second: Interfaces): Interfaces {
  return first && second && [...new Set([...first, ...second])];
}

function noteFor(members: readonly NamedNode[], isComplete: boolean): string | undefined {
  if (!isComplete)
    return 'its interfaces are imported only for the Nodes that it selects now: add later ones to [pool.node_interfaces] and "node_selector"';
  const unknown = members.find(({ labels }) => labels === undefined);
  return (
    unknown &&
    `the input has no Node with ${HOST_NAME_LABEL}=${unknown.hostName}: check that [pool.node_interfaces] has the names of the Nodes, which may differ from that label`
  );
}
