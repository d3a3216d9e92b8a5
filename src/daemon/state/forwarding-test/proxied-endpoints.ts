import { hashText } from '../../../election/wire/rank.ts';
import type { Endpoint, EndpointSlice, NodeName, Service } from '../../../kube/types.ts';
import { fairOrder } from '../../../lib/fair-share.ts';
import { FAMILY_NAMES, familyOf, type Ip, parseIp } from '../../../lib/ip.ts';

export type ProxiedSlice = {
  readonly slice: EndpointSlice;
  /** The slice's Service as it was read, with a VIP or not. */
  readonly service: Service | undefined;
  /** Set for a `Local` Service, whose rules have only this node's endpoints. */
  readonly onlyOn: NodeName | undefined;
};

/** The endpoints to which this host's Service proxy should send the traffic of VIPs. They are listed only during an outage. Pure. */
export class ProxiedEndpoints {
  readonly #slices: readonly ProxiedSlice[];
  /** By `keyOf()`. Omits the Services without a ready endpoint. */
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
    return this.#listed()
      .keys()
      .some((key) => this.#isOutdated(key, earlier));
  }

  /**
   * The VIPs of the Services that have lost all of their `earlier` endpoints, in a fair order. Current rules reject their traffic,
   * while the old ones may still reach pods. Omits a VIP that is shared with a Service whose rules are outdated. If `earlier` is not
   * known, any Service may have had endpoints.
   */
  vipsWithoutEndpoints(earlier: ProxiedEndpoints | undefined): readonly Ip[] {
    const usable = new Set(this.#slices.filter(({ slice }) => slice.endpoints.some(isUsable)).map(keyOf));
    const hadEndpoints = (key: string) => earlier === undefined || earlier.#listed().has(key);
    const emptied = this.#vipsWhere((key) => !usable.has(key) && hadEndpoints(key));
    return [...emptied.difference(this.#vipsWhere((key) => this.#isOutdated(key, earlier)))];
  }

  #isOutdated(key: string, earlier: ProxiedEndpoints | undefined): boolean {
    const endpoints = this.#listed().get(key);
    const before = earlier === undefined ? undefined : earlier.#listed().get(key);
    return endpoints !== undefined && before?.isSubsetOf(endpoints) !== true;
  }

  #vipsWhere(matches: (key: string) => boolean): ReadonlySet<Ip> {
    const slices = this.#slices.filter((each) => matches(keyOf(each)));
    return new Set(fairOrder(slices, ({ slice }) => slice.namespace).flatMap(vipsOf));
  }

  #listed(): ReadonlyMap<string, ReadonlySet<string>> {
    if (this.#byService !== undefined) return this.#byService;
    const byService = new Map<string, Set<string>>();
    for (const each of this.#slices) {
      const { slice, onlyOn } = each;
      const key = keyOf(each);
      const ports = slice.ports?.map(({ port }) => port).join();
      for (const { ip, node } of slice.ready ?? [])
        if (onlyOn === undefined || node === onlyOn)
          byService.set(key, (byService.get(key) ?? new Set<string>()).add(`${ip} ${ports}`));
    }
    this.#byService = byService;
    return byService;
  }
}

/** Names a Service in one IP family. */
function keyOf({ slice }: ProxiedSlice): string {
  return `${slice.service} ${slice.addressType}`;
}

function vipsOf({ slice, service }: ProxiedSlice): readonly Ip[] {
  const vips = service?.ingress.flatMap(({ ip = '' }) => parseIp(ip) ?? []) ?? [];
  return vips.filter((ip) => FAMILY_NAMES[familyOf(ip)] === slice.addressType);
}

/** kube-proxy falls back to terminating endpoints that still serve (KEP-1669). */
function isUsable({ ready, serving, terminating }: Endpoint): boolean {
  return ready || (serving && terminating);
}
