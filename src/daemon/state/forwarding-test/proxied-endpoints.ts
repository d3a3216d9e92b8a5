import { hashText } from '../../../election/wire/rank.ts';
import type { EndpointSlice, NodeName } from '../../../kube/types.ts';

/** `onlyOn` is set for a `Local` Service, whose rules have only this node's endpoints. */
export type ProxiedSlice = { readonly slice: EndpointSlice; readonly onlyOn: NodeName | undefined };

/** The endpoints to which this host's Service proxy should send the traffic of VIPs. They are listed only during an outage. Pure. */
export class ProxiedEndpoints {
  readonly #slices: readonly ProxiedSlice[];
  #byService: ReadonlyMap<string, ReadonlySet<string>> | undefined;
  #digest: number | undefined;

  constructor(slices: readonly ProxiedSlice[]) {
    this.#slices = slices;
  }

  /** Does not depend on the order of the endpoints. */
  get digest(): number {
    this.#digest ??= this.#listed()
      .entries()
      .flatMap(([service, endpoints]) => endpoints.values().map((each) => hashText(`${service} ${each}`)))
      .reduce((sum, hash) => (sum + hash) % 2 ** 32, 0);
    return this.#digest;
  }

  /** Whether rules for the `earlier` endpoints lose traffic now. They do not if a Service has only gained pods, or has none left. */
  breaksRulesFor(earlier: ProxiedEndpoints): boolean {
    const before = earlier.#listed();
    return this.#listed()
      .entries()
      .some(([service, endpoints]) => before.get(service)?.isSubsetOf(endpoints) !== true);
  }

  #listed(): ReadonlyMap<string, ReadonlySet<string>> {
    if (this.#byService !== undefined) return this.#byService;
    const byService = new Map<string, Set<string>>();
    for (const { slice, onlyOn } of this.#slices) {
      const key = `${slice.service} ${slice.addressType}`;
      const ports = slice.ports?.map(({ port }) => port).join();
      for (const { ip, node } of slice.ready ?? [])
        if (onlyOn === undefined || node === onlyOn)
          byService.set(key, (byService.get(key) ?? new Set<string>()).add(`${ip} ${ports}`));
    }
    this.#byService = byService;
    return byService;
  }
}
