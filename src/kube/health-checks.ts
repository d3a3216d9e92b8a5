/**
 * Tracks whether this host's kube-proxy is ready for each `externalTrafficPolicy: Local` Service. It checks the healthCheckNodePort
 * (kubernetes.io/docs, Preserving the client source IP; kube-proxy healthcheck/service_health.go). Pure: the caller sends the
 * requests.
 *
 *   unknown ──pass──► ready ──FALL_COUNT failures──► unready ──`thresholdOf()` passes──► ready
 *      └────failure──► unready
 *
 * Only consecutive results count, so a busy kube-proxy moves no VIP. After each flap, a Service needs more passes.
 */

import { fairOrder, namespaceOf } from '../lib/fair-share.ts';
import { type DamperStatus, FlapDamper } from '../lib/flap-damper.ts';
import { after, earliest, type Instant, NEVER } from '../lib/time.ts';
import type { ServiceKey } from './types.ts';

/** How often to check the healthCheckNodePort of a Service that is ready and passing. CHECKS_PER_SECOND may lengthen the interval. */
export const CHECK_EVERY_MS = 2_000;
/** How often to check the healthCheckNodePort of a Service that is unready, or has just failed a check. */
export const RECHECK_MS = 250;
/** Consecutive failures that make a ready Service unready. */
export const FALL_COUNT = 3;
/** Consecutive passes that make a Service ready again after its first flap. Each further flap doubles the number. */
export const RISE_COUNT = 2;
export const MAX_RISE_COUNT = 32;
/** lbd forgets a Service's health check flaps after the Service has been ready for this long. */
export const FLAP_EXPIRY_MS = 60_000;
const READINESS_DAMPING = {
  firstDelay: RISE_COUNT,
  factor: 2,
  maxDelay: MAX_RISE_COUNT,
  expiryMs: FLAP_EXPIRY_MS,
};
/** The rate limit for all Services together. With 1,000 Services, each healthy one is checked every 10 s. */
export const CHECKS_PER_SECOND = 100;
/** The most health check requests in flight. Further checks wait. */
export const MAX_CHECKS_IN_FLIGHT = 16;
/** The most Services whose healthCheckNodePort is checked, divided fairly among namespaces. The others are assumed to be ready. */
export const MAX_CHECKED_SERVICES = 4_096;

export type CheckedService = {
  readonly service: ServiceKey;
  readonly port: number;
  /** This host already serves the Service, as after a restart, and knows of no failed check. So the Service starts as ready. */
  readonly isServed: boolean;
};

/** The result of one request to a healthCheckNodePort. `reason` says why it failed, and is undefined for HTTP 200. */
export type HealthResult = {
  readonly reason: string | undefined;
  /** Why there was no HTTP response. `closed`: the connection was refused. */
  readonly failure?: 'closed' | 'unanswered';
};

type Check = {
  readonly port: number;
  state: 'unknown' | 'ready' | 'unready';
  /** Consecutive results that contradict `state`: failures while ready, or passes while unready. */
  oppositeResultCount: number;
  /** Counts the Service's flaps. After each flap, the Service must pass more checks to be ready again. */
  readonly damper: FlapDamper;
  checkAt: Instant;
  isInFlight: boolean;
  reason: string;
};

export class HealthChecks {
  readonly #checks = new Map<ServiceKey, Check>();
  #inFlightCount = 0;
  /** The earliest time for the next check that CHECKS_PER_SECOND allows. */
  #nextSendAt: Instant;

  constructor(now: Instant) {
    this.#nextSendAt = now;
  }

  setTargets(targets: Iterable<CheckedService>, now: Instant): void {
    const wanted = new Set<ServiceKey>();
    for (const { service, port, isServed } of fairOrder(targets, (target) => namespaceOf(target.service))) {
      if (wanted.size >= MAX_CHECKED_SERVICES) break;
      wanted.add(service);
      const existing = this.#checks.get(service);
      if (existing?.port === port) continue;
      if (existing !== undefined) this.#removeCheck(service, existing);
      this.#checks.set(service, {
        port,
        state: isServed ? 'ready' : 'unknown',
        oppositeResultCount: 0,
        damper: new FlapDamper(READINESS_DAMPING),
        checkAt: now,
        isInFlight: false,
        reason: `port ${port} has not been checked yet`,
      });
    }
    for (const [service, check] of this.#checks) if (!wanted.has(service)) this.#removeCheck(service, check);
  }

  /** Returns the checks to send now. Call `recordResult()` for each. */
  takeDue(now: Instant): readonly { readonly service: ServiceKey; readonly port: number }[] {
    if (now < this.#nextSendAt || this.#inFlightCount >= MAX_CHECKS_IN_FLIGHT) return [];
    const due = [...this.#checks].filter(([, { checkAt, isInFlight }]) => !isInFlight && checkAt <= now);
    // Check first the Services whose state may be about to change. With many Services, lbd then notices a stopped kube-proxy sooner.
    due.sort(
      ([, left], [, right]) =>
        Number(isStable(left)) - Number(isStable(right)) || left.checkAt - right.checkAt,
    );
    const batch = fairOrder(due, ([service]) => namespaceOf(service)).slice(
      0,
      MAX_CHECKS_IN_FLIGHT - this.#inFlightCount,
    );
    for (const [, check] of batch) check.isInFlight = true;
    this.#inFlightCount += batch.length;
    this.#nextSendAt = after(now, (batch.length * 1_000) / CHECKS_PER_SECOND);
    return batch.map(([service, { port }]) => ({ service, port }));
  }

  /** Records the result of a health check. Returns whether the Service changed between ready and not ready. */
  recordResult(service: ServiceKey, port: number, { reason }: HealthResult, now: Instant): boolean {
    const check = this.#checks.get(service);
    if (check?.port !== port || !check.isInFlight) return false;
    check.isInFlight = false;
    this.#inFlightCount -= 1;
    if (reason !== undefined) check.reason = reason;
    const hasPassed = reason === undefined;
    const isContrary = check.state === 'unknown' || hasPassed !== (check.state === 'ready');
    check.oppositeResultCount = isContrary ? check.oppositeResultCount + 1 : 0;
    const hasChanged = isContrary && check.oppositeResultCount >= thresholdOf(check);
    if (hasChanged) changeState(check, hasPassed, now);
    check.damper.resetIfExpired(now);
    const isSteady = check.state === 'ready' && isStable(check);
    check.checkAt = after(now, isSteady ? this.#intervalMs() : RECHECK_MS);
    return hasChanged;
  }

  /** Services for which this host's kube-proxy is not ready, or not checked yet, each with the reason. */
  unready(): ReadonlyMap<ServiceKey, string> {
    const found = new Map<ServiceKey, string>();
    for (const [service, { state, reason }] of this.#checks)
      if (state !== 'ready') found.set(service, reason);
    return found;
  }

  /** The Services for which kube-proxy is ready on this host. */
  ready(): readonly ServiceKey[] {
    return [...this.#checks].flatMap(([service, { state }]) => (state === 'ready' ? [service] : []));
  }

  /** Services whose check has failed, each with the reason. */
  failing(): ReadonlyMap<ServiceKey, string> {
    const found = [...this.#checks].filter(([, { state }]) => state === 'unready');
    return new Map(found.map(([service, { reason }]) => [service, reason]));
  }

  /** Returns how many more health checks a flapping Service must pass to be ready. Undefined if it is ready or has never flapped. */
  damperStatus(service: ServiceKey): DamperStatus | undefined {
    const check = this.#checks.get(service);
    if (check?.state !== 'unready' || check.damper.flaps === 0) return undefined;
    const remainingPasses = thresholdOf(check) - check.oppositeResultCount;
    return {
      kind: 'kube-proxy',
      flaps: check.damper.flaps,
      remainingMs: remainingPasses * RECHECK_MS,
      remainingPasses,
    };
  }

  counts(): Readonly<Record<Check['state'], number>> {
    const counts = { unknown: 0, ready: 0, unready: 0 };
    for (const { state } of this.#checks.values()) counts[state] += 1;
    return counts;
  }

  /** When to call `takeDue()` next. It may become earlier after each result. */
  deadline(): Instant {
    if (this.#inFlightCount >= MAX_CHECKS_IN_FLIGHT) return NEVER;
    let earliestAt: Instant = NEVER;
    for (const { checkAt, isInFlight } of this.#checks.values())
      if (!isInFlight) earliestAt = earliest(earliestAt, checkAt);
    return earliestAt === NEVER ? NEVER : (Math.max(earliestAt, this.#nextSendAt) as Instant);
  }

  #intervalMs(): number {
    return Math.max(CHECK_EVERY_MS, (this.#checks.size * 1_000) / CHECKS_PER_SECOND);
  }

  #removeCheck(service: ServiceKey, check: Check): void {
    if (check.isInFlight) this.#inFlightCount -= 1;
    this.#checks.delete(service);
  }
}

function isStable({ oppositeResultCount }: Check): boolean {
  return oppositeResultCount === 0;
}

/** How many consecutive failures make a ready Service unready, or how many passes make an unready one ready. */
function thresholdOf({ state, damper }: Check): number {
  if (state === 'unknown') return 1;
  if (state === 'ready') return FALL_COUNT;
  return Math.max(1, damper.delay);
}

function changeState(check: Check, hasPassed: boolean, now: Instant): void {
  if (check.state === 'ready') check.damper.recordFlap();
  check.state = hasPassed ? 'ready' : 'unready';
  check.oppositeResultCount = 0;
  check.damper.stableSince = hasPassed ? now : NEVER;
}
