import type { Core, Feature } from '../../controllers/feature.ts';
import { FilterDriver } from './io/filter-driver.ts';
import { PortFilter } from './io/port-filter.ts';

/** `[firewall] service_ports_only`: blocks the host's own ports, such as SSH, on the VIPs of Services. */
export function servicePortsOnlyFeature(core: Core): Feature {
  const filter = new PortFilter({ ...core, driver: new FilterDriver(core.socket('service-ports')) });
  core.changes.on('kube-proxy', () => filter.reconfigure());
  return { parts: [filter], start: () => filter.start() };
}
