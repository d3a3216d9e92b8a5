import type { HostView } from '../../iface/host/nic-selection.ts';
import { type Family, familyOf, type Ip, type Prefix, prefixContains, unusableReason } from '../../lib/ip.ts';
import { after, type Instant } from '../../lib/time.ts';

/**
 * Whether this host knows enough to treat an address as virtual. Just after a boot, an address may be in no known subnet only
 * because its NIC has no address yet, or because this host has not heard the members with that subnet. If lbd put such an
 * address on kube-lb0, this host could answer for it beside its owner. A family that is ready stays ready, because lbd
 * remembers the subnets that it saw.
 */

/** A switch port with spanning tree forwards nothing for this long (2 x 15 s), so a host behind it hears no other host. */
export const NETWORK_WAIT_MS = 30_000;

/** A host that booted longer ago has all its addresses, unless its network is restarted just now. Instants count from the boot. */
export const BOOT_MS = 300_000;
export const RESTART_WAIT_MS = 5_000;

/** Link-local addresses, which a host gives itself when it gets no other (RFC 3927). */
const SELF_GIVEN: Prefix = { network: '169.254.0.0' as Ip, length: 16 };

export type ReadinessFacts = {
  readonly host: HostView;
  /** The cold start of the election is over; true on a host that does not gossip. */
  readonly isSettled: boolean;
  /** The number of members when lbd last ended, this host included. */
  readonly memberCount: number;
  /** This host hears another member. */
  readonly hasCompany: boolean;
};

export class ClassifierReadiness {
  readonly #waitUntil: Instant;
  /** Until when an address of the other family may still come. */
  readonly #addressesUntil: Instant;
  readonly #ready = new Set<Family>();
  #hadCompany = false;

  constructor(startedAt: Instant) {
    this.#waitUntil = after(startedAt, NETWORK_WAIT_MS);
    this.#addressesUntil = startedAt < BOOT_MS ? this.#waitUntil : after(startedAt, RESTART_WAIT_MS);
  }

  /** Why it is too early to treat addresses of each family as virtual; undefined when it is not. */
  reasons(facts: ReadinessFacts, now: Instant): Readonly<Record<Family, string | undefined>> {
    this.#hadCompany ||= facts.hasCompany;
    return { v4: this.#reason('v4', facts, now), v6: this.#reason('v6', facts, now) };
  }

  #reason(family: Family, facts: ReadinessFacts, now: Instant): string | undefined {
    if (this.#ready.has(family)) return undefined;
    const reason = this.#doubt(family, facts, now);
    if (reason === undefined) this.#ready.add(family);
    return reason;
  }

  #doubt(family: Family, { host, isSettled, memberCount }: ReadinessFacts, now: Instant): string | undefined {
    const families = ownFamilies(host);
    // A host without any address has no network yet, so wait on. A host with addresses of one family may never get the other.
    const hasNetwork = families.size > 0;
    const isWaitOver = now >= this.#waitUntil && hasNetwork;
    if (!families.has(family) && !(now >= this.#addressesUntil && hasNetwork))
      return `this host has no ${family === 'v4' ? 'IPv4' : 'IPv6'} address yet, so its subnets are not known`;
    if (!isSettled || (memberCount > 1 && !this.#hadCompany && !isWaitOver))
      return 'it is not known yet whether it is in a subnet of another host';
    return undefined;
  }
}

/** The families of which the host has an address that it did not give itself. Even a /32 on the loopback counts. */
function ownFamilies({ ownAddresses }: HostView): ReadonlySet<Family> {
  const families = new Set<Family>();
  for (const ip of ownAddresses.keys()) {
    if (unusableReason(ip) === undefined && !prefixContains(SELF_GIVEN, ip)) families.add(familyOf(ip));
  }
  return families;
}
