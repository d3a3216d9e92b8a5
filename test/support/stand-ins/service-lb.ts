import { familyOf, parseIp } from '../../../src/lib/ip.ts';
import { addressesOf, type LabApi } from '../lab/lab-api.ts';
import type { LabHost } from '../lab/lab-host.ts';

type NodeAddress = { readonly type: string; readonly address: string };

/**
 * Writes statuses of Services as ServiceLB of k3s does (pkg/cloudprovider/servicelb.go), which has a pod on each node for
 * each Service. At each change of such a pod or of an EndpointSlice of the Service it writes the addresses of the nodes
 * with a ready pod: their ExternalIPs, or when none has any, their InternalIPs. Without a ready pod it empties the status.
 * It overwrites a different status, no matter which program wrote it.
 */
export class ServiceLb {
  readonly #api: LabApi;
  /** Hosts with a ready pod, per Service. */
  readonly #ready = new Map<string, readonly LabHost[]>();

  constructor(api: LabApi) {
    this.#api = api;
  }

  /** Sets the hosts on which ServiceLB's pods for the Service are ready. */
  async podsChanged(service: string, ready: readonly LabHost[]): Promise<void> {
    this.#ready.set(service, ready);
    await this.endpointSliceChanged(service);
  }

  async endpointSliceChanged(service: string): Promise<void> {
    const object = await this.#api.getService(service);
    if (object.spec['type'] !== 'LoadBalancer') return;
    const wanted = await this.#addressesFor(service, object.spec['ipFamilies'] as readonly string[]);
    if (JSON.stringify(wanted) === JSON.stringify(addressesOf(object))) return;
    const ingress = wanted.length === 0 ? null : wanted.map((ip) => ({ ip }));
    await this.#api.expect(
      'PATCH',
      `/api/v1/namespaces/default/services/${service}/status?fieldManager=k3s`,
      { status: { loadBalancer: { ingress } } },
      'application/strategic-merge-patch+json',
    );
  }

  async #addressesFor(service: string, families: readonly string[]): Promise<readonly string[]> {
    const nodes = await Promise.all(
      (this.#ready.get(service) ?? []).map((host) => this.#api.expect('GET', `/api/v1/nodes/${host.name}`)),
    );
    const all = nodes.flatMap(
      ({ body }) => (body['status'] as { addresses?: NodeAddress[] }).addresses ?? [],
    );
    const external = all.filter(({ type }) => type === 'ExternalIP');
    const chosen = external.length > 0 ? external : all.filter(({ type }) => type === 'InternalIP');
    const sorted = chosen.map(({ address }) => address).sort();
    return families.flatMap((family) => sorted.filter((address) => familyNameOf(address) === family));
  }
}

function familyNameOf(address: string): string | undefined {
  const ip = parseIp(address);
  return ip && (familyOf(ip) === 'v4' ? 'IPv4' : 'IPv6');
}
