import type { Election } from '../../../election/election.ts';
import type { Segment } from '../../../election/types.ts';
import { type HostView, selectNic } from '../../../iface/host/nic-selection.ts';
import { ownAddress } from '../../../iface/host/own-address.ts';
import type { NodeName } from '../../../kube/types.ts';
import { lifeOf, segmentsOf } from '../kept-connections/former-hosts.ts';

/**
 * The nodes whose lbd is silent or has exited, and those of `dead` that are still booting. Each has one address for every NIC that this
 * host can probe. Nodes without one are left out.
 */
export function missedNodes(
  swim: Pick<Election['swim'], 'members' | 'silence'>,
  host: HostView,
  dead: ReadonlySet<NodeName>,
): Map<NodeName, readonly Segment[]> {
  const missed = new Map<NodeName, readonly Segment[]>();
  const running: NodeName[] = [];
  for (const member of swim.members().values()) {
    const node = member.meta.node as NodeName;
    const isBooting = member.meta.isBooting === true && dead.has(node);
    if (lifeOf(member, swim.silence(member.name)) === 'runs' && !isBooting) {
      running.push(node);
      continue;
    }
    const near = segmentsOf(member).filter((segment) => canProbe(segment, host));
    const stations = near.filter(({ mac }, index) => near.findIndex((other) => other.mac === mac) === index);
    if (stations.length > 0) missed.set(node, stations);
  }
  // After a change of its host name, a node is a member twice.
  for (const node of running) missed.delete(node);
  return missed;
}

function canProbe({ ip }: Segment, host: HostView): boolean {
  const selection = selectNic(ip, host);
  const source = selection.kind === 'nic' ? ownAddress(host, selection.nic, ip) : undefined;
  // Bridges that are private to a host have the same address on all of them.
  return source !== undefined && source !== ip;
}
