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
/** lbd has the lifetime of its addresses for a restart, and at most this long. */
const RESTART_MS = 60_000;

/** A host of a subnet, and whether it can serve addresses of this one. */
export type Neighbour = NearHost & {
  /** Where it takes connections of gossip. */
  readonly port: number;
  readonly isDrained: boolean;
  /** False: its lbd does not run, but it may still have connections. */
  readonly runs: boolean;
  /** Its lbd restarts, or was killed a moment ago. kube-proxy serves on, so the host keeps its shares of Services until then. */
  readonly restartsUntil: Instant | undefined;
  /** Its version of lbd knows nothing of shared addresses. */
  readonly isOlder: boolean;
  /** Whether it says that this node without lbd does not answer it. */
  readonly lacksNode: (node: Ip) => boolean;
  /** What it says of serving the addresses of that owner; undefined while its lbd neither runs nor restarts. */
  readonly tagFor: (owner: MemberName, terms: SpreadTerms) => SpreadTag | undefined;
};

/** The living hosts in each subnet, this one among them, as gossip has them now. */
export class NearHosts {
  readonly #election: Election;
  readonly #self: MemberName;
  readonly #answers: (host: Ip) => boolean;
  readonly #now: Instant;
  readonly #found = new Map<SegmentKey, readonly Neighbour[]>();
  /** Most addresses of one owner have these in common. */
  readonly #obstacles = new Map<string, ReadonlyMap<MemberName, SpreadObstacle>>();

  /** `answers`: whether a host of which gossip hears nothing is still there. */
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

  /** Why hosts in the subnet get no share of the addresses of that owner. */
  obstacles(subnet: Prefix, owner: MemberName, terms: SpreadTerms): ReadonlyMap<MemberName, SpreadObstacle> {
    const key = `${segmentKey(subnet)} ${terms.needsNode} ${terms.settings} ${owner}`;
    const known = this.#obstacles.get(key);
    if (known !== undefined) return known;
    const obstacles = new Map<MemberName, SpreadObstacle>();
    for (const host of this.in(subnet)) {
      const tag = host.tagFor(owner, terms);
      if (tag !== undefined && tag !== 'able') obstacles.set(host.name, tag);
    }
    // Hosts can try only an owner that has an address. Until they have tried an heir, their trials with its former owner count.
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

  /** The network takes packets with another host's address from `host`, as its trials with these owners have shown. Dead ones count. */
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
          // The owner needs nobody's way to clients but its own. Whether it shares anything out depends on its settings, too.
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

  /** When the first host that restarts loses its shares, in the subnets that were asked for. */
  get deadline(): Instant {
    const all = [...this.#found.values()].flat();
    return all.reduce((first, { restartsUntil = NEVER }) => earliest(first, restartsUntil), NEVER);
  }
}
