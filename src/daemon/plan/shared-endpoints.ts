/**
 * Places a VIP that several Services share. With `externalTrafficPolicy: Local`, each Service needs an endpoint on the VIP's host,
 * but a Service without endpoints must not take the VIP away from the others. Pure.
 */

import type { Member, NodesByService } from '../../election/types.ts';
import { isSameSet } from '../../lib/comparison.ts';
import { type Ip, prefixContains } from '../../lib/ip.ts';
import { isUnready } from '../../placement/facts/health.ts';
import {
  noEligibleHostText,
  noLocalEndpointText,
  sharedVipMismatchText,
} from '../messages/endpoint-messages.ts';
import type { UsableNodes } from '../state/pod-moves.ts';

export type Sharer = {
  readonly key: string;
  /** The nodes with the Service's endpoints. Undefined if any node will do (`externalTrafficPolicy: Cluster`). */
  readonly endpoints: UsableNodes | undefined;
};

export type SharedPlacement = {
  /** The nodes that may serve the VIP; undefined means any node. */
  readonly nodes: ReadonlySet<string> | undefined;
  readonly isLastResort: boolean;
  /** Services without an endpoint on `nodes`, each with the reason. Empty if no host can serve the VIP. */
  readonly unserved: readonly UnservedSharer[];
};

export type UnservedSharer = {
  readonly key: string;
  readonly reason: string;
  /** Eligible hosts have the Service's endpoints, but none of them has those of the earlier Services. */
  readonly isApart?: true;
};

/**
 * Finds the nodes that have endpoints of all Services that share a VIP. `sharers` lists them in their order of arrival. A Service is left
 * unserved if it has no host in common with the earlier ones. `hasHost`: whether lbd on one of the nodes could serve the VIP.
 */
export function placeSharedVip(
  sharers: readonly Sharer[],
  hasHost: (nodes: ReadonlySet<string>) => boolean,
): SharedPlacement {
  let nodes: ReadonlySet<string> | undefined;
  let isLastResort = false;
  const served: string[] = [];
  const unserved: UnservedSharer[] = [];
  for (const { key, endpoints } of sharers) {
    if (endpoints === undefined) continue;
    const serviceNodes = endpoints.nodes;
    const common = nodes?.intersection(serviceNodes) ?? serviceNodes;
    if (hasHost(common)) {
      nodes = common;
      isLastResort ||= endpoints.isLastResort;
      served.push(key);
    } else if (serviceNodes.size === 0) unserved.push({ key, reason: noLocalEndpointText(serviceNodes) });
    else if (nodes === undefined || !hasHost(serviceNodes))
      unserved.push({ key, reason: noEligibleHostText(serviceNodes) });
    else
      unserved.push({
        key,
        reason: sharedVipMismatchText(serviceNodes, { keys: served, nodes }),
        isApart: true,
      });
  }
  if (unserved.length < sharers.length) return { nodes, isLastResort, unserved };
  const localEndpoints = sharers.flatMap(({ endpoints }) => endpoints ?? []);
  const first = localEndpoints.find((endpoints) => endpoints.nodes.size > 0) ?? localEndpoints[0];
  return { nodes: first?.nodes, isLastResort: first?.isLastResort === true, unserved: [] };
}

/** The nodes for each Service's ports on an active-active VIP. Undefined if they are the VIP's nodes for every Service. */
export function nodesByServiceOf(
  sharers: readonly Sharer[],
  vipNodes: SharedPlacement['nodes'],
): NodesByService | undefined {
  const byService = new Map(
    sharers.map(({ key, endpoints }) => [key, endpoints?.servingNodes ?? endpoints?.nodes]),
  );
  return byService.values().every((nodes) => isSameSet(nodes, vipNodes)) ? undefined : byService;
}

/**
 * The nodes of live hosts with a NIC in the subnet of `ip`, or of all live hosts for a routed VIP. Returns undefined (any node) for
 * an active-active VIP whose owner can forward to every node.
 */
export function nodesWithHost(
  liveMembers: Iterable<Member>,
  ip: Ip,
  isSpread = false,
): ReadonlySet<string> | undefined {
  const members = [...liveMembers];
  const onSegment = members.filter(({ meta }) =>
    meta.segments.some(({ subnet }) => prefixContains(subnet, ip)),
  );
  if (isSpread && onSegment.some(({ meta }) => meta.facts.ownsForNodes)) return undefined;
  return new Set((onSegment.length > 0 ? onSegment : members).map(({ meta }) => meta.node));
}

/**
 * The nodes that should hand their shared active-active VIPs to the next Service, because lbd is stopping there and will no longer
 * forward ports. Empty unless active-active is known to work, because the first Service then depends on it.
 */
export function departingNodes(liveMembers: Iterable<Pick<Member, 'meta'>>): ReadonlySet<string> {
  const metas = Array.from(liveMembers, ({ meta }) => meta);
  const works =
    metas.some(({ facts }) => facts.spreadVerifiedBy) &&
    metas.every(({ facts }) => !(facts.spreadBlockedBy || facts.spreadProxy || facts.hasSpreadFailed));
  return new Set(works ? metas.filter(({ facts }) => facts.isExiting).map(({ node }) => node) : []);
}

/** Returns a function that checks whether a node has gossiped that its kube-proxy is not ready for a VIP. */
export function unreadyNodeTest(liveMembers: () => Iterable<Member>): (node: string, ip: Ip) => boolean {
  let byNode: ReadonlyMap<string, readonly Member[]> | undefined;
  return (node, ip) => {
    byNode ??= Map.groupBy(liveMembers(), ({ meta }) => meta.node);
    return byNode.get(node)?.some(({ meta }) => isUnready(meta.facts, ip)) === true;
  };
}
