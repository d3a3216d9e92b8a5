/**
 * Turns rounds of tests into this host's forwarding state in one IP family, and decides when the next round is due. Pure.
 *
 *   proven ──2 failed rounds──► unknown ──5 failed rounds, the last 3 confirmed──► failing
 *      ▲─────a pod is reached─────┘                                                   │ a round finds no fault
 *      └──────────────────── damped, if it has lost its VIPs before ◄─────────────────┘
 *
 * A round that could test nothing leads to unknown in place of proven. Rounds repeat only while they fail.
 */

import {
  DAMPED_STATES,
  type Fault,
  type ForwardingState,
  faultOf,
  isDamped,
} from '../../../election/facts/forwarding.ts';
import { FlapDamper } from '../../../lib/flap-damper.ts';
import { after, type Instant, instant, NEVER } from '../../../lib/time.ts';

/** One failed round may be a lost packet. */
const ROUNDS_TO_DOUBT = 2;
const ROUNDS_TO_FAIL = 5;
const CONFIRMED_ROUNDS_TO_FAIL = 3;
/** After a sign, this many rounds follow each other at once. Then the pause doubles from a second. */
const QUICK_ROUNDS = 10;
export const MAX_PAUSE_MS = 30_000;
/** How long a host must pass before it ranks normally again, from its second failure on. */
export const RECOVERY_DAMPING = { firstDelay: 60_000, factor: 2, maxDelay: 960_000, expiryMs: 3_600_000 };

export type Round =
  | { readonly kind: 'passed' | 'untested' }
  /** The round says nothing, for example because lbd was short of CPU time. */
  | { readonly kind: 'inconclusive' }
  | {
      readonly kind: 'failed';
      readonly fault: Fault;
      /** Other evidence shows that this host is at fault, and not the targets. */
      readonly isConfirmed: boolean;
      /** Another host can take the VIPs, so a failure moves them. */
      readonly hasStandby: boolean;
    };

export class Verdict {
  /** Undefined means unknown. */
  state: ForwardingState | undefined;
  dueAt: Instant = NEVER;
  failedRounds = 0;
  #confirmedRounds = 0;
  #roundsSinceSign = 0;
  readonly #damper = new FlapDamper(RECOVERY_DAMPING);
  #hasMovedVips = false;
  #dampedUntil = instant(0);

  constructor(saved: ForwardingState | undefined, now: Instant) {
    this.state = saved;
    if (isDamped(saved)) this.#dampedUntil = after(now, RECOVERY_DAMPING.firstDelay);
  }

  /** Whether rounds fail, but the host does not count as failing yet. */
  get isInDoubt(): boolean {
    return this.failedRounds >= ROUNDS_TO_DOUBT && faultOf(this.state) === undefined;
  }

  /** Asks for a round, because something that forwarding depends on has changed. */
  sign(now: Instant): void {
    this.dueAt = now;
    this.#roundsSinceSign = 0;
  }

  record(round: Round, now: Instant): void {
    const slowRounds = this.#roundsSinceSign++ - QUICK_ROUNDS;
    this.dueAt = after(now, slowRounds < 0 ? 0 : Math.min(MAX_PAUSE_MS, 1_000 * 2 ** slowRounds));
    if (round.kind === 'failed') this.#fail(round, now);
    else if (round.kind === 'inconclusive') this.#confirmedRounds = 0;
    else this.#recover(round.kind === 'passed' ? 'proven' : undefined, now);
  }

  #fail({ fault, isConfirmed, hasStandby }: Extract<Round, { kind: 'failed' }>, now: Instant): void {
    this.failedRounds += 1;
    this.#confirmedRounds = isConfirmed ? this.#confirmedRounds + 1 : 0;
    if (faultOf(this.state) !== undefined) this.state = fault;
    else if (this.failedRounds >= ROUNDS_TO_FAIL && this.#confirmedRounds >= CONFIRMED_ROUNDS_TO_FAIL) {
      this.state = fault;
      this.#hasMovedVips = hasStandby;
    } else if (this.isInDoubt && now >= this.#dampedUntil) this.state = undefined;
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
