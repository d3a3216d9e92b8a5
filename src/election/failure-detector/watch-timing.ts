import type { ElectionSettings } from '../settings.ts';

/**
 * When this host probes and judges a silent neighbour, and when it counts itself as isolated on a silent segment. All
 * times count from the last packet heard. With the `lan` profile:
 *
 *   neighbour   0 ··50··100────────150─────────────200      heartbeats expected at 50, 100, 150
 *                        └ nudges ─┴─ inquiry ──────┴ verdict
 *   segment     0 ··50··100────────150
 *                        └ asks ────┴ isolated
 *
 * A nudge is ASKS_PER_SLOT urgent heartbeats, every `inquiryEveryMs`. The inquiry also asks through `indirect` other
 * members and over the watch connection. On a silent segment, this host also sends SEGMENT_ASKS urgent heartbeats to
 * other members there, if there are any, and asks the reference addresses.
 *
 * How likely is it that all of this is lost to a healthy neighbour, when each packet is lost with probability p? A
 * heartbeat is lost with p, an ask or its answer with a = 1 - (1-p)^2, an ask through another member with
 * b = 1 - (1-p)^4. With m missed heartbeats, s slots of nudges, i slots of inquiry, k members asked each time, n neighbours of this host:
 *
 *   false verdict    p^m · a^(2s) · (a^2 · b^k)^i         lan, p = 0.05, k = 0:  8e-25    p = 0.3, k = 0:  4e-8
 *   false isolation  p^(2n) · a^((3+2n)s)                 lan, p = 0.05, n = 1:  1e-28    p = 0.3, n = 1:  4e-9
 *
 * These odds are for each heartbeat heard, and leave out the watch connection and the references.
 * `test/unit/election/failure-detector/watch-odds.test.ts` checks the code against the formulas. A burst of loss that outlasts the asks is
 * an outage: then the wire (ARP or ND) decides.
 */
export type WatchTiming = {
  readonly heartbeatMs: number;
  readonly everyMs: number;
  readonly nudgeAfterMs: number;
  readonly inquireAfterMs: number;
  readonly inquiryMs: number;
  readonly verdictMs: number;
  /**
   * Least number of asks in an inquiry, however late the timer is. With fewer, this host could judge a neighbour
   * because of its own pause.
   */
  readonly inquirySlots: number;
  readonly isolationMs: number;
  readonly isolationAskMs: number;
  /** A host that has heard nobody for this long, where others should be, counts as isolated. */
  readonly patienceMs: number;
  /**
   * How long a neighbour must say that it is isolated before this host believes it: an answer may reach the
   * neighbour at this very moment.
   */
  readonly letGoMs: number;
  readonly overrunMs: number;
  readonly indirect: number;
};

export const ASKS_PER_SLOT = 2;
export const SEGMENT_ASKS = 3;
/** The least number of rounds of asks before a host calls itself isolated; late timers make it wait for them. */
export const MIN_SEGMENT_SLOTS = 2;

/** From the last packet of a member to its neighbours' verdict. */
export function verdictMs(settings: ElectionSettings): number {
  const { heartbeatMs, missedHeartbeats, heartbeatSlackMs, inquiryMs } = settings;
  return heartbeatMs * missedHeartbeats + heartbeatSlackMs + inquiryMs;
}

/**
 * Milliseconds between two beats of the pulse, until a neighbour's pulse counts as lost, and until a late beat shows a
 * pause of this host. Undefined: no pulse with these settings.
 */
export type PulseTiming = { readonly everyMs: number; readonly silentMs: number; readonly lateMs: number };

export function pulseTiming(settings: ElectionSettings): PulseTiming | undefined {
  const { heartbeatMs, overrunMs } = settings;
  const silentMs = watchTiming(settings).nudgeAfterMs;
  // Otherwise a neighbour would be probed before its next beat is due, and so all the time: then there is no pulse.
  return silentMs > heartbeatMs ? { everyMs: heartbeatMs, silentMs, lateMs: overrunMs } : undefined;
}

export function watchTiming(settings: ElectionSettings): WatchTiming {
  const { heartbeatMs, missedHeartbeats, heartbeatSlackMs, inquiryMs, inquiryEveryMs } = settings;
  return {
    heartbeatMs,
    everyMs: inquiryEveryMs,
    nudgeAfterMs: heartbeatMs * (missedHeartbeats - 1) + heartbeatSlackMs,
    inquireAfterMs: heartbeatMs * missedHeartbeats + heartbeatSlackMs,
    inquiryMs,
    verdictMs: verdictMs(settings),
    inquirySlots: Math.max(1, Math.ceil(inquiryMs / inquiryEveryMs) - 1),
    isolationMs: settings.isolationMs,
    isolationAskMs: settings.isolationMs - Math.min(inquiryMs, settings.isolationMs),
    patienceMs: Math.max(settings.settleMs, verdictMs(settings)),
    letGoMs: 2 * heartbeatMs,
    overrunMs: settings.overrunMs,
    indirect: settings.indirect,
  };
}
