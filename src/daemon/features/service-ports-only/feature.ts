import type { Feature, FeatureHost } from '../../controllers/feature.ts';
import { FilterDriver } from './io/filter-driver.ts';
import { PortFilter } from './io/port-filter.ts';

/** `[firewall] service_ports_only`: blocks the host's own ports, such as SSH, on the VIPs of Services. */
export function servicePortsOnlyFeature(core: FeatureHost): Feature {
  const filter = new PortFilter({ ...core, driver: new FilterDriver(core.socket('service-ports')) });
  core.changes.on('kube-proxy', () => filter.reconfigure());
  return { controllers: [filter], start: () => filter.start() };
}
