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
 */

import type { Claims } from '../../../election/ownership/claims.ts';
import { claimIpOf, PORT_BLOCKS } from '../../../election/ownership/port-blocks.ts';
import type { Claim, MemberName } from '../../../election/types.ts';
import { hashText, rendezvousHash } from '../../../election/wire/rank.ts';
import type { Ip } from '../../../lib/ip.ts';
import { after, type Instant } from '../../../lib/time.ts';
import type { PortUsage } from './io/egress-conntrack.ts';

/** No host claims a released block of source ports for this long, because servers may still send to its old connections. */
export const QUARANTINE_MS = 120_000;
/** A host releases its blocks of source ports after they have been unused for this long. The delay lets pods restart. */
const IDLE_RELEASE_MS = 600_000;
/** Reassign a host's blocks of source ports after it has been down this long. The delay lets a partition heal first. */
const RECLAIM_AFTER_MS = 3_600_000;
/**
 * A host claims more than one block of source ports only after the set of hosts has been stable for this long. Hosts that start
 * together thus each get a block.
 */
const STABLE_AFTER_MS = 10_000;
export const MAX_OWN_BLOCKS = 8;
/** This many blocks of source ports stay free for new hosts, because open connections can keep other hosts from releasing theirs. */
export const SPARE_BLOCKS = 12;

export type PortBlockInputs = {
  readonly claims: Pick<Claims, 'get' | 'since'>;
  /** The egress IPs of the whole cluster, in the same order on all hosts. */
  readonly addresses: readonly Ip[];
  /** The egress IPs grouped by namespace: see `egressIpsByNamespace()`. */
  readonly ipsByNamespace?: readonly (readonly Ip[])[];
  /** The other live hosts with egress enabled. Each function tells whether that host gossips a given string of `ackTexts()`. */
  readonly hosts: ReadonlyMap<MemberName, (text: string) => boolean>;
  /** Whether the owner of a block of source ports is down: it neither gossips nor answers ARP or NDP probes. */
  readonly isOwnerDown: (owner: MemberName) => boolean;
  /** Whether this host has pods that need egress source ports. */
  readonly hasEgressPods: boolean;
  /** The blocks of source ports that this host's pods cannot use, because a Service on their VIP listens on one of those ports. */
  readonly excluded: ReadonlySet<number>;
  /** The connections that use this host's source ports. `countedAt` is undefined until conntrack has been counted once. */
  readonly portUsage: Pick<PortUsage, 'total' | 'blocks'> & { readonly countedAt: Instant | undefined };
};

export type BlockCommand = { readonly command: 'claim' | 'release'; readonly block: number };

type OwnBlock = {
  readonly claim: Claim;
  /** For each egress IP, the hosts that have not yet confirmed that they forward this block's replies here. Usable once empty. */
  readonly unackedBy: Map<Ip, ReadonlySet<MemberName>>;
  /** When new connections stopped using this block of source ports, so that it can be released. Undefined while it is in use. */
  closedAt: Instant | undefined;
};

export class PortBlocks {
  readonly #self: MemberName;
  readonly #ownBlocks = new Map<number, OwnBlock>();
  #lastNeededAt: Instant | undefined;
  /** The hosts among which the source ports are divided: all block owners, except those that have been down for `RECLAIM_AFTER_MS`. */
  #participants: ReadonlySet<MemberName> = new Set();
  #participantsSince: Instant | undefined;
  /** For each unreachable host that owns source ports, when this host first found it unreachable. */
  readonly #goneSince = new Map<MemberName, Instant>();
  /** The reachable hosts that own source ports, whether or not their lbd is running. */
  #liveOwners: ReadonlySet<MemberName> = new Set();

  constructor(self: MemberName) {
    this.#self = self;
  }

  /** Returns the blocks of source ports to claim or release now. Call it again whenever the election changes a block's owner. */
  update(view: PortBlockInputs, now: Instant): readonly BlockCommand[] {
    this.#syncOwnBlocks(view);
    this.#trackOwners(view, now);
    const { hasEgressPods, portUsage } = view;
    if (hasEgressPods || portUsage.total > 0 || this.#ownBlocks.size === 0) this.#lastNeededAt = now;
    if (after(this.#lastNeededAt ?? now, IDLE_RELEASE_MS) <= now)
      return ordersTo('release', this.#ownBlocks.keys());
    this.#collectAcks(view);
    const surplus = this.#ownBlocks.size - this.#wantedCount(view);
    const idle = this.#closeSurplus(surplus, view, now);
    if (idle.length > 0) return ordersTo('release', idle);
    return hasEgressPods && surplus < 0 ? ordersTo('claim', this.#choose(-surplus, view, now)) : [];
  }

  /** All blocks of source ports that this host owns, whether or not it may use them yet. */
  get own(): readonly number[] {
    return [...this.#ownBlocks.keys()];
  }

  /** This host's blocks of source ports, except those that get no new connections because they are about to be released. */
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
   * How many blocks of source ports this host should own: its equal share. If Service ports make that many of its blocks unusable, it
   * needs one more, until other hosts have acknowledged a block that all its pods can use.
   */
  #wantedCount({ excluded }: PortBlockInputs): number {
    const share = blocksPerHost(this.#participants.size);
    const others = [...this.#ownBlocks].filter(([block]) => !excluded.has(block));
    if (others.some(([, { unackedBy }]) => unackedBy.values().some(({ size }) => size === 0))) return share;
    return Math.min(MAX_OWN_BLOCKS, this.#ownBlocks.size - others.length >= share ? share + 1 : share);
  }

  /** Closes `count` blocks to new connections (unusable first, then least used) and reopens the rest. Returns the idle closed ones. */
  #closeSurplus(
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
      // A block is idle only if its connections were counted after it was closed to new ones.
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
    const informed = [...hosts].filter(([, hasAcked]) => hasAcked(blocks));
    for (const ip of pending) {
      const acked = new Set(
        informed.flatMap(([name, hasAcked]) => (textsOf(ip).some(hasAcked) ? [name] : [])),
      );
      const unacked = new Set(hosts.keys()).difference(acked);
      for (const { unackedBy } of own) unackedBy.set(ip, unackedBy.get(ip)?.intersection(unacked) ?? unacked);
    }
  }

  #trackOwners({ claims, isOwnerDown }: PortBlockInputs, now: Instant): void {
    const owners = new Set(blockOwners(claims).values());
    const gone = new Set([...owners].filter(isOwnerDown));
    this.#liveOwners = owners.difference(gone);
    for (const name of this.#goneSince.keys()) if (!gone.has(name)) this.#goneSince.delete(name);
    for (const name of gone) if (!this.#goneSince.has(name)) this.#goneSince.set(name, now);
    const participants = owners.difference(
      new Set([...gone].filter((name) => this.#isGoneFor(name, RECLAIM_AFTER_MS, now))),
    );
    if (participants.symmetricDifference(this.#participants).size > 0) this.#participantsSince = now;
    this.#participants = participants;
  }

  #isGoneFor(name: MemberName, ms: number, now: Instant): boolean {
    return after(this.#goneSince.get(name) ?? now, ms) <= now;
  }

  /** Picks port blocks to claim: free ones, then those of dead hosts. Each host has its own order, so that hosts rarely collide. */
  #choose(count: number, { claims, excluded }: PortBlockInputs, now: Instant): readonly number[] {
    const isFirst = this.#ownBlocks.size === 0;
    const lacksUsable = this.own.every((block) => excluded.has(block));
    const isStable = after(this.#participantsSince ?? now, STABLE_AFTER_MS) <= now;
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
      return owner !== undefined && this.#isGoneFor(owner, isFirst ? QUARANTINE_MS : RECLAIM_AFTER_MS, now);
    };
    const order = PORT_BLOCKS.toSorted(
      (left, right) =>
        // Prefer high ports, because Services mostly use low ones.
        Number(right >= EPHEMERAL_START) - Number(left >= EPHEMERAL_START) ||
        rendezvousHash(hashText(String(right)), self) - rendezvousHash(hashText(String(left)), self),
    );
    const blocks = [...order.filter(isFree), ...order.filter(isAbandoned)];
    const usable = blocks.filter((block) => !excluded.has(block));
    // Blocks that contain a Service port come last. The pods of other Services can still use them.
    const preferred = [...usable, ...blocks.filter((block) => excluded.has(block))];
    if (isFirst || (lacksUsable && usable.length > 0 && blocks.length > SPARE_BLOCKS / 2))
      return preferred.slice(0, 1);
    const belowShare = blocksPerHost(this.#participants.size) - this.#ownBlocks.size;
    const lacking = Math.min(count, belowShare, blocks.length - SPARE_BLOCKS);
    return isStable ? preferred.slice(0, Math.max(0, lacking)) : [];
  }
}

/** The number of blocks of source ports that each host gets when `hosts` hosts divide them. */
export function blocksPerHost(hosts: number): number {
  const equalShare = Math.floor((PORT_BLOCKS.length - SPARE_BLOCKS) / Math.max(1, hosts));
  return Math.min(MAX_OWN_BLOCKS, Math.max(1, equalShare));
}

function ordersTo(command: BlockCommand['command'], blocks: Iterable<number>): readonly BlockCommand[] {
  return Array.from(blocks, (block) => ({ command, block }));
}

/** The start of Linux's ephemeral port range (net.ipv4.ip_local_port_range). */
const EPHEMERAL_START = 32_768;

/** The owner of each block of egress source ports that has one, keyed by the block's first port. */
export function blockOwners(claims: Pick<Claims, 'get'>): ReadonlyMap<number, MemberName> {
  const owners = new Map<number, MemberName>();
  for (const block of PORT_BLOCKS) {
    const owner = claims.get(claimIpOf(block))?.owner;
    if (owner !== undefined) owners.set(block, owner);
  }
  return owners;
}

/** Up to this many egress IPs, a host acknowledges each separately. Gossip has little room, so more are acknowledged as one list. */
const MAX_SINGLE_ACKS = 4;
/**
 * Hosts also acknowledge the egress IPs of this many namespaces as separate lists, because they never agree on the full list while
 * one namespace keeps changing its Services. The namespaces with the newest Services depend on the full list.
 */
const MAX_ACKED_NAMESPACES = 8;

/**
 * The strings whose hashes a host gossips to acknowledge that its rules forward egress replies: one lists the owner of each port
 * block, and the others list egress IPs. They are separate so that an outdated VIP affects only the pods that use it.
 */
export function ackTexts(
  claims: Pick<Claims, 'get'>,
  addresses: readonly Ip[],
  ipsByNamespace: PortBlockInputs['ipsByNamespace'] = [],
): readonly string[] {
  const lists = new Set(
    [addresses, ...ipsByNamespace.slice(0, MAX_ACKED_NAMESPACES)].map((ips) => ips.join()),
  );
  return [blocksText(claims), ...(addresses.length > MAX_SINGLE_ACKS ? lists : addresses)];
}

/** Returns a function that lists the acknowledgement strings that include an egress IP. A host needs to gossip only one of them. */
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

function blocksText(claims: Pick<Claims, 'get'>): string {
  return [...blockOwners(claims)].map(([block, owner]) => `${block} ${owner}`).join();
}
