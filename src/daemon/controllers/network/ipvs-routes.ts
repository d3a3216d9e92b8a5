import { IpvsRouteDriver, type IpvsRouteOptions } from '../../../iface/io/ipvs-route-driver.ts';
import type { IsProxied } from '../../../iface/programming/ipvs-routes.ts';
import { hasProxyMode, isIgnoredByKubeProxy } from '../../../kube/proxy-labels.ts';
import type { Service, ServiceKey } from '../../../kube/types.ts';
import type { Ip } from '../../../lib/ip.ts';
import type { VipPlan } from '../../plan/vip-plan.ts';
import type { Controller } from '../controller.ts';

type Services = ReadonlyMap<ServiceKey, Pick<Service, 'labels' | 'ingress'>>;

/** Keeps the VIPs of Services local for kube-proxy in IPVS mode when they leave this host. */
export function ipvsRouteController(options: IpvsRouteOptions, services: () => Services): Controller {
  const driver = new IpvsRouteDriver(options);
  return {
    apply: (plan) => driver.plan(proxiedVips(plan, services)),
    kernelChanged: () => driver.reconcile(),
    removeAll: async () => {
      const error = await driver.removeAll();
      if (error !== undefined) options.logger.warn({ error }, 'address.ipvs-route-failed');
    },
    close: () => driver.close(),
  };
}

/** Which VIPs kube-proxy adds to `kube-ipvs0`. Computed on first use, so that it costs nothing in other modes. */
export function proxiedVips(
  plan: Pick<VipPlan, 'areServicesListed'> & {
    readonly addresses: readonly { readonly ip: Ip; readonly services: readonly string[] }[];
  },
  services: () => Services,
): IsProxied {
  let usersByVip: ReadonlyMap<Ip, readonly string[]> | undefined;
  return (vip) => {
    usersByVip ??= new Map(plan.addresses.map((address) => [address.ip, address.services]));
    const isProxied = usersByVip.get(vip)?.some((key) => {
      const service = services().get(key as ServiceKey);
      return service !== undefined && !isIgnoredByKubeProxy(service.labels) && !hasProxyMode(service, vip);
    });
    return isProxied === true || (plan.areServicesListed ? false : undefined);
  };
}
