/** Finds the Nodes on which no lbd runs. Pure. */

import { REJECTION_TEXTS } from '../messages/gossip-messages.ts';
import type { ElectionOverview, StatusDocument } from '../types.ts';

/** How long after its start a host may not have found all members yet. */
export const DISCOVERY_MS = 10_000;

/** Divides the Nodes without a running or dead member. The Node of a member that has left certainly runs no lbd. */
export function otherNodesOf(
  nodes: Iterable<string>,
  members: readonly { readonly node: string; readonly state: string }[],
  knowsAll: boolean,
) {
  const known = new Set(members.map(({ node }) => node));
  const claimed = new Set(members.flatMap(({ node, state }) => (state === 'left' ? [] : node)));
  const others = [...nodes].filter((node) => !claimed.has(node)).sort();
  return {
    nodesWithoutLbd: others.filter((node) => knowsAll || known.has(node)),
    unknownNodes: others.filter((node) => !knowsAll && !known.has(node)),
  };
}

/** Whether gossip would have found an lbd on any Node. Not so while this host is isolated, or another host has a different key. */
export function knowsAllHosts(election: ElectionOverview | undefined, uptimeMs: number): boolean {
  if (election === undefined || uptimeMs < DISCOVERY_MS) return false;
  const { segments, refusedBy = [], refusedLately = [] } = election;
  const hasUnknownHost = [...refusedBy, ...refusedLately].some(
    ({ why, member }) => why in REJECTION_TEXTS && member === undefined,
  );
  return !hasUnknownHost && !segments.some(({ isolated }) => isolated);
}

export function nodesWithoutLbdField(
  nodes: Iterable<string>,
  election: ElectionOverview | undefined,
  uptimeMs: number,
): Pick<StatusDocument, 'nodesWithoutLbd'> {
  const { nodesWithoutLbd } = otherNodesOf(nodes, election?.members ?? [], knowsAllHosts(election, uptimeMs));
  return nodesWithoutLbd.length === 0 ? {} : { nodesWithoutLbd };
}
