/**
 * Turns rounds of tests into this host's forwarding state in one IP family, and decides when the next round is due. Pure.
 *
 *   proven ──2 failed rounds──► unknown ──5 failed rounds, the last 3 confirmed──► failing
 *      ▲─────a pod is reached─────┘                                                   │ a round finds no fault
 *      └──────────────────── damped, if it has lost its VIPs before ◄─────────────────┘
 *
 * A round that could test nothing leads to unknown in place of proven. So does a failure for which there has been no evidence for a
 * while. Rounds repeat only while they fail or are blocked.
 *
 * A host whose own firewall drops the test may drop its clients' packets too, so `blocked` is no proof for an optional move. All hosts
 * may have that firewall, so the others repeat their own test when a host becomes blocked.
 */

import { FlapDamper } from '../../../lib/flap-damper.ts';
import { after, earliest, type Instant, instant, NEVER } from '../../../lib/time.ts';
import {
  DAMPED_STATES,
  type Fault,
  type ForwardingState,
  faultOf,
  isDamped,
  type TestResult,
} from '../../../placement/facts/forwarding.ts';
import type { SavedFamily } from './saved-forwarding.ts';

/** One failed round may be a lost packet. */
const ROUNDS_TO_DOUBT = 2;
const ROUNDS_TO_FAIL = 5;
export const CONFIRMED_ROUNDS_TO_FAIL = 3;
/** After a sign, this many rounds follow each other at once. Then the pause doubles from a second. */
const QUICK_ROUNDS = 10;
export const MAX_PAUSE_MS = 30_000;
/** How long a host stays failing without targets, or without evidence that the fault is its own. */
export const KEEP_FAILURE_MS = 300_000;
/** How long a host must pass before it ranks normally again, from its second failure on. */
export const RECOVERY_DAMPING = { firstDelay: 60_000, factor: 2, maxDelay: 960_000, expiryMs: 3_600_000 };

export type Round =
  | {
      readonly kind: 'passed' | 'untested';
      readonly result?: TestResult | undefined;
      /** The result is `blocked`, and a Service with the policy Cluster has pods. */
      readonly blocksNeededPods?: boolean;
    }
  /** The round says nothing, for example because lbd was short of CPU time. */
  | { readonly kind: 'inconclusive' }
  | {
      readonly kind: 'failed';
      readonly fault: Fault;
      readonly result: TestResult;
      /** Other evidence shows that this host is at fault, and not the targets. */
      readonly isConfirmed?: boolean;
      /** There is enough such evidence for a failing host to stay so. */
      readonly isSupported?: boolean;
      /** Another host can take the VIPs, so a failure moves them. */
      readonly hasStandby?: boolean;
      /** The namespace of the pods that witnesses reach, if the failure is unconfirmed only because that is a single tenant. */
      readonly unreachedTenant?: string | undefined;
    };

export class Verdict {
  /** Undefined means unknown. */
  state: ForwardingState | undefined;
  /** What the last conclusive round found. */
  result: TestResult | undefined;
  dueAt: Instant = NEVER;
  failedRounds = 0;
  #confirmedRounds = 0;
  #roundsSinceSign = 0;
  readonly #damper = new FlapDamper(RECOVERY_DAMPING);
  #hasMovedVips = false;
  #dampedUntil = instant(0);
  #supportedAt: Instant;

  constructor({ state, result }: SavedFamily, now: Instant) {
    [this.state, this.result, this.#supportedAt] = [state, result, now];
    if (isDamped(state)) this.#dampedUntil = after(now, RECOVERY_DAMPING.firstDelay);
  }

  /** Whether the host is proven, or has all the pods that it needs. */
  get hasPassed(): boolean {
    return this.state === 'proven' || this.result === 'own-pods-suffice';
  }

  /** Whether so many rounds have failed that a lost packet does not explain it. */
  get keepsFailing(): boolean {
    return this.failedRounds >= ROUNDS_TO_DOUBT;
  }

  /** Asks for a round, because something that forwarding depends on has changed. */
  sign(now: Instant): void {
    this.dueAt = now;
    this.#roundsSinceSign = 0;
  }

  record(round: Round, now: Instant): void {
    const slowRounds = this.#roundsSinceSign++ - QUICK_ROUNDS;
    this.dueAt = after(now, slowRounds < 0 ? 0 : Math.min(MAX_PAUSE_MS, 1_000 * 2 ** slowRounds));
    if (round.kind !== 'inconclusive') this.result = round.result;
    if (round.kind === 'failed') this.#fail(round, now);
    else if (round.kind === 'inconclusive') this.#confirmedRounds = 0;
    else this.#recover(round.kind === 'passed' ? 'proven' : undefined, now);
    // A change of the firewall is no sign, and no offer asks a blocked host to test. Its rounds send no packet.
    if (round.kind === 'untested' && round.result === 'blocked')
      this.dueAt = earliest(this.dueAt, after(now, MAX_PAUSE_MS));
  }

  #fail(
    { fault, isConfirmed, isSupported, hasStandby = false }: Extract<Round, { kind: 'failed' }>,
    now: Instant,
  ): void {
    this.failedRounds += 1;
    this.#confirmedRounds = isConfirmed ? this.#confirmedRounds + 1 : 0;
    if (isSupported) this.#supportedAt = now;
    if (faultOf(this.state) !== undefined)
      this.state = now < after(this.#supportedAt, KEEP_FAILURE_MS) ? fault : undefined;
    else if (this.failedRounds >= ROUNDS_TO_FAIL && this.#confirmedRounds >= CONFIRMED_ROUNDS_TO_FAIL) {
      this.state = fault;
      this.#hasMovedVips = hasStandby;
    } else if (this.keepsFailing && now >= this.#dampedUntil) this.state = undefined;
  }

  #recover(state: 'proven' | undefined, now: Instant): void {
    const fault = faultOf(this.state);
    this.failedRounds = this.#confirmedRounds = 0;
    if (fault !== undefined) {
      this.state = DAMPED_STATES[fault];
      this.#dampedUntil = after(now, this.#hasMovedVips ? this.#countFlap(now) : 0);
    }
    this.dueAt = now < this.#dampedUntil ? this.#dampedUntil : NEVER;
    if (this.dueAt === NEVER) this.state = state;
  }

  /** Returns the delay that the earlier flaps have earned. */
  #countFlap(now: Instant): number {
    this.#damper.resetIfExpired(now);
    const { delay } = this.#damper;
    this.#damper.recordFlap();
    this.#damper.stableSince = now;
    return delay;
  }
}
