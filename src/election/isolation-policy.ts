import type { Member, MemberName } from './types.ts';

/** With fewer hosts, a host cannot tell its own isolation from its peer's (docs/internals/failures.md, "Two hosts"). */
const MAJORITY_FROM = 3;

/** Counts the cluster's hosts, and decides from the count whether an isolated host releases its VIPs. */
export class IsolationPolicy {
  readonly #isolation: 'release' | 'hold' | 'auto';
  #count: number;

  constructor(isolation: 'release' | 'hold' | 'auto', count: number) {
    this.#isolation = isolation;
    this.#count = count;
  }

  get count(): number {
    return this.#count;
  }

  get releases(): boolean {
    return this.#isolation === 'auto' ? this.#count >= MAJORITY_FROM : this.#isolation === 'release';
  }

  /** True if a host that receives no packets should assume that it is isolated: the majority keeps serving, so it can release its VIPs. */
  get hadCompany(): boolean {
    return this.releases && this.#count >= MAJORITY_FROM;
  }

  /**
   * Raises the count to the number of live members, and lowers it when a member leaves permanently. Dead members still count, because
   * they may only be unreachable. Returns whether the count changed.
   */
  membersChanged(members: ReadonlyMap<MemberName, Member>, changed: readonly MemberName[]): boolean {
    const anyLeft = changed.some((name) => members.get(name)?.state === 'left');
    if (!anyLeft && members.size <= this.#count) return false;
    let living = 0;
    let remaining = 0;
    for (const { state } of members.values()) {
      if (state === 'alive' || state === 'suspect') living += 1;
      if (state !== 'left') remaining += 1;
    }
    const count = Math.max(living, anyLeft ? Math.min(this.#count, remaining) : this.#count);
    if (count === this.#count) return false;
    this.#count = count;
    return true;
  }
}
