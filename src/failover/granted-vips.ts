import type { Grant } from '../election/types.ts';
import type { Event } from '../iface/layer2/layer2-types.ts';
import type { Candidate, DesiredAddress } from '../iface/types.ts';
import type { Ip } from '../lib/ip.ts';

/** Turns the plan and the election's grants into events for the layer 2 machine, so that this host holds only granted VIPs. Pure. */
export class GrantedVips {
  readonly #grants: () => ReadonlyMap<Ip, Grant>;
  #desired: readonly DesiredAddress[] | undefined;
  #candidates: readonly Candidate[] = [];
  #grantedIps: ReadonlySet<Ip> = new Set();
  /** Whether the plan has changed since events were last returned. */
  #isNewPlan = false;

  constructor(grants: () => ReadonlyMap<Ip, Grant>) {
    this.#grants = grants;
  }

  /** Call before the election gets the plan, so that the first events after a new grant already include its VIP. */
  setPlan(desired: readonly DesiredAddress[], candidates: readonly Candidate[]): void {
    this.#desired = desired;
    this.#candidates = candidates;
    this.#isNewPlan = true;
  }

  /** The events for the new plan, unless `grantsChanged()` has returned them already. Call after the election has the plan. */
  pendingEvents(): readonly Event[] {
    return this.#isNewPlan ? this.grantsChanged() : [];
  }

  /** The events for changed grants. Lost VIPs are withdrawn first. Nothing is added before the first plan. */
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
