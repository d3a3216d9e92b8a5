import { formatPrefix, type Ip, type Prefix, prefixContains } from '../../lib/ip.ts';
import { after, earliest, type Instant, latest, NEVER } from '../../lib/time.ts';
import type { TokenBucket } from '../../lib/token-bucket.ts';
import type { IfIndex } from '../types.ts';
import { TAKE_OVER_PROBE_INTERVAL_MS, TAKE_OVER_PROBES } from './failover-probe-group.ts';
import { SAMPLES } from './failover-probes.ts';
import type { ProbeFrame } from './probing.ts';

/**
 * Probes held VIPs before lbd resumes renewing and announcing them after a pause or isolation, because other hosts may have acquired
 * them (safety rule 3). This applies even if a peer has confirmed this host's claims. A few rotating samples represent each subnet,
 * because a standby acquires all the VIPs that it can.
 *
 *   (none) ──renewals allowed again──► probing ──3 probes, no reply──► (none): resume
 *     ▲                                  │ └──a member replies──► comparing ──COMPARE_MS──► (none): resume
 *     └───────────forbidden again────────┴──────────────────────────┘
 *
 * While comparing, lbd probes each of the other VIPs once. It sends its claims to a member that replies, and the lower epoch loses.
 *
 * Kernel lifetimes keep running meanwhile. So after `MAX_INTERRUPTIONS` consecutive checks that another pause cut short, a short
 * check is enough. If the NIC fails to send, lbd stops waiting after `UNSENT_RETRIES`, because a peer was just received on it.
 */
export const WIRE_CHECK_MS = TAKE_OVER_PROBES * TAKE_OVER_PROBE_INTERVAL_MS;
/** Time for this host's claims to reach a member that also answers, and for that member's response if the claims are outdated. */
export const COMPARE_MS = 200;
export const INTERRUPTIONS = 3;
const SHORT_MS = 5;
const UNSENT_RETRY_MS = 50;
const UNSENT_RETRIES = 5;

/** One subnet of one NIC. An undefined field matches all subnets, or all NICs. */
export type Scope = { readonly ifIndex: IfIndex | undefined; readonly subnet?: Prefix | undefined };

type Held = { readonly ip: Ip; readonly ifIndex: IfIndex };

type Check = {
  readonly scope: Scope;
  /** The check covers only VIPs that were acquired before this time. */
  readonly startedAt: Instant;
  readonly held: readonly Held[];
  readonly samples: readonly Held[];
  readonly intervalMs: number;
  /** Rounds of probes left to send. */
  rounds: number;
  /** When the next round of probes, or the end of the check, is due. */
  nextAt: Instant;
  unsent: number;
  /** The VIPs left to probe after a member replied; undefined until then. */
  others: Held[] | undefined;
};

export type CheckRound = { readonly frames: readonly ProbeFrame[]; readonly ended: readonly Scope[] };

const NOTHING: CheckRound = { frames: [], ended: [] };

export class ResumeChecks {
  readonly #budget: TokenBucket;
  readonly #checks = new Map<string, Check>();
  /** The number of consecutive interrupted checks, by scope. */
  readonly #interrupted = new Map<string, number>();
  #turn = 0;

  constructor(budget: TokenBucket) {
    this.#budget = budget;
  }

  /** Starts a check of the `held` VIPs, in any order. lbd renews none of them until the check has ended. */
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

  /** Aborts the checks in `scope`, because renewals are forbidden again. */
  interrupt(scope: Scope): void {
    const keys = scope.ifIndex === undefined ? [...this.#checks.keys()] : [scopeKey(scope)];
    for (const key of keys)
      if (this.#checks.delete(key)) this.#interrupted.set(key, (this.#interrupted.get(key) ?? 0) + 1);
  }

  /** Whether a VIP that has been held since `since` must wait for a check to end. */
  covers(ifIndex: IfIndex, ip: Ip, since: Instant): boolean {
    for (const { scope, startedAt } of this.#checks.values())
      if (since < startedAt && isIn(scope, ifIndex, ip)) return true;
    return false;
  }

  /** Handles another member's ARP or NDP claim on a held VIP: extends the check to all VIPs in its scope. */
  memberHeard(ifIndex: IfIndex, ip: Ip, now: Instant): void {
    for (const check of this.#checks.values()) {
      if (check.others !== undefined || !isIn(check.scope, ifIndex, ip)) continue;
      check.others = check.held.filter((held) => !check.samples.includes(held));
      check.nextAt = after(now, COMPARE_MS);
    }
  }

  /** Repeats the probes that the NIC failed to send, because the lack of a reply to them proves nothing. */
  unsent(ips: readonly Ip[], now: Instant): void {
    for (const check of this.#checks.values()) {
      if (check.others !== undefined || check.unsent >= UNSENT_RETRIES) continue;
      if (!check.samples.some(({ ip }) => ips.includes(ip))) continue;
      check.unsent += 1;
      check.rounds += 1;
      check.nextAt = after(now, UNSENT_RETRY_MS);
    }
  }

  /** Returns the probes that are due and within the budget, and the scopes whose check has ended, where renewals may resume. */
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

/** Picks up to `SAMPLES` VIPs, as far apart in the list as possible. */
function spread(held: readonly Held[], turn: number): readonly Held[] {
  const count = Math.min(SAMPLES, held.length);
  return Array.from({ length: count }, (_, index) =>
    held.at((turn + Math.floor((index * held.length) / count)) % held.length),
  ).filter((each) => each !== undefined);
}
