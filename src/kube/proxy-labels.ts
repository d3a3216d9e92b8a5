import { type Ip, parseIp } from '../lib/ip.ts';
import type { Service } from './types.ts';

const PROXY_NAME_LABEL = 'service.kubernetes.io/service-proxy-name';
const HEADLESS_LABEL = 'service.kubernetes.io/headless';

/** Whether kube-proxy ignores a Service or EndpointSlice with these labels. Note that tenants can set them. */
export function isIgnoredByKubeProxy(labels: Readonly<Record<string, unknown>> = {}): boolean {
  return Object.hasOwn(labels, PROXY_NAME_LABEL) || Object.hasOwn(labels, HEADLESS_LABEL);
}

/** Whether a Service lists the VIP with `ipMode: Proxy`. kube-proxy then has no rule for it. */
export function hasProxyMode({ ingress }: Pick<Service, 'ingress'>, vip: Ip): boolean {
  return ingress.some(({ ip = '', ipMode }) => ipMode === 'Proxy' && parseIp(ip) === vip);
}
