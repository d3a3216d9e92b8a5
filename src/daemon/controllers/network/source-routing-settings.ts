import type { Config } from '../../../config/types.ts';
import type { SourceRoutingSettings } from '../../../iface/source-routing.ts';

/** The interfaces with `source_routing`: replies from addresses in their subnets leave through them. */
export function sourceRoutingSettings({ interfaces }: Config): readonly SourceRoutingSettings[] {
  return interfaces
    .filter(({ sourceRouting }) => sourceRouting)
    .map(({ name, gateways }) => ({ name, gateways }));
}
