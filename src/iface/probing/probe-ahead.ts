import type { Ip } from '../../lib/ip.ts';
import { earliest, type Instant, instant, NEVER } from '../../lib/time.ts';
import type { NicSelection } from '../host/nic-selection.ts';
import type { Candidate, IfIndex, WireEvidence } from '../types.ts';
import { AHEAD, type Pace, type Probing, WAITED_FOR } from './probing.ts';

/** Returns the probe timing for an address that a Service is waiting for. */
type PaceFor = (ip: Ip, ifIndex: IfIndex, now: Instant) => Pace;

/**
 * Probes the free addresses that Services might get next, so that a new Service need not wait. Also probes addresses in conflict
 * until they are free. Addresses that no Service is waiting for are probed one at a time, at background priority.
 */
export class ProbeAhead {
  readonly #probing: Probing;
  readonly #select: (ip: Ip) => NicSelection;
  readonly #paceFor: PaceFor;
  #wanted: ReadonlyMap<Ip, Candidate['need']> = new Map();
  /** Addresses that became the next in their pool because a Service got the preceding one. Another Service may follow at once. */
  readonly #movedUp = new Set<Ip>();
  #dueAt: Instant = NEVER;
  /** True if background probes are due, but must wait for other probe series to finish. */
  #isWaiting = false;

  constructor(probing: Probing, select: (ip: Ip) => NicSelection, paceFor: PaceFor = () => AHEAD) {
    this.#probing = probing;
    this.#select = select;
    this.#paceFor = paceFor;
  }

  replace(candidates: readonly Candidate[]): void {
    const before = this.#wanted;
    this.#wanted = new Map(candidates.map(({ ip, need }) => [ip, need]));
    for (const ip of this.#movedUp) if (this.#wanted.get(ip) !== 'next') this.#movedUp.delete(ip);
    for (const { ip, need } of candidates)
      if (need === 'next' && before.get(ip) === 'later') this.#movedUp.add(ip);
    // Former candidates now belong to Services. A member's earlier reply for one would be stale when the address is free again.
    for (const ip of before.keys()) if (!this.#wanted.has(ip)) this.#probing.forgetRelease(ip);
    this.#dueAt = instant(0);
  }

  /** Handles a member's reply for an address that this host should not hold. `previous` is the probe result before the reply. */
  memberAnswered(ip: Ip, before: WireEvidence | undefined, now: Instant): void {
    if (!this.#wanted.has(ip)) return this.#probing.forget(ip);
    this.#probing.expectRelease(ip, before, now);
    this.schedule(now);
  }

  /** Discards members' replies for addresses that they have since released. Returns whether there were any. */
  released(ips: readonly Ip[], now: Instant): boolean {
    const answered = ips.filter((ip) => this.#probing.forgetRelease(ip));
    if (answered.length > 0) this.schedule(now);
    return answered.length > 0;
  }

  has(ip: Ip): boolean {
    return this.#wanted.has(ip);
  }

  /** Makes the next `advance()` check which probes are due. */
  schedule(now: Instant): void {
    this.#dueAt = earliest(this.#dueAt, now);
  }

  /** Starts the probe series that are due. `isAcquiring` returns true for addresses that this host already holds or is acquiring. */
  advance(now: Instant, isPursued: (ip: Ip) => boolean): void {
    if (this.deadline() > now) return;
    const interesting = new Set(this.#wanted.keys());
    for (const [ip] of this.#probing.conflicts()) interesting.add(ip);
    this.#dueAt = NEVER;
    this.#isWaiting = false;
    for (const ip of interesting) {
      const selection = isPursued(ip) ? undefined : this.#select(ip);
      if (selection?.kind !== 'nic') continue;
      this.#ask(ip, selection.nic.ifIndex, now);
      const dueAt = this.#probing.dueAt(ip);
      if (dueAt > now) this.#dueAt = earliest(this.#dueAt, dueAt);
    }
  }

  #ask(ip: Ip, ifIndex: IfIndex, now: Instant): void {
    const known = this.#probing.evidence(ip, now);
    const isDue = this.#probing.isDue(ip, now);
    const isWaitedFor = this.#wanted.get(ip) === 'now';
    const isUrgent = isWaitedFor || this.#movedUp.has(ip);
    if (isUrgent && (known === undefined || (known.kind === 'answered' && isDue))) {
      const pace = this.#paceFor(ip, ifIndex, now);
      const wasInUse = known !== undefined || pace !== WAITED_FOR;
      this.#probing.request(ip, ifIndex, now, isWaitedFor ? pace : AHEAD, wasInUse ? 'all' : 'first');
    } else if (isDue && !this.#probing.requestSpare(ip, ifIndex, now)) this.#isWaiting = true;
  }

  deadline(): Instant {
    return this.#isWaiting && !this.#probing.isBusy ? instant(0) : this.#dueAt;
  }
}
