/**
 * The daemon's checks, each of one port of a Service through its VIP's owner. A check consists of rounds. Each round but the first
 * sends as many probes through another host, the control, as through the owner.
 *
 *   state      the owner answers   only the control answers              nobody answers
 *   new        ends                -                                     unclear
 *   unclear    ends                suspect                               ends after MAX_SILENT_ROUNDS
 *   suspect    ends                failing, with enough time and proof   ends after MAX_SILENT_ROUNDS
 *   failing    ends                failing                               ends after MAX_SILENT_ROUNDS
 *
 * A change of the Service never postpones a check or erases its evidence, so constant churn cannot starve it. It only makes sure that a
 * round follows the change.
 */

import type { MemberName } from '../../../election/types.ts';
import { FairQueue, namespaceOf } from '../../../lib/fair-share.ts';
import { after, earliest, type Instant, NEVER } from '../../../lib/time.ts';
import { TokenBucket } from '../../../lib/token-bucket.ts';
import type { ServicePortAt } from './types.ts';

/** The time before each round. A healthy kube-proxy has usually written its rules by the first. */
export const ROUND_DELAY_MS = 3_000;
/** How far the owner's rules may lag behind the control's. A busy or restarting kube-proxy needs less. */
export const PATIENCE_MS = 40_000;
/** If both hosts are alike, each answer is as likely to come through either. So chance explains this many once in 2^24 checks. */
export const MIN_CONTROL_ANSWERS = 24;
const PROBES_PER_SUSPECT_ROUND = 4;
export const MAX_SILENT_ROUNDS = 10;
export const MAX_ROUNDS_PER_S = 20;
/** Beyond this many checks that wait for their turn, the namespace with the most loses one. */
export const MAX_DUE_CHECKS = 16_384;

export type CheckedPort = ServicePortAt & { readonly owner: MemberName };

export type Round = {
  readonly port: CheckedPort;
  /** From 0. */
  readonly number: number;
  readonly isSuspect: boolean;
  /** How many probes to send through each host. */
  readonly probes: number;
};

export type RoundResult =
  /** The owner has answered, or there is no longer anything to check. */
  | { readonly kind: 'passed' }
  /** `mayWarn` is false while this host's view of the Service may be outdated. */
  | { readonly kind: 'unanswered'; readonly controlAnswers: number; readonly mayWarn: boolean };

type Check = {
  readonly port: CheckedPort;
  changedAt: Instant;
  roundStartedAt: Instant;
  rounds: number;
  silentRounds: number;
  controlAnswers: number;
  /** When the control first answered. */
  suspectSince: Instant;
};

export class Checks {
  /** At most one for each port of a Service, and those of former owners until their next round. */
  readonly #checks = new Map<string, Check>();
  /** The checks between two rounds, with the time of the next. The delay is constant, so the earliest comes first. */
  readonly #waiting = new Map<Check, Instant>();
  readonly #due = new FairQueue<Check>();
  readonly #failing = new Set<CheckedPort>();
  #failingList: readonly CheckedPort[] | undefined;
  readonly #budget = new TokenBucket(MAX_ROUNDS_PER_S, MAX_ROUNDS_PER_S / 4);

  /** The ports that fail through their owner, the oldest failure first. The same array until they change. */
  get failing(): readonly CheckedPort[] {
    this.#failingList ??= [...this.#failing];
    return this.#failingList;
  }

  /** When to call `startRounds()`. `NEVER` at rest. */
  deadline(): Instant {
    const [nextAt = NEVER] = this.#waiting.values();
    return earliest(nextAt, this.#due.length > 0 ? this.#budget.readyAt(1) : NEVER);
  }

  /** Call this when the port, its endpoints or its owner have changed. */
  request(port: CheckedPort, now: Instant): void {
    const running = this.#checks.get(keyOf(port));
    if (running === undefined) return this.#begin(port, now);
    running.changedAt = now;
    running.silentRounds = 0;
  }

  /** Returns the rounds to run now. Each must be followed by `finishRound()`. */
  startRounds(now: Instant): readonly Round[] {
    for (const [check, dueAt] of this.#waiting) {
      if (dueAt > now) break;
      this.#waiting.delete(check);
      this.#enqueue(check);
    }
    const count = this.#budget.take(this.#due.length, now);
    return Array.from({ length: count }, () => this.#due.shift()).flatMap((check) => {
      if (check === undefined) return [];
      check.roundStartedAt = now;
      const isSuspect = check.controlAnswers > 0;
      const probes = isSuspect ? PROBES_PER_SUSPECT_ROUND : 1;
      return { port: check.port, number: check.rounds++, isSuspect, probes };
    });
  }

  finishRound({ port }: Round, result: RoundResult, now: Instant): void {
    const check = this.#checks.get(keyOf(port));
    if (check === undefined) return;
    if (result.kind === 'passed') {
      this.#end(check);
      // The answer may have come from a pod that was about to go.
      if (after(check.changedAt, ROUND_DELAY_MS) > check.roundStartedAt) this.#begin(port, now);
      return;
    }
    check.controlAnswers += result.controlAnswers;
    check.silentRounds = result.controlAnswers > 0 ? 0 : check.silentRounds + 1;
    if (check.silentRounds >= MAX_SILENT_ROUNDS) return this.#end(check);
    if (result.controlAnswers > 0) {
      check.suspectSince = earliest(check.suspectSince, now);
      const hasLasted = check.roundStartedAt >= after(check.suspectSince, PATIENCE_MS);
      if (hasLasted && check.controlAnswers >= MIN_CONTROL_ANSWERS && result.mayWarn) this.#fail(check);
    }
    this.#waiting.set(check, after(now, ROUND_DELAY_MS));
  }

  #begin(port: CheckedPort, now: Instant): void {
    const times = { changedAt: now, roundStartedAt: NEVER, suspectSince: NEVER };
    const check = { port, ...times, rounds: 0, silentRounds: 0, controlAnswers: 0 };
    this.#checks.set(keyOf(port), check);
    this.#waiting.set(check, after(now, ROUND_DELAY_MS));
  }

  #enqueue(check: Check): void {
    const tenant = namespaceOf(check.port.service);
    // If a thousand VIPs fail at once and took turns, it would be many minutes until the first warning.
    const isNearVerdict = check.controlAnswers > 0 && !this.#failing.has(check.port);
    if (isNearVerdict) this.#due.pushFirst(tenant, check);
    else this.#due.push(tenant, check);
    const evicted = this.#due.length > MAX_DUE_CHECKS ? this.#due.evict() : undefined;
    if (evicted !== undefined) this.#end(evicted);
  }

  #fail({ port }: Check): void {
    if (!this.#failing.has(port)) this.#failingList = undefined;
    this.#failing.add(port);
  }

  #end({ port }: Check): void {
    this.#checks.delete(keyOf(port));
    if (this.#failing.delete(port)) this.#failingList = undefined;
  }
}

function keyOf({ service, ip, port, owner }: CheckedPort): string {
  return `${service} ${ip} ${port} ${owner}`;
}
