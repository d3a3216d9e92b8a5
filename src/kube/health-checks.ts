import { fairOrder, namespaceOf } from '../lib/fair-share.ts';
import { type DamperStatus, FlapDamper } from '../lib/flap-damper.ts';
import { after, earliest, type Instant, NEVER } from '../lib/time.ts';
import type { ServiceKey } from './types.ts';

/**
 * Tracks whether this host's kube-proxy is ready for each Service with `externalTrafficPolicy: Local`, by its healthCheckNodePort
 * (kubernetes.io/docs, Preserving the client source IP; kube-proxy healthcheck/service_health.go). Pure: the caller sends the
 * requests.
 *
 *   unknown ──pass──► ready ──FALL_COUNT failures──► unready ──`thresholdOf()` passes──► ready
 *      └────failure──► unready
 *
 * Only consecutive results count, so a busy kube-proxy moves no VIP. After each flap, a Service needs more passes.
 */

/** The check interval of a Service whose results match its state. CHECKS_PER_SECOND may lengthen it. */
export const CHECK_EVERY_MS = 2_000;
/** The check interval after a result that contradicts the state, and while the Service is unready. */
export const RECHECK_MS = 250;
/** Consecutive failures that make a ready Service unready. */
export const FALL_COUNT = 3;
/** Consecutive passes that make a Service ready again after its first flap. Each further flap doubles the number. */
export const RISE_COUNT = 2;
export const RISE_COUNT_MAX = 32;
/** A Service's flaps expire after it has been ready for this long. */
export const FORGIVE_MS = 60_000;
const DAMPING = { firstDelay: RISE_COUNT, factor: 2, maxDelay: RISE_COUNT_MAX, expiryMs: FORGIVE_MS };
/** The rate limit for all Services together. With 1,000 Services, each healthy one is checked every 10 s. */
export const CHECKS_PER_SECOND = 100;
/** Concurrent checks. Overflow: further checks wait. */
export const UNDER_WAY_MAX = 16;
/** How many Services are checked, shared fairly between namespaces. Overflow: the others count as ready. */
export const CHECKED_MAX = 4_096;

export type CheckTarget = {
  readonly service: ServiceKey;
  readonly port: number;
  /** This host already serves the Service, as after a restart, so it starts as ready. */
  readonly isServed: boolean;
};

/** `reason`: why the check failed; undefined for HTTP 200. */
export type CheckAnswer = {
  readonly reason: string | undefined;
  /** Why there was no HTTP response. `closed`: the connection was refused. */
  readonly failure?: 'closed' | 'unanswered';
};

type Check = {
  readonly port: number;
  state: 'unknown' | 'ready' | 'unready';
  /** Consecutive results that contradict the state. */
  contrary: number;
  /** Its delay is a number of passed checks. */
  readonly damper: FlapDamper;
  askAt: Instant;
  isUnderWay: boolean;
  reason: string;
};

export class HealthChecks {
  readonly #checks = new Map<ServiceKey, Check>();
  #underWay = 0;
  /** The earliest time for the next check that CHECKS_PER_SECOND allows. */
  #roomAt: Instant;

  constructor(now: Instant) {
    this.#roomAt = now;
  }

  /** Sets the Services to check from now on. */
  want(targets: Iterable<CheckTarget>, now: Instant): void {
    const wanted = new Set<ServiceKey>();
    for (const { service, port, isServed } of fairOrder(targets, (target) => namespaceOf(target.service))) {
      if (wanted.size >= CHECKED_MAX) break;
      wanted.add(service);
      const known = this.#checks.get(service);
      if (known?.port === port) continue;
      if (known !== undefined) this.#forget(service, known);
      this.#checks.set(service, {
        port,
        state: isServed ? 'ready' : 'unknown',
        contrary: 0,
        damper: new FlapDamper(DAMPING),
        askAt: now,
        isUnderWay: false,
        reason: `port ${port} has not been checked yet`,
      });
    }
    for (const [service, check] of this.#checks) if (!wanted.has(service)) this.#forget(service, check);
  }

  /** Returns the checks to send now. Call `recordResult()` for each. */
  take(now: Instant): readonly { readonly service: ServiceKey; readonly port: number }[] {
    if (now < this.#roomAt || this.#underWay >= UNDER_WAY_MAX) return [];
    const due = [...this.#checks].filter(([, { askAt, isUnderWay }]) => !isUnderWay && askAt <= now);
    // Check Services whose state may be about to change first, so that lbd notices a stopped kube-proxy without checking all Services.
    due.sort(
      ([, left], [, right]) => Number(isCalm(left)) - Number(isCalm(right)) || left.askAt - right.askAt,
    );
    const taken = fairOrder(due, ([service]) => namespaceOf(service)).slice(
      0,
      UNDER_WAY_MAX - this.#underWay,
    );
    for (const [, check] of taken) check.isUnderWay = true;
    this.#underWay += taken.length;
    this.#roomAt = after(now, (taken.length * 1_000) / CHECKS_PER_SECOND);
    return taken.map(([service, { port }]) => ({ service, port }));
  }

  /** Returns whether the Service changed between ready and not ready. */
  answered(service: ServiceKey, port: number, { reason }: CheckAnswer, now: Instant): boolean {
    const check = this.#checks.get(service);
    if (check?.port !== port || !check.isUnderWay) return false;
    check.isUnderWay = false;
    this.#underWay -= 1;
    if (reason !== undefined) check.reason = reason;
    const isGood = reason === undefined;
    const isContrary = check.state === 'unknown' || isGood !== (check.state === 'ready');
    check.contrary = isContrary ? check.contrary + 1 : 0;
    const hasTurned = isContrary && check.contrary >= neededFor(check);
    if (hasTurned) turn(check, isGood, now);
    check.damper.resetIfExpired(now);
    const isWell = check.state === 'ready' && isCalm(check);
    check.askAt = after(now, isWell ? this.#intervalMs() : RECHECK_MS);
    return hasTurned;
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
  refused(): ReadonlyMap<ServiceKey, string> {
    const found = [...this.#checks].filter(([, { state }]) => state === 'unready');
    return new Map(found.map(([service, { reason }]) => [service, reason]));
  }

  /** Undefined unless the Service has failed after being ready, and must still pass checks. */
  damperStatus(service: ServiceKey): DamperStatus | undefined {
    const check = this.#checks.get(service);
    if (check?.state !== 'unready' || check.damper.flaps === 0) return undefined;
    const remainingPasses = neededFor(check) - check.contrary;
    return {
      kind: 'kube-proxy',
      flaps: check.damper.flaps,
      remainingMs: remainingPasses * RECHECK_MS,
      remainingPasses,
    };
  }

  /** Number of Services in each state. */
  counts(): Readonly<Record<Check['state'], number>> {
    const counts = { unknown: 0, ready: 0, unready: 0 };
    for (const { state } of this.#checks.values()) counts[state] += 1;
    return counts;
  }

  /** When to call `takeDue()` next. It may become earlier after each result. */
  deadline(): Instant {
    if (this.#underWay >= UNDER_WAY_MAX) return NEVER;
    let first: Instant = NEVER;
    for (const { askAt, isUnderWay } of this.#checks.values())
      if (!isUnderWay) first = earliest(first, askAt);
    return first === NEVER ? NEVER : (Math.max(first, this.#roomAt) as Instant);
  }

  #intervalMs(): number {
    return Math.max(CHECK_EVERY_MS, (this.#checks.size * 1_000) / CHECKS_PER_SECOND);
  }

  #forget(service: ServiceKey, check: Check): void {
    if (check.isUnderWay) this.#underWay -= 1;
    this.#checks.delete(service);
  }
}

function isCalm({ contrary }: Check): boolean {
  return contrary === 0;
}

/** How many consecutive contrary results change the state. */
function neededFor({ state, damper }: Check): number {
  if (state === 'unknown') return 1;
  if (state === 'ready') return FALL_COUNT;
  return Math.max(1, damper.delay);
}

function turn(check: Check, isGood: boolean, now: Instant): void {
  if (check.state === 'ready') check.damper.recordFlap();
  check.state = isGood ? 'ready' : 'unready';
  check.contrary = 0;
  check.damper.stableSince = isGood ? now : NEVER;
}
