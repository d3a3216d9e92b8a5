/**
 * Probes each held VIP periodically, to detect a machine that has started to use the address without announcing it.
 *
 * Each NIC and address family has its own scan, which takes `SCAN_PERIOD_MS`. A scan with too many VIPs for that period is "long": it
 * sends half as many frames per second, preferably when lbd is already awake for other work.
 */

import { familyOf, type Ip } from '../../lib/ip.ts';
import { after, earliest, type Instant, latest, NEVER } from '../../lib/time.ts';
import type { IfIndex } from '../types.ts';
import type { FrameRateLimiter } from '../wire/frame-rate-limit.ts';
import type { ProbeFrame } from './probing.ts';

/**
 * The minimum time between bursts of probes, unless a scan is catching up. Probes are batched because a wake-up costs an idle host
 * more than the frames do. `FrameRateLimiter` allows at most one full burst per second.
 */
const MIN_BURST_GAP_MS = 1_055;
/** How often lbd probes each held VIP for a duplicate address. This leaves a second for delays within the 10 s detection target. */
const SCAN_PERIOD_MS = 8 * MIN_BURST_GAP_MS;
/** The most conflict probes sent at once per NIC and family. Switches allow 15 ARP frames per second, so nine urgent ones still fit. */
const MAX_PROBES_PER_BURST = 5;
/** The interval between bursts of probes if a NIC has too many VIPs for `SCAN_PERIOD_MS`. A burst may be up to a second early. */
const LONG_SCAN_BURST_GAP_MS = 2 * MIN_BURST_GAP_MS;
/** If the periodic conflict probes fall behind schedule, lbd probes faster to recover at most this much time. */
const MAX_CATCH_UP_MS = 2_000;

type Scan = {
  readonly ifIndex: IfIndex;
  /** The VIPs to scan, starting with the next one to probe. */
  readonly ips: Set<Ip>;
  /** When the next burst of probes is due. May be in the past if the rate limit delayed the scan. */
  dueAt: Instant;
  /** The earliest time for the next burst of probes, even if it is overdue. */
  notBefore: Instant;
  probesSentInBurst: number;
};

type MayProbe = (ip: Ip, ifIndex: IfIndex) => boolean | undefined;

export class ConflictScan {
  readonly #scans = new Map<string, Scan>();
  readonly #rateLimiter: FrameRateLimiter;

  constructor(rateLimiter: FrameRateLimiter) {
    this.#rateLimiter = rateLimiter;
  }

  /** Starts probing a newly held VIP for conflicts. It goes last in its NIC's rotation. */
  join(ip: Ip, ifIndex: IfIndex, now: Instant): void {
    const key = keyOf(ip, ifIndex);
    const firstAt = after(now, SCAN_PERIOD_MS);
    const scan = this.#scans.get(key) ?? {
      ifIndex,
      ips: new Set(),
      dueAt: firstAt,
      notBefore: now,
      probesSentInBurst: 0,
    };
    this.#scans.set(key, scan);
    scan.ips.delete(ip);
    scan.ips.add(ip);
    scan.dueAt = earliest(scan.dueAt, after(now, burstIntervalMs(scan)));
  }

  leave(ip: Ip): void {
    for (const { ips } of this.#scans.values()) ips.delete(ip);
  }

  /** The time to probe each held VIP once, on the NIC and address family where that takes longest. */
  get longestPeriodMs(): number {
    let longestMs = SCAN_PERIOD_MS;
    for (const scan of this.#scans.values())
      if (exceedsScanPeriod(scan))
        longestMs = Math.max(longestMs, burstCountOf(scan) * LONG_SCAN_BURST_GAP_MS);
    return longestMs;
  }

  /** Returns the probes that are due. `mayProbe` returns false to skip a VIP, or undefined if it is no longer held on that NIC. */
  advance(now: Instant, mayProbe: MayProbe): readonly ProbeFrame[] {
    const frames: ProbeFrame[] = [];
    for (const [key, scan] of this.#scans) {
      if (earliestBurstAt(scan) > now) continue;
      for (const ip of this.#takeBurst(scan, now, mayProbe)) frames.push({ ip, ifIndex: scan.ifIndex });
      if (scan.ips.size === 0) this.#scans.delete(key);
    }
    return frames;
  }

  /** Returns the VIPs to probe in the current burst, as many as the rate limit allows. */
  #takeBurst(scan: Scan, now: Instant, mayProbe: MayProbe): readonly Ip[] {
    const { ips, ifIndex } = scan;
    const probed: Ip[] = [];
    // The loop moves each visited VIP to the end of the set. `take()` stops it after one pass.
    for (const ip of ips.values().take(ips.size)) {
      if (scan.probesSentInBurst >= probesPerBurst(scan)) break;
      const isAllowed = mayProbe(ip, ifIndex);
      if (isAllowed === true && !this.#rateLimiter.take('scan', ifIndex, ip, now)) {
        scan.notBefore = this.#rateLimiter.readyAt('scan', ifIndex, ip);
        return probed;
      }
      ips.delete(ip);
      if (isAllowed !== undefined) ips.add(ip);
      if (isAllowed !== true) continue;
      probed.push(ip);
      scan.probesSentInBurst += 1;
    }
    scan.probesSentInBurst = 0;
    scan.dueAt = after(latest(scan.dueAt, after(now, -MAX_CATCH_UP_MS)), burstIntervalMs(scan));
    scan.notBefore = after(now, MIN_BURST_GAP_MS / 2);
    return probed;
  }

  deadline(): Instant {
    let earliestAt: Instant = NEVER;
    for (const { dueAt, notBefore } of this.#scans.values())
      earliestAt = earliest(earliestAt, latest(dueAt, notBefore));
    return earliestAt;
  }

  /** The earliest time for the next periodic conflict probes. They may be sent before they are due, to share a wake-up. */
  get readyAt(): Instant {
    let earliestAt: Instant = NEVER;
    for (const scan of this.#scans.values()) earliestAt = earliest(earliestAt, earliestBurstAt(scan));
    return earliestAt;
  }
}

function exceedsScanPeriod({ ips }: Scan): boolean {
  return ips.size * MIN_BURST_GAP_MS > MAX_PROBES_PER_BURST * SCAN_PERIOD_MS;
}

function earliestBurstAt(scan: Scan): Instant {
  return latest(after(scan.dueAt, exceedsScanPeriod(scan) ? -MIN_BURST_GAP_MS : 0), scan.notBefore);
}

function probesPerBurst({ ips }: Scan): number {
  return Math.min(
    MAX_PROBES_PER_BURST,
    Math.max(1, Math.ceil((ips.size * MIN_BURST_GAP_MS) / SCAN_PERIOD_MS)),
  );
}

function burstCountOf(scan: Scan): number {
  return Math.max(1, Math.ceil(scan.ips.size / probesPerBurst(scan)));
}

function burstIntervalMs(scan: Scan): number {
  return exceedsScanPeriod(scan) ? LONG_SCAN_BURST_GAP_MS : SCAN_PERIOD_MS / burstCountOf(scan);
}

function keyOf(ip: Ip, ifIndex: IfIndex): string {
  return `${ifIndex} ${familyOf(ip)}`;
}
