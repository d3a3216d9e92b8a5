import type { Ip } from '../../../lib/ip.ts';
import { after, type Instant, NEVER } from '../../../lib/time.ts';

/**
 * Remembers which hosts had each local address, the last one first. A host that gets an address back moves to the front. So each host
 * passes unknown connections to hosts that had the address before it, and no packet circles.
 */

/** As long as kube-proxy has conntrack keep a connection without packets (`--conntrack-tcp-timeout-established`). */
export const KEPT_MS = 24 * 60 * 60 * 1_000;
/** Owners of one address. A packet is passed on once less, at most. */
export const OWNERS_MAX = 9;

/** This host, or the own address of another host in the subnet of the address. */
export type Host = Ip | 'here';

/** `wasDown`: it has failed to answer since it lost the address. */
type Owner = { readonly host: Host; until: Instant; wasDown: boolean };

export class OwnerHistory {
  /** Only addresses with a claim: the election bounds them. */
  readonly #owners = new Map<Ip, readonly Owner[]>();

  /** `host` has the address now. */
  owned(ip: Ip, host: Host, now: Instant): void {
    const known = this.#owners.get(ip) ?? [];
    const [last] = known;
    if (last?.host === host) return;
    if (last !== undefined) last.until = after(now, KEPT_MS);
    const others = known.filter((owner) => owner.host !== host).slice(0, OWNERS_MAX - 1);
    this.#owners.set(ip, [{ host, until: NEVER, wasDown: false }, ...others]);
  }

  /** Connections to the address still use that former owner. */
  used(ip: Ip, host: Host, now: Instant): void {
    const owner = this.#owners.get(ip)?.find((known) => known.host === host);
    if (owner !== undefined && owner.until !== NEVER) owner.until = after(now, KEPT_MS);
  }

  /** These hosts do not answer now. */
  down(ip: Ip, hosts: ReadonlySet<Host>): void {
    for (const owner of this.#owners.get(ip) ?? [])
      owner.wasDown ||= owner.until !== NEVER && hosts.has(owner.host);
  }

  wasDown(ip: Ip, host: Host): boolean {
    return this.#owners.get(ip)?.find((known) => known.host === host)?.wasDown === true;
  }

  /** The present owner and those before it, as far as they can have connections. */
  ownersOf(ip: Ip, now: Instant): readonly Host[] {
    return (this.#owners.get(ip) ?? []).filter(({ until }) => now < until).map(({ host }) => host);
  }

  addresses(): Iterable<Ip> {
    return this.#owners.keys();
  }

  /** The addresses that one of these hosts has or had. */
  *addressesOf(hosts: ReadonlySet<Host>): Iterable<Ip> {
    for (const [ip, owners] of this.#owners) if (owners.some(({ host }) => hosts.has(host))) yield ip;
  }

  forget(ip: Ip): void {
    this.#owners.delete(ip);
  }
}

/** The hosts to which this one passes packets of unknown connections to an address. */
export type Passing = {
  /** Packets that come from clients. */
  readonly lastHost: Ip | undefined;
  /** Packets that another host passed on, because it does not know the connection either. */
  readonly hostBefore: Ip | undefined;
};

export function passingOf(owners: readonly Host[], answers: (host: Ip) => boolean): Passing {
  const isOther = (host: Host): host is Ip => host !== 'here' && answers(host);
  const at = owners.indexOf('here');
  return {
    lastHost: owners.find(isOther),
    hostBefore: at < 0 ? undefined : owners.slice(at + 1).find(isOther),
  };
}
