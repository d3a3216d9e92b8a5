import type { HostView } from '../../../iface/host/nic-selection.ts';
import type { VipWriter } from '../../../iface/io/vip-writer.ts';
import {
  possibleSources,
  type SourceRouteNeed,
  sourcesInsteadOfAnchor,
} from '../../../iface/programming/source-routes.ts';
import type { Service, ServiceKey } from '../../../kube/types.ts';
import { familyOf, type Ip, type Prefix } from '../../../lib/ip.ts';
import { LastResult } from '../../../lib/reuse/last-result.ts';
import { ListFilter } from '../../../lib/reuse/list-filter.ts';
import { valuesOf } from '../../../lib/reuse/listed-map.ts';
import { eachInSteps, type Steps } from '../../../lib/steps.ts';
import type { PlannedVip, VipPlan } from '../../plan/vip-plan.ts';
import { MatchingServices } from '../../state/matching-services.ts';
import type { Controller } from '../controller.ts';

type Vip = Pick<PlannedVip, 'ip' | 'kind' | 'services'>;
type Plan = Pick<VipPlan, 'areServicesListed'> & { readonly addresses: readonly Vip[] };
type ServiceRanges = Pick<Service, 'key' | 'sourceRanges'>;

export type SourceRouteControllerOptions = {
  readonly driver: Pick<VipWriter, 'plan'>;
  readonly services: () => ReadonlyMap<ServiceKey, ServiceRanges>;
  readonly host: () => HostView;
};

/** Finds the VIPs that need a source route. It includes those of other hosts, so that a VIP that moves here has its route at once. */
export class SourceRouteController implements Controller {
  readonly #options: SourceRouteControllerOptions;
  #needs: ReadonlyMap<Ip, SourceRouteNeed> = new Map();
  readonly #lastNeeds = new LastResult<ReadonlyMap<Ip, SourceRouteNeed>>();
  readonly #restrictedServices = new MatchingServices<ServiceRanges>(
    ({ sourceRanges }) => sourceRanges !== undefined,
  );
  readonly #candidates = new ListFilter<Vip>();
  #host: HostView | undefined;
  /** The last result of `sourcesInsteadOfAnchor()` for each Service's ranges, until the host changes. */
  #results = new WeakMap<readonly Prefix[], { readonly ip: Ip; readonly sources: readonly Ip[] }>();

  constructor(options: SourceRouteControllerOptions) {
    this.#options = options;
  }

  *prepare(plan: Plan): Steps<void> {
    const host = this.#options.host();
    const inputs = [plan.addresses, plan.areServicesListed, valuesOf(this.#options.services()), host];
    this.#needs = yield* this.#lastNeeds.inSteps(inputs, () => this.#findNeeds(plan, host));
  }

  apply(): void {
    this.#options.driver.plan(this.#needs);
  }

  *#findNeeds(
    { addresses, areServicesListed }: Plan,
    host: HostView,
  ): Steps<ReadonlyMap<Ip, SourceRouteNeed>> {
    if (host !== this.#host) this.#results = new WeakMap();
    this.#host = host;
    const needs = new Map<Ip, SourceRouteNeed>();
    const restricted: (readonly [Ip, readonly Prefix[]])[] = [];
    yield* eachInSteps(this.#candidatesAmong(addresses), ({ ip, kind, services }) => {
      if (kind !== 'local' || familyOf(ip) !== 'v4') return;
      if (services.length === 0 && !areServicesListed) needs.set(ip, 'unknown');
      for (const key of services) {
        const ranges = this.#options.services().get(key as ServiceKey)?.sourceRanges;
        if (ranges !== undefined) restricted.push([ip, ranges]);
      }
    });
    for (const [ip, ranges] of restricted) {
      if (this.#results.get(ranges)?.ip !== ip) {
        this.#results.set(ranges, { ip, sources: sourcesInsteadOfAnchor(ranges, possibleSources(ip, host)) });
        yield;
      }
      const sources = this.#results.get(ranges)?.sources ?? [];
      if (sources.length > 0) needs.set(ip, narrowed(needs.get(ip), sources));
    }
    return needs;
  }

  /** The VIPs whose Services are unknown or have source ranges. No other needs a route. */
  #candidatesAmong(addresses: readonly Vip[]): readonly Vip[] {
    const restricted = this.#restrictedServices.keysIn(this.#options.services());
    return this.#candidates.of(
      addresses,
      [restricted],
      ({ services }) => services.length === 0 || services.some((key) => restricted.has(key)),
    );
  }
}

/** The sources that one more Service of a shared VIP admits too. If there are none, the earlier Services keep theirs. */
function narrowed(earlier: SourceRouteNeed | undefined, sources: readonly Ip[]): readonly Ip[] {
  if (earlier === undefined || earlier === 'unknown') return sources;
  const common = earlier.filter((ip) => sources.includes(ip));
  return common.length > 0 ? common : earlier;
}
