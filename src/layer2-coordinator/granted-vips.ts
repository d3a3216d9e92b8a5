import type { Grant } from '../election/types.ts';
import type { Event } from '../iface/layer2/layer2-types.ts';
import type { DesiredAddress, ProbeCandidate } from '../iface/types.ts';
import type { Ip } from '../lib/ip.ts';
import { LastResult } from '../lib/reuse/last-result.ts';
import { changesBetween } from '../lib/reuse/list-changes.ts';
import { valuesOf } from '../lib/reuse/listed-map.ts';

/** Filters the planned layer 2 VIPs down to those that this host won in the election, as events for `Layer2Vips`. Pure. */
export class GrantedVips {
  readonly #grants: () => ReadonlyMap<Ip, Grant>;
  #plannedVips: readonly DesiredAddress[] | undefined;
  #ipsToProbe: readonly ProbeCandidate[] = [];
  #lastGrants: readonly Grant[] = [];
  readonly #lastAddresses = new LastResult<readonly DesiredAddress[]>();
  /** The latest plan has not been passed on to `Layer2Vips` yet. */
  #hasUnsentPlan = false;

  constructor(grants: () => ReadonlyMap<Ip, Grant>) {
    this.#grants = grants;
  }

  /** Stores the planned VIPs. Call this before the election gets the plan, because the election may grant a new VIP at once. */
  setPlan(plannedVips: readonly DesiredAddress[], ipsToProbe: readonly ProbeCandidate[]): void {
    this.#plannedVips = plannedVips;
    this.#ipsToProbe = ipsToProbe;
    this.#hasUnsentPlan = true;
  }

  /** The events that pass a new plan to `Layer2Vips`; empty if they were already sent. Call this after the election has got the plan. */
  pendingEvents(): readonly Event[] {
    return this.#hasUnsentPlan ? this.grantsChanged() : [];
  }

  /** The events for `Layer2Vips` after this host won or lost VIPs. Lost VIPs are removed first. None is added before the first plan. */
  grantsChanged(): readonly Event[] {
    this.#hasUnsentPlan = false;
    const grants = this.#grants();
    const { removed } = changesBetween(this.#lastGrants, valuesOf(grants));
    this.#lastGrants = valuesOf(grants);
    const lostVips = removed.flatMap(({ ip }) => (grants.has(ip) ? [] : ip));
    const events: Event[] = lostVips.length === 0 ? [] : [{ kind: 'withdraw', ips: lostVips }];
    const planned = this.#plannedVips;
    if (planned === undefined) return events;
    const addresses = this.#lastAddresses.of([planned, this.#lastGrants], () => withGrants(planned, grants));
    events.push({ kind: 'grants-changed', addresses, candidates: this.#ipsToProbe });
    return events;
  }
}

function withGrants(
  planned: readonly DesiredAddress[],
  grants: ReadonlyMap<Ip, Grant>,
): readonly DesiredAddress[] {
  const addresses: DesiredAddress[] = [];
  for (const { ip, services, isLeaseLost } of planned) {
    const grant = grants.get(ip);
    if (grant !== undefined)
      addresses.push({ ip, services, acquisition: grant.acquisition, ...(isLeaseLost && { isLeaseLost }) });
  }
  return addresses;
}
