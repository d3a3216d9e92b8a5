import type { Member } from '../../election/types.ts';
import { isUnready, unreadyOf } from '../../election/wire/member-tags.ts';
import { hashText } from '../../election/wire/rank.ts';
import { type Ip, prefixContains } from '../../lib/ip.ts';
import { elsewhereThan, withoutEndpoint, withoutHost } from '../messages/endpoint-messages.ts';
import type { Usable } from '../state/pod-moves.ts';

/**
 * Services that share an address also share its host. With externalTrafficPolicy Local, each of them needs an endpoint on
 * that host. A Service without any endpoint must not take the address from the others. Pure.
 */

export type Sharer = {
  readonly key: string;
  /** Undefined when any node will do (externalTrafficPolicy Cluster). */
  readonly endpoints: Usable | undefined;
};

export type SharedPlace = {
  /** The nodes where the address may be; undefined: any node. */
  readonly nodes: ReadonlySet<string> | undefined;
  readonly isLastResort: boolean;
  /** Services without an endpoint there, and why. Empty when no host can have the address. */
  readonly unserved: readonly { readonly key: string; readonly reason: string }[];
};

/**
 * Where an address may be that these Services share. `sharers` begins with the oldest. A Service counts if some host has
 * endpoints of it and of all older Services that count; the others get no traffic. `hasHost` tells whether a host on one of
 * the nodes could have the address.
 */
export function placeShared(
  sharers: readonly Sharer[],
  hasHost: (nodes: ReadonlySet<string>) => boolean,
): SharedPlace {
  let nodes: ReadonlySet<string> | undefined;
  let isLastResort = false;
  const served: string[] = [];
  const unserved: { readonly key: string; readonly reason: string }[] = [];
  for (const { key, endpoints } of sharers) {
    if (endpoints === undefined) continue;
    const own = endpoints.nodes;
    const common = nodes?.intersection(own) ?? own;
    if (hasHost(common)) {
      nodes = common;
      isLastResort ||= endpoints.isLastResort;
      served.push(key);
    } else if (own.size === 0) unserved.push({ key, reason: withoutEndpoint(own) });
    else if (nodes === undefined || !hasHost(own)) unserved.push({ key, reason: withoutHost(own) });
    else unserved.push({ key, reason: elsewhereThan(own, { keys: served, nodes }) });
  }
  if (unserved.length < sharers.length) return { nodes, isLastResort, unserved };
  const bound = sharers.flatMap(({ endpoints }) => endpoints ?? []);
  const first = bound.find((endpoints) => endpoints.nodes.size > 0) ?? bound[0];
  return { nodes: first?.nodes, isLastResort: first?.isLastResort === true, unserved: [] };
}

/**
 * The nodes of living hosts with a NIC in the subnet of `ip`; of all living hosts when none has one (a virtual address). Undefined: hosts share
 * its connections, and one of them can pass these on to any node.
 */
export function nodesWithHost(
  living: Iterable<Member>,
  ip: Ip,
  isSpread = false,
): ReadonlySet<string> | undefined {
  const members = [...living];
  const near = members.filter(({ meta }) => meta.segments.some(({ subnet }) => prefixContains(subnet, ip)));
  if (isSpread && near.some(({ meta }) => unreadyOf(meta).ownsForNodes)) return undefined;
  return new Set((near.length > 0 ? near : members).map(({ meta }) => meta.node));
}

/** Tells whether a host on a node refuses a VIP because its kube-proxy is not ready. It reads the members at the first question. */
export function refusingHosts(living: () => Iterable<Member>): (node: string, ip: Ip) => boolean {
  let byNode: ReadonlyMap<string, readonly Member[]> | undefined;
  return (node, ip) => {
    byNode ??= Map.groupBy(living(), ({ meta }) => meta.node);
    return byNode.get(node)?.some(({ meta }) => isUnready(unreadyOf(meta), hashText(ip))) === true;
  };
}
