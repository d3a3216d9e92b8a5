/**
 * This host's checks of itself, each of one port of a Service. A check consists of rounds, which send as many probes through another
 * host, the control, as through this one. Any answer through this host ends it, whether a probe or a client gets it.
 *
 *   state      only the control answers                       nobody answers
 *   unclear    suspect                                        ends after a few controls; while clients fail, an outage after PATIENCE_MS
 *   suspect    early, while clients fail; later failing       ends after MAX_SILENT_ROUNDS
 *   early      failing after PATIENCE_MS                      the same
 *   failing    failing                                        the same
 *   outage     suspect                                        ends when no client has tried for OUTAGE_LASTS_MS
 *
 * An early verdict moves only the port's own VIP, and only if that costs clients nothing. So it needs less time and less proof.
 */

import { FairQueue, namespaceOf } from '../../lib/fair-share.ts';
import { FlapDamper } from '../../lib/flap-damper.ts';
import { after, earliest, type Instant, NEVER } from '../../lib/time.ts';
import { TokenBucket } from '../../lib/token-bucket.ts';
import type { ServicePortAt } from './types.ts';

/** The time between most rounds. */
export const ROUND_DELAY_MS = 3_000;
/** The time between the first rounds, and between those that lead to a verdict. */
const QUICK_DELAY_MS = 500;
/** How long a port must go unanswered through this host. A busy or restarting kube-proxy usually needs less. */
export const PATIENCE_MS = 10_000;
export const EARLY_PATIENCE_MS = 2_000;
/** More patience for a port that has failed and recovered. A limit on connections per source follows the VIP from host to host. */
const REPEAT_DAMPING = { firstDelay: 60_000, factor: 2, maxDelay: 960_000, expiryMs: 3_600_000 };
/** After an early verdict that has ended, the next one must wait for this long. */
export const EARLY_AGAIN_AFTER_MS = 60_000;
/** If both hosts are alike, each answer is as likely to come through either. So chance explains this many once in 2^24 checks. */
export const MIN_CONTROL_ANSWERS = 24;
/** One long series must give this many, although half of the pods may be on this host, and share its fault. */
export const MIN_EARLY_ANSWERS = 10;
export const PROBES_PER_COMPARISON = 6;
/** The controls that are tried in quick succession, because one may share the fault. */
const MAX_QUICK_CONTROLS = 3;
export const MAX_SILENT_ROUNDS = 10;
/** Clients count as failing for this long after their last attempt. Their next check of the port begins no sooner than that, either. */
export const CLIENTS_LAST_MS = 5_000;
export const OUTAGE_LASTS_MS = 30_000;
export const MAX_ROUNDS_PER_S = 20;
/** Beyond this many checks that wait for their turn, the namespace with the most loses one. */
export const MAX_DUE_CHECKS = 16_384;

export type Round = {
  readonly port: ServicePortAt;
  /** From 0. */
  readonly number: number;
  /** An answer to a client counts if it is newer. */
  readonly since: Instant;
  readonly isSuspect: boolean;
  readonly isFailing: boolean;
  readonly hasControl: boolean;
  readonly hasClients: boolean;
  /** Clients wait for the result. So a long series follows at once if only the control answers. */
  readonly isHurried: boolean;
  /** How many probes to send through each host. */
  readonly probes: number;
};

export type RoundResult =
  /** This host has answered, or is not to blame. */
  | { readonly kind: 'passed'; readonly isAnswered: boolean }
  | {
      readonly kind: 'unanswered';
      readonly controlAnswers: number;
      readonly isConclusive?: boolean;
      /** A NetworkPolicy could explain the result too. */
      readonly isAmbiguous?: boolean;
      /** The probes were sent, and the port is known to answer probes when it works. */
      readonly showsOutage?: boolean;
    };

/**
 * `since`: from then on, only the control has answered. `isConclusive`: as in `Comparison`, for any control that has answered. An early
 * verdict never is.
 */
export type FailingPort = ServicePortAt & {
  readonly since: Instant;
  readonly isConclusive: boolean;
  readonly isEarly: boolean;
};

/** Clients that get no answer on the port. `mayLeaveEarly`: a move of its VIP would keep all connections. */
export type FailingClients = { readonly since: Instant; readonly mayLeaveEarly: boolean };

type Check = {
  readonly port: ServicePortAt;
  clients?: FailingClients & { readonly lastAt: Instant };
  verdict?: 'early' | 'failing' | 'outage' | undefined;
  since: Instant;
  roundStartedAt: Instant;
  rounds: number;
  /** The rounds with a control that has not answered, since the last one that has. */
  silentRounds: number;
  controlAnswers: number;
  isConclusive: boolean;
  suspectSince: Instant;
};

export type Verdicts = {
  /** The ports that fail through this host, the oldest failure first. */
  readonly failing: readonly FailingPort[];
  /** The ports on which clients fail, and no host answers a probe. */
  readonly outages: readonly ServicePortAt[];
};

export class Checks {
  /** At most one for each port of a Service. */
  readonly #checks = new Map<string, Check>();
  /** The checks between two rounds, with the time of the next. Each map has a constant delay, so its earliest comes first. */
  readonly #waiting = new Map<Check, Instant>();
  readonly #waitingBriefly = new Map<Check, Instant>();
  readonly #due = new FairQueue<Check>();
  readonly #judged = new Set<Check>();
  #verdicts: Verdicts | undefined;
  /** For the ports that have recovered within the last hour, from a full or an early verdict. */
  readonly #dampers = new Map<string, FlapDamper>();
  /** When a check that clients had begun has ended, the earliest first. */
  readonly #endedAt = new Map<string, Instant>();
  readonly #budget = new TokenBucket(MAX_ROUNDS_PER_S, MAX_ROUNDS_PER_S);

  /** The same object until they change. */
  get verdicts(): Verdicts {
    if (this.#verdicts !== undefined) return this.#verdicts;
    const all = [...this.#judged];
    this.#verdicts = {
      failing: all.flatMap(({ port, suspectSince: since, isConclusive, verdict }) => {
        const isEarly = verdict === 'early';
        return verdict === 'outage'
          ? []
          : { ...port, since, isConclusive: isConclusive && !isEarly, isEarly };
      }),
      outages: all.flatMap(({ port, verdict }) => (verdict === 'outage' ? port : [])),
    };
    return this.#verdicts;
  }

  /** When to call `startRounds()`. `NEVER` without checks. */
  deadline(): Instant {
    const [[nextAt = NEVER], [soonAt = NEVER]] = [this.#waiting.values(), this.#waitingBriefly.values()];
    return earliest(nextAt, soonAt, this.#due.length > 0 ? this.#budget.readyAt(1) : NEVER);
  }

  has(port: ServicePortAt): boolean {
    return this.#checks.has(keyOf(port));
  }

  /** Begins a check, unless the port has one. */
  begin(port: ServicePortAt): void {
    if (!this.has(port)) this.#enqueue(this.#add(port, NEVER));
  }

  /** Call this whenever further clients have got no answer on the port. */
  hurry(port: ServicePortAt, { since, mayLeaveEarly }: FailingClients, now: Instant): void {
    for (const [key, at] of this.#endedAt) {
      if (now < after(at, CLIENTS_LAST_MS)) break;
      this.#endedAt.delete(key);
    }
    const running = this.#checks.get(keyOf(port));
    if (running === undefined && this.#endedAt.has(keyOf(port))) return;
    const check = running ?? this.#add(port, since);
    const isNews = check.clients === undefined;
    check.clients = { since: check.clients?.since ?? since, mayLeaveEarly, lastAt: now };
    if (running === undefined || (isNews && this.#waiting.delete(check))) this.#enqueue(check);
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
    return Array.from({ length: count }, () => this.#due.shift()).flatMap((check) =>
      check === undefined ? [] : startRound(check, now),
    );
  }

  finishRound({ port, number, hasControl }: Round, result: RoundResult, now: Instant): void {
    const check = this.#checks.get(keyOf(port));
    if (check === undefined) return;
    if (result.kind === 'passed') return this.#pass(check, now);
    check.controlAnswers += result.controlAnswers;
    check.silentRounds = result.controlAnswers > 0 ? 0 : check.silentRounds + Number(hasControl);
    if (isOver(check, now)) return this.#end(check, now);
    if (result.controlAnswers > 0) {
      // The first round may have no control, so the second one speaks for it.
      check.suspectSince = earliest(check.suspectSince, number <= 1 ? check.since : check.roundStartedAt);
      if (result.isConclusive && !check.isConclusive) {
        check.isConclusive = true;
        if (check.verdict !== undefined) this.#verdicts = undefined;
      }
      this.#setVerdict(check, this.#verdictOnSuspect(check, result.isAmbiguous === true, now));
    } else if (check.controlAnswers === 0 && result.showsOutage && haveClientsWaited(check))
      this.#setVerdict(check, 'outage');
    const isUrgent =
      check.controlAnswers > 0
        ? now < after(check.suspectSince, PATIENCE_MS)
        : check.silentRounds < MAX_QUICK_CONTROLS;
    if (isUrgent) this.#waitingBriefly.set(check, after(now, QUICK_DELAY_MS));
    else this.#waiting.set(check, after(now, ROUND_DELAY_MS));
  }

  #verdictOnSuspect(check: Check, isAmbiguous: boolean, now: Instant): Check['verdict'] {
    const { port, verdict, clients, controlAnswers, suspectSince } = check;
    const damper = this.#dampers.get(keyOf(port));
    damper?.resetIfExpired(now);
    // Clients should not pay for a host's second fault with a minute.
    const delay = clients !== undefined && damper?.flaps === 1 ? 0 : (damper?.delay ?? 0);
    const isProven = controlAnswers >= MIN_CONTROL_ANSWERS && now >= after(suspectSince, PATIENCE_MS + delay);
    if (verdict === 'failing' || isProven) return 'failing';
    const isCalm =
      damper === undefined || now >= after(damper.stableSince, EARLY_AGAIN_AFTER_MS + damper.delay);
    const isDue = controlAnswers >= MIN_EARLY_ANSWERS && now >= after(suspectSince, EARLY_PATIENCE_MS);
    return verdict === 'early' || (clients?.mayLeaveEarly && isCalm && isDue && !isAmbiguous)
      ? 'early'
      : undefined;
  }

  #pass(check: Check, now: Instant): void {
    if (check.verdict === 'early' || check.verdict === 'failing') {
      for (const [key, old] of this.#dampers) if (old.hasExpired(now)) this.#dampers.delete(key);
      const damper = this.#dampers.getOrInsert(keyOf(check.port), new FlapDamper(REPEAT_DAMPING));
      // After a hiccup, the next full verdict must not be later than it would have been without the early one.
      if (check.verdict === 'failing') damper.recordFlap();
      damper.stableSince = now;
    }
    this.#end(check, now);
  }

  #add(port: ServicePortAt, since: Instant): Check {
    const times = { since, roundStartedAt: NEVER, suspectSince: NEVER };
    const check = { port, ...times, rounds: 0, silentRounds: 0, controlAnswers: 0, isConclusive: false };
    this.#checks.set(keyOf(port), check);
    return check;
  }

  #enqueue(check: Check): void {
    const tenant = namespaceOf(check.port.service);
    // If a thousand VIPs fail at once and took turns, it would be many minutes until the first verdict.
    const hasBegun = check.rounds > 0 || check.clients !== undefined;
    const isNearVerdict =
      check.controlAnswers > 0 ? check.verdict !== 'failing' : hasBegun && check.silentRounds === 0;
    if (isNearVerdict) this.#due.pushFirst(tenant, check);
    else this.#due.push(tenant, check);
    const evicted = this.#due.length > MAX_DUE_CHECKS ? this.#due.evict() : undefined;
    if (evicted !== undefined) this.#remove(evicted);
  }

  #setVerdict(check: Check, verdict: Check['verdict']): void {
    if (verdict === check.verdict) return;
    check.verdict = verdict;
    this.#verdicts = undefined;
    if (verdict === undefined) this.#judged.delete(check);
    else this.#judged.add(check);
  }

  #end(check: Check, now: Instant): void {
    this.#remove(check);
    const key = keyOf(check.port);
    this.#endedAt.delete(key);
    if (check.clients !== undefined) this.#endedAt.set(key, now);
  }

  #remove(check: Check): void {
    this.#checks.delete(keyOf(check.port));
    this.#setVerdict(check, undefined);
  }
}

function startRound(check: Check, now: Instant): Round {
  const { port, clients, controlAnswers, silentRounds } = check;
  [check.since, check.roundStartedAt] = [earliest(check.since, now), now];
  const [isSuspect, hasClients] = [controlAnswers > 0, clients !== undefined];
  // Most checks without clients end with one answer.
  const hasControl = hasClients || check.rounds > 0;
  const needsEvidence = isSuspect
    ? controlAnswers < MIN_CONTROL_ANSWERS
    : hasControl && silentRounds < MAX_QUICK_CONTROLS;
  return {
    port,
    number: check.rounds++,
    since: check.since,
    isSuspect,
    isFailing: check.verdict === 'failing',
    hasControl,
    hasClients,
    isHurried: needsEvidence && clients?.mayLeaveEarly === true && controlAnswers < MIN_EARLY_ANSWERS,
    probes: needsEvidence ? PROBES_PER_COMPARISON : 1,
  };
}

function isOver({ controlAnswers, silentRounds, clients, verdict }: Check, now: Instant): boolean {
  if (controlAnswers > 0) return silentRounds >= MAX_SILENT_ROUNDS;
  const lastsMs = verdict === 'outage' ? OUTAGE_LASTS_MS : CLIENTS_LAST_MS;
  return (
    silentRounds >= MAX_QUICK_CONTROLS && (clients === undefined || now > after(clients.lastAt, lastsMs))
  );
}

/** One client's retransmissions end sooner. */
function haveClientsWaited({ clients }: Check): boolean {
  return clients !== undefined && clients.lastAt >= after(clients.since, PATIENCE_MS);
}

function keyOf({ service, ip, port }: ServicePortAt): string {
  return `${service} ${ip} ${port}`;
}
