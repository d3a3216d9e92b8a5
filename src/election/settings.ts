/** Times in milliseconds. docs/reference/timers.md says what each of them trades. */
export type ElectionSettings = {
  /** Between two heartbeats to a neighbour. */
  readonly heartbeatMs: number;
  /** How many heartbeats in a row must be missing before the inquiry into a neighbour begins. */
  readonly missedHeartbeats: number;
  /** On top of the missed heartbeats, for the jitter of a busy host's timers. */
  readonly heartbeatSlackMs: number;
  /** How long the inquiry asks a neighbour, directly and through others, before the verdict. */
  readonly inquiryMs: number;
  readonly inquiryEveryMs: number;
  /** How many members get a ping-request for a silent one. */
  readonly indirect: number;
  /** Nobody takes an address of a silent owner sooner than this after the owner was last heard. */
  readonly takeoverFloorMs: number;
  /** An owner that hears nobody for this long lets go. Less than `takeoverFloorMs` by the time that its kernel and timers take. */
  readonly isolationMs: number;
  readonly isolation: 'release' | 'hold';
  /** A timer that is later than this shows that this host was paused. */
  readonly overrunMs: number;
  readonly probeIntervalMs: number;
  readonly probeTimeoutMs: number;
  readonly suspicionMinMs: number;
  readonly suspicionMaxMs: number;
  readonly gossipIntervalMs: number;
  readonly gossipFanout: number;
  /** How often an update is sent on: this many times log10 of the number of members. */
  readonly retransmitMult: number;
  readonly pushPullMs: number;
  /** How often this host probes some of the dead members. */
  readonly deadRetryMs: number;
  /** How long a host waits after its start before it claims anything. */
  readonly settleMs: number;
  /** How long a host waits after an isolation before it claims addresses of others. */
  readonly returnSettleMs: number;
  readonly handOverTimeoutMs: number;
  /** How long the old owner still answers after the new one has announced. */
  readonly handOverOverlapMs: number;
  /** Rebalance automatically after members have changed. */
  readonly preempt: boolean;
};

const LAN: ElectionSettings = {
  heartbeatMs: 50,
  missedHeartbeats: 3,
  heartbeatSlackMs: 0,
  inquiryMs: 50,
  inquiryEveryMs: 10,
  indirect: 3,
  takeoverFloorMs: 220,
  isolationMs: 150,
  isolation: 'release',
  overrunMs: 50,
  probeIntervalMs: 1_000,
  probeTimeoutMs: 150,
  suspicionMinMs: 1_200,
  suspicionMaxMs: 6_000,
  gossipIntervalMs: 100,
  gossipFanout: 4,
  retransmitMult: 4,
  pushPullMs: 30_000,
  deadRetryMs: 1_000,
  settleMs: 2_000,
  returnSettleMs: 3_000,
  handOverTimeoutMs: 500,
  handOverOverlapMs: 10,
  preempt: false,
};

/** `lan`: one switched network. `fast`: a quiet one. `wan`: hosts whose packets take tens of milliseconds or get lost. */
export const PROFILES: Readonly<Record<'lan' | 'fast' | 'wan', ElectionSettings>> = {
  lan: LAN,
  fast: {
    ...LAN,
    heartbeatMs: 25,
    inquiryMs: 30,
    takeoverFloorMs: 120,
    isolationMs: 75,
    overrunMs: 30,
    probeIntervalMs: 500,
    suspicionMinMs: 800,
  },
  wan: {
    ...LAN,
    heartbeatMs: 200,
    missedHeartbeats: 5,
    inquiryMs: 500,
    inquiryEveryMs: 50,
    takeoverFloorMs: 1_800,
    isolationMs: 1_200,
    overrunMs: 200,
    probeTimeoutMs: 300,
    suspicionMinMs: 4_000,
    suspicionMaxMs: 20_000,
    gossipIntervalMs: 200,
    handOverOverlapMs: 20,
  },
};
