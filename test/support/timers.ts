/** Lines of `[gossip]` for labs. docs/high-availability.md explains each timer. */

/**
 * Timers that a busy machine does not trip. A host counts as dead after 3 s of silence, an isolated owner releases its VIPs after
 * 2.4 s, and a standby takes them after 3.4 s at the earliest.
 */
export const PATIENT_TIMERS = [
  'profile = "wan"',
  'timing.missed_heartbeats = 10',
  'timing.inquiry = "1s"',
  'timing.isolation = "2400ms"',
  'timing.takeover_floor = "3400ms"',
  'timing.overrun = "2s"',
  'timing.hand_over_timeout = "10s"',
  'timing.hand_over_overlap = "50ms"',
].join('\n');

/**
 * The timers that users get: a host that waits 200 ms for a CPU counts as dead, and its VIPs may move at any time. They are for
 * benchmarks, and for labs that assert only what stays true then.
 */
export const DEFAULT_TIMERS = '';
