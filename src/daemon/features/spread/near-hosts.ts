import type { Election } from '../../../election/election.ts';
import { isHeardAt, lifeOf, segmentsOf } from '../../../election/member-segments.ts';
import { segmentKey } from '../../../election/segment-key.ts';
import type { Member, MemberName, SegmentKey } from '../../../election/types.ts';
import { type Ip, type Prefix, prefixContains } from '../../../lib/ip.ts';
import { after, earliest, type Instant, NEVER } from '../../../lib/time.ts';
import type { NearHost, SpreadObstacle } from './spread-plan.ts';
import {
  isEbpfProxy,
  lacksNode,
  type SpreadTag,
  type SpreadTerms,
  searchRoleOf,
  spreadTag,
  wasTriedBy,
} from './tags.ts';

const WITHOUT_SPREAD = '0.1.';
/** A restarting host keeps its share for its VIP lifetime, but at most this long. */
const RESTART_MS = 60_000;

/** A host in a subnet, with what gossip says about its ability to serve active-active VIPs. */
export type Neighbour = NearHost & {
  /** The host's TCP port for gossip. */
  readonly port: number;
  readonly isDrained: boolean;
  /** Whether its lbd is running. A host without lbd may still have connections. */
  readonly runs: boolean;
  /** Set if its lbd is restarting or was just killed. kube-proxy keeps serving, so the host keeps its share until this time. */
  readonly restartsUntil: Instant | undefined;
  /** Whether its lbd version predates active-active. */
  readonly isOlder: boolean;
  /** Whether the host reports that it cannot reach this node without lbd. */
  readonly lacksNode: (node: Ip) => boolean;
  /** Whether the host can serve the VIPs of `owner`. Undefined while its lbd is neither running nor restarting. */
  readonly tagFor: (owner: MemberName, terms: SpreadTerms) => SpreadTag | undefined;
};

/** A snapshot of the live hosts in each subnet, including this host, from gossip. */
export class NearHosts {
  readonly #election: Election;
  readonly #self: MemberName;
  readonly #answers: (host: Ip) => boolean;
  readonly #now: Instant;
  readonly #found = new Map<SegmentKey, readonly Neighbour[]>();
  /** Cached, because most VIPs of one owner have the same result. */
  readonly #obstacles = new Map<string, ReadonlyMap<MemberName, SpreadObstacle>>();

  /** `isReachable`: whether a host without gossip still answers probes. */
  constructor(election: Election, self: MemberName, answers: (host: Ip) => boolean, now: Instant) {
    this.#answers = answers;
    this.#now = now;
    this.#election = election;
    this.#self = self;
  }

  in(subnet: Prefix): readonly Neighbour[] {
    const key = segmentKey(subnet);
    const found = this.#found.get(key) ?? this.#find(subnet.network);
    this.#found.set(key, found);
    return found;
  }

  /** For each host in the subnet that gets no share of the VIPs of `owner`, the reason. */
  obstacles(subnet: Prefix, owner: MemberName, terms: SpreadTerms): ReadonlyMap<MemberName, SpreadObstacle> {
    const key = `${segmentKey(subnet)} ${terms.needsNode} ${terms.settings} ${owner}`;
    const known = this.#obstacles.get(key);
    if (known !== undefined) return known;
    const obstacles = new Map<MemberName, SpreadObstacle>();
    for (const host of this.in(subnet)) {
      const tag = host.tagFor(owner, terms);
      if (tag !== undefined && tag !== 'able') obstacles.set(host.name, tag);
    }
    // Hosts can test an owner only once it has a VIP. Until they have tested a new owner, tests with the previous owner count.
    for (const former of obstacles.size === 0 ? [] : this.#ownersTriedBy(owner))
      for (const host of this.in(subnet))
        if (
          host.name !== former &&
          obstacles.get(host.name) === 'untried' &&
          host.tagFor(former, terms) === 'able'
        )
          obstacles.delete(host.name);
    this.#obstacles.set(key, obstacles);
    return obstacles;
  }

  /** The owners, including dead ones, with which `host` passed its test, which shows that it may send from another host's VIP. */
  #ownersTriedBy(host: MemberName): readonly MemberName[] {
    const members = this.#election.swim.members();
    const meta = members.get(host)?.meta;
    return meta === undefined ? [] : [...members.keys()].filter((owner) => wasTriedBy(meta, owner));
  }

  #find(network: Ip): readonly Neighbour[] {
    const hosts: Neighbour[] = [];
    for (const member of this.#election.swim.members().values()) {
      const segment = segmentsOf(member).find(({ subnet }) => prefixContains(subnet, network));
      if (segment === undefined) continue;
      const { name, meta } = member;
      const isHere = name === this.#self;
      const silence = this.#election.swim.silence(name);
      const life = isHere ? 'runs' : lifeOf(member, silence);
      if (!isHere && !isHeardAt(member, silence, segment.ip) && !this.#answers(segment.ip)) continue;
      const restartsUntil = life === 'ended' ? this.#restartsUntil(member) : undefined;
      hosts.push({
        name,
        weight: meta.weight,
        ip: isHere ? undefined : segment.ip,
        mac: segment.mac,
        port: meta.endpoint.port,
        isDrained: meta.drained,
        runs: life === 'runs',
        restartsUntil,
        search: isHere ? 'passes-on' : searchRoleOf(meta),
        isOlder: meta.version.startsWith(WITHOUT_SPREAD),
        lacksNode: (node) => lacksNode(meta, node),
        tagFor: (owner, terms) => {
          const tag =
            life === 'runs' || restartsUntil !== undefined ? spreadTag(meta, terms, owner) : undefined;
          // The owner needs no connectivity test for its own VIPs, but its settings must still match.
          const isAble =
            name === owner && !isEbpfProxy(tag) && tag !== 'no-node' && (isHere || tag !== 'other-settings');
          return isAble ? 'able' : tag;
        },
      });
    }
    return hosts;
  }

  #restartsUntil({ name, state, meta }: Member): Instant | undefined {
    const silence = this.#election.swim.silence(name);
    if (state === 'left' || silence === undefined) return undefined;
    const until = after(silence.lastHeardAt, Math.min(meta.lifetimeMs || RESTART_MS, RESTART_MS));
    return until > this.#now ? until : undefined;
  }

  /** When the first restarting host loses its share, among the subnets looked up so far. */
  get deadline(): Instant {
    const all = [...this.#found.values()].flat();
    return all.reduce((first, { restartsUntil = NEVER }) => earliest(first, restartsUntil), NEVER);
  }
}
