/**
 * Decides whether this host knows enough subnets to classify a VIP as routed. Just after a boot, a VIP may be outside all known
 * subnets only because a NIC has no address yet, or because the members in that subnet have not been seen. On kube-lb0, such a VIP
 * could have duplicate owners. A family that is ready stays ready, because lbd remembers subnets.
 */

import type { HostView } from '../../iface/host/nic-selection.ts';
import { type Family, familyOf, prefixContains, unusableReason, V4_LINK_LOCAL } from '../../lib/ip.ts';
import { after, type Instant } from '../../lib/time.ts';

/** How long to wait for the network after startup. A switch port with spanning tree forwards nothing for 2 x 15 s. */
export const NETWORK_WAIT_MS = 30_000;

/** The uptime after which a boot is over. An lbd that starts later waits only briefly for the host's IP addresses. */
export const MAX_BOOT_MS = 300_000;
export const RESTART_WAIT_MS = 5_000;

export type ReadinessInputs = {
  readonly host: HostView;
  /** Whether the startup delay in which this host discovers other members is over; true on a host without gossip. */
  readonly isHoldDownOver: boolean;
  /** The number of gossip members when lbd last exited, including this host. */
  readonly memberCount: number;
  readonly hasLiveMember: boolean;
};

export class ClassifierReadiness {
  readonly #waitUntil: Instant;
  /** Until when to wait for the host to get an address of its second IP family. */
  readonly #addressWaitUntil: Instant;
  readonly #readyFamilies = new Set<Family>();
  #hadLiveMember = false;

  constructor(startedAt: Instant) {
    this.#waitUntil = after(startedAt, NETWORK_WAIT_MS);
    this.#addressWaitUntil = startedAt < MAX_BOOT_MS ? this.#waitUntil : after(startedAt, RESTART_WAIT_MS);
  }

  /** For each IP family, why it is too early to classify VIPs as routed; undefined for a family that is ready. */
  reasons(inputs: ReadinessInputs, now: Instant): Readonly<Record<Family, string | undefined>> {
    this.#hadLiveMember ||= inputs.hasLiveMember;
    return { v4: this.#updateFamily('v4', inputs, now), v6: this.#updateFamily('v6', inputs, now) };
  }

  #updateFamily(family: Family, inputs: ReadinessInputs, now: Instant): string | undefined {
    if (this.#readyFamilies.has(family)) return undefined;
    const reason = this.#whyNotReady(family, inputs, now);
    if (reason === undefined) this.#readyFamilies.add(family);
    return reason;
  }

  #whyNotReady(
    family: Family,
    { host, isHoldDownOver, memberCount }: ReadinessInputs,
    now: Instant,
  ): string | undefined {
    const families = ownFamilies(host);
    // The wait for the network never times out while the host has no IP address at all.
    const hasNetwork = families.size > 0;
    const isWaitOver = now >= this.#waitUntil && hasNetwork;
    if (!families.has(family) && !(now >= this.#addressWaitUntil && hasNetwork))
      return `this host has no ${family === 'v4' ? 'IPv4' : 'IPv6'} address yet, so its subnets are not known`;
    if (!isHoldDownOver || (memberCount > 1 && !this.#hadLiveMember && !isWaitOver))
      return 'it is not known yet whether it is in a subnet of another host';
    return undefined;
  }
}

/** The IP families in which the host has an address that is not link-local. Even a /32 on the loopback counts. */
function ownFamilies({ ownAddresses }: HostView): ReadonlySet<Family> {
  const families = new Set<Family>();
  for (const ip of ownAddresses.keys()) {
    if (unusableReason(ip) === undefined && !prefixContains(V4_LINK_LOCAL, ip)) families.add(familyOf(ip));
  }
  return families;
}
