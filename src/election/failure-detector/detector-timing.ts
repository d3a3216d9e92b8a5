import type { ElectionSettings } from '../settings.ts';

/**
 * The timers of failure detection and isolation, counted from the last packet received. With the `lan` profile:
 *
 *   neighbour   0 ··50··100────────150─────────────200      heartbeats expected at 50, 100, 150
 *                        └ direct ─┴─ indirect ─────┴ failed
 *   segment     0 ··50··100────────150
 *                        └ probes ──┴ isolated
 *
 * A direct round is PROBES_PER_ROUND urgent heartbeats (which request a reply), every `inquiryEveryMs`. An indirect round adds TCP
 * and `indirect` relays. On a silent segment, this host also sends `ISOLATION_PROBES` urgent heartbeats to other members, and probes the
 * gateways.
 *
 * With packet loss p, a probe or its reply is lost with a = 1 - (1-p)^2, and a relayed one with b = 1 - (1-p)^4. With m missed
 * heartbeats, s direct rounds, i indirect rounds, k relays and n neighbours, the odds for each heartbeat received are:
 *
 *   false failure    p^m · a^(2s) · (a^2 · b^k)^i         lan, p = 0.05, k = 0:  8e-25    p = 0.3, k = 0:  4e-8
 *   false isolation  p^(2n) · a^((3+2n)s)                 lan, p = 0.05, n = 1:  1e-28    p = 0.3, n = 1:  4e-9
 *
 * This ignores TCP and the gateways. `watch-odds.test.ts` checks the formulas. A longer burst of loss is an outage: ARP or NDP then decides.
 */
export type DetectorTiming = {
  readonly heartbeatMs: number;
  readonly probeEveryMs: number;
  readonly directProbeAfterMs: number;
  readonly indirectProbeAfterMs: number;
  readonly indirectProbeMs: number;
  readonly detectionMs: number;
  /** The fewest rounds of indirect probes before a neighbour is declared failed. Elapsed time is not enough: this host may stall. */
  readonly minIndirectRounds: number;
  readonly isolationMs: number;
  readonly isolationProbeAfterMs: number;
  /** A host that expects peers in a subnet, but receives nothing there for this long, considers itself isolated. */
  readonly firstPeerTimeoutMs: number;
  /** Delay before a neighbour that reports itself isolated counts as failed. Our reply may still arrive and end its isolation. */
  readonly isolatedGraceMs: number;
  readonly stallMs: number;
  readonly relayCount: number;
};

export const PROBES_PER_ROUND = 2;
export const ISOLATION_PROBES = 3;
/** Minimum number of probe rounds before a host counts as isolated, even if timers are late. */
export const MIN_ISOLATION_ROUNDS = 2;

/** The time from a member's last packet until its neighbours declare it failed. */
export function detectionMs(settings: ElectionSettings): number {
  const { heartbeatMs, missedHeartbeats, heartbeatSlackMs, inquiryMs } = settings;
  return heartbeatMs * missedHeartbeats + heartbeatSlackMs + inquiryMs;
}

/** Timing of pulse (liveness) packets: the interval, the silence before a neighbour is probed, and the delay that means a stall. */
export type PulseTiming = { readonly everyMs: number; readonly silentMs: number; readonly lateMs: number };

export function pulseTiming(settings: ElectionSettings): PulseTiming | undefined {
  const { heartbeatMs, overrunMs } = settings;
  const silentMs = detectorTiming(settings).directProbeAfterMs;
  // Use pulse packets only if their timeout exceeds their interval. Otherwise a neighbour would be probed before each packet.
  return silentMs > heartbeatMs ? { everyMs: heartbeatMs, silentMs, lateMs: overrunMs } : undefined;
}

export function detectorTiming(settings: ElectionSettings): DetectorTiming {
  const { heartbeatMs, missedHeartbeats, heartbeatSlackMs, inquiryMs, inquiryEveryMs } = settings;
  return {
    heartbeatMs,
    probeEveryMs: inquiryEveryMs,
    directProbeAfterMs: heartbeatMs * (missedHeartbeats - 1) + heartbeatSlackMs,
    indirectProbeAfterMs: heartbeatMs * missedHeartbeats + heartbeatSlackMs,
    indirectProbeMs: inquiryMs,
    detectionMs: detectionMs(settings),
    minIndirectRounds: Math.max(1, Math.ceil(inquiryMs / inquiryEveryMs) - 1),
    isolationMs: settings.isolationMs,
    isolationProbeAfterMs: settings.isolationMs - Math.min(inquiryMs, settings.isolationMs),
    firstPeerTimeoutMs: Math.max(settings.settleMs, detectionMs(settings)),
    isolatedGraceMs: 2 * heartbeatMs,
    stallMs: settings.overrunMs,
    relayCount: settings.indirect,
  };
}
