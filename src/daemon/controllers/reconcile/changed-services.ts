/**
 * Conditions also depend on state that no list shows, such as whether an owner answers ARP. So the allocator also compares the
 * conditions of all Services, unless only endpoints have changed. It does so at an interval that grows with their number.
 */

import type { Claim, WantedVip } from '../../../election/types.ts';
import type { Allocation } from '../../../ipam/types.ts';
import type { EndpointSlice, Service, ServiceKey } from '../../../kube/types.ts';
import type { Ip } from '../../../lib/ip.ts';
import { changesBetween } from '../../../lib/reuse/list-changes.ts';
import { ListIndex } from '../../../lib/reuse/list-index.ts';
import type { UnservedService } from '../../plan/eligible-nodes.ts';
import type { PlannedVip } from '../../plan/vip-plan.ts';

/** The state that a Service's conditions depend on, as far as each item concerns only one Service or one VIP. */
export type ServiceLists = {
  readonly services: readonly Service[];
  readonly slices: readonly EndpointSlice[];
  readonly allocations: readonly Allocation[];
  readonly unserved: readonly UnservedService[];
  readonly planned: readonly PlannedVip[];
  readonly wanted: readonly WantedVip[];
  readonly claims: readonly Claim[];
};

/** Finds the Services that a change concerns, by comparing the lists with those of the last call. */
export class ChangedServices {
  readonly #allocations = new ListIndex(({ service }: Allocation) => service);
  readonly #planned = new ListIndex(({ ip }: PlannedVip) => ip);
  #last: ServiceLists | undefined;

  /** Returns undefined at the first call, when any Service may have changed. */
  update(lists: ServiceLists): ReadonlySet<ServiceKey> | undefined {
    const last = this.#last;
    this.#last = lists;
    this.#allocations.update(lists.allocations);
    this.#planned.update(lists.planned);
    if (last === undefined) return undefined;
    const withNewEndpoints = new Set(
      changed(last.slices, lists.slices).flatMap(({ service }) => service ?? []),
    );
    const vips = new Set([
      ...changed(last.wanted, lists.wanted).map(({ ip }) => ip),
      ...changed(last.claims, lists.claims).map(({ ip }) => ip),
      // Whether a shared VIP is advertised depends on the endpoints of all its Services.
      ...withNewEndpoints.values().flatMap((service) => this.#vipsOf(service)),
    ]);
    const planned = [
      ...changed(last.planned, lists.planned),
      ...vips.values().flatMap((ip) => this.#planned.get(ip)),
    ];
    return new Set([
      ...changed(last.services, lists.services).map(({ key }) => key),
      ...withNewEndpoints,
      ...changed(last.allocations, lists.allocations).map(({ service }) => service),
      ...changed(last.unserved, lists.unserved).map(({ key }) => key),
      ...planned.flatMap(({ services }) => services as readonly ServiceKey[]),
    ]);
  }

  allocationOf(service: ServiceKey): Allocation | undefined {
    return this.#allocations.get(service)[0];
  }

  plannedVipAt(ip: Ip): PlannedVip | undefined {
    return this.#planned.get(ip)[0];
  }

  #vipsOf(service: ServiceKey): readonly Ip[] {
    const allocation = this.allocationOf(service);
    if (allocation?.kind === 'settled') return allocation.addresses;
    return allocation?.kind === 'assign' || allocation?.kind === 'probing' ? allocation.current : [];
  }
}

function changed<Item>(before: readonly Item[], after: readonly Item[]): readonly Item[] {
  const { added, removed } = changesBetween(before, after);
  return [...removed, ...added];
}
