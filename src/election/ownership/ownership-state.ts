import type { Ip } from '../../lib/ip.ts';
import type { AdoptionView, KeyMismatch, Member, MemberMeta, MemberName, SegmentKey } from '../types.ts';
import type { VipElectionState } from './address-rules.ts';
import type { Eligibility } from './eligibility.ts';
import type { OutgoingHandOvers } from './hand-over-out.ts';
import type { HoldDown } from './hold-down.ts';
import type { OwnClaims } from './own-claims.ts';
import type { OwnerHealth } from './owner-health.ts';
import type { SilentVips } from './silent-vips.ts';
import type { VipPlacement } from './subnet-index.ts';

/** The live state of `Ownership`, read-only, for `explain.ts`. */
export type OwnershipState = {
  readonly name: MemberName;
  readonly meta: MemberMeta;
  readonly vipStates: ReadonlyMap<Ip, VipElectionState>;
  readonly ownClaims: OwnClaims;
  readonly eligibility: Eligibility;
  readonly ownerHealth: OwnerHealth;
  readonly holdDown: HoldDown;
  readonly outgoing: OutgoingHandOvers;
  readonly silentVips: SilentVips;
  readonly adoption: AdoptionView | undefined;
  readonly members: () => ReadonlyMap<MemberName, Member>;
  /** Detects a gossip key mismatch with a member that seems to be gone. */
  readonly keyMismatchOf: (member: Member) => KeyMismatch | undefined;
  /** This host's segments that contain the VIP and are not isolated. */
  readonly connectedSegmentsOf: (vip: VipPlacement) => readonly SegmentKey[];
};
