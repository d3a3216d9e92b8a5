/**
 * Decides which blocks of source ports this host owns for egress, and when it may use each. A block is a range of `PORTS_PER_BLOCK`
 * ports, identified by its first port. Hosts claim blocks through the VIP election, and every host's kernel forwards replies to the
 * owner of their port.
 *
 *   free ──pods need it──► claimed ──all hosts acknowledge──► in use ──other hosts need it──► closed
 *    ▲                        │                                │                               │
 *    ├──another host won it───┴────────────────────────────────┤                               │
 *    │                                        no pod and no connection for 10 min        no connection
 *    └──2 min── released ◄─────────────────────────────────────┴───────────────────────────────┘
 *
 * Hosts must acknowledge both the block and the VIP. A host that joins later learns both before it can own the VIP. A host claims one
 * block at once, and the rest of its share once the set of hosts is stable. If all its blocks contain Service ports, it claims
 * another at once, and closes one when the new one is acknowledged. Tenants choose those ports, so they never change a host's share,
 * and cost other tenants at most one block per host and half of the spare blocks.
 *
 * A host keeps its blocks while it answers ARP or NDP probes, with or without lbd, because its pods' connections continue. Gossip does not
 * forget such a member. Before `RECLAIM_AFTER_MS`, another host claims a dead host's block only if no other is free.
 */

import type { ClaimsView } from '../../election/election-view.ts';
import { claimIpOf, PORT_BLOCKS } from '../../election/ownership/port-blocks.ts';
import type { Claim, MemberName } from '../../election/types.ts';
import type { Ip } from '../../lib/ip.ts';
import { PORTS_PER_BLOCK } from '../../lib/port-ranges.ts';
import { after, type Instant } from '../../lib/time.ts';
import { hashText, rendezvousHash } from '../../placement/rendezvous.ts';
import { isTestPort } from '../common/connectivity-test-ports.ts';
import type { PortUsage } from './io/egress-conntrack.ts';

/** A released SNAT port range stays unused for this long, because servers may still send packets for its old connections. */
export const QUARANTINE_MS = 120_000;
/** A host releases its SNAT port ranges after they have been unused for this long. The delay lets pods restart. */
const IDLE_RELEASE_MS = 600_000;
/** Reassign a host's SNAT port ranges after it has been down this long. The delay lets a partition heal first. */
const RECLAIM_AFTER_MS = 3_600_000;
/** A host claims further SNAT port ranges only after membership has been stable this long, so that every starting host gets one first. */
const HOSTS_STABLE_AFTER_MS = 10_000;
export const MAX_OWN_BLOCKS = 8;
/** This many SNAT port ranges stay free for new hosts, because open connections can keep other hosts from releasing theirs. */
export const SPARE_BLOCKS = 12;

export type PortBlockInputs = {
  readonly claims: Pick<ClaimsView, 'get' | 'since'>;
  /** The egress IPs of the whole cluster, in the same order on all hosts. */
  readonly addresses: readonly Ip[];
  readonly ipsByNamespace?: readonly (readonly Ip[])[];
  /** The other live hosts with egress enabled, each with a function that checks whether the host has gossiped a given acknowledgement. */
  readonly hosts: ReadonlyMap<MemberName, (text: string) => boolean>;
  /** Whether the owner of a SNAT port range is down: it neither gossips nor answers ARP or NDP probes. */
  readonly isOwnerDown: (owner: MemberName) => boolean;
  /** Whether this host has pods that need egress source ports. */
  readonly hasEgressPods: boolean;
  /** The SNAT port ranges that this host's pods cannot use, because a Service on their VIP listens on one of the ports. */
  readonly excluded: ReadonlySet<number>;
  /** The connections that use this host's source ports. `countedAt` is undefined until conntrack has been counted once. */
  readonly portUsage: Pick<PortUsage, 'total' | 'blocks'> & { readonly countedAt: Instant | undefined };
};

export type BlockCommand = { readonly command: 'claim' | 'release'; readonly block: number };

type OwnBlock = {
  readonly claim: Claim;
  /** For each egress IP, the hosts that have not yet confirmed that they forward this port range's replies to this host. */
  readonly unackedBy: Map<Ip, ReadonlySet<MemberName>>;
  /** When this SNAT port range was closed to new connections, in order to release it. Undefined while it is open. */
  closedAt: Instant | undefined;
};

export class PortBlocks {
  readonly #self: MemberName;
  readonly #ownBlocks = new Map<number, OwnBlock>();
  #lastNeededAt: Instant | undefined;
  /** The hosts that share the SNAT port ranges: every host that owns a range and has not been down for an hour. */
  #sharingHosts: ReadonlySet<MemberName> = new Set();
  #hostsStableSince: Instant | undefined;
  /** For each unreachable host that owns SNAT port ranges, when it was first found unreachable. */
  readonly #downSince = new Map<MemberName, Instant>();
  /** The reachable hosts that own source ports, whether or not their lbd is running. */
  #liveOwners: ReadonlySet<MemberName> = new Set();

  constructor(self: MemberName) {
    this.#self = self;
  }

  /** Returns the SNAT port ranges to claim or release now. Call it again whenever the election changes a range's owner. */
  update(inputs: PortBlockInputs, now: Instant): readonly BlockCommand[] {
    this.#syncOwnBlocks(inputs);
    this.#trackOwners(inputs, now);
    const { hasEgressPods, portUsage } = inputs;
    if (hasEgressPods || portUsage.total > 0 || this.#ownBlocks.size === 0) this.#lastNeededAt = now;
    if (after(this.#lastNeededAt ?? now, IDLE_RELEASE_MS) <= now)
      return commandsTo('release', this.#ownBlocks.keys());
    this.#collectAcks(inputs);
    const surplus = this.#ownBlocks.size - this.#wantedBlockCount(inputs);
    const idle = this.#closeSurplusBlocks(surplus, inputs, now);
    if (idle.length > 0) return commandsTo('release', idle);
    return hasEgressPods && surplus < 0
      ? commandsTo('claim', this.#pickBlocksToClaim(-surplus, inputs, now))
      : [];
  }

  /** All SNAT port ranges that this host owns, including those that it may not use yet. */
  get own(): readonly number[] {
    return [...this.#ownBlocks.keys()];
  }

  /** This host's SNAT port ranges that are open to new connections. The others are about to be released. */
  get openBlocks(): readonly number[] {
    return [...this.#ownBlocks].flatMap(([block, { closedAt }]) => (closedAt === undefined ? [block] : []));
  }

  /** Whether all other hosts have confirmed that they forward replies for this egress IP and block of ports to this host. */
  isAcked(ip: Ip, block: number): boolean {
    return this.#ownBlocks.get(block)?.unackedBy.get(ip)?.size === 0;
  }

  /** The hosts that have not yet confirmed that they forward replies for this egress IP and block of ports to this host. */
  unackedBy(ip: Ip, block: number): readonly MemberName[] {
    return [...(this.#ownBlocks.get(block)?.unackedBy.get(ip) ?? [])].sort();
  }

  /** Whether the host owns egress source ports and is reachable, whether or not its lbd is running. */
  isLiveOwner(owner: MemberName): boolean {
    return this.#liveOwners.has(owner);
  }

  #syncOwnBlocks({ claims }: PortBlockInputs): void {
    for (const block of PORT_BLOCKS) {
      const claim = claims.get(claimIpOf(block));
      if (claim?.owner !== this.#self) this.#ownBlocks.delete(block);
      else if (claim.epoch !== this.#ownBlocks.get(block)?.claim.epoch)
        this.#ownBlocks.set(block, { claim, unackedBy: new Map(), closedAt: undefined });
    }
  }

  /**
   * How many SNAT port ranges this host should own. Normally that is its equal share. If Service ports make that whole share
   * unusable, it needs one extra range until other hosts have acknowledged a usable one.
   */
  #wantedBlockCount({ excluded }: PortBlockInputs): number {
    const share = blocksPerHost(this.#sharingHosts.size);
    const others = [...this.#ownBlocks].filter(([block]) => !excluded.has(block));
    if (others.some(([, { unackedBy }]) => unackedBy.values().some(({ size }) => size === 0))) return share;
    return Math.min(MAX_OWN_BLOCKS, this.#ownBlocks.size - others.length >= share ? share + 1 : share);
  }

  /** Closes `count` SNAT port ranges to new connections, unusable and least used first, and reopens the rest. Returns those to release. */
  #closeSurplusBlocks(
    count: number,
    { portUsage: { blocks, countedAt }, excluded }: PortBlockInputs,
    now: Instant,
  ): readonly number[] {
    if (countedAt === undefined) return [];
    const connections = (block: number): number => blocks.get(block)?.total ?? 0;
    const order = [...this.#ownBlocks].toSorted(
      ([left, { closedAt }], [right, other]) =>
        Number(excluded.has(right)) - Number(excluded.has(left)) ||
        Number(closedAt === undefined) - Number(other.closedAt === undefined) ||
        connections(left) - connections(right),
    );
    for (const [index, [, block]] of order.entries())
      block.closedAt = index < count ? (block.closedAt ?? now) : undefined;
    return order.flatMap(([block, { closedAt = countedAt }]) =>
      // A closed port range is idle only if a count taken after it was closed found no connections.
      closedAt < countedAt && connections(block) === 0 ? [block] : [],
    );
  }

  #collectAcks({ claims, addresses, ipsByNamespace, hosts }: PortBlockInputs): void {
    const own = [...this.#ownBlocks.values()];
    for (const { unackedBy } of own)
      for (const ip of unackedBy.keys()) if (!addresses.includes(ip)) unackedBy.delete(ip);
    // Check only the egress IPs that some host has yet to acknowledge, because an acknowledgement is never revoked.
    const pending = addresses.filter((ip) => own.some(({ unackedBy }) => unackedBy.get(ip)?.size !== 0));
    if (pending.length === 0) return;
    const [blocks, textsOf] = [blocksText(claims), ackTextsByVip(addresses, ipsByNamespace)];
    const ackingHosts = [...hosts].filter(([, hasAcked]) => hasAcked(blocks));
    for (const ip of pending) {
      const acked = new Set(
        ackingHosts.flatMap(([name, hasAcked]) => (textsOf(ip).some(hasAcked) ? [name] : [])),
      );
      const unacked = new Set(hosts.keys()).difference(acked);
      for (const { unackedBy } of own) unackedBy.set(ip, unackedBy.get(ip)?.intersection(unacked) ?? unacked);
    }
  }

  #trackOwners({ claims, isOwnerDown }: PortBlockInputs, now: Instant): void {
    const owners = new Set(blockOwners(claims).values());
    const gone = new Set([...owners].filter(isOwnerDown));
    this.#liveOwners = owners.difference(gone);
    for (const name of this.#downSince.keys()) if (!gone.has(name)) this.#downSince.delete(name);
    for (const name of gone) if (!this.#downSince.has(name)) this.#downSince.set(name, now);
    const participants = owners.difference(
      new Set([...gone].filter((name) => this.#isDownFor(name, RECLAIM_AFTER_MS, now))),
    );
    if (participants.symmetricDifference(this.#sharingHosts).size > 0) this.#hostsStableSince = now;
    this.#sharingHosts = participants;
  }

  #isDownFor(name: MemberName, ms: number, now: Instant): boolean {
    return after(this.#downSince.get(name) ?? now, ms) <= now;
  }

  /** Picks SNAT port ranges to claim: free ones first, then those of dead hosts. Each host uses its own order, to avoid collisions. */
  #pickBlocksToClaim(count: number, { claims, excluded }: PortBlockInputs, now: Instant): readonly number[] {
    const isFirst = this.#ownBlocks.size === 0;
    const lacksUsable = this.own.every((block) => excluded.has(block));
    const isStable = after(this.#hostsStableSince ?? now, HOSTS_STABLE_AFTER_MS) <= now;
    if (!lacksUsable && !isStable) return [];
    const self = hashText(this.#self);
    const releasedBefore = after(now, -QUARANTINE_MS);
    const isFree = (block: number): boolean => {
      const ip = claimIpOf(block);
      const claim = claims.get(ip);
      return (
        claim === undefined || (claim.owner === undefined && (claims.since(ip) ?? now) <= releasedBefore)
      );
    };
    const isAbandoned = (block: number): boolean => {
      const owner = claims.get(claimIpOf(block))?.owner;
      return owner !== undefined && this.#isDownFor(owner, isFirst ? QUARANTINE_MS : RECLAIM_AFTER_MS, now);
    };
    const hasTestPorts = (block: number) => isTestPort(block) || isTestPort(block + PORTS_PER_BLOCK - 1);
    const order = PORT_BLOCKS.toSorted(
      (left, right) =>
        // Replies to a test port take a detour through that port's host.
        Number(hasTestPorts(left)) - Number(hasTestPorts(right)) ||
        // Prefer high ports, because Services mostly use low ones.
        Number(right >= FIRST_EPHEMERAL_PORT) - Number(left >= FIRST_EPHEMERAL_PORT) ||
        rendezvousHash(hashText(String(right)), self) - rendezvousHash(hashText(String(left)), self),
    );
    const blocks = [...order.filter(isFree), ...order.filter(isAbandoned)];
    const usable = blocks.filter((block) => !excluded.has(block));
    // Port ranges that contain a Service port come last. The pods of other Services can still use them.
    const preferred = [...usable, ...blocks.filter((block) => excluded.has(block))];
    if (isFirst || (lacksUsable && usable.length > 0 && blocks.length > SPARE_BLOCKS / 2))
      return preferred.slice(0, 1);
    const belowShare = blocksPerHost(this.#sharingHosts.size) - this.#ownBlocks.size;
    const claimCount = Math.min(count, belowShare, blocks.length - SPARE_BLOCKS);
    return isStable ? preferred.slice(0, Math.max(0, claimCount)) : [];
  }
}

/** The number of SNAT port ranges that each host gets when that many `hosts` share them. */
export function blocksPerHost(hostCount: number): number {
  const equalShare = Math.floor((PORT_BLOCKS.length - SPARE_BLOCKS) / Math.max(1, hostCount));
  return Math.min(MAX_OWN_BLOCKS, Math.max(1, equalShare));
}

function commandsTo(command: BlockCommand['command'], blocks: Iterable<number>): readonly BlockCommand[] {
  return Array.from(blocks, (block) => ({ command, block }));
}

/** The start of Linux's ephemeral port range (net.ipv4.ip_local_port_range). */
const FIRST_EPHEMERAL_PORT = 32_768;

/** The owner of each claimed SNAT port range, keyed by the range's first port. */
export function blockOwners(claims: Pick<ClaimsView, 'get'>): ReadonlyMap<number, MemberName> {
  const owners = new Map<number, MemberName>();
  for (const block of PORT_BLOCKS) {
    const owner = claims.get(claimIpOf(block))?.owner;
    if (owner !== undefined) owners.set(block, owner);
  }
  return owners;
}

/** Maximum number of egress IPs that a host acknowledges one by one. More are acknowledged as one list, to save room in gossip. */
const MAX_SINGLE_ACKS = 4;
/**
 * Maximum number of namespaces whose egress IPs are acknowledged separately. Separate lists protect them from a namespace that keeps
 * changing its Services, and so the full list. The namespaces with the newest Services rely on the full list.
 */
const MAX_ACKED_NAMESPACES = 8;

/**
 * The strings whose hashes a host gossips to confirm that it forwards egress replies. The first lists the owner of each SNAT port
 * range. The others list egress IPs, so that one outdated IP affects only the pods that use it.
 */
export function ackTexts(
  claims: Pick<ClaimsView, 'get'>,
  addresses: readonly Ip[],
  ipsByNamespace: PortBlockInputs['ipsByNamespace'] = [],
): readonly string[] {
  const lists = new Set(
    [addresses, ...ipsByNamespace.slice(0, MAX_ACKED_NAMESPACES)].map((ips) => ips.join()),
  );
  return [blocksText(claims), ...(addresses.length > MAX_SINGLE_ACKS ? lists : addresses)];
}

/** Returns a lookup from an egress IP to the strings that acknowledge it. A host needs to gossip only one of these strings. */
export function ackTextsByVip(
  addresses: readonly Ip[],
  ipsByNamespace: PortBlockInputs['ipsByNamespace'] = [],
): (ip: Ip) => readonly string[] {
  const lists = [...ipsByNamespace.slice(0, MAX_ACKED_NAMESPACES), addresses].map((ips) => ({
    ips: new Set(ips),
    text: ips.join(),
  }));
  return (ip) => [ip, ...lists.flatMap(({ ips, text }) => (ips.has(ip) ? [text] : []))];
}

function blocksText(claims: Pick<ClaimsView, 'get'>): string {
  return [...blockOwners(claims)].map(([block, owner]) => `${block} ${owner}`).join();
}
