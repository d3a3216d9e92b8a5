/**
 * Probes held VIPs before lbd resumes renewing and announcing them after a pause or isolation, because other hosts may have acquired
 * them (safety rule 3). This applies even if a peer has confirmed this host's election claims. A few rotating samples represent each
 * subnet, because a standby acquires all the VIPs that it can.
 *
 *   (none) ──renewals allowed again──► probing ──3 probes, no reply──► (none): resume
 *     ▲                                  │ └──a member replies──► comparing ──ELECTION_WAIT_MS──► (none): resume
 *     └───────────forbidden again────────┴──────────────────────────┘
 *
 * While comparing, lbd probes each of the other VIPs once. It sends its election claims to a member that replies, and the lower epoch loses.
 *
 * Kernel lifetimes keep running meanwhile. So after `MAX_INTERRUPTIONS` consecutive checks that another pause cut short, only the last
 * probe is repeated (`last-probe.ts`). If even its shortest wait does not fit between two stalls, a `RenewalPermit` keeps the VIPs alive.
 * If the NIC fails to send, lbd stops waiting after `MAX_SEND_RETRIES`, because a peer's packet has just arrived on it.
 */

import {
  formatPrefix,
  formatRange,
  type Ip,
  type IpRange,
  isInRanges,
  type Prefix,
  prefixContains,
} from '../../lib/ip.ts';
import { after, earliest, type Instant, latest, NEVER } from '../../lib/time.ts';
import type { TokenBucket } from '../../lib/token-bucket.ts';
import type { IfIndex } from '../types.ts';
import { FAILOVER_PROBE_COUNT, FAILOVER_PROBE_INTERVAL_MS } from './failover-probe-group.ts';
import { SAMPLE_COUNT } from './failover-probes.ts';
import { lastWaitMs, repeatAt } from './last-probe.ts';
import type { ProbeFrame } from './probing.ts';
import { RenewalPermit } from './renewal-permit.ts';

/** How long lbd probes its held VIPs after a stall or isolation before it renews them, if no machine replies. */
export const RESUME_CHECK_MS = FAILOVER_PROBE_COUNT * FAILOVER_PROBE_INTERVAL_MS;
/** How long renewals wait when another member also answers for a held VIP, so that the election can decide which host keeps it. */
export const ELECTION_WAIT_MS = 200;
export const MAX_INTERRUPTIONS = 3;
/** After this many interruptions, the wait for a reply has been as short as it gets. */
const STARVED_INTERRUPTIONS = 5;
const UNSENT_RETRY_MS = 50;
const MAX_SEND_RETRIES = 5;

/** One subnet of one NIC. An undefined field matches all subnets, or all NICs. */
export type RenewalScope = {
  readonly ifIndex: IfIndex | undefined;
  readonly subnet?: Prefix | undefined;
  /** The addresses of a VIP network. */
  readonly ranges?: readonly IpRange[] | undefined;
};

type HeldVip = { readonly ip: Ip; readonly ifIndex: IfIndex };

type ResumeCheck = {
  readonly scope: RenewalScope;
  /** When lbd began to probe its VIPs after a stall or isolation. VIPs that it acquired later can be renewed without waiting. */
  readonly startedAt: Instant;
  readonly held: readonly HeldVip[];
  readonly sampledVips: readonly HeldVip[];
  readonly intervalMs: number;
  probeRoundsLeft: number;
  /** When the next round of probes, or the end of the check, is due. */
  nextAt: Instant;
  unsentCount: number;
  /** Set until the extra probes for this permit have left. They go at once, because the next stall comes before any timer. */
  pendingPermit: RenewalPermit | undefined;
  /** The held VIPs that lbd has yet to probe. lbd normally probes only a few, and sets this once another member answers for one. */
  unprobedVips: HeldVip[] | undefined;
};

export type ResumeCheckOutput = {
  readonly frames: readonly ProbeFrame[];
  readonly endedScopes: readonly RenewalScope[];
};

const NO_OUTPUT: ResumeCheckOutput = { frames: [], endedScopes: [] };

export class ResumeChecks {
  readonly #probeBudget: TokenBucket;
  readonly #checks = new Map<string, ResumeCheck>();
  /** How many times in a row another stall or isolation interrupted the probes of held VIPs, by NIC and subnet. */
  readonly #interruptionCounts = new Map<string, number>();
  /** The permits of the NICs and subnets with at least `STARVED_INTERRUPTIONS`. */
  readonly #permits = new Map<string, { readonly scope: RenewalScope; readonly permit: RenewalPermit }>();
  #sampleOffset = 0;

  constructor(budget: TokenBucket) {
    this.#probeBudget = budget;
  }

  /** Starts probing a sample of the `held` VIPs after a stall or isolation. lbd renews none of them until this check has ended. */
  begin(scope: RenewalScope, held: readonly HeldVip[], now: Instant): void {
    const key = scopeKey(scope);
    if (held.length === 0) return this.#forgetInterruptions(key);
    const interruptionCount = this.#interruptionCounts.get(key) ?? 0;
    const isShort = interruptionCount >= MAX_INTERRUPTIONS;
    if (interruptionCount >= STARVED_INTERRUPTIONS && !this.#permits.has(key))
      this.#permits.set(key, { scope, permit: new RenewalPermit() });
    const permit = this.#permits.get(key)?.permit;
    permit?.onConfirmed();
    this.#sampleOffset += 1;
    this.#checks.set(key, {
      scope,
      startedAt: now,
      held,
      sampledVips: pickSamples(held, this.#sampleOffset),
      intervalMs: lastWaitMs(FAILOVER_PROBE_INTERVAL_MS, isShort ? interruptionCount : 0),
      probeRoundsLeft: isShort ? 1 : FAILOVER_PROBE_COUNT,
      nextAt: isShort ? repeatAt(now) : now,
      unsentCount: 0,
      pendingPermit: permit,
      unprobedVips: undefined,
    });
  }

  #forgetInterruptions(key: string): void {
    this.#interruptionCounts.delete(key);
    this.#permits.delete(key);
  }

  /** Whether this VIP's lifetime may be extended although stalls keep interrupting its probes. */
  permitsRenewal(ifIndex: IfIndex, ip: Ip, now: Instant): boolean {
    for (const { scope, permit } of this.#permits.values())
      if (permit.isValid(now) && isInScope(scope, ifIndex, ip)) return true;
    return false;
  }

  /** Aborts the probes of the held VIPs in `scope`, because this host has stalled or become isolated again. */
  interrupt(scope: RenewalScope): void {
    const keys = scope.ifIndex === undefined ? [...this.#checks.keys()] : [scopeKey(scope)];
    for (const key of keys) {
      this.#permits.get(key)?.permit.suspend();
      if (this.#checks.delete(key))
        this.#interruptionCounts.set(key, (this.#interruptionCounts.get(key) ?? 0) + 1);
    }
  }

  /** Whether lbd must finish probing after a stall or isolation before it renews this VIP. `since` is when it acquired the VIP. */
  blocksRenewal(ifIndex: IfIndex, ip: Ip, since: Instant): boolean {
    for (const { scope, startedAt } of this.#checks.values())
      if (since < startedAt && isInScope(scope, ifIndex, ip)) return true;
    return false;
  }

  /** Handles another member that answers for a held VIP: lbd then probes all VIPs on that NIC or subnet, not just a sample. */
  onMemberConflict(ifIndex: IfIndex, ip: Ip, now: Instant): void {
    for (const { scope, permit } of this.#permits.values())
      if (isInScope(scope, ifIndex, ip)) permit.revoke();
    for (const check of this.#checks.values()) {
      if (check.unprobedVips !== undefined || !isInScope(check.scope, ifIndex, ip)) continue;
      check.unprobedVips = check.held.filter((held) => !check.sampledVips.includes(held));
      check.nextAt = after(now, ELECTION_WAIT_MS);
    }
  }

  /** Repeats the probes that the NIC failed to send, because the lack of a reply to them proves nothing. */
  onUnsent(ips: readonly Ip[], now: Instant): void {
    for (const { permit } of this.#permits.values()) permit.revoke();
    for (const check of this.#checks.values()) {
      if (check.unprobedVips !== undefined || check.unsentCount >= MAX_SEND_RETRIES) continue;
      if (!check.sampledVips.some(({ ip }) => ips.includes(ip))) continue;
      check.unsentCount += 1;
      check.probeRoundsLeft += 1;
      check.nextAt = after(now, UNSENT_RETRY_MS);
    }
  }

  /** Returns the probes that are due and within the rate limit, and the NICs or subnets where renewals may now resume. */
  advance(now: Instant): ResumeCheckOutput {
    if (this.#checks.size === 0) return NO_OUTPUT;
    const frames: ProbeFrame[] = [];
    const endedScopes: RenewalScope[] = [];
    for (const [key, check] of this.#checks) {
      const probed =
        check.unprobedVips === undefined ? this.#probeSamples(check, now) : this.#probeRemaining(check, now);
      for (const { ip, ifIndex } of probed) frames.push({ ip, ifIndex });
      if (check.probeRoundsLeft > 0 || now < check.nextAt || (check.unprobedVips?.length ?? 0) > 0) continue;
      this.#checks.delete(key);
      this.#forgetInterruptions(key);
      endedScopes.push(check.scope);
    }
    return { frames, endedScopes };
  }

  deadline(): Instant {
    let earliestAt: Instant = NEVER;
    for (const check of this.#checks.values()) {
      if (check.unprobedVips !== undefined && check.unprobedVips.length > 0)
        return this.#probeBudget.readyAt(1);
      earliestAt = earliest(earliestAt, check.nextAt);
    }
    return latest(earliestAt, this.#probeBudget.readyAt(SAMPLE_COUNT));
  }

  #probeSamples(check: ResumeCheck, now: Instant): readonly HeldVip[] {
    const { sampledVips, intervalMs, pendingPermit } = check;
    if (pendingPermit !== undefined && this.#probeBudget.takeAll(sampledVips.length, now)) {
      check.pendingPermit = undefined;
      pendingPermit.onProbed(now);
      return sampledVips;
    }
    if (
      check.probeRoundsLeft === 0 ||
      now < check.nextAt ||
      !this.#probeBudget.takeAll(sampledVips.length, now)
    )
      return [];
    check.probeRoundsLeft -= 1;
    check.nextAt = after(now, intervalMs);
    return sampledVips;
  }

  #probeRemaining(check: ResumeCheck, now: Instant): readonly HeldVip[] {
    check.probeRoundsLeft = 0;
    const { unprobedVips = [], nextAt } = check;
    const probed = unprobedVips.splice(0, this.#probeBudget.take(unprobedVips.length, now));
    if (probed.length > 0) check.nextAt = latest(nextAt, after(now, FAILOVER_PROBE_INTERVAL_MS));
    return probed;
  }
}

export function scopeKey({ ifIndex, subnet, ranges = [] }: RenewalScope): string {
  return `${ifIndex ?? ''} ${subnet === undefined ? '' : formatPrefix(subnet)}${ranges.map(formatRange)}`;
}

export function isInScope({ ifIndex, subnet, ranges }: RenewalScope, nicIndex: IfIndex, ip: Ip): boolean {
  return (
    (ifIndex === undefined || ifIndex === nicIndex) &&
    (subnet === undefined || prefixContains(subnet, ip)) &&
    (ranges === undefined || isInRanges(ip, ranges))
  );
}

/** Picks up to `SAMPLE_COUNT` VIPs to probe, as far apart in the list as possible. */
function pickSamples(held: readonly HeldVip[], offset: number): readonly HeldVip[] {
  const count = Math.min(SAMPLE_COUNT, held.length);
  return Array.from({ length: count }, (_, index) =>
    held.at((offset + Math.floor((index * held.length) / count)) % held.length),
  ).filter((each) => each !== undefined);
}
