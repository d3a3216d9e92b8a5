import type { Grant } from '../election/types.ts';
import type { Event } from '../iface/layer2/layer2-types.ts';
import type { DesiredAddress, ProbeCandidate } from '../iface/types.ts';
import type { Ip } from '../lib/ip.ts';

/** Filters the planned layer 2 VIPs down to those that this host won in the election, as events for `Layer2Vips`. Pure. */
export class GrantedVips {
  readonly #grants: () => ReadonlyMap<Ip, Grant>;
  #plannedVips: readonly DesiredAddress[] | undefined;
  #ipsToProbe: readonly ProbeCandidate[] = [];
  #grantedIps: ReadonlySet<Ip> = new Set();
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
    const lostVips: Ip[] = [];
    for (const ip of this.#grantedIps) if (!grants.has(ip)) lostVips.push(ip);
    this.#grantedIps = new Set(grants.keys());
    const events: Event[] = lostVips.length === 0 ? [] : [{ kind: 'withdraw', ips: lostVips }];
    if (this.#plannedVips === undefined) return events;
    const addresses: DesiredAddress[] = [];
    for (const { ip, services, isLeaseLost } of this.#plannedVips) {
      const grant = grants.get(ip);
      if (grant !== undefined)
        addresses.push({ ip, services, acquisition: grant.acquisition, ...(isLeaseLost && { isLeaseLost }) });
    }
    events.push({ kind: 'grants-changed', addresses, candidates: this.#ipsToProbe });
    return events;
  }
}
