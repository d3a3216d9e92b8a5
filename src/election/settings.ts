/**
 * The election's timers. docs/high-availability.md explains the trade-offs.
 *
 * Random loss is negligible. If each packet is lost with probability p, a ping or its reply is lost with a = 1 − (1−p)². Per heartbeat:
 *
 *   false detection = p^m · a^(2s) · (a^2 · b^k)^i      b = 1 − (1−p)^4
 *                     m: missed_heartbeats; s, i: slots of inquiry_every in a heartbeat and in the inquiry; k: members asked (indirect)
 *                     lan, p = 5 %: 8e-25, without indirect pings      p = 30 %: 4e-8
 *   false isolation = p^(2n) · a^((3+2n)s)              n: neighbours that exchange heartbeats with the host; no reference answers
 *                     lan, p = 5 %, one neighbour: 1e-28               p = 30 %: 4e-9
 *
 * SWIM scales like this with n members, of which c confirm a suspicion (at most 3 count):
 *
 *   probe          = probe_timeout directly, as long again indirectly, then TCP until the end of probe_interval
 *   declared dead  = 2 × probe_interval + suspicion on average, for a host that no neighbour watches
 *   suspicion      = suspicion_max − (suspicion_max − suspicion_min) · log(c+1) / log(4), times log10(n+1), at least 1
 *   dissemination  = gossip_interval × ln(n) / gossip_fanout until all hosts have an update; lan, 1,000 hosts: about 0.2 s
 *   retransmits    = retransmit_mult × log10(n+2), rounded up, at least 2 × retransmit_mult, per update
 *   push/pull      = push_pull × (1 + log2(n/32), rounded up), at least push_pull; randomised by 0.75 to 1.25
 *   partition heal = detected within 1.25 × dead_retry: each host retries four dead hosts every 0.75 to 1.25 × dead_retry
 */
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
