/**
 * Imports CiliumBGPNodeConfigOverrides. Each gives the Node of the same name its own AS number or source addresses.
 *
 * The node gets a copy of the peer with `local_asn` or `source`. The copies count towards lbd's limit on peers.
 */

import { MAX_ASN, NO_LISTEN_WARNING, ROUTER_ID_NOTE } from './bgp.ts';
import type { ImportedPeer } from './routing.ts';
import { HOST_NAME_LABEL, hostNamesIn } from './selector-fields.ts';
import { difference, intersection, matches, NOTHING, type Selection } from './selectors.ts';
import type { Labels, Resource } from './types.ts';
import type { ImportWarnings } from './warnings.ts';

type InstanceOverride = {
  readonly hostName: string;
  /** Undefined if the input lacks the Node. */
  readonly labels: Labels | undefined;
  readonly instance: string | undefined;
  readonly asn: number | undefined;
  readonly sourceByPeer: ReadonlyMap<string | undefined, string | undefined>;
};

export type NodeOverrides = readonly InstanceOverride[];

export function readOverrides(resources: readonly Resource[], warnings: ImportWarnings): NodeOverrides {
  const byType = Map.groupBy(resources, ({ type }) => type);
  const labelsByNode = new Map(byType.get('Node')?.map(({ name, labels }) => [name, labels]));
  return (byType.get('cilium.io/CiliumBGPNodeConfigOverride') ?? []).flatMap((resource) => {
    const spec = warnings.specOf(resource);
    const labels = labelsByNode.get(resource.name);
    const hostName = labels?.[HOST_NAME_LABEL] ?? resource.name;
    if (labels === undefined) {
      const text = `the input lacks this Node, so its label ${HOST_NAME_LABEL} is assumed to equal its name: add the Nodes to the input`;
      warnings.add(spec.resource, '', text);
    }
    return spec.tables('bgpInstances').map((fields) => {
      if (fields.has('routerID')) fields.note('routerID', ROUTER_ID_NOTE);
      if (fields.has('localPort')) fields.warn('localPort', NO_LISTEN_WARNING);
      const peers = fields.tables('peers');
      for (const peer of peers) peer.warnIfSet('localPort');
      return {
        hostName,
        labels,
        instance: fields.text('name'),
        asn: fields.number('localASN', 1, MAX_ASN),
        sourceByPeer: new Map(peers.map((peer) => [peer.text('name'), peer.address('localAddress')])),
      };
    });
  });
}

/** Splits a peer into one for each AS number and source address. They have disjoint nodes, and share the name that rules refer to. */
export function withOverrides(
  peer: ImportedPeer,
  instance: string | undefined,
  peerName: string | undefined,
  overrides: NodeOverrides,
): readonly ImportedPeer[] {
  const differing = overrides
    .filter(
      (each) => each.instance === instance && (each.labels === undefined || matches(peer.nodes, each.labels)),
    )
    .map(({ hostName, asn = peer.ownAsn, sourceByPeer }) => ({
      hostName,
      asn,
      source: sourceByPeer.get(peerName),
    }))
    .filter(({ asn, source }) => asn !== peer.ownAsn || source !== undefined);
  if (differing.length === 0 || peer.nodes.length === 0) return [peer];
  const namesOf = (group: typeof differing) => group.map(({ hostName }) => hostName);
  const variants = [...Map.groupBy(differing, ({ asn, source }) => `${asn} ${source}`).values()].map(
    (group) => ({
      ...peer,
      ownAsn: group[0]?.asn,
      source: group[0]?.source,
      nodes: intersection(peer.nodes, hostsNamed(namesOf(group))) ?? NOTHING,
    }),
  );
  return [{ ...peer, nodes: withoutHosts(peer.nodes, namesOf(differing)) }, ...variants].filter(
    ({ nodes }) => nodes.length > 0,
  );
}

function hostsNamed(values: readonly string[]): Selection {
  return values.length === 0 ? NOTHING : [[{ key: HOST_NAME_LABEL, operator: 'In', values }]];
}

/** A list of host names stays a list, so that it still becomes `hosts`. */
function withoutHosts(nodes: Selection, names: readonly string[]): Selection {
  const remaining = hostNamesIn(nodes)?.filter((name) => !names.includes(name));
  return remaining === undefined ? difference(nodes, hostsNamed(names)) : hostsNamed(remaining);
}
