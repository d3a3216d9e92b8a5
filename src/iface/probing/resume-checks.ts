import { formatPrefix, type Ip, type Prefix, prefixContains } from '../../lib/ip.ts';
import { after, earliest, type Instant, latest, NEVER } from '../../lib/time.ts';
import type { TokenBucket } from '../../lib/token-bucket.ts';
import type { IfIndex } from '../types.ts';
import { TAKE_OVER_PROBE_INTERVAL_MS, TAKE_OVER_PROBES } from './failover-probe-group.ts';
import { SAMPLES } from './failover-probes.ts';
import type { ProbeFrame } from './probing.ts';

/**
 * Other hosts may have taken addresses of this host while it did not run or heard nobody. Even when a peer has confirmed
 * its claims, lbd probes for the addresses before it renews or announces them again (safety rule 3). A few addresses stand
 * for all of a subnet, each time others, because a host that takes over takes all that it can.
 *
 *   (none) ──renewals allowed again──► asking ──3 probes, silence──► (none): go on
 *     ▲                                  │ └──a member answers──► comparing ──COMPARE_MS──► (none): go on
 *     └───────────forbidden again────────┴──────────────────────────┘
 *
 * comparing: lbd probes for each of the other addresses once. A member that answers is told the claims, and the host
 * with the lower epoch lets go.
 *
 * The lifetimes run meanwhile. After INTERRUPTIONS checks in a row that a new pause of the host cut short, a
 * short check is enough. If the NIC does not take the probes, lbd stops waiting for it after UNSENT_RETRIES,
 * because a peer was heard on it.
 */
export const WIRE_CHECK_MS = TAKE_OVER_PROBES * TAKE_OVER_PROBE_INTERVAL_MS;
/** Time for the claims to reach a member that answers and, when they are outdated, for its reply. */
export const COMPARE_MS = 200;
export const INTERRUPTIONS = 3;
const SHORT_MS = 5;
const UNSENT_RETRY_MS = 50;
const UNSENT_RETRIES = 5;

/** One subnet of a NIC. Undefined means all its subnets, or all NICs. */
export type Scope = { readonly ifIndex: IfIndex | undefined; readonly subnet?: Prefix | undefined };

type Held = { readonly ip: Ip; readonly ifIndex: IfIndex };

type Check = {
  readonly scope: Scope;
  /** The check covers only addresses that were held before this. */
  readonly startedAt: Instant;
  readonly held: readonly Held[];
  readonly samples: readonly Held[];
  readonly intervalMs: number;
  /** Rounds of probes left to send. */
  rounds: number;
  /** When the next round, or the end, is due. */
  nextAt: Instant;
  unsent: number;
  /** While comparing: the addresses left to probe for. */
  others: Held[] | undefined;
};

export type CheckRound = { readonly frames: readonly ProbeFrame[]; readonly ended: readonly Scope[] };

const NOTHING: CheckRound = { frames: [], ended: [] };

export class ResumeChecks {
  readonly #budget: TokenBucket;
  readonly #checks = new Map<string, Check>();
  /** How many checks in a row were interrupted. */
  readonly #interrupted = new Map<string, number>();
  #turn = 0;

  constructor(budget: TokenBucket) {
    this.#budget = budget;
  }

  /** Starts a check. lbd renews none of `held` before the check has ended. `held` may be in any order. */
  begin(scope: Scope, held: readonly Held[], now: Instant): void {
    const key = scopeKey(scope);
    if (held.length === 0) {
      this.#interrupted.delete(key);
      return;
    }
    const isShort = (this.#interrupted.get(key) ?? 0) >= INTERRUPTIONS;
    this.#turn += 1;
    this.#checks.set(key, {
      scope,
      startedAt: now,
      held,
      samples: spread(held, this.#turn),
      intervalMs: isShort ? SHORT_MS : TAKE_OVER_PROBE_INTERVAL_MS,
      rounds: isShort ? 1 : TAKE_OVER_PROBES,
      nextAt: now,
      unsent: 0,
      others: undefined,
    });
  }

  /** Renewals are forbidden there again: the check ends without a result. */
  interrupt(scope: Scope): void {
    const keys = scope.ifIndex === undefined ? [...this.#checks.keys()] : [scopeKey(scope)];
    for (const key of keys)
      if (this.#checks.delete(key)) this.#interrupted.set(key, (this.#interrupted.get(key) ?? 0) + 1);
  }

  /** Whether an address that is held since then waits for the end of a check. */
  covers(ifIndex: IfIndex, ip: Ip, since: Instant): boolean {
    for (const { scope, startedAt } of this.#checks.values())
      if (since < startedAt && isIn(scope, ifIndex, ip)) return true;
    return false;
  }

  /** A member claims an address that is held here. */
  memberHeard(ifIndex: IfIndex, ip: Ip, now: Instant): void {
    for (const check of this.#checks.values()) {
      if (check.others !== undefined || !isIn(check.scope, ifIndex, ip)) continue;
      check.others = check.held.filter((held) => !check.samples.includes(held));
      check.nextAt = after(now, COMPARE_MS);
    }
  }

  /** The NIC did not send the last frames for these: silence after them proves nothing. */
  unsent(ips: readonly Ip[], now: Instant): void {
    for (const check of this.#checks.values()) {
      if (check.others !== undefined || check.unsent >= UNSENT_RETRIES) continue;
      if (!check.samples.some(({ ip }) => ips.includes(ip))) continue;
      check.unsent += 1;
      check.rounds += 1;
      check.nextAt = after(now, UNSENT_RETRY_MS);
    }
  }

  /** Sends the probes that are due and within the budget. lbd may renew what it still holds in the scopes that have `ended`. */
  advance(now: Instant): CheckRound {
    if (this.#checks.size === 0) return NOTHING;
    const frames: ProbeFrame[] = [];
    const ended: Scope[] = [];
    for (const [key, check] of this.#checks) {
      const asked = check.others === undefined ? this.#askSamples(check, now) : this.#askOthers(check, now);
      for (const { ip, ifIndex } of asked) frames.push({ ip, ifIndex });
      if (check.rounds > 0 || now < check.nextAt || (check.others?.length ?? 0) > 0) continue;
      this.#checks.delete(key);
      this.#interrupted.delete(key);
      ended.push(check.scope);
    }
    return { frames, ended };
  }

  deadline(): Instant {
    let first: Instant = NEVER;
    for (const check of this.#checks.values()) {
      if (check.others !== undefined && check.others.length > 0) return this.#budget.readyAt(1);
      first = earliest(first, check.nextAt);
    }
    return latest(first, this.#budget.readyAt(SAMPLES));
  }

  #askSamples(check: Check, now: Instant): readonly Held[] {
    const { samples, intervalMs } = check;
    if (check.rounds === 0 || now < check.nextAt || !this.#budget.takeAll(samples.length, now)) return [];
    check.rounds -= 1;
    check.nextAt = after(now, intervalMs);
    return samples;
  }

  #askOthers(check: Check, now: Instant): readonly Held[] {
    check.rounds = 0;
    const { others = [], nextAt } = check;
    const asked = others.splice(0, this.#budget.take(others.length, now));
    if (asked.length > 0) check.nextAt = latest(nextAt, after(now, TAKE_OVER_PROBE_INTERVAL_MS));
    return asked;
  }
}

export function scopeKey({ ifIndex, subnet }: Scope): string {
  return `${ifIndex ?? ''} ${subnet === undefined ? '' : formatPrefix(subnet)}`;
}

export function isIn({ ifIndex, subnet }: Scope, on: IfIndex, ip: Ip): boolean {
  return (ifIndex === undefined || ifIndex === on) && (subnet === undefined || prefixContains(subnet, ip));
}

/** Chooses SAMPLES of them, as far apart in the list as possible. */
function spread(held: readonly Held[], turn: number): readonly Held[] {
  const count = Math.min(SAMPLES, held.length);
  return Array.from({ length: count }, (_, index) =>
    held.at((turn + Math.floor((index * held.length) / count)) % held.length),
  ).filter((each) => each !== undefined);
}
