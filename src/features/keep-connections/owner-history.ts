/**
 * Remembers each layer 2 VIP's owners in the order of the search: newest first, and each once. A previous owner that has lost its rules
 * cannot pass packets on, but may still have connections. It moves to the end, and stays there until it owns the VIP again.
 */

import type { MemberName } from '../../election/types.ts';
import type { Ip } from '../../lib/ip.ts';
import { after, earliest, type Instant, NEVER } from '../../lib/time.ts';

/** How long a previous owner is remembered: kube-proxy's default for idle connections (`--conntrack-tcp-timeout-established`). */
export const OWNER_EXPIRY_MS = 24 * 60 * 60 * 1_000;
/** Maximum number of owners remembered per VIP, including the current one. A packet therefore visits at most 8 previous owners. */
export const MAX_OWNERS = 9;

/** This host (`here`), the next hop to another host (usually its IP in the VIP's subnet), or owners that a restart of lbd may have lost. */
export type OwnerHost = Ip | 'here' | 'unknown';

export function isOtherHost(host: OwnerHost): host is Ip {
  return host !== 'here' && host !== 'unknown';
}

/** A current or previous owner of a VIP. */
type Owner = {
  host: OwnerHost;
  /** The member behind a next hop. Unknown at first for a next hop that the previous lbd process left in the kernel. */
  member: MemberName | undefined;
  expiresAt: Instant;
  /** The host has been unreachable at some time since it lost the VIP. */
  wasDown: boolean;
  /** The host has lost its rules since it owned the VIP, so it no longer knows the owners before it. */
  hasLostRules?: boolean;
  /** The host came after this host in the search, at the last `rememberOrder()` under another owner. */
  isBeforeReturn?: boolean;
  /** While packets cannot be forwarded to the host: until when its connections wait for it. */
  awaitedUntil?: Instant | undefined;
};

/** Translates between members and their present next hops for one VIP. */
type CurrentHops = {
  hopTo(member: MemberName): OwnerHost | undefined;
  memberAt(hop: Ip): MemberName | undefined;
};

export class OwnerHistory {
  /** Each VIP's owners, newest first. Bounded by the maximum number of VIPs in the election. */
  readonly #owners = new Map<Ip, readonly Owner[]>();

  recordOwner(ip: Ip, host: OwnerHost, now: Instant, member?: MemberName): void {
    const owners = this.#owners.get(ip) ?? [];
    const [last] = owners;
    if (last?.host === host) {
      // A renamed host keeps its next hop.
      last.member = member;
      return;
    }
    if (last !== undefined) last.expiresAt = after(now, OWNER_EXPIRY_MS);
    const others = owners.filter((owner) => owner.host !== host).slice(0, MAX_OWNERS - 1);
    this.#owners.set(ip, [{ host, member, expiresAt: NEVER, wasDown: false }, ...others]);
  }

  /** Updates the next hops to the VIP's owners, which change with a host's IP or MAC. An owner without one keeps its last. */
  refreshHops(ip: Ip, { hopTo, memberAt }: CurrentHops): void {
    for (const owner of this.#owners.get(ip) ?? []) {
      if (!isOtherHost(owner.host)) continue;
      owner.member ??= memberAt(owner.host);
      owner.host = (owner.member && hopTo(owner.member)) ?? owner.host;
    }
  }

  /** Extends the expiry of a previous owner that still serves connections to the VIP. */
  extendExpiry(ip: Ip, host: OwnerHost, now: Instant): void {
    const owner = this.#owners.get(ip)?.find((entry) => entry.host === host);
    if (owner !== undefined && owner.expiresAt !== NEVER) owner.expiresAt = after(now, OWNER_EXPIRY_MS);
  }

  /** Adds an owner from before this host's time, which `next` has named as the one before it. */
  recordOwnerBefore(ip: Ip, next: Ip, host: Ip, now: Instant): void {
    const owners = this.#owners.get(ip) ?? [];
    if (owners.some((owner) => owner.host === host)) return;
    const added = { host, member: undefined, expiresAt: after(now, OWNER_EXPIRY_MS), wasDown: false };
    const index = owners.findIndex((owner) => owner.host === next);
    this.#owners.set(ip, owners.toSpliced(index + 1, 0, added).slice(0, MAX_OWNERS));
  }

  /** Moves the previous owners that have lost their rules behind those that have not. */
  markRulesLost(ip: Ip, hasLostRules: (host: Ip) => boolean): void {
    const [current, ...previous] = this.#owners.get(ip) ?? [];
    if (current === undefined) return;
    for (const owner of previous) owner.hasLostRules ||= isOtherHost(owner.host) && hasLostRules(owner.host);
    previous.sort((left, right) => Number(left.hasLostRules) - Number(right.hasLostRules));
    this.#owners.set(ip, [current, ...previous]);
  }

  hasLostRules(ip: Ip, host: OwnerHost): boolean {
    return this.#owners.get(ip)?.find((entry) => entry.host === host)?.hasLostRules === true;
  }

  /** Sets `wasDown` on each previous owner of the VIP that is among the unreachable `hosts`. */
  markDown(ip: Ip, hosts: ReadonlySet<OwnerHost>): void {
    for (const owner of this.#owners.get(ip) ?? [])
      owner.wasDown ||= owner.expiresAt !== NEVER && hosts.has(owner.host);
  }

  wasDown(ip: Ip, host: OwnerHost): boolean {
    return this.#owners.get(ip)?.find((entry) => entry.host === host)?.wasDown === true;
  }

  /**
   * Remembers the search order in case the VIP returns here. Call it once before a batch of `recordOwner()`: the election may report a
   * move after its claim, which looks like a second return.
   */
  rememberOrder(ip: Ip): void {
    const owners = this.#owners.get(ip) ?? [];
    const ownIndex = owners.findIndex(({ host }) => host === 'here');
    if (ownIndex === 0) return;
    for (const [index, owner] of owners.entries()) owner.isBeforeReturn = ownIndex > 0 && index > ownIndex;
  }

  /** Whether `host` came after this host in the search until the VIP last returned here. */
  isBeforeReturn(ip: Ip, host: Ip): boolean {
    return this.#owners.get(ip)?.find((entry) => entry.host === host)?.isBeforeReturn === true;
  }

  /**
   * The remaining time for each unavailable owner whose connections still wait for it. `maxWaitMs` returns undefined for an available
   * host. It can shorten a wait, but not extend it.
   */
  updateWaits(ip: Ip, maxWaitMs: (host: Ip) => number | undefined, now: Instant): ReadonlyMap<Ip, number> {
    const waits = new Map<Ip, number>();
    for (const owner of this.#owners.get(ip) ?? []) {
      if (!isOtherHost(owner.host)) continue;
      const maxMs = maxWaitMs(owner.host);
      const until =
        maxMs === undefined ? undefined : earliest(owner.awaitedUntil ?? NEVER, after(now, maxMs));
      owner.awaitedUntil = until;
      if (until !== undefined && until > now) waits.set(owner.host, until - now);
    }
    return waits;
  }

  /** The current owner, followed by the previous owners that may still have connections. */
  ownersOf(ip: Ip, now: Instant): readonly OwnerHost[] {
    return (this.#owners.get(ip) ?? []).filter(({ expiresAt }) => now < expiresAt).map(({ host }) => host);
  }

  vips(): Iterable<Ip> {
    return this.#owners.keys();
  }

  /** The VIPs that any of `hosts`, given by next hop or by name, owns or has owned. */
  *vipsOwnedBy(hosts: ReadonlySet<OwnerHost | MemberName>): Iterable<Ip> {
    const isListed = ({ host, member }: Owner) =>
      hosts.has(host) || (member !== undefined && hosts.has(member));
    for (const [ip, owners] of this.#owners) if (owners.some(isListed)) yield ip;
  }

  forget(ip: Ip): void {
    this.#owners.delete(ip);
  }
}

/** Where this host forwards a VIP's packets that have no conntrack entry. */
export type NextHops = {
  /** Where to forward a packet that came straight from a client: the VIP's most recent owner, skipping this host and unreachable ones. */
  readonly lastHost: Ip | undefined;
  /** Where to forward a packet that another host has already forwarded: the last reachable host that owned the VIP before this host. */
  readonly hostBefore: Ip | undefined;
  /**
   * The owner, if it got the VIP from this host and there is a `hostBefore`. Clients that follow the move late still send their packets
   * here. If another owner came in between, an outdated element would make packets skip that owner when the VIP returns here.
   */
  readonly newOwner: Ip | undefined;
};

export function nextHopsOf(owners: readonly OwnerHost[], isReachable: (host: Ip) => boolean): NextHops {
  const isOther = (host: OwnerHost): host is Ip => isOtherHost(host) && isReachable(host);
  const ownIndex = owners.indexOf('here');
  const lastHost = owners.find(isOther);
  const hostBefore = ownIndex < 0 ? undefined : owners.slice(ownIndex + 1).find(isOther);
  const hasNewOwner = ownIndex === 1 && lastHost === owners[0] && hostBefore !== undefined;
  return { lastHost, hostBefore, newOwner: hasNewOwner ? lastHost : undefined };
}
