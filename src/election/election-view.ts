import type { Claims } from './ownership/claims.ts';
import type { Ownership } from './ownership/ownership.ts';
import type { Peers } from './peers.ts';

/** Which host owns each layer 2 VIP and each range of SNAT ports. */
export type ClaimsView = Pick<Claims, 'size' | 'get' | 'since' | 'list' | 'ownedBy'>;

type OwnershipView = { claims(): ClaimsView } & Pick<
  Ownership,
  | 'adoption'
  | 'nodeRules'
  | 'placementOf'
  | 'stateOnHost'
  | 'isUnplaced'
  | 'spreadHosts'
  | 'whyNotSpreadHost'
  | 'rolesOf'
>;

/** The part of `Election` that optional features see. It is read-only, and always current. */
export type ElectionView = { readonly peers: Peers; readonly ownership: OwnershipView };
