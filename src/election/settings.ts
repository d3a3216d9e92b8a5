/** The election's timers. docs/high-availability.md explains the trade-offs. */
export type ElectionSettings = {
  /** Interval between heartbeats to a neighbour. */
  readonly heartbeatMs: number;
  /** After this many missed heartbeats in a row, a neighbour is also probed through other members, for `inquiryMs`. */
  readonly missedHeartbeats: number;
  /** Extra time to wait after `missedHeartbeats`, to allow for timer jitter on a busy host. */
  readonly heartbeatSlackMs: number;
  /** How long a neighbour is probed, directly and through other members, before it is declared failed. */
  readonly inquiryMs: number;
  readonly inquiryEveryMs: number;
  /** How many members relay a ping to an unresponsive member. */
  readonly indirect: number;
  /** Minimum delay between the last sign of life from an owner and the failover of its VIPs. */
  readonly takeoverFloorMs: number;
  /** An owner releases its VIPs after receiving nothing for this long. It is below the failover delay, to allow for kernel and timer lag. */
  readonly isolationMs: number;
  readonly isolation: 'release' | 'hold';
  /** A timer that fires this late means that this host stalled. */
  readonly overrunMs: number;
  readonly probeIntervalMs: number;
  readonly probeTimeoutMs: number;
  readonly suspicionMinMs: number;
  readonly suspicionMaxMs: number;
  readonly gossipIntervalMs: number;
  readonly gossipFanout: number;
  /** Each gossip update is retransmitted this many times, multiplied by log10 of the member count. */
  readonly retransmitMult: number;
  readonly pushPullMs: number;
  /** How often this host probes some of the dead members. */
  readonly deadRetryMs: number;
  /** How long a host waits for the other hosts after startup, before it claims any VIP. */
  readonly settleMs: number;
  /** How long a host waits for the other hosts after an isolation, before it claims their VIPs. */
  readonly returnSettleMs: number;
  readonly handOverTimeoutMs: number;
  /** In a hand-over, how long the previous owner still answers ARP after the new one has announced the VIP. */
  readonly handOverOverlapMs: number;
  /** Rebalance VIPs automatically after a membership change. */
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

/** `lan`: one switched network. `fast`: a quiet LAN. `wan`: tens of milliseconds of latency, or packet loss. */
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
