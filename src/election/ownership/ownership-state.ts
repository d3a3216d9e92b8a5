import type { Ip } from '../../lib/ip.ts';
import type { Member, MemberMeta, MemberName, Refusal, SegmentKey } from '../types.ts';
import type { Item } from './address-rules.ts';
import type { AddressPlacement, Eligibility } from './eligibility.ts';
import type { OutgoingHandOvers } from './hand-over-out.ts';
import type { HoldDown } from './hold-down.ts';
import type { OwnClaims } from './own-claims.ts';
import type { OwnerHealth } from './owner-health.ts';
import type { SilentVips } from './silent-vips.ts';

/** The live state of `Ownership`, read-only, for `explain.ts`. */
export type OwnershipState = {
  readonly name: MemberName;
  readonly meta: MemberMeta;
  readonly items: ReadonlyMap<Ip, Item>;
  readonly holdings: OwnClaims;
  readonly eligibility: Eligibility;
  readonly standings: OwnerHealth;
  readonly settling: HoldDown;
  readonly outgoing: OutgoingHandOvers;
  readonly silentVips: SilentVips;
  readonly members: () => ReadonlyMap<MemberName, Member>;
  /** Detects a gossip key mismatch with a member that seems to be gone. */
  readonly refusal: (member: Member) => Refusal | undefined;
  /** This host's segments that contain the VIP and are not isolated. */
  readonly segmentsHere: (place: AddressPlacement) => readonly SegmentKey[];
};
