import type { PlannedVip } from '../../daemon/plan/vip-plan.ts';
import type { Service, ServiceKey } from '../../kube/types.ts';
import { itemsOverLimit, namespaceOf } from '../../lib/fair-share.ts';
import type { Ip } from '../../lib/ip.ts';
import { eachInSteps, type Steps } from '../../lib/steps.ts';

/** The most ports in one family's table. Namespaces share them fairly. */
export const MAX_RING_PORTS = 32_768;

export type VipPort = { readonly ip: Ip; readonly port: number };
/** Keyed by VIP and port. */
export type ServicePorts = ReadonlyMap<string, VipPort>;

/** The TCP ports of the VIPs' Services. Other ports may belong to the host, as those of an `[[address]]` do. */
export function* servicePorts(
  vips: readonly Pick<PlannedVip, 'ip' | 'services'>[],
  services: ReadonlyMap<ServiceKey, Pick<Service, 'ports'>>,
): Steps<ServicePorts> {
  const ports = new Map<string, VipPort & { readonly tenant: string }>();
  yield* eachInSteps(vips, ({ ip, services: keys }) => {
    for (const key of keys)
      for (const { protocol, port } of services.get(key as ServiceKey)?.ports ?? [])
        if (protocol === 'TCP') ports.set(`${ip} ${port}`, { ip, port, tenant: namespaceOf(key) });
  });
  if (ports.size > MAX_RING_PORTS)
    for (const [name] of itemsOverLimit([...ports], MAX_RING_PORTS, ([, { tenant }]) => tenant))
      ports.delete(name);
  return ports;
}
