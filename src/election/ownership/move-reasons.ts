import type { MoveReason } from '../../lib/text/move-reasons.ts';
import { after } from '../../lib/time.ts';
import type { Move } from '../effects.ts';
import type { Member, MemberMeta, MemberName, Refusal } from '../types.ts';
import { isStopping } from '../wire/member-tags.ts';
import type { AddressPlacement, Eligibility } from './eligibility.ts';
import type { Obstacle } from './ineligibility.ts';
import type { OwnerHealth } from './owner-health.ts';
import type { SelfState } from './self-state.ts';
import type { SilentVips } from './silent-vips.ts';

/**
 * Finds the reason for a move. Claims carry none, so each host derives it. The first of these that has an answer counts:
 *
 *   decided   the former owner gave the VIP up, and noted why     only on that host
 *   observed  something speaks against the former owner           on all hosts, once the news has arrived
 *   inferred  from the way in which the claim changed             on all hosts, after waiting for such news
 */

/** Claims that arrive this soon after their hosts became reachable may have changed during a partition. */
const CATCH_UP_MS = 1_000;

/** A move whose reason is still to be found. */
export type SeenMove = Omit<Move, 'why'> & {
  /** `direct`: the next epoch of the former owner's claim. `released`: it had no owner in between. `gap`: this host missed something. */
  readonly path: 'direct' | 'released' | 'gap';
  /** Why this host gave the VIP up, if it is the former owner. */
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

  /** The reason, if no later news would change it. `place` is undefined for a VIP that this host does not know. */
  certain(move: SeenMove, place: AddressPlacement | undefined): MoveReason | undefined {
    const { ip, from, decided } = move;
    if (this.#sources.silentVips.hasLeft(ip, from)) return 'no-answer';
    // A host that requests a VIP may know its reason before the owner does.
    if (decided !== undefined && decided !== 'requested') return decided;
    return this.observed(from, place);
  }

  /** The reason when nothing speaks against the former owner. */
  inferred(move: SeenMove, place: AddressPlacement | undefined): MoveReason {
    const { host, eligibility } = this.#sources;
    const { from, to, path, decided } = move;
    if (path === 'released') return 'released';
    if (from === host.name && decided === undefined) return 'superseded';
    const isPlanned = decided !== undefined || (path === 'direct' && this.#sawBothHosts(move));
    if (place !== undefined && eligibility.preferredTo(from, place) === to) return 'not-preferred';
    if (place !== undefined && isPlanned && host.isViewFresh(place) && eligibility.heir(place) === to)
      return 'rebalance';
    return decided ?? 'unknown';
  }

  /** What speaks against a host as the owner of the VIP now. */
  observed(name: MemberName, place: AddressPlacement | undefined): MoveReason | undefined {
    const { eligibility } = this.#sources;
    const obstacle = place && eligibility.obstacle(name, place);
    const failure = place && eligibility.failure(name, place);
    // This host's view may lack the better host to which a drained one gave the VIP.
    const drain = this.isDrained(name) ? this.#drainOf(name) : undefined;
    if (obstacle === undefined) return failure ?? this.absenceOf(name) ?? drain;
    return this.absenceOf(name) ?? this.of(obstacle, name, place);
  }

  /** The obstacle of a host as the reason for a move. */
  of(obstacle: Obstacle, name: MemberName, place: AddressPlacement | undefined): MoveReason {
    switch (obstacle) {
      case 'gone':
        // A host that is not a member any more has been gone for long.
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

  /** Why a member counts as gone; undefined when it does not. */
  absenceOf(name: MemberName): MoveReason | undefined {
    const { member, silence } = this.#sources.ownerHealth.of(name);
    if (member?.state === 'left') return 'left';
    if (silence === undefined && member?.state !== 'dead') return undefined;
    return (member && this.#sources.refusal(member)) ?? silence?.why ?? 'died';
  }

  isDrained(name: MemberName): boolean {
    return this.#metaOf(name)?.drained === true;
  }

  /** To the election, a stop is a drain and then a farewell. Reports give the same reason before and after the farewell. */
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
