import type { MoveReason } from '../../lib/text/move-reasons.ts';
import { after } from '../../lib/time.ts';
import type { Move } from '../effects.ts';
import type { Member, MemberMeta, MemberName, Refusal } from '../types.ts';
import { isStopping } from '../wire/member-tags.ts';
import type { AddressPlacement, Eligibility } from './eligibility.ts';
import type { Ineligibility } from './ineligibility.ts';
import type { OwnerHealth } from './owner-health.ts';
import type { SelfState } from './self-state.ts';
import type { SilentVips } from './silent-vips.ts';

/**
 * Derives why a VIP moved, because claims carry no reason. The first source that has one wins:
 *
 *   decided   the previous owner recorded why it released the VIP   only on that host
 *   observed  the previous owner is ineligible or gone              on all hosts, once the update has arrived
 *   inferred  from how the claim changed                            on all hosts, after waiting for such an update
 */

/** Claims that arrive this soon after their hosts became reachable may have changed during a partition. */
const CATCH_UP_MS = 1_000;

/** A move whose reason is not known yet. */
export type SeenMove = Omit<Move, 'why'> & {
  /** `direct`: the new claim has the next epoch. `released`: the VIP had no owner in between. `gap`: this host missed a claim. */
  readonly path: 'direct' | 'released' | 'gap';
  /** Why this host released the VIP, if it is the previous owner. */
  readonly decided: MoveReason | undefined;
};

type Sources = {
  readonly host: SelfState;
  readonly eligibility: Eligibility;
  readonly ownerHealth: OwnerHealth;
  readonly silentVips: Pick<SilentVips, 'hasLeft'>;
  readonly refusal: (member: Member) => Refusal | undefined;
};

export class MoveReasons {
  readonly #sources: Sources;

  constructor(sources: Sources) {
    this.#sources = sources;
  }

  /** The reason, if no later update would change it. `vip` is undefined for a VIP that this host does not know. */
  certain(move: SeenMove, place: AddressPlacement | undefined): MoveReason | undefined {
    const { ip, from, decided } = move;
    if (this.#sources.silentVips.hasLeft(ip, from)) return 'no-answer';
    // A host that requests a VIP may know its reason before the owner does.
    if (decided !== undefined && decided !== 'requested') return decided;
    return this.observed(from, place);
  }

  /** The likely reason for a move from an owner that is still eligible. */
  inferred(move: SeenMove, place: AddressPlacement | undefined): MoveReason {
    const { host, eligibility } = this.#sources;
    const { from, to, path, decided } = move;
    if (path === 'released') return 'released';
    if (from === host.name && decided === undefined) return 'superseded';
    const isPlanned = decided !== undefined || (path === 'direct' && this.#sawBothHosts(move));
    if (place !== undefined && eligibility.preferredTo(from, place) === to) return 'not-preferred';
    if (place !== undefined && isPlanned && host.isViewFresh(place) && eligibility.standby(place) === to)
      return 'rebalance';
    return decided ?? 'unknown';
  }

  /** Why a host should not own the VIP now, as a move reason. */
  observed(name: MemberName, place: AddressPlacement | undefined): MoveReason | undefined {
    const { eligibility } = this.#sources;
    const obstacle = place && eligibility.obstacle(name, place);
    const failure = place && eligibility.failure(name, place);
    // This host may not know the better host to which a drained owner handed the VIP over.
    const drain = this.isDrained(name) ? this.#drainOf(name) : undefined;
    if (obstacle === undefined) return failure ?? this.absenceOf(name) ?? drain;
    return this.absenceOf(name) ?? this.of(obstacle, name, place);
  }

  /** Maps a host's ineligibility to a move reason. */
  of(obstacle: Ineligibility, name: MemberName, place: AddressPlacement | undefined): MoveReason {
    switch (obstacle) {
      case 'gone':
        // A host that is no longer in the member table died long ago.
        return 'died';
      case 'drained':
        return this.#drainOf(name);
      case 'booting':
        return 'rebalance';
      case 'yields':
        return 'yielding';
      case 'check-fails':
        return (place && this.#sources.eligibility.failure(name, place)) ?? obstacle;
      default:
        return obstacle;
    }
  }

  /** Why a member counts as gone; undefined if it is live. */
  absenceOf(name: MemberName): MoveReason | undefined {
    const { member, silence } = this.#sources.ownerHealth.of(name);
    if (member?.state === 'left') return 'left';
    if (silence === undefined && member?.state !== 'dead') return undefined;
    return (member && this.#sources.refusal(member)) ?? silence?.why ?? 'died';
  }

  isDrained(name: MemberName): boolean {
    return this.#metaOf(name)?.drained === true;
  }

  /** A stop is a drain followed by a farewell message. Report the same reason before and after the farewell. */
  #drainOf(name: MemberName): MoveReason {
    return isStopping(this.#metaOf(name)) ? 'left' : 'drained';
  }

  #sawBothHosts({ from, to, at }: SeenMove): boolean {
    const { host, ownerHealth } = this.#sources;
    return [from, to].every(
      (name) => name === host.name || after(ownerHealth.of(name).backAt, CATCH_UP_MS) <= at,
    );
  }

  #metaOf(name: MemberName): MemberMeta | undefined {
    const { host, ownerHealth } = this.#sources;
    return name === host.name ? host.meta : ownerHealth.of(name).member?.meta;
  }
}
