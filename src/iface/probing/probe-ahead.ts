import type { Ip } from '../../lib/ip.ts';
import { earliest, type Instant, instant, NEVER } from '../../lib/time.ts';
import type { NicSelection } from '../host/nic-selection.ts';
import type { Candidate, IfIndex, WireEvidence } from '../types.ts';
import { AHEAD, type Pace, type Probing, WAITED_FOR } from './probing.ts';

/** The pace of the question for an address that a Service waits for. */
type PaceFor = (ip: Ip, ifIndex: IfIndex, now: Instant) => Pace;

/**
 * Probes ahead of time for the free addresses that a Service might get next, so that a new Service need not wait for it.
 * Probes again for addresses that somebody answered for, until they are free.
 *
 * For addresses that no Service waits for, lbd asks one question after the other, at the pace of spare frames.
 */
export class ProbeAhead {
  readonly #probing: Probing;
  readonly #select: (ip: Ip) => NicSelection;
  readonly #paceFor: PaceFor;
  #wanted: ReadonlyMap<Ip, Candidate['need']> = new Map();
  /** Each became the next one of its pool because a Service took the one before. Another Service may follow at once. */
  readonly #movedUp = new Set<Ip>();
  #dueAt: Instant = NEVER;
  /** Some are due, but wait until other questions have ended. */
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
    // A Service has these now. The answer of a member for them says nothing once they are free again.
    for (const ip of before.keys()) if (!this.#wanted.has(ip)) this.#probing.forgetRelease(ip);
    this.#dueAt = instant(0);
  }

  /** A member answered for `ip`, which this host should not hold. `before`: the evidence before that answer. */
  memberAnswered(ip: Ip, before: WireEvidence | undefined, now: Instant): void {
    if (!this.#wanted.has(ip)) return this.#probing.forget(ip);
    this.#probing.expectRelease(ip, before, now);
    this.schedule(now);
  }

  /** Members released these addresses, so their earlier answers no longer count. Returns whether there were any. */
  released(ips: readonly Ip[], now: Instant): boolean {
    const answered = ips.filter((ip) => this.#probing.forgetRelease(ip));
    if (answered.length > 0) this.schedule(now);
    return answered.length > 0;
  }

  has(ip: Ip): boolean {
    return this.#wanted.has(ip);
  }

  /** Something changed that may make questions due. */
  schedule(now: Instant): void {
    this.#dueAt = earliest(this.#dueAt, now);
  }

  /** Asks the questions that are due. `isPursued` returns true for addresses that this host is already taking. */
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
