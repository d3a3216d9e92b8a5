import type { Peer } from '../../election/peers.ts';
import { type HostView, longestMatch } from '../../iface/host/nic-selection.ts';
import type { Machine } from '../../iface/probing/reachability.ts';
import type { Node, NodeName } from '../../kube/types.ts';
import type { Ip } from '../../lib/ip.ts';
import { after, type Instant } from '../../lib/time.ts';

/** A host may return without lbd, so its last word must expire. systemd gives a service this long to stop. */
export const MAX_SHUTDOWN_MS = 90_000;

export type SuspectNode = {
  /** The node's IPs to probe, one for each local NIC that shares a subnet with it. Pod traffic may use any of them. */
  readonly stations: readonly Machine[];
  readonly isBooting: boolean;
  /** The Kubernetes Node object. Undefined if it was deleted. */
  readonly node: Pick<Node, 'ready' | 'isOutOfService' | 'bootId' | 'internalIps'> | undefined;
};

/** Finds the nodes in this host's subnets that may be dead, because their gossip has stopped. A `dead` node stays suspect while it boots. */
export function findSuspectNodes(
  peers: readonly Peer[],
  host: HostView,
  nodes: ReadonlyMap<NodeName, SuspectNode['node']>,
  dead: ReadonlySet<NodeName>,
): Map<NodeName, SuspectNode> {
  const suspects = new Map<NodeName, SuspectNode>();
  const running: NodeName[] = [];
  // The NIC on which to probe `ip`. None for this host's own IPs, because a host-local bridge has the same IP on every host.
  const nicOf = (ip: Ip) =>
    host.ownAddresses.has(ip) ? undefined : longestMatch(ip, host.nics)?.nic.ifIndex;
  for (const { meta, addresses, liveness } of peers) {
    const name = meta.node as NodeName;
    const isBooting = meta.isBooting === true;
    if (liveness === 'runs' && !(isBooting && dead.has(name))) {
      running.push(name);
      continue;
    }
    const node = nodes.get(name);
    const internalIps = node?.internalIps ?? [];
    if (internalIps.length > 0 && !internalIps.some(nicOf)) continue;
    if (node === undefined && !dead.has(name)) continue;
    const all = [...addresses, ...(meta.others ?? []), ...internalIps.map((ip) => ({ ip }))];
    const byNic = Map.groupBy<unknown, Machine>(all, ({ ip }) => nicOf(ip));
    const probeAddresses = [...byNic].flatMap(([nic, [first]]) =>
      nic && first ? { ip: first.ip, mac: first.mac } : [],
    );
    if (probeAddresses.length > 0) suspects.set(name, { stations: probeAddresses, isBooting, node });
  }
  // A renamed host appears twice in the member list. If one of the two entries is running, its node is not a suspect.
  for (const name of running) suspects.delete(name);
  return suspects;
}

/** The nodes whose hosts have said that they shut down, which may include this one. */
export function findShuttingDownNodes(peers: readonly Peer[], now: Instant): ReadonlySet<NodeName> {
  const isLeaving = ({ facts, liveness, since }: Peer) =>
    facts.isShuttingDown === true && (liveness === 'runs' || now < after(since, MAX_SHUTDOWN_MS));
  const nodesOf = (isIncluded: (peer: Peer) => boolean) =>
    new Set(peers.filter(isIncluded).map(({ node }) => node as NodeName));
  // A host that has come back under another name is listed twice.
  return nodesOf(isLeaving).difference(nodesOf((peer) => peer.liveness === 'runs' && !isLeaving(peer)));
}
