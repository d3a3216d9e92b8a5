/** The other members on a VIP network, and the ones that this host probes there. Pure. */

import { linkOf } from '../election/attachments.ts';
import type { Member, MemberName, NetworkLink } from '../election/types.ts';
import type { NetworkId } from '../placement/types.ts';

export type NetworkPeer = { readonly name: MemberName; readonly link: NetworkLink };

/** The members other than `self` that have a NIC for the network, sorted by name. */
export function peersOn(id: NetworkId, members: Iterable<Member>, self: MemberName): readonly NetworkPeer[] {
  return [...members]
    .flatMap(({ name, state, meta }) => {
      const link = name === self || state === 'left' ? undefined : linkOf(meta, id);
      return link === undefined ? [] : { name, link };
    })
    .sort((left, right) => (left.name < right.name ? -1 : 1));
}

/** The members before and after `self` in a ring of the sorted `peers`. */
export function ringNeighbours(peers: readonly NetworkPeer[], self: MemberName): readonly NetworkPeer[] {
  const next = Math.max(
    0,
    peers.findIndex(({ name }) => name > self),
  );
  return [...new Set([peers[next], peers.at(next - 1)])].filter((peer) => peer !== undefined);
}
