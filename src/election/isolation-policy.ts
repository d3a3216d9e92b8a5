import type { Member, MemberName } from './types.ts';

/** With fewer hosts, a host cannot tell whether it is isolated or its peer is down (docs/design/failover.md, "Two hosts"). */
const MIN_HOSTS_FOR_MAJORITY = 3;

/** Counts the cluster's hosts, and decides from the count whether an isolated host releases its VIPs. */
export class IsolationPolicy {
  readonly #mode: 'release' | 'hold' | 'auto';
  #hostCount: number;

  constructor(isolation: 'release' | 'hold' | 'auto', hostCount: number) {
    this.#mode = isolation;
    this.#hostCount = hostCount;
  }

  get hostCount(): number {
    return this.#hostCount;
  }

  get releasesVips(): boolean {
    return this.#mode === 'auto' ? this.#hostCount >= MIN_HOSTS_FOR_MAJORITY : this.#mode === 'release';
  }

  /** True if a host that receives no packets should assume that it is isolated: the majority keeps serving, so it can release its VIPs. */
  get expectsMajority(): boolean {
    return this.releasesVips && this.#hostCount >= MIN_HOSTS_FOR_MAJORITY;
  }

  /** Updates the host count, and returns whether it changed. A member that leaves lowers it. A dead one may just be unreachable. */
  membersChanged(members: ReadonlyMap<MemberName, Member>, changed: readonly MemberName[]): boolean {
    const hasAnyLeft = changed.some((name) => members.get(name)?.state === 'left');
    if (!hasAnyLeft && members.size <= this.#hostCount) return false;
    let liveCount = 0;
    let notLeftCount = 0;
    for (const { state } of members.values()) {
      if (state === 'alive' || state === 'suspect') liveCount += 1;
      if (state !== 'left') notLeftCount += 1;
    }
    const hostCount = Math.max(
      liveCount,
      hasAnyLeft ? Math.min(this.#hostCount, notLeftCount) : this.#hostCount,
    );
    if (hostCount === this.#hostCount) return false;
    this.#hostCount = hostCount;
    return true;
  }
}
