/**
 * Tracks the current egress IPs, and former ones that may still have connections. Decides whether their replies reach this host.
 *
 * Replies need an owner, so an egress IP stays on a host while any pod exists, even if no pod is ready.
 */

import type { PlannedVip } from '../../daemon/plan/vip-plan.ts';
import type { MemberName } from '../../election/types.ts';
import { namespaceOf } from '../../lib/fair-share.ts';
import { compareIps, type Ip } from '../../lib/ip.ts';
import { after, earliest, type Instant, NEVER } from '../../lib/time.ts';
import type { ConnectivityState } from '../common/connectivity-test-owners.ts';
import type { EgressService } from './egress-pods.ts';
import type { EgressRefusal } from './messages.ts';

/** Groups the egress IPs by namespace. The groups are ordered by their oldest Service, so that all hosts get the same order. */
export function egressIpsByNamespace(services: readonly EgressService[]): readonly (readonly Ip[])[] {
  const groups = Map.groupBy(services, ({ key }) => namespaceOf(key));
  return [...groups.values()].map(addressesOf).filter(({ length }) => length > 0);
}

function addressesOf(services: readonly EgressService[]): readonly Ip[] {
  const all = services.flatMap(({ addresses }) => [...addresses.values()]);
  return [...new Set(all.map(({ ip }) => ip))].sort(compareIps);
}

/**
 * The egress IPs that their namespace no longer has. That includes VIPs that went to another namespace, which could capture replies
 * to old connections by listening on their ports. `formerServices` lists each VIP's former Services. An empty list means unknown.
 */
export function lostVips(
  formerServices: EgressAddresses['servicesByVip'],
  planned: readonly Pick<PlannedVip, 'ip' | 'services'>[],
): ReadonlySet<Ip> {
  const lost = new Set(formerServices.keys());
  for (const { ip, services } of planned) {
    const oldNamespaces = formerServices.get(ip)?.map(namespaceOf);
    if (oldNamespaces?.length === 0 || services.some((key) => oldNamespaces?.includes(namespaceOf(key))))
      lost.delete(ip);
  }
  return lost;
}

/** After a VIP's owner fails, pods keep using the VIP for this long. That covers the failover and the new owner's connectivity test. */
export const FAILOVER_GRACE_MS = 3_000;
/** How many former egress IPs without a Service are tracked. Their connections were reset, so only late replies still arrive. */
export const MAX_UNUSED_VIPS = 256;

export class EgressAddresses {
  readonly #retentionMs: number;
  readonly #trackedVips = new Map<Ip, { readonly address: PlannedVip; readonly until: Instant }>();
  /** When pods must stop using each egress IP. `NEVER` while replies to it arrive, and otherwise the end of a short grace period. */
  readonly #usableUntil = new Map<Ip, Instant>();

  /** `retentionMs`: how long connections may continue after a Service stops requesting egress. */
  constructor(retentionMs: number) {
    this.#retentionMs = retentionMs;
  }

  get size(): number {
    return this.#trackedVips.size;
  }

  get ips(): Iterable<Ip> {
    return this.#trackedVips.keys();
  }

  /** The current and recent egress IPs that still belong to a Service, each with the keys of its Services. */
  get servicesByVip(): ReadonlyMap<Ip, PlannedVip['services']> {
    return new Map(this.all.flatMap(({ ip, services }) => (services.length === 0 ? [] : [[ip, services]])));
  }

  get all(): readonly PlannedVip[] {
    return [...this.#trackedVips.values()].map(({ address }) => address);
  }

  get(ip: Ip): PlannedVip | undefined {
    return this.#trackedVips.get(ip)?.address;
  }

  /** Updates the tracked VIPs from `planned`, the VIPs of all Services. Returns the current egress IPs, sorted. */
  track(planned: readonly PlannedVip[], services: readonly EgressService[], now: Instant): readonly Ip[] {
    const keys = new Set<string>(services.map(({ key }) => key));
    // Track all VIPs of a Service, not only the first: connections may use one that was its egress IP before lbd started.
    const egressVips = new Set(planned.filter(({ services }) => services.some((key) => keys.has(key))));
    for (const address of egressVips)
      this.#trackedVips.set(address.ip, { address, until: after(now, this.#retentionMs) });
    const inUse = new Map(planned.filter(({ ip }) => this.#trackedVips.has(ip)).map((vip) => [vip.ip, vip]));
    for (const [ip, { address, until }] of this.#trackedVips) {
      if (until <= now || (!inUse.has(ip) && this.size > inUse.size + MAX_UNUSED_VIPS)) {
        this.#trackedVips.delete(ip);
        this.#usableUntil.delete(ip);
      } else if (!egressVips.has(address)) {
        // The VIP is no longer an egress IP but may still have connections. Look up which Services, if any, have it now.
        const other = inUse.get(ip) ?? { ...address, services: [] };
        this.#trackedVips.set(ip, { address: other, until });
      }
    }
    return addressesOf(services);
  }

  /** After a restart, lets pods keep using these VIPs until `until` without a connectivity test. */
  allowUntil(ips: Iterable<Ip>, until: Instant): void {
    for (const ip of ips) this.#usableUntil.set(ip, until);
  }

  /** Why pods may not use another host's VIP: the connectivity test (`pathState`) has not passed. No `owner` means this host owns it. */
  pathRefusal(
    { ip, kind }: Pick<PlannedVip, 'ip' | 'kind'>,
    owner: MemberName | undefined,
    pathState: ConnectivityState,
    now: Instant,
  ): EgressRefusal | undefined {
    // Any host may send from a routed VIP, so it needs no test.
    if (kind === 'virtual' || owner === undefined || pathState === 'works') {
      this.#usableUntil.set(ip, NEVER);
      return undefined;
    }
    if (pathState === 'blocked') return { why: 'blocked', hosts: [owner] };
    return this.#isInGrace(ip, now) ? undefined : { why: 'untried', hosts: [owner] };
  }

  /** Refuses an unowned VIP as an egress IP, because replies would be lost. Returns undefined during the grace period for a failover. */
  unownedRefusal(ip: Ip, now: Instant): EgressRefusal | undefined {
    return this.#isInGrace(ip, now) ? undefined : { why: 'no-owner' };
  }

  /** Whether an egress IP whose replies may not arrive is still in its grace period. The first call after it stops working starts one. */
  #isInGrace(ip: Ip, now: Instant): boolean {
    if (this.#usableUntil.get(ip) === NEVER) this.#usableUntil.set(ip, after(now, FAILOVER_GRACE_MS));
    return (this.#usableUntil.get(ip) ?? now) > now;
  }

  /** The next time at which pods must stop using an egress IP whose replies are not known to arrive. */
  deadline(now: Instant): Instant {
    const graceEnds = [...this.#usableUntil.values()].filter((until) => until > now);
    return graceEnds.reduce((first, until) => earliest(first, until), NEVER);
  }
}
