/**
 * This host's checks of itself, each of one port of a Service. A check consists of rounds. Each round but the first sends as many probes
 * through another host, the control, as through this one.
 *
 *   state      this host answers   only the control answers              nobody answers
 *   new        ends                -                                     unclear
 *   unclear    ends                suspect                               ends; after a change, after MAX_SILENT_ROUNDS
 *   suspect    ends                failing, with enough time and proof   ends after MAX_SILENT_ROUNDS
 *   failing    ends                failing                               ends after MAX_SILENT_ROUNDS
 *
 * A change of the Service never postpones a check or erases its evidence, so constant churn cannot starve it. It only makes sure that a
 * round follows the change.
 */

import { FairQueue, namespaceOf } from '../../../lib/fair-share.ts';
import { FlapDamper } from '../../../lib/flap-damper.ts';
import { after, earliest, type Instant, NEVER } from '../../../lib/time.ts';
import { TokenBucket } from '../../../lib/token-bucket.ts';
import type { ServicePortAt } from './types.ts';

/** The time from a change to the first round, by which a healthy kube-proxy has usually written its rules, and between most rounds. */
export const ROUND_DELAY_MS = 3_000;
/** The time before the second round, and between those that lead to a verdict. */
const QUICK_DELAY_MS = 500;
/** How long a port must go unanswered through this host. A busy or restarting kube-proxy usually needs less. */
export const PATIENCE_MS = 10_000;
/** More patience for a port that has failed and recovered. A limit on connections per source follows the VIP from host to host. */
const REPEAT_DAMPING = { firstDelay: 60_000, factor: 2, maxDelay: 960_000, expiryMs: 3_600_000 };
/** If both hosts are alike, each answer is as likely to come through either. So chance explains this many once in 2^24 checks. */
export const MIN_CONTROL_ANSWERS = 24;
export const PROBES_PER_COMPARISON = 6;
export const MAX_SILENT_ROUNDS = 10;
export const MAX_ROUNDS_PER_S = 20;
/** Beyond this many checks that wait for their turn, the namespace with the most loses one. */
export const MAX_DUE_CHECKS = 16_384;

export type Round = {
  readonly port: ServicePortAt;
  /** From 0. */
  readonly number: number;
  readonly isSuspect: boolean;
  /** How many probes to send through each host. */
  readonly probes: number;
};

export type RoundResult =
  /** This host has answered, or there is no longer anything to check. */
  | { readonly kind: 'passed' }
  | { readonly kind: 'unanswered'; readonly controlAnswers: number; readonly isConclusive?: boolean };

/** `since`: from then on, only the control has answered. `isConclusive`: as in `Comparison`, for any control that has answered. */
export type FailingPort = ServicePortAt & { readonly since: Instant; readonly isConclusive: boolean };

type Check = {
  readonly port: ServicePortAt;
  /** Undefined if no change has called for the check. */
  changedAt: Instant | undefined;
  firstRoundAt: Instant;
  roundStartedAt: Instant;
  rounds: number;
  silentRounds: number;
  controlAnswers: number;
  isConclusive: boolean;
  suspectSince: Instant;
};

export class Checks {
  /** At most one for each port of a Service. */
  readonly #checks = new Map<string, Check>();
  /** The checks between two rounds, with the time of the next. Each map has a constant delay, so its earliest comes first. */
  readonly #waiting = new Map<Check, Instant>();
  readonly #waitingBriefly = new Map<Check, Instant>();
  readonly #due = new FairQueue<Check>();
  readonly #failing = new Set<Check>();
  #failingList: readonly FailingPort[] | undefined;
  /** For the ports that have recovered within the last hour. */
  readonly #dampers = new Map<string, FlapDamper>();
  readonly #budget = new TokenBucket(MAX_ROUNDS_PER_S, MAX_ROUNDS_PER_S / 4);

  /** The ports that fail through this host, the oldest failure first. The same array until they change. */
  get failing(): readonly FailingPort[] {
    this.#failingList ??= Array.from(this.#failing, ({ port, suspectSince, isConclusive }) => ({
      ...port,
      since: suspectSince,
      isConclusive,
    }));
    return this.#failingList;
  }

  /** When to call `startRounds()`. `NEVER` without checks. */
  deadline(): Instant {
    const [[nextAt = NEVER], [soonAt = NEVER]] = [this.#waiting.values(), this.#waitingBriefly.values()];
    return earliest(nextAt, soonAt, this.#due.length > 0 ? this.#budget.readyAt(1) : NEVER);
  }

  has(port: ServicePortAt): boolean {
    return this.#checks.has(keyOf(port));
  }

  /** Call this when the port or its endpoints have changed, or its VIP has come to this host. */
  request(port: ServicePortAt, now: Instant): void {
    const running = this.#checks.get(keyOf(port));
    if (running === undefined) return this.#beginAfterChange(port, now);
    running.changedAt = now;
    running.silentRounds = 0;
  }

  /** Begins a check without delay, unless the port has one. */
  begin(port: ServicePortAt): void {
    if (!this.has(port)) this.#enqueue(this.#add(port, undefined));
  }

  /** Returns the rounds to run now. Each must be followed by `finishRound()`. */
  startRounds(now: Instant): readonly Round[] {
    for (const waiting of [this.#waitingBriefly, this.#waiting])
      for (const [check, dueAt] of waiting) {
        if (dueAt > now) break;
        waiting.delete(check);
        this.#enqueue(check);
      }
    const count = this.#budget.take(this.#due.length, now);
    return Array.from({ length: count }, () => this.#due.shift()).flatMap((check) => {
      if (check === undefined) return [];
      [check.firstRoundAt, check.roundStartedAt] = [earliest(check.firstRoundAt, now), now];
      const isSuspect = check.controlAnswers > 0;
      const needsEvidence = isSuspect ? check.controlAnswers < MIN_CONTROL_ANSWERS : check.rounds === 1;
      const probes = needsEvidence ? PROBES_PER_COMPARISON : 1;
      return { port: check.port, number: check.rounds++, isSuspect, probes };
    });
  }

  finishRound({ port, number }: Round, result: RoundResult, now: Instant): void {
    const check = this.#checks.get(keyOf(port));
    if (check === undefined) return;
    if (result.kind === 'passed') return this.#pass(check, now);
    check.controlAnswers += result.controlAnswers;
    check.silentRounds = result.controlAnswers > 0 ? 0 : check.silentRounds + 1;
    // Without a change there is no kube-proxy to wait for, and the port's next turn will come.
    const isHopeless = check.changedAt === undefined && check.controlAnswers === 0 && number > 0;
    if (isHopeless || check.silentRounds >= MAX_SILENT_ROUNDS) return this.#end(check);
    if (result.controlAnswers > 0) {
      if (result.isConclusive && !check.isConclusive) {
        check.isConclusive = true;
        if (this.#failing.has(check)) this.#failingList = undefined;
      }
      // The first round has no control, so the second one speaks for it.
      check.suspectSince = earliest(
        check.suspectSince,
        number === 1 ? check.firstRoundAt : check.roundStartedAt,
      );
      if (check.controlAnswers >= MIN_CONTROL_ANSWERS && now >= this.#verdictAt(check, now))
        this.#fail(check);
    }
    const isNearVerdict = check.controlAnswers > 0 && now < after(check.suspectSince, PATIENCE_MS);
    if (number === 0 || isNearVerdict) this.#waitingBriefly.set(check, after(now, QUICK_DELAY_MS));
    else this.#waiting.set(check, after(now, ROUND_DELAY_MS));
  }

  #verdictAt({ port, suspectSince }: Check, now: Instant): Instant {
    const damper = this.#dampers.get(keyOf(port));
    damper?.resetIfExpired(now);
    return after(suspectSince, PATIENCE_MS + (damper?.delay ?? 0));
  }

  #pass(check: Check, now: Instant): void {
    const { port, changedAt, roundStartedAt } = check;
    if (this.#failing.has(check)) {
      for (const [key, old] of this.#dampers) if (old.hasExpired(now)) this.#dampers.delete(key);
      const damper = this.#dampers.get(keyOf(port)) ?? new FlapDamper(REPEAT_DAMPING);
      this.#dampers.set(keyOf(port), damper);
      damper.recordFlap();
      damper.stableSince = now;
    }
    this.#end(check);
    // The answer may have come from a pod that was about to go.
    if (changedAt !== undefined && after(changedAt, ROUND_DELAY_MS) > roundStartedAt)
      this.#beginAfterChange(port, now);
  }

  #beginAfterChange(port: ServicePortAt, now: Instant): void {
    this.#waiting.set(this.#add(port, now), after(now, ROUND_DELAY_MS));
  }

  #add(port: ServicePortAt, changedAt: Instant | undefined): Check {
    const times = { changedAt, firstRoundAt: NEVER, roundStartedAt: NEVER, suspectSince: NEVER };
    const check = { port, ...times, rounds: 0, silentRounds: 0, controlAnswers: 0, isConclusive: false };
    this.#checks.set(keyOf(port), check);
    return check;
  }

  #enqueue(check: Check): void {
    const tenant = namespaceOf(check.port.service);
    // If a thousand VIPs fail at once and took turns, it would be many minutes until the first verdict.
    const isNearVerdict = check.controlAnswers > 0 ? !this.#failing.has(check) : check.rounds === 1;
    if (isNearVerdict) this.#due.pushFirst(tenant, check);
    else this.#due.push(tenant, check);
    const evicted = this.#due.length > MAX_DUE_CHECKS ? this.#due.evict() : undefined;
    if (evicted !== undefined) this.#end(evicted);
  }

  #fail(check: Check): void {
    if (!this.#failing.has(check)) this.#failingList = undefined;
    this.#failing.add(check);
  }

  #end(check: Check): void {
    this.#checks.delete(keyOf(check.port));
    if (this.#failing.delete(check)) this.#failingList = undefined;
  }
}

function keyOf({ service, ip, port }: ServicePortAt): string {
  return `${service} ${ip} ${port}`;
}
