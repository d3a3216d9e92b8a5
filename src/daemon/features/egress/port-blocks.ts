import type { Claims } from '../../../election/ownership/claims.ts';
import { claimedAs, PORT_BLOCKS } from '../../../election/ownership/port-blocks.ts';
import type { Claim, MemberName } from '../../../election/types.ts';
import { draw, hashText } from '../../../election/wire/rank.ts';
import type { Ip } from '../../../lib/ip.ts';
import { after, type Instant } from '../../../lib/time.ts';
import type { PortUse } from './io/leaving-connections.ts';

/**
 * Decides which blocks of ports this host has for its pods that leave with the address of a Service, and when it may use each. Pure: the
 * election carries the claims, and the kernel of each host passes answers on to the host that has their port.
 *
 *   free ──pods need it──► claimed ──all hosts know it──► in use ──other hosts need it──► closed
 *    ▲                        │                             │                               │
 *    ├──another host has it───┴─────────────────────────────┤                               │
 *    │                                     no pod and no connection for 10 min        no connection
 *    └──2 min── given up ◄──────────────────────────────────┴───────────────────────────────┘
 *
 * Hosts have to know the block and the address. One that joins later learns of both before it gets the address.
 *
 * A host takes one block at once, and its share of the others when no host has come for a moment. If Services have ports in all its blocks,
 * it takes another one at once, and closes one of them when all hosts know the new one. Any tenant chooses its ports, so these never change
 * the share of a host, and cost the others at most one block for each host and half of the spare ones.
 */

/** A block rests for so long after it was given up: servers may still send to connections that its last host had. */
export const REST_MS = 120_000;
/** Pods that restart find the blocks of their host again. */
const KEEP_MS = 600_000;
/** The blocks of a host that is gone for so long are shared out. A network that was cut in two may heal by then. */
const ABSENT_MS = 3_600_000;
/** Hosts that start together have their first blocks by then. */
const SETTLED_MS = 10_000;
/** Limit of blocks for a host. */
export const OWN_MAX = 8;
/** So many blocks stay free for hosts that come: connections may keep those of the others for long. */
export const SPARE = 12;

export type BlocksView = {
  readonly claims: Pick<Claims, 'get' | 'since'>;
  /** The addresses with which pods of any host are to leave, in the same order on all hosts. */
  readonly addresses: readonly Ip[];
  /** The same for each namespace: see `addressGroups()`. */
  readonly groups?: readonly (readonly Ip[])[];
  /** The other living hosts that take part, and whether the kernel of each knows what is in this text. */
  readonly hosts: ReadonlyMap<MemberName, (text: string) => boolean>;
  /** Whether nothing is heard of the host any more, neither by gossip nor on the wire. */
  readonly isGone: (owner: MemberName) => boolean;
  /** Whether pods here need a block. */
  readonly isWanted: boolean;
  /** The blocks that pods here cannot use, because a Service with their address has a port there. */
  readonly leftOut: ReadonlySet<number>;
  /** The connections that use the blocks of this host. `countedAt`: undefined until lbd has counted them. */
  readonly use: Pick<PortUse, 'total' | 'blocks'> & { readonly countedAt: Instant | undefined };
};

export type BlockOrder = { readonly command: 'claim' | 'release'; readonly block: number };

type OwnBlock = {
  readonly claim: Claim;
  /** For each address, the hosts that do not know it together with the claim; none: this host may use both. */
  readonly missing: Map<Ip, ReadonlySet<MemberName>>;
  /** Since when no new connection gets its ports. */
  closedAt: Instant | undefined;
};

export class PortBlocks {
  readonly #self: MemberName;
  readonly #own = new Map<number, OwnBlock>();
  #wantedAt: Instant | undefined;
  /** The hosts that share the blocks, and since when. */
  #participants: ReadonlySet<MemberName> = new Set();
  #participantsSince: Instant | undefined;
  /** Since when the hosts that have blocks are gone. */
  readonly #goneSince = new Map<MemberName, Instant>();
  /** The hosts that have blocks and are there, with or without lbd. */
  #present: ReadonlySet<MemberName> = new Set();

  constructor(self: MemberName) {
    this.#self = self;
  }

  /** What is to do now. Look again when the claims have changed. */
  update(view: BlocksView, now: Instant): readonly BlockOrder[] {
    this.#noteOwn(view);
    this.#noteHosts(view, now);
    const { isWanted, use } = view;
    if (isWanted || use.total > 0 || this.#own.size === 0) this.#wantedAt = now;
    if (after(this.#wantedAt ?? now, KEEP_MS) <= now) return ordersTo('release', this.#own.keys());
    this.#agree(view);
    const surplus = this.#own.size - this.#wantedCount(view);
    const idle = this.#close(surplus, view, now);
    if (idle.length > 0) return ordersTo('release', idle);
    return isWanted && surplus < 0 ? ordersTo('claim', this.#choose(-surplus, view, now)) : [];
  }

  /** The blocks of this host, whether it may use them yet or not. */
  get own(): readonly number[] {
    return [...this.#own.keys()];
  }

  /** Those that it does not give back. */
  get kept(): readonly number[] {
    return [...this.#own].flatMap(([block, { closedAt }]) => (closedAt === undefined ? [block] : []));
  }

  /** Whether all hosts pass answers from this address and block on. */
  isAgreed(ip: Ip, block: number): boolean {
    return this.#own.get(block)?.missing.get(ip)?.size === 0;
  }

  /** Hosts that do not know the address and the block yet. */
  missing(ip: Ip, block: number): readonly MemberName[] {
    return [...(this.#own.get(block)?.missing.get(ip) ?? [])].sort();
  }

  /** Whether the host has a block and is there, with or without lbd. */
  isKeptFor(owner: MemberName): boolean {
    return this.#present.has(owner);
  }

  #noteOwn({ claims }: BlocksView): void {
    for (const block of PORT_BLOCKS) {
      const claim = claims.get(claimedAs(block));
      if (claim?.owner !== this.#self) this.#own.delete(block);
      else if (claim.epoch !== this.#own.get(block)?.claim.epoch)
        this.#own.set(block, { claim, missing: new Map(), closedAt: undefined });
    }
  }

  /** The share of this host. One more while as many are left out, until it has a block that all its pods can use. */
  #wantedCount({ leftOut }: BlocksView): number {
    const share = shareOf(this.#participants.size);
    const others = [...this.#own].filter(([block]) => !leftOut.has(block));
    if (others.some(([, { missing }]) => missing.values().some(({ size }) => size === 0))) return share;
    return Math.min(OWN_MAX, this.#own.size - others.length >= share ? share + 1 : share);
  }

  /**
   * Closes so many blocks and opens the others: first those that are left out, then those with the fewest connections. Returns the closed ones
   * without connections.
   */
  #close(
    count: number,
    { use: { blocks, countedAt }, leftOut }: BlocksView,
    now: Instant,
  ): readonly number[] {
    if (countedAt === undefined) return [];
    const connections = (block: number): number => blocks.get(block)?.total ?? 0;
    const order = [...this.#own].toSorted(
      ([left, { closedAt }], [right, other]) =>
        Number(leftOut.has(right)) - Number(leftOut.has(left)) ||
        Number(closedAt === undefined) - Number(other.closedAt === undefined) ||
        connections(left) - connections(right),
    );
    for (const [index, [, block]] of order.entries())
      block.closedAt = index < count ? (block.closedAt ?? now) : undefined;
    return order.flatMap(([block, { closedAt = countedAt }]) =>
      // Before it was closed, a connection may have begun after the count.
      closedAt < countedAt && connections(block) === 0 ? [block] : [],
    );
  }

  #agree({ claims, addresses, groups, hosts }: BlocksView): void {
    const own = [...this.#own.values()];
    for (const { missing } of own)
      for (const ip of missing.keys()) if (!addresses.includes(ip)) missing.delete(ip);
    // A host that has known both once still does.
    const pending = addresses.filter((ip) => own.some(({ missing }) => missing.get(ip)?.size !== 0));
    if (pending.length === 0) return;
    const [blocks, textsOf] = [blocksText(claims), addressTexts(addresses, groups)];
    const informed = [...hosts].filter(([, knows]) => knows(blocks));
    for (const ip of pending) {
      const aware = new Set(informed.flatMap(([name, knows]) => (textsOf(ip).some(knows) ? [name] : [])));
      const unaware = new Set(hosts.keys()).difference(aware);
      for (const { missing } of own) missing.set(ip, missing.get(ip)?.intersection(unaware) ?? unaware);
    }
  }

  #noteHosts({ claims, isGone }: BlocksView, now: Instant): void {
    const owners = new Set(blockOwners(claims).values());
    const gone = new Set([...owners].filter(isGone));
    this.#present = owners.difference(gone);
    for (const name of this.#goneSince.keys()) if (!gone.has(name)) this.#goneSince.delete(name);
    for (const name of gone) if (!this.#goneSince.has(name)) this.#goneSince.set(name, now);
    const participants = owners.difference(
      new Set([...gone].filter((name) => this.#isGoneFor(name, ABSENT_MS, now))),
    );
    if (participants.symmetricDifference(this.#participants).size > 0) this.#participantsSince = now;
    this.#participants = participants;
  }

  #isGoneFor(name: MemberName, ms: number, now: Instant): boolean {
    return after(this.#goneSince.get(name) ?? now, ms) <= now;
  }

  /**
   * Free blocks, then those of hosts that are gone. Hosts that start together try different ones first. None: no block is left, or they still
   * rest.
   */
  #choose(count: number, { claims, leftOut }: BlocksView, now: Instant): readonly number[] {
    const isFirst = this.#own.size === 0;
    const lacksUsable = this.own.every((block) => leftOut.has(block));
    const isSettled = after(this.#participantsSince ?? now, SETTLED_MS) <= now;
    if (!lacksUsable && !isSettled) return [];
    const self = hashText(this.#self);
    const rested = after(now, -REST_MS);
    const isFree = (block: number): boolean => {
      const ip = claimedAs(block);
      const claim = claims.get(ip);
      return claim === undefined || (claim.owner === undefined && (claims.since(ip) ?? now) <= rested);
    };
    const isLeft = (block: number): boolean => {
      const owner = claims.get(claimedAs(block))?.owner;
      return owner !== undefined && this.#isGoneFor(owner, isFirst ? REST_MS : ABSENT_MS, now);
    };
    const order = PORT_BLOCKS.toSorted(
      (left, right) =>
        // Servers mostly have the lower ports.
        Number(right >= CLIENT_PORTS) - Number(left >= CLIENT_PORTS) ||
        draw(hashText(String(right)), self) - draw(hashText(String(left)), self),
    );
    const blocks = [...order.filter(isFree), ...order.filter(isLeft)];
    const usable = blocks.filter((block) => !leftOut.has(block));
    // Pods of other Services can use a block that is left out.
    const preferred = [...usable, ...blocks.filter((block) => leftOut.has(block))];
    if (isFirst || (lacksUsable && usable.length > 0 && blocks.length > SPARE / 2))
      return preferred.slice(0, 1);
    const lacking = Math.min(count, shareOf(this.#participants.size) - this.#own.size, blocks.length - SPARE);
    return isSettled ? preferred.slice(0, Math.max(0, lacking)) : [];
  }
}

/** How many blocks each of so many hosts should have. */
export function shareOf(hosts: number): number {
  return Math.min(OWN_MAX, Math.max(1, Math.floor((PORT_BLOCKS.length - SPARE) / Math.max(1, hosts))));
}

function ordersTo(command: BlockOrder['command'], blocks: Iterable<number>): readonly BlockOrder[] {
  return Array.from(blocks, (block) => ({ command, block }));
}

/** From here on, Linux makes connections (net.ipv4.ip_local_port_range). */
const CLIENT_PORTS = 32_768;

/** The host of each block. */
export function blockOwners(claims: Pick<Claims, 'get'>): ReadonlyMap<number, MemberName> {
  const owners = new Map<number, MemberName>();
  for (const block of PORT_BLOCKS) {
    const owner = claims.get(claimedAs(block))?.owner;
    if (owner !== undefined) owners.set(block, owner);
  }
  return owners;
}

/** Limit of addresses that hosts compare one by one, as gossip has little room. Overflow: they compare all addresses together. */
const COMPARED_MAX = 4;
/**
 * Beside all addresses together, hosts compare those of so many namespaces. They never agree on all while one namespace keeps changing its
 * Services. Overflow: the namespaces with the newest Services depend on that.
 */
const GROUPS_MAX = 8;

/**
 * What a host has to know for passing answers on, by which hosts compare it: the blocks, and each address. A host that cannot reach the API
 * server may know other addresses than the rest. That concerns only pods with these addresses.
 */
export function knownTexts(
  claims: Pick<Claims, 'get'>,
  addresses: readonly Ip[],
  groups: BlocksView['groups'] = [],
): readonly string[] {
  const lists = new Set([addresses, ...groups.slice(0, GROUPS_MAX)].map((ips) => ips.join()));
  return [blocksText(claims), ...(addresses.length > COMPARED_MAX ? lists : addresses)];
}

/** The texts of which each shows that a host knows an address. */
export function addressTexts(
  addresses: readonly Ip[],
  groups: BlocksView['groups'] = [],
): (ip: Ip) => readonly string[] {
  const lists = [...groups.slice(0, GROUPS_MAX), addresses].map((ips) => ({
    ips: new Set(ips),
    text: ips.join(),
  }));
  return (ip) => [ip, ...lists.flatMap(({ ips, text }) => (ips.has(ip) ? [text] : []))];
}

function blocksText(claims: Pick<Claims, 'get'>): string {
  return [...blockOwners(claims)].map(([block, owner]) => `${block} ${owner}`).join();
}
