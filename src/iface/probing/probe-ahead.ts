import type { Ip } from '../../lib/ip.ts';
import { earliest, type Instant, instant, NEVER } from '../../lib/time.ts';
import type { NicSelection } from '../host/nic-selection.ts';
import type { IfIndex, ProbeCandidate, ProbeResult } from '../types.ts';
import { FAST_TIMING, type ProbeTiming, type Probing, SLOW_TIMING } from './probing.ts';

/** Returns the probe timing for an address that a Service is waiting for. */
type TimingFor = (ip: Ip, ifIndex: IfIndex, now: Instant) => ProbeTiming;

/**
 * Probes the free addresses that Services might get next, so that a new Service need not wait. Also probes addresses in conflict
 * until they are free. Addresses that no Service is waiting for are probed one at a time, at background priority.
 */
export class ProbeAhead {
  readonly #probing: Probing;
  readonly #selectNic: (ip: Ip) => NicSelection;
  readonly #timingFor: TimingFor;
  #urgencyByIp: ReadonlyMap<Ip, ProbeCandidate['urgency']> = new Map();
  /** IPs that have just become the next free IP of their pool. lbd probes them urgently, because Services often come in bursts. */
  readonly #newlyNextIps = new Set<Ip>();
  #dueAt: Instant = NEVER;
  /** True if low-priority probes of free IPs are due, but must wait until no other address is being probed. */
  #isWaitingForIdle = false;

  constructor(
    probing: Probing,
    selectNic: (ip: Ip) => NicSelection,
    timingFor: TimingFor = () => SLOW_TIMING,
  ) {
    this.#probing = probing;
    this.#selectNic = selectNic;
    this.#timingFor = timingFor;
  }

  replace(candidates: readonly ProbeCandidate[]): void {
    const previous = this.#urgencyByIp;
    this.#urgencyByIp = new Map(candidates.map(({ ip, urgency }) => [ip, urgency]));
    for (const ip of this.#newlyNextIps)
      if (this.#urgencyByIp.get(ip) !== 'next') this.#newlyNextIps.delete(ip);
    for (const { ip, urgency } of candidates)
      if (urgency === 'next' && previous.get(ip) === 'later') this.#newlyNextIps.add(ip);
    // An IP that is no longer a candidate now belongs to a Service. Discard any member's cached reply for it, which would become stale.
    for (const ip of previous.keys()) if (!this.#urgencyByIp.has(ip)) this.#probing.forgetMemberReply(ip);
    this.#dueAt = instant(0);
  }

  /** Handles a member that still answers for an IP that this host does not hold. If a Service might get the IP, lbd probes it again soon. */
  onMemberReply(ip: Ip, previous: ProbeResult | undefined, now: Instant): void {
    if (!this.#urgencyByIp.has(ip)) return this.#probing.forget(ip);
    this.#probing.expectRelease(ip, previous, now);
    this.schedule(now);
  }

  /** Discards cached probe replies from members that have since released these IPs. Returns whether there were any. */
  onReleased(ips: readonly Ip[], now: Instant): boolean {
    const answered = ips.filter((ip) => this.#probing.forgetMemberReply(ip));
    if (answered.length > 0) this.schedule(now);
    return answered.length > 0;
  }

  /** Handles probe series that got no reply. That concerns no other address, except one that `deadline()` lets wait for idleness. */
  onConcluded(ips: readonly Ip[]): void {
    for (const ip of ips) if (this.has(ip)) this.schedule(this.#probing.dueAt(ip));
  }

  has(ip: Ip): boolean {
    return this.#urgencyByIp.has(ip);
  }

  schedule(at: Instant): void {
    this.#dueAt = earliest(this.#dueAt, at);
  }

  /** Starts the probe series that are due. `isAcquiring` returns true for addresses that this host already holds or is acquiring. */
  advance(now: Instant, isAcquiring: (ip: Ip) => boolean): void {
    if (this.deadline() > now) return;
    const addressesToProbe = new Set(this.#urgencyByIp.keys());
    for (const [ip] of this.#probing.conflicts()) addressesToProbe.add(ip);
    this.#dueAt = NEVER;
    this.#isWaitingForIdle = false;
    for (const ip of addressesToProbe) {
      const selection = isAcquiring(ip) ? undefined : this.#selectNic(ip);
      if (selection?.kind !== 'nic') continue;
      this.#probe(ip, selection.nic.ifIndex, now);
      const dueAt = this.#probing.dueAt(ip);
      if (dueAt > now) this.#dueAt = earliest(this.#dueAt, dueAt);
    }
  }

  #probe(ip: Ip, ifIndex: IfIndex, now: Instant): void {
    const result = this.#probing.resultOf(ip, now);
    const isDue = this.#probing.isDue(ip, now);
    const isWaitedFor = this.#urgencyByIp.get(ip) === 'now';
    const isUrgent = isWaitedFor || this.#newlyNextIps.has(ip);
    if (isUrgent && (result === undefined || (result.kind === 'answered' && isDue))) {
      const timing = this.#timingFor(ip, ifIndex, now);
      const wasInUse = result !== undefined || timing !== FAST_TIMING;
      this.#probing.request(ip, ifIndex, now, isWaitedFor ? timing : SLOW_TIMING, wasInUse ? 'all' : 'first');
    } else if (isDue && !this.#probing.requestBackground(ip, ifIndex, now)) this.#isWaitingForIdle = true;
  }

  deadline(): Instant {
    return this.#isWaitingForIdle && !this.#probing.isBusy ? instant(0) : this.#dueAt;
  }
}
