import type { Grant } from '../election/types.ts';
import type { Event } from '../iface/layer2/layer2-types.ts';
import type { Candidate, DesiredAddress } from '../iface/types.ts';
import type { Ip } from '../lib/ip.ts';

/**
 * Stands between the election and the local addresses. Of all addresses that Services have, this host holds those that the
 * election granted to it, and takes each in the way that the grant says. Pure; the caller delivers the events.
 */
export class Entitlement {
  readonly #grants: () => ReadonlyMap<Ip, Grant>;
  #desired: readonly DesiredAddress[] | undefined;
  #candidates: readonly Candidate[] = [];
  #granted: ReadonlySet<Ip> = new Set();
  /** Whether the plan has changed since the last events. */
  #isNewPlan = false;

  constructor(grants: () => ReadonlyMap<Ip, Grant>) {
    this.#grants = grants;
  }

  /**
   * Takes a new plan. Call this before the election learns of the plan: then the first events after a new grant include its
   * address, and this host takes it before it does anything else.
   */
  plan(desired: readonly DesiredAddress[], candidates: readonly Candidate[]): void {
    this.#desired = desired;
    this.#candidates = candidates;
    this.#isNewPlan = true;
  }

  /** The events for the new plan, unless `grantsChanged()` gave them already. Call this after the election has the plan. */
  planned(): readonly Event[] {
    return this.#isNewPlan ? this.grantsChanged() : [];
  }

  /** The events for changed grants. Lost addresses are withdrawn first and at once. Before the first plan nothing is added. */
  grantsChanged(): readonly Event[] {
    this.#isNewPlan = false;
    const grants = this.#grants();
    const lost: Ip[] = [];
    for (const ip of this.#granted) if (!grants.has(ip)) lost.push(ip);
    this.#granted = new Set(grants.keys());
    const events: Event[] = lost.length === 0 ? [] : [{ kind: 'withdraw', ips: lost }];
    if (this.#desired === undefined) return events;
    const addresses: DesiredAddress[] = [];
    for (const { ip, services, isLost } of this.#desired) {
      const grant = grants.get(ip);
      if (grant !== undefined)
        addresses.push({ ip, services, entry: grant.entry, ...(isLost && { isLost }) });
    }
    events.push({ kind: 'desired-changed', addresses, candidates: this.#candidates });
    return events;
  }
}
