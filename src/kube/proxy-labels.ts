const PROXY_NAME_LABEL = 'service.kubernetes.io/service-proxy-name';
const HEADLESS_LABEL = 'service.kubernetes.io/headless';

/** Whether kube-proxy leaves a Service or an EndpointSlice with these labels out of its watches. Whoever writes the object can set them. */
export function isIgnoredByKubeProxy(labels: Readonly<Record<string, unknown>> = {}): boolean {
  return Object.hasOwn(labels, PROXY_NAME_LABEL) || Object.hasOwn(labels, HEADLESS_LABEL);
}
