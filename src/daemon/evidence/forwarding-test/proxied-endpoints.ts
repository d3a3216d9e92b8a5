import type { Endpoint, EndpointSlice, NodeName, Service } from '../../../kube/types.ts';
import { fairOrder } from '../../../lib/fair-share.ts';
import { FAMILY_NAMES, type Family, familyOf, type Ip, parseIp } from '../../../lib/ip.ts';
import { hashText } from '../../../placement/rendezvous.ts';

/** Bounds the text that is built for each endpoint. `frontendsOf()` still has all ports of the Service. */
const MAX_PORTS_PER_ENDPOINT = 100;

export type ProxiedSlice = {
  readonly slice: EndpointSlice;
  /** The slice's Service as it was read, with a VIP or not. */
  readonly service: Service | undefined;
  /** Set for a `Local` Service, whose rules have only this node's endpoints. */
  readonly onlyOn: NodeName | undefined;
};

export type EndpointsByFamily = Readonly<Record<Family, ProxiedEndpoints>>;

/** A Service with a ready endpoint: one of its slices, and the IPs and ports of its endpoints. */
type Listed = { readonly proxied: ProxiedSlice; readonly endpoints: Set<string> };

export function endpointsByFamily(slices: readonly ProxiedSlice[]): EndpointsByFamily {
  const of = (family: Family) =>
    new ProxiedEndpoints(slices.filter(({ slice }) => slice.addressType === FAMILY_NAMES[family]));
  return { v4: of('v4'), v6: of('v6') };
}

/**
 * What this host's Service proxy should do in one IP family: the VIPs and ports of each Service, and the endpoints to which their
 * traffic goes. They are listed only during an outage. Pure.
 */
export class ProxiedEndpoints {
  readonly #slices: readonly ProxiedSlice[];
  /** By `keyOf()`. Omits the Services without a ready endpoint. */
  #byService: ReadonlyMap<string, Listed> | undefined;
  #digest: number | undefined;

  constructor(slices: readonly ProxiedSlice[]) {
    this.#slices = slices;
  }

  /** Covers the endpoints, VIPs and ports, in any order. It is saved, so it must not change. */
  get digest(): number {
    this.#digest ??= addHashes(
      this.#digestOf(({ endpoints }) => endpoints),
      this.#digestOf(({ proxied }) => frontendsOf(proxied)),
    );
    return this.#digest;
  }

  /**
   * Whether rules for the `earlier` endpoints lose traffic now: a Service has lost a pod, or has gained a port, a VIP or its first pod.
   * A Service without pods has no traffic to lose.
   */
  breaksRulesFor(earlier: ProxiedEndpoints): boolean {
    return this.#listed()
      .entries()
      .some(([key, current]) => this.#isOutdated(current, earlier.#listed().get(key)));
  }

  /**
   * The VIPs of the Services that have lost all of their `earlier` endpoints, in a fair order. Current rules reject their traffic,
   * while the old ones may still reach pods. Omits a VIP that is shared with a Service that has an endpoint. If `earlier` is not
   * known, any Service may have had endpoints.
   */
  vipsWithoutEndpoints(earlier: ProxiedEndpoints | undefined): readonly Ip[] {
    const usable = new Set(this.#slices.filter(({ slice }) => slice.endpoints.some(isUsable)).map(keyOf));
    const hadEndpoints = (key: string) => earlier === undefined || earlier.#listed().has(key);
    const emptied = this.#vipsWhere((key) => !usable.has(key) && hadEndpoints(key));
    return [...emptied.difference(this.#vipsWhere((key) => usable.has(key)))];
  }

  #isOutdated(current: Listed, before: Listed | undefined): boolean {
    if (before === undefined || !before.endpoints.isSubsetOf(current.endpoints)) return true;
    const isSameService = current.proxied.service === before.proxied.service;
    return !isSameService && !frontendsOf(current.proxied).isSubsetOf(frontendsOf(before.proxied));
  }

  #digestOf(textsOf: (listed: Listed) => ReadonlySet<string>): number {
    return this.#listed()
      .entries()
      .flatMap(([key, listed]) =>
        textsOf(listed)
          .values()
          .map((text) => hashText(`${key} ${text}`)),
      )
      .reduce(addHashes, 0);
  }

  #vipsWhere(matches: (key: string) => boolean): ReadonlySet<Ip> {
    const slices = this.#slices.filter((each) => matches(keyOf(each)));
    return new Set(fairOrder(slices, ({ slice }) => slice.namespace).flatMap(vipsOf));
  }

  #listed(): ReadonlyMap<string, Listed> {
    if (this.#byService !== undefined) return this.#byService;
    const byService = new Map<string, Listed>();
    for (const each of this.#slices) {
      const { slice, onlyOn } = each;
      const key = keyOf(each);
      const ports = slice.ports
        ?.slice(0, MAX_PORTS_PER_ENDPOINT)
        .map(({ port }) => port)
        .join();
      const endpoints = byService.get(key)?.endpoints ?? new Set<string>();
      for (const { ip, node } of slice.ready ?? [])
        if (onlyOn === undefined || node === onlyOn) endpoints.add(`${ip} ${ports}`);
      if (endpoints.size > 0) byService.set(key, { proxied: each, endpoints });
    }
    this.#byService = byService;
    return byService;
  }
}

/** Names a Service in one IP family. */
function keyOf({ slice }: ProxiedSlice): string {
  return `${slice.service} ${slice.addressType}`;
}

function addHashes(left: number, right: number): number {
  return (left + right) % 2 ** 32;
}

/** The VIPs and the ports to which clients connect. The rules match each combination of them. */
function frontendsOf(proxied: ProxiedSlice): ReadonlySet<string> {
  const ports = proxied.service?.ports.map(({ protocol, port }) => `${protocol} ${port}`) ?? [];
  return new Set([...vipsOf(proxied), ...ports]);
}

/** kube-proxy writes no rules for an ingress IP with `ipMode: Proxy`. */
function vipsOf({ slice, service }: ProxiedSlice): readonly Ip[] {
  const ingress = service?.ingress.filter(({ ipMode }) => ipMode !== 'Proxy') ?? [];
  const vips = ingress.flatMap(({ ip = '' }) => parseIp(ip) ?? []);
  return vips.filter((ip) => FAMILY_NAMES[familyOf(ip)] === slice.addressType);
}

/** kube-proxy falls back to terminating endpoints that still serve (KEP-1669). */
function isUsable({ ready, serving, terminating }: Endpoint): boolean {
  return ready || (serving && terminating);
}
