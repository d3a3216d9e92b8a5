import type { Grant } from '../election/types.ts';
import type { Event } from '../iface/layer2/layer2-types.ts';
import type { DesiredAddress, ProbeCandidate } from '../iface/types.ts';
import type { Ip } from '../lib/ip.ts';

/** Filters the planned layer 2 VIPs down to those that this host won in the election, as events for `Layer2Vips`. Pure. */
export class GrantedVips {
  readonly #grants: () => ReadonlyMap<Ip, Grant>;
  #desired: readonly DesiredAddress[] | undefined;
  #candidates: readonly ProbeCandidate[] = [];
  #grantedIps: ReadonlySet<Ip> = new Set();
  /** The latest plan has not been passed on to `Layer2Vips` yet. */
  #isNewPlan = false;

  constructor(grants: () => ReadonlyMap<Ip, Grant>) {
    this.#grants = grants;
  }

  /** Stores the planned VIPs. Call this before the election gets the plan, because the election may grant a new VIP at once. */
  setPlan(desired: readonly DesiredAddress[], candidates: readonly ProbeCandidate[]): void {
    this.#desired = desired;
    this.#candidates = candidates;
    this.#isNewPlan = true;
  }

  /** The events that pass a new plan to `Layer2Vips`; empty if they were already sent. Call this after the election has got the plan. */
  pendingEvents(): readonly Event[] {
    return this.#isNewPlan ? this.grantsChanged() : [];
  }

  /** The events for `Layer2Vips` after this host won or lost VIPs. Lost VIPs are removed first. None is added before the first plan. */
  grantsChanged(): readonly Event[] {
    this.#isNewPlan = false;
    const grants = this.#grants();
    const lostVips: Ip[] = [];
    for (const ip of this.#grantedIps) if (!grants.has(ip)) lostVips.push(ip);
    this.#grantedIps = new Set(grants.keys());
    const events: Event[] = lostVips.length === 0 ? [] : [{ kind: 'withdraw', ips: lostVips }];
    if (this.#desired === undefined) return events;
    const addresses: DesiredAddress[] = [];
    for (const { ip, services, isLeaseLost } of this.#desired) {
      const grant = grants.get(ip);
      if (grant !== undefined)
        addresses.push({ ip, services, acquisition: grant.acquisition, ...(isLeaseLost && { isLeaseLost }) });
    }
    events.push({ kind: 'desired-changed', addresses, candidates: this.#candidates });
    return events;
  }
}
