import type { Peer, Peers } from '../../election/peers.ts';
import { segmentKey } from '../../election/segment-key.ts';
import type { MemberName, SegmentKey } from '../../election/types.ts';
import { type Ip, type Prefix, prefixContains } from '../../lib/ip.ts';
import { after, earliest, type Instant, NEVER } from '../../lib/time.ts';
import { isEbpfProxy, type SpreadAbility, type SpreadRequirements, spreadAbilityOf } from './facts.ts';
import type { SearchRoles } from './search-roles.ts';
import type { SpreadBlocker, SubnetHost } from './spread-plan.ts';

/** A host whose lbd is restarting keeps getting new connections for the lifetime of its VIPs, but at most this long. */
const MAX_RESTART_MS = 60_000;

/** A host in a subnet, with what gossip says about its ability to serve active-active VIPs. */
export type SubnetMember = SubnetHost & {
  readonly port: number;
  readonly isDrained: boolean;
  /** Whether lbd is running on the host. A host whose lbd has stopped may still have connections. */
  readonly isRunning: boolean;
  /** Until when the host keeps getting new connections while its lbd restarts, because kube-proxy still serves them. Otherwise undefined. */
  readonly restartsUntil: Instant | undefined;
  /** Whether the host gossips that it cannot reach `node`, a Kubernetes node on which lbd does not run. */
  readonly cannotReachNode: (node: Ip) => boolean;
  /** Whether the host can serve the VIPs of `owner` (`able`), or why not. Undefined if its lbd is neither running nor restarting. */
  readonly abilityFor: (owner: MemberName, requirements: SpreadRequirements) => SpreadAbility | undefined;
};

/** A snapshot of the live hosts in each subnet, including this host, from gossip. */
export class SubnetHosts {
  readonly #peers: Peers;
  readonly #isReachable: (host: Ip) => boolean;
  readonly #now: Instant;
  readonly #roles: SearchRoles;
  readonly #hostsBySubnet = new Map<SegmentKey, readonly SubnetMember[]>();
  /** The hosts that cannot serve an owner's VIPs, with the reasons. Cached, because most VIPs of one owner have the same result. */
  readonly #blockerCache = new Map<string, ReadonlyMap<MemberName, SpreadBlocker>>();

  /** `isReachable` tells whether a host whose gossip has stopped still answers ARP or NDP probes. `roles` outlives the snapshot. */
  constructor(peers: Peers, isReachable: (host: Ip) => boolean, now: Instant, roles: SearchRoles) {
    this.#roles = roles;
    this.#isReachable = isReachable;
    this.#now = now;
    this.#peers = peers;
    roles.retain(peers.all.flatMap(({ name, addresses }) => addresses.map(({ ip }) => ({ name, ip }))));
  }

  inSubnet(subnet: Prefix): readonly SubnetMember[] {
    const key = segmentKey(subnet);
    const hosts = this.#hostsBySubnet.get(key) ?? this.#findHostsIn(subnet.network);
    this.#hostsBySubnet.set(key, hosts);
    return hosts;
  }

  /** The hosts in the subnet that cannot take a share of the traffic to the VIPs of `owner`, each with the reason. */
  blockers(
    subnet: Prefix,
    owner: MemberName,
    requirements: SpreadRequirements,
  ): ReadonlyMap<MemberName, SpreadBlocker> {
    const key = `${segmentKey(subnet)} ${requirements.needsNode} ${requirements.settings} ${owner}`;
    const cached = this.#blockerCache.get(key);
    if (cached !== undefined) return cached;
    const blockers = new Map<MemberName, SpreadBlocker>();
    for (const host of this.inSubnet(subnet)) {
      const ability = host.abilityFor(owner, requirements);
      if (ability !== undefined && ability !== 'able') blockers.set(host.name, ability);
    }
    // No host has run a connectivity test with a new owner yet. Accept hosts that passed with an owner that the new owner passed with too.
    for (const testedOwner of blockers.size === 0 ? [] : this.#ownersVerifiedBy(owner))
      for (const host of this.inSubnet(subnet))
        if (
          host.name !== testedOwner &&
          blockers.get(host.name) === 'untried' &&
          host.abilityFor(testedOwner, requirements) === 'able'
        )
          blockers.delete(host.name);
    this.#blockerCache.set(key, blockers);
    return blockers;
  }

  /** The VIP owners for which `host` passed its connectivity test, including dead ones. */
  #ownersVerifiedBy(host: MemberName): readonly MemberName[] {
    const verifiedBy = this.#peers.get(host)?.facts.spreadVerifiedBy;
    return this.#peers.all.flatMap(({ name }) => (verifiedBy?.has(name) ? name : []));
  }

  #findHostsIn(network: Ip): readonly SubnetMember[] {
    const hosts: SubnetMember[] = [];
    for (const peer of this.#peers.all) {
      const segment = peer.addresses.find(({ subnet }) => prefixContains(subnet, network));
      if (segment === undefined) continue;
      const { name, meta, facts, isSelf } = peer;
      const { isGossiping } = segment;
      const life = isSelf ? 'runs' : peer.liveness;
      if (!isSelf && !isGossiping && !this.#isReachable(segment.ip)) {
        this.#roles.recordUnreachable({ name, ip: segment.ip });
        continue;
      }
      const restartsUntil = life === 'ended' ? this.#restartsUntil(peer) : undefined;
      hosts.push({
        name,
        weight: meta.weight,
        ip: isSelf ? undefined : segment.ip,
        mac: segment.mac,
        port: meta.endpoint.port,
        isDrained: meta.drained,
        isRunning: life === 'runs',
        restartsUntil,
        ...(isSelf
          ? { searchRole: 'passes-on' }
          : this.#roles.observe(
              { name, ip: segment.ip },
              facts.spreadRole ?? 'never',
              isGossiping,
              this.#now,
            )),
        cannotReachNode: (node) => facts.unreachableNodes?.has(node) === true,
        abilityFor: (owner, requirements) => {
          const ability =
            life === 'runs' || restartsUntil !== undefined
              ? spreadAbilityOf(facts, requirements, owner, this.#peers.get(owner)?.facts)
              : undefined;
          // The owner needs no connectivity test for its own VIPs, but its settings must still match.
          const isAble =
            name === owner &&
            !isEbpfProxy(ability) &&
            ability !== 'no-node' &&
            (isSelf || ability !== 'other-settings');
          return isAble ? 'able' : ability;
        },
      });
    }
    return hosts;
  }

  #restartsUntil({ name, state, meta }: Peer): Instant | undefined {
    const failure = this.#peers.failureOf(name);
    if (state === 'left' || failure === undefined) return undefined;
    const until = after(failure.lastSeenAt, Math.min(meta.lifetimeMs || MAX_RESTART_MS, MAX_RESTART_MS));
    return until > this.#now ? until : undefined;
  }

  /** When a restarting host next loses its share, or the search order changes. Covers only the subnets that have been looked up. */
  get deadline(): Instant {
    const all = [...this.#hostsBySubnet.values()].flat();
    return all.reduce(
      (first, { restartsUntil = NEVER }) => earliest(first, restartsUntil),
      this.#roles.deadline(this.#now),
    );
  }
}
