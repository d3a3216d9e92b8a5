import type { Election } from '../../../election/election.ts';
import { isRunningAt, segmentsOf } from '../../../election/member-segments.ts';
import { MAX_VM_FREEZE_MS } from '../../../iface/probing/path-check.ts';
import type { Target } from '../../../iface/probing/reachability.ts';
import type { Ip } from '../../../lib/ip.ts';
import type { FeatureHost } from '../../controllers/feature.ts';

/** Interval between ARP or NDP probes of a host whose gossip has stopped arriving. Healthy hosts are probed less often. */
const SUSPECT_PROBE_MS = 1_000;
const HEALTHY_PROBE_MS = 3_000;
/**
 * Stop forwarding to a host that has not answered probes for this long, because a reset is better than a hang. This timeout is needed
 * when no machine at all replies. Probes then cannot prove that the host is dead.
 */
const MAX_UNANSWERED_MS = 5_000;

/**
 * Tracks whether the hosts to which features forward packets are reachable in the VIP's subnet. Probes decide, not gossip: a host
 * whose lbd is stopped still forwards, and one that gossips on another NIC may not.
 */
export class PeerHosts {
  readonly #core: Pick<FeatureHost, 'reachability' | 'election'>;

  constructor(core: Pick<FeatureHost, 'reachability' | 'election'>) {
    this.#core = core;
  }

  /** Sets the hosts to probe for `caller`. `all` probes each of `hosts`, `missed` only those whose gossip stopped. Call it on changes. */
  watch(caller: string, hosts: ReadonlySet<Ip>, probeScope: 'all' | 'missed'): void {
    const { reachability, election } = this.#core;
    const membersByIp = hosts.size === 0 ? undefined : indexMembersByIp(election()?.swim);
    const intervalMs = Math.max(HEALTHY_PROBE_MS, hosts.size * SUSPECT_PROBE_MS);
    const targets = [...hosts].flatMap((ip): readonly Target[] => {
      const { mac, isGossiping = false } = membersByIp?.get(ip) ?? {};
      if (isGossiping) return probeScope === 'all' ? [{ ip, mac, everyMs: intervalMs }] : [];
      return [{ ip, mac, everyMs: SUSPECT_PROBE_MS, isUrgent: true }];
    });
    reachability.watch(caller, targets);
  }

  /** Whether the host answers ARP or NDP probes. A short silence, as during a VM pause, is tolerated. */
  isReachable(host: Ip): boolean {
    const { silentMs, unansweredMs } = this.#core.reachability.of(host);
    return silentMs < MAX_VM_FREEZE_MS && unansweredMs < MAX_UNANSWERED_MS;
  }
}

function indexMembersByIp(swim: Election['swim'] | undefined) {
  const entries = [...(swim?.members().values() ?? [])].flatMap((member) =>
    segmentsOf(member).map(
      ({ ip, mac }) =>
        [ip, { mac, isGossiping: isRunningAt(member, swim?.failure(member.name), ip) }] as const,
    ),
  );
  // A renamed host appears twice in the member list, with the same IP. Sort the running entry last, so that the map keeps it.
  return new Map(entries.sort(([, left], [, right]) => Number(left.isGossiping) - Number(right.isGossiping)));
}
