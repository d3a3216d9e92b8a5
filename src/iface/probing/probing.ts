/**
 * Checks whether another machine uses an address, and caches the result. A probe series is three ARP probes (sender 0.0.0.0) or
 * neighbour solicitations, then a wait for replies. RFC 5227 2.1.1 takes 5 to 7 s for this, which is too long for a Service.
 *
 *   (none) ──request()──► probing ──3 probes, no reply──► presumed free ──still no reply──► silent, for RESULT_VALID_MS
 *                            └──────────────a reply───────────┴──► answered; probed again after CONFLICT_RETRY_MS
 *
 * - The next free addresses are probed ahead of time (`SLOW_TIMING`, 150 ms). An address that a Service requests is probed while the
 *   Service waits (`FAST_TIMING`, 40 ms), unless another machine used it recently.
 * - An address that is presumed free may be written to a Service's status, but not added. The rest of the wait overlaps the write.
 * - A cached result misses a machine that appeared since. So when a Service gets the address, lbd sends one confirmation probe,
 *   without waiting for it (`confirm()`).
 * - lbd releases the VIP if a machine answers the confirmation probe, or replies within `LATE_REPLY_MS` after the VIP was added.
 *   Later replies are reported as a conflict.
 * - Three probes for each of several new Services would exceed a switch port's ARP rate limit. For an address with no known user, lbd
 *   then skips the second and third probe, waits just as long, and sends a confirmation probe a second later.
 * - A member that answers for a deleted Service's VIP has not seen the deletion yet. lbd probes again with exponential backoff,
 *   starting at `RELEASE_FIRST_RETRY_MS`.
 */

import { Alarms } from '../../lib/alarms.ts';
import type { Ip } from '../../lib/ip.ts';
import type { Mac } from '../../lib/mac.ts';
import { after, earliest, type Instant, latest, NEVER } from '../../lib/time.ts';
import { TokenBucket } from '../../lib/token-bucket.ts';
import type { IfIndex, ProbeResult } from '../types.ts';
import { FrameRateLimiter } from '../wire/frame-rate-limit.ts';
import { type AddressFilter, lastWaitMs, repeatAt, STALL_THRESHOLD_MS } from './last-probe.ts';

export const PROBE_COUNT = 3;

/** The timing of a probe series: the interval between probes, and the waits after the last one. */
export type ProbeTiming = {
  readonly intervalMs: number;
  /** This long after the last probe, the IP may be written to a Service's status, while lbd keeps listening for replies. */
  readonly presumeFreeMs: number;
  /** This long after the last probe, the IP counts as free and may be added to a NIC. */
  readonly listenMs: number;
};

export function uniformTiming(intervalMs: number): ProbeTiming {
  return { intervalMs, presumeFreeMs: intervalMs, listenMs: intervalMs };
}

/** The timing for probes that no Service is waiting for, or that may get a slow reply. */
export const SLOW_TIMING = uniformTiming(50);
/** The probe timing for an IP that a Service is waiting for. It takes 40 ms, about as long as a failover's probes. */
export const FAST_TIMING: ProbeTiming = { intervalMs: 8, presumeFreeMs: 8, listenMs: 24 };
/** How long lbd caches that an IP's probes got no reply. This can be long, because lbd also sees a new user's announcements. */
export const RESULT_VALID_MS = 60_000;
/** lbd probes again this long before a cached result expires, so that the next free IPs of each pool always have a valid result. */
const REFRESH_BEFORE_MS = 20_000;
/** lbd releases a new VIP if another machine replies for it within this time after it was added. */
export const LATE_REPLY_MS = 150;
export const CONFLICT_RETRY_MS = 60_000;
/** The time within which a member is expected to remove a deleted Service's VIP. */
export const MEMBER_RELEASE_MS = 1_000;
/** When a Service gets an IP that is cached as free, lbd probes the IP once more if the cached result is older than this. */
const CONFIRM_IF_OLDER_MS = 100;
/** How long lbd accepts a reply to a confirmation probe: the one extra probe that it sends when a Service gets an IP. */
const CONFIRMATION_WINDOW_MS = 1_000;
/** If the rate limit made lbd skip probes for an IP, one more probe follows after this delay (PROBE_MIN of RFC 5227). */
const CONFIRM_AFTER_SKIP_MS = 1_000;
/** The most IPs that can be queued for the final probe that follows their allocation. Further IPs skip that probe. */
const MAX_QUEUED_CONFIRMATIONS = 64;
/** The time within which a machine usually answers an ARP or NDP probe. */
export const TYPICAL_REPLY_MS = 5;
const RELEASE_FIRST_RETRY_MS = 20;
/** Above this many cached results, lbd evicts the oldest, which only costs another probe series. */
export const MAX_RESULTS = 16_384;

const FRAMES_PER_S = 5_000;
const BURST_FRAMES = 256;

/** Creates the rate limit that all of a host's ARP and NDP probes share. */
export function probeBudget(): TokenBucket {
  return new TokenBucket(FRAMES_PER_S, BURST_FRAMES);
}

/** A cached probe result. It is valid only for the NIC that the probes were sent on. */
type CachedResult = ProbeResult & { readonly ifIndex: IfIndex };

/** Which of an IP's three probes are urgent, and so bypass the ARP rate limit. With `first`, the other two are skipped at the limit. */
export type ProbeUrgency = 'all' | 'first' | 'none';

type ProbeSeries = {
  readonly ifIndex: IfIndex;
  timing: ProbeTiming;
  /** The number of probes sent or skipped so far. */
  sentCount: number;
  /** How often a stall has made lbd repeat the last probe. */
  repeatCount: number;
  urgency: ProbeUrgency;
  /** True once at least one probe has actually been sent. */
  hasProbed: boolean;
  hasSkipped: boolean;
  isPresumedFree: boolean;
};

/** An ARP or NDP probe to send for `ip`. `to` is the destination MAC of a unicast probe; undefined for a broadcast. */
export type ProbeFrame = { readonly ifIndex: IfIndex; readonly ip: Ip; readonly to?: Mac };

export type ProbingOutput = {
  readonly frames: readonly ProbeFrame[];
  /** IPs that have just become probably free: their probes got no reply so far. lbd may now write them to a Service's status. */
  readonly presumedFree: readonly Ip[];
  /** Addresses whose probe series has just ended without a reply. */
  readonly concluded: readonly Ip[];
};

export class Probing {
  readonly #seriesByIp = new Map<Ip, ProbeSeries>();
  /** When each IP's next probe is due. */
  readonly #nextProbeAt = new Alarms<Ip>();
  readonly #listenEnds = new Alarms<Ip>();
  readonly #results = new Map<Ip, CachedResult>();
  /** IPs that need one extra probe to confirm that they are free. Each is sent at `at` or later, when the rate limit allows. */
  readonly #queuedConfirmations = new Map<Ip, { readonly ifIndex: IfIndex; readonly at: Instant }>();
  /** When lbd sent the extra probe that confirms an IP as free, oldest first. Entries expire after `CONFIRMATION_WINDOW_MS`. */
  readonly #sentConfirmations = new Map<Ip, Instant>();
  /** IPs that were cached as free, but for which a machine outside the cluster answered the final probe. */
  readonly #ipsFoundInUse = new Set<Ip>();
  readonly #probeBudget: TokenBucket;
  readonly #rateLimiter: FrameRateLimiter;
  readonly #mayConclude: AddressFilter;

  /** A series for which `mayConclude` is false waits after its last probe until `resume()`. */
  constructor(
    budget = probeBudget(),
    rateLimiter = new FrameRateLimiter(),
    mayConclude: AddressFilter = () => true,
  ) {
    this.#mayConclude = mayConclude;
    this.#probeBudget = budget;
    this.#rateLimiter = rateLimiter;
  }

  /** Starts a probe series for `ip`, or speeds up the one in progress. */
  request(ip: Ip, ifIndex: IfIndex, now: Instant, timing = SLOW_TIMING, urgency: ProbeUrgency = 'all'): void {
    const series = this.#seriesByIp.get(ip);
    if (urgency === 'first' && timing === FAST_TIMING && series?.timing !== FAST_TIMING)
      this.#rateLimiter.reserveForService(ifIndex, ip, now);
    if (series?.ifIndex === ifIndex) return this.#expedite(ip, series, { timing, urgency }, now);
    this.#startSeries(ip, { ifIndex, timing, sentCount: 0, urgency }, now);
  }

  /** Starts probing `ip` at low priority, or returns false if another IP is being probed. An IP that is cached as free gets one probe. */
  requestBackground(ip: Ip, ifIndex: IfIndex, now: Instant): boolean {
    if (this.isBusy) return false;
    const sentCount = this.resultOf(ip, now)?.kind === 'silent' ? PROBE_COUNT - 1 : 0;
    this.#startSeries(ip, { ifIndex, timing: SLOW_TIMING, sentCount, urgency: 'none' }, now);
    return true;
  }

  /** Queues a final probe for an IP that is cached as free and that a Service now gets. A very recent result needs no such probe. */
  confirm(ip: Ip, ifIndex: IfIndex, now: Instant): void {
    const result = this.#results.get(ip);
    if (result?.kind !== 'silent' || now < after(result.at, CONFIRM_IF_OLDER_MS)) return;
    if (this.#sentConfirmations.has(ip) || this.isProbing(ip)) return;
    // A burst of new Services uses up the ARP rate limit. In that case, delay this probe until a second after the IP was last probed.
    const isReserved = this.#rateLimiter.isReservedForBurst(ifIndex, ip, now);
    this.#queueConfirmation(
      ip,
      ifIndex,
      isReserved ? latest(now, after(result.at, CONFIRM_AFTER_SKIP_MS)) : now,
    );
  }

  #queueConfirmation(ip: Ip, ifIndex: IfIndex, at: Instant): void {
    if (this.#queuedConfirmations.has(ip) || this.#queuedConfirmations.size < MAX_QUEUED_CONFIRMATIONS)
      this.#queuedConfirmations.set(ip, { ifIndex, at });
  }

  /** Whether an extra probe to confirm that `ip` is free is queued, or was sent recently enough for a reply to count. */
  isConfirming(ip: Ip): boolean {
    return this.#queuedConfirmations.has(ip) || this.#sentConfirmations.has(ip);
  }

  /** Handles a reply for `ip` from outside the cluster. Returns true if lbd had just sent a final probe to confirm that `ip` is free. */
  recordConfirmationReply(ip: Ip): boolean {
    if (this.#sentConfirmations.has(ip)) this.#ipsFoundInUse.add(ip);
    return this.#ipsFoundInUse.has(ip);
  }

  /** Whether `ip` was cached as free, but a machine outside the cluster has just answered a probe for it. */
  isFoundInUse(ip: Ip): boolean {
    return this.#ipsFoundInUse.has(ip);
  }

  /** The earliest time to announce a new VIP. If lbd has just probed the VIP once more, it first waits for a possible reply. */
  mayAnnounceAt(ip: Ip, now: Instant): Instant {
    const sentAt = this.#sentConfirmations.get(ip);
    return sentAt === undefined ? now : latest(after(now, 1), after(sentAt, TYPICAL_REPLY_MS));
  }

  get isBusy(): boolean {
    return this.#seriesByIp.size > 0;
  }

  #startSeries(
    ip: Ip,
    series: Pick<ProbeSeries, 'ifIndex' | 'timing' | 'sentCount' | 'urgency'>,
    now: Instant,
  ): void {
    this.#seriesByIp.set(ip, {
      repeatCount: 0,
      hasProbed: false,
      hasSkipped: false,
      isPresumedFree: false,
      ...series,
    });
    this.#nextProbeAt.set(ip, now);
  }

  /** Speeds up a running probe series, because a caller is now waiting for its result. */
  #expedite(
    ip: Ip,
    series: ProbeSeries,
    { timing, urgency }: Pick<ProbeSeries, 'timing' | 'urgency'>,
    now: Instant,
  ): void {
    const isQuicker = timing.intervalMs < series.timing.intervalMs;
    if (series.urgency !== 'none' && !isQuicker) return;
    if (series.urgency !== 'all') series.urgency = urgency;
    if (isQuicker) series.timing = timing;
    const { intervalMs, presumeFreeMs } = series.timing;
    const nextAt = series.sentCount === 0 ? now : after(now, intervalMs);
    if (this.#nextProbeAt.has(ip) && this.#nextProbeAt.get(ip) > nextAt) this.#nextProbeAt.set(ip, nextAt);
    const endAt = after(now, presumeFreeMs);
    if (this.#listenEnds.has(ip) && this.#listenEnds.get(ip) > endAt) this.#listenEnds.set(ip, endAt);
  }

  /** Records that `ip` is free, when lbd knows this without probing. */
  markFree(ip: Ip, ifIndex: IfIndex, now: Instant): void {
    this.#cacheResult(ip, { kind: 'silent', at: now, ifIndex });
  }

  /** Repeats the last probe for `ip`, which the NIC failed to send. */
  onUnsent(ip: Ip): void {
    const series = this.#seriesByIp.get(ip);
    if (series === undefined || series.sentCount === 0) return;
    series.sentCount -= 1;
    // The unsent probe may have been the only one so far, so the next one must not be skipped.
    series.hasProbed = false;
    series.isPresumedFree = false;
    const endAt = this.#listenEnds.get(ip);
    if (endAt === NEVER) return;
    this.#listenEnds.cancel(ip);
    this.#nextProbeAt.set(ip, endAt);
  }

  /** Restarts the probe series for `ip` at `at`, discarding its progress. */
  restart(ip: Ip, at: Instant, timing?: ProbeTiming): void {
    const series = this.#seriesByIp.get(ip);
    if (series === undefined) return;
    series.timing = timing ?? series.timing;
    series.sentCount = 0;
    series.repeatCount = 0;
    series.hasProbed = false;
    series.isPresumedFree = false;
    this.#listenEnds.cancel(ip);
    this.#nextProbeAt.set(ip, at);
  }

  /** Call after a stall. If all probes were sent, the last one is due again at `at` (`last-probe.ts`). */
  #repeatLastProbe(ip: Ip, series: ProbeSeries, at: Instant): void {
    // The rate limit must not skip the next probe.
    series.hasProbed = false;
    if (this.#nextProbeAt.has(ip)) return;
    series.sentCount = PROBE_COUNT - 1;
    series.repeatCount += 1;
    series.isPresumedFree = false;
    this.#listenEnds.cancel(ip);
    this.#nextProbeAt.set(ip, at);
  }

  isProbing(ip: Ip): boolean {
    return this.#seriesByIp.has(ip);
  }

  /** Whether `ip` is probably free: its probes got no reply so far. lbd may write it to a Service's status, but not add it yet. */
  isPresumedFree(ip: Ip): boolean {
    return this.#seriesByIp.get(ip)?.isPresumedFree === true;
  }

  /** Stops probing `ip` and discards its result, because the address is no longer wanted or its NIC is gone. */
  forget(ip: Ip): void {
    this.#stopSeries(ip);
    this.#results.delete(ip);
  }

  #sendConfirmations(now: Instant): readonly ProbeFrame[] {
    for (const [ip, sentAt] of this.#sentConfirmations) {
      if (now < after(sentAt, CONFIRMATION_WINDOW_MS)) break;
      this.#sentConfirmations.delete(ip);
      this.#ipsFoundInUse.delete(ip);
    }
    const frames: ProbeFrame[] = [];
    for (const [ip, { ifIndex, at }] of this.#queuedConfirmations) {
      if (now < at || !this.#rateLimiter.take('confirm', ifIndex, ip, now)) continue;
      this.#queuedConfirmations.delete(ip);
      this.#sentConfirmations.set(ip, now);
      frames.push({ ifIndex, ip });
    }
    return frames;
  }

  /** Drops the probe series and results of addresses whose NIC has changed. `nicOf` returns undefined for a NIC that is down. */
  keepOnly(nicOf: (ip: Ip) => IfIndex | undefined): void {
    for (const [ip, { ifIndex }] of this.#seriesByIp) if (nicOf(ip) !== ifIndex) this.#stopSeries(ip);
    for (const [ip, { ifIndex }] of this.#results) if (nicOf(ip) !== ifIndex) this.#results.delete(ip);
  }

  /** Discards "no reply" results for the IPs in scope, after a stall or isolation. After an isolation, running probes restart too. */
  resume(isInScope: AddressFilter, wasOnlyStalled: boolean, now: Instant): void {
    for (const [ip, series] of this.#seriesByIp) {
      const isAtStart = series.sentCount === 0 && this.#nextProbeAt.get(ip) <= now;
      if (isAtStart || !isInScope(series.ifIndex, ip)) continue;
      if (wasOnlyStalled) this.#repeatLastProbe(ip, series, repeatAt(now));
      else this.restart(ip, now);
    }
    for (const [ip, { kind, ifIndex }] of this.#results)
      if (kind === 'silent' && isInScope(ifIndex, ip)) this.#results.delete(ip);
  }

  /** The cached probe result for `ip`, unless it has expired. A reply stays valid until the next probe series replaces it. */
  resultOf(ip: Ip, now: Instant): ProbeResult | undefined {
    const result = this.#results.get(ip);
    if (result?.kind === 'silent' && now > after(result.at, RESULT_VALID_MS)) return undefined;
    return result;
  }

  /** Whether `ip` has no probe result yet, or its result needs refreshing. */
  isDue(ip: Ip, now: Instant): boolean {
    const isUnknown = !this.#results.has(ip) && !this.#seriesByIp.has(ip);
    return isUnknown || now >= this.dueAt(ip);
  }

  /** When the result for `ip` needs refreshing; `NEVER` while it is being probed, or if it has no result. */
  dueAt(ip: Ip): Instant {
    const result = this.#results.get(ip);
    if (result === undefined || this.#seriesByIp.has(ip)) return NEVER;
    return result.kind === 'answered'
      ? result.retryAt
      : after(result.at, RESULT_VALID_MS - REFRESH_BEFORE_MS);
  }

  /** Records that the machine with `mac` uses `ip`. Returns false and ignores the IP if lbd neither probes it nor has a result for it. */
  onArpNdpSender(ip: Ip, mac: Mac, now: Instant, retryMs = CONFLICT_RETRY_MS): boolean {
    const tracked = this.#seriesByIp.get(ip) ?? this.#results.get(ip);
    if (tracked === undefined) return false;
    this.recordReply(ip, tracked.ifIndex, mac, now, retryMs);
    return true;
  }

  /** Records that the machine with `mac` uses `ip`, and schedules another probe series after `retryMs`. */
  recordReply(ip: Ip, ifIndex: IfIndex, mac: Mac, now: Instant, retryMs: number): void {
    this.#stopSeries(ip);
    this.#cacheResult(ip, { kind: 'answered', mac, at: now, retryAt: after(now, retryMs), ifIndex });
  }

  /** Schedules an early probe of `ip`, because the member that answered for it will soon release it. `previous` is the result before. */
  expectRelease(ip: Ip, previous: ProbeResult | undefined, now: Instant): void {
    const result = this.#results.get(ip);
    if (result?.kind !== 'answered') return;
    const releasingSince = (previous?.kind === 'answered' ? previous.releasingSince : undefined) ?? now;
    const backoffMs = Math.min(Math.max(now - releasingSince, RELEASE_FIRST_RETRY_MS), CONFLICT_RETRY_MS);
    this.#results.set(ip, { ...result, releasingSince, retryAt: after(now, backoffMs) });
  }

  /** Discards the cached reply for `ip` if it came from a member that is releasing the address. Returns whether it did. */
  forgetMemberReply(ip: Ip): boolean {
    const result = this.#results.get(ip);
    if (result?.kind !== 'answered' || result.releasingSince === undefined) return false;
    this.forget(ip);
    return true;
  }

  /** All addresses whose cached result is a reply from another machine. */
  *conflicts(): Iterable<readonly [Ip, Extract<ProbeResult, { kind: 'answered' }>]> {
    for (const [ip, result] of this.#results) if (result.kind === 'answered') yield [ip, result];
  }

  /** Returns the probes that are due and within the rate limit, and the addresses whose wait for a reply has ended. */
  advance(now: Instant): ProbingOutput {
    const { presumedFree, concluded } = this.#endDueSeries(now);
    const frames: ProbeFrame[] = [...this.#sendConfirmations(now)];
    for (let ip = this.#nextProbeAt.peekDue(now); ip !== undefined; ip = this.#nextProbeAt.peekDue(now)) {
      const series = this.#seriesByIp.get(ip);
      if (series === undefined) {
        this.#stopSeries(ip);
        continue;
      }
      const { ifIndex } = series;
      if (series.urgency === 'none' && !this.#rateLimiter.take('background', ifIndex, ip, now)) {
        this.#nextProbeAt.set(ip, this.#rateLimiter.readyAt('background', ifIndex, ip));
        continue;
      }
      if (this.#probeBudget.take(1, now) === 0) break;
      if (this.#admitProbe(ip, series, now)) {
        frames.push({ ifIndex, ip });
        series.hasProbed = true;
      } else series.hasSkipped = true;
      series.sentCount += 1;
      const { intervalMs, presumeFreeMs } = series.timing;
      if (series.sentCount < PROBE_COUNT) this.#nextProbeAt.set(ip, after(now, intervalMs));
      else {
        this.#nextProbeAt.cancel(ip);
        this.#listenEnds.set(ip, after(now, lastWaitMs(presumeFreeMs, series.repeatCount)));
      }
    }
    return { frames, presumedFree, concluded };
  }

  /** Counts the series' next probe against the switch port's rate limit. Returns false if the probe must be skipped. */
  #admitProbe(ip: Ip, { ifIndex, urgency, hasProbed }: ProbeSeries, now: Instant): boolean {
    if (urgency === 'none') return true;
    if (urgency === 'first' && hasProbed && !this.#rateLimiter.isSuspended(ifIndex, ip, now))
      return (
        !this.#rateLimiter.isReservedForBurst(ifIndex, ip, now) &&
        this.#rateLimiter.take('newVip', ifIndex, ip, now)
      );
    this.#rateLimiter.recordUrgent(ifIndex, ip, now);
    return true;
  }

  deadline(): Instant {
    const oldestSentAt = this.#sentConfirmations.values().next().value;
    let confirmAt = oldestSentAt === undefined ? NEVER : after(oldestSentAt, CONFIRMATION_WINDOW_MS);
    for (const [ip, { ifIndex, at }] of this.#queuedConfirmations)
      confirmAt = earliest(confirmAt, latest(at, this.#rateLimiter.readyAt('confirm', ifIndex, ip)));
    return earliest(
      this.#listenEnds.first(),
      latest(this.#nextProbeAt.first(), this.#probeBudget.readyAt(1)),
      confirmAt,
    );
  }

  #endDueSeries(now: Instant): Pick<ProbingOutput, 'presumedFree' | 'concluded'> {
    const presumedFree: Ip[] = [];
    const concluded: Ip[] = [];
    for (let ip = this.#listenEnds.peekDue(now); ip !== undefined; ip = this.#listenEnds.peekDue(now)) {
      const series = this.#seriesByIp.get(ip);
      if (series !== undefined && now > after(this.#listenEnds.get(ip), STALL_THRESHOLD_MS)) {
        this.#repeatLastProbe(ip, series, now);
        continue;
      }
      if (series !== undefined && !this.#mayConclude(series.ifIndex, ip)) {
        this.#listenEnds.cancel(ip);
        continue;
      }
      if (series !== undefined && !series.isPresumedFree) {
        const { presumeFreeMs, listenMs } = series.timing;
        series.isPresumedFree = true;
        if (this.resultOf(ip, now)?.kind !== 'silent') presumedFree.push(ip);
        if (listenMs > presumeFreeMs) {
          const restMs = lastWaitMs(listenMs - presumeFreeMs, series.repeatCount);
          this.#listenEnds.set(ip, after(this.#listenEnds.get(ip), restMs));
          continue;
        }
      }
      this.#stopSeries(ip);
      if (series === undefined) continue;
      this.#cacheResult(ip, { kind: 'silent', at: now, ifIndex: series.ifIndex });
      if (series.hasSkipped) this.#queueConfirmation(ip, series.ifIndex, after(now, CONFIRM_AFTER_SKIP_MS));
      concluded.push(ip);
    }
    return { presumedFree, concluded };
  }

  #stopSeries(ip: Ip): void {
    this.#seriesByIp.delete(ip);
    this.#nextProbeAt.cancel(ip);
    this.#listenEnds.cancel(ip);
  }

  #cacheResult(ip: Ip, result: CachedResult): void {
    this.#results.delete(ip);
    this.#results.set(ip, result);
    if (this.#results.size <= MAX_RESULTS) return;
    const oldest = this.#results.keys().next();
    if (!oldest.done) this.#results.delete(oldest.value);
  }
}
