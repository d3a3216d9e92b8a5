import { fairOrder, namespaceOf } from '../lib/fair-share.ts';
import { type DamperStatus, FlapDamper } from '../lib/flap-damper.ts';
import { after, earliest, type Instant, NEVER } from '../lib/time.ts';
import type { ServiceKey } from './types.ts';

/**
 * Whether kube-proxy on this host is ready for a Service with externalTrafficPolicy Local. Its healthCheckNodePort tells
 * (kubernetes.io/docs, Preserving the client source IP; kube-proxy healthcheck/service_health.go). Pure: the caller sends
 * the requests that are due and passes on the answers.
 *
 *   unknown ──good──► ready ──FALL_COUNT bad in a row──► unready ──good in a row──► ready
 *      └────bad──► unready                                  as many as it takes: `neededFor()`
 *
 * Single contrary answers change nothing, so a busy kube-proxy moves no address. After each fall, a Service needs more good
 * answers in a row to be ready again.
 */

/** Interval of checks per Service while the answers match the state. With many Services it is longer: see CHECKS_PER_SECOND. */
export const CHECK_EVERY_MS = 2_000;
/** Interval after an answer that contradicts the state, and while the Service is unready. */
export const RECHECK_MS = 250;
/** Bad answers in a row that make a ready Service unready. */
export const FALL_COUNT = 3;
/** Good answers in a row that make a Service ready again after its first fall. The number doubles with each further fall. */
export const RISE_COUNT = 2;
export const RISE_COUNT_MAX = 32;
/** After being ready for this long, a Service's former falls no longer count. */
export const FORGIVE_MS = 60_000;
const DAMPING = { firstDelay: RISE_COUNT, factor: 2, maxDelay: RISE_COUNT_MAX, expiryMs: FORGIVE_MS };
/**
 * Checks per second of all Services together. With 1,000 Services, each is checked every 10 s, or more often while its
 * answers are bad.
 */
export const CHECKS_PER_SECOND = 100;
/** Checks without an answer yet. Overflow: the next ones wait. */
export const UNDER_WAY_MAX = 16;
/** Services that are checked. Namespaces share it fairly. Overflow: the others count as ready. */
export const CHECKED_MAX = 4_096;

export type CheckTarget = {
  readonly service: ServiceKey;
  readonly port: number;
  /** This host serves the Service already, as after a restart: it counts as ready until the answers say otherwise. */
  readonly isServed: boolean;
};

/** `reason`: what was wrong with the answer; undefined for HTTP 200. */
export type CheckAnswer = {
  readonly reason: string | undefined;
  /** Why there was no HTTP response. `closed`: the connection was refused. */
  readonly failure?: 'closed' | 'unanswered';
};

type Check = {
  readonly port: number;
  state: 'unknown' | 'ready' | 'unready';
  /** Answers in a row that contradict the state. */
  contrary: number;
  /** Counts in passed checks. */
  readonly damper: FlapDamper;
  askAt: Instant;
  isUnderWay: boolean;
  reason: string;
};

export class HealthChecks {
  readonly #checks = new Map<ServiceKey, Check>();
  #underWay = 0;
  /** Earliest time of the next check, because of CHECKS_PER_SECOND. */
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

  /** The checks to send now. Call `answered()` for each of them. */
  take(now: Instant): readonly { readonly service: ServiceKey; readonly port: number }[] {
    if (now < this.#roomAt || this.#underWay >= UNDER_WAY_MAX) return [];
    const due = [...this.#checks].filter(([, { askAt, isUnderWay }]) => !isUnderWay && askAt <= now);
    // First the Services whose state may be about to change. So lbd notices that kube-proxy stopped before it has checked
    // all Services.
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

  /** Takes an answer. Returns whether the Service changed between ready and not ready. */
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

  /** Services for which kube-proxy is not ready on this host, or not known to be ready, with the reason. */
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

  /** Services for which kube-proxy answered badly or not at all, with the reason. */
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

  /** When to call `take()` next. Ask again after each answer: it may be earlier then. */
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

/** How many contrary answers in a row change the state. */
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
