import type { FeatureHost } from '../../daemon/controllers/feature.ts';
import type { PeerAddress, Peers } from '../../election/peers.ts';
import { MAX_VM_FREEZE_MS } from '../../iface/probing/path-check.ts';
import type { Target } from '../../iface/probing/reachability.ts';
import type { Ip } from '../../lib/ip.ts';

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
  readonly #core: Pick<FeatureHost, 'reachability' | 'peers'>;

  constructor(core: Pick<FeatureHost, 'reachability' | 'peers'>) {
    this.#core = core;
  }

  /** Sets the hosts to probe for `caller`. `all` probes each of `hosts`, `missed` only those whose gossip stopped. Call it on changes. */
  watch(caller: string, hosts: ReadonlySet<Ip>, probeScope: 'all' | 'missed'): void {
    const { reachability, peers } = this.#core;
    const addressByIp = hosts.size === 0 ? undefined : indexAddresses(peers());
    const intervalMs = Math.max(HEALTHY_PROBE_MS, hosts.size * SUSPECT_PROBE_MS);
    const targets = [...hosts].flatMap((ip): readonly Target[] => {
      const { mac, isGossiping = false } = addressByIp?.get(ip) ?? {};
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

  /** Whether the host has missed its latest probes, whoever is at fault. This holds before `isReachable()` turns false. */
  missesProbes(host: Ip): boolean {
    return this.#core.reachability.of(host).unansweredMs > 0;
  }
}

function indexAddresses({ all }: Peers): ReadonlyMap<Ip, PeerAddress> {
  const addresses = all.flatMap((peer) => peer.addresses);
  // A renamed host appears twice in the member list, with the same IP. Sort the running entry last, so that the map keeps it.
  addresses.sort((left, right) => Number(left.isGossiping) - Number(right.isGossiping));
  return new Map(addresses.map((address) => [address.ip, address]));
}
