import { DEFAULT_REPLY_MARK_MASK } from '../../../config/reply-mark-mask.ts';
import type { Config } from '../../../config/types.ts';
import type { HairpinSettings } from '../../../iface/hairpin-paths.ts';
import type { SourceRoutingSettings } from '../../../iface/source-routing.ts';

/** The interfaces with `source_routing`. Replies from an IP in such an interface's subnet leave through that interface. */
export function sourceRoutingSettings({ interfaces }: Config): readonly SourceRoutingSettings[] {
  return interfaces
    .filter(({ sourceRouting }) => sourceRouting)
    .map(({ name, gateways }) => ({ name, gateways }));
}

/** The interfaces with `reply_via_gateway`. It has no effect without marks. */
export function hairpinSettings(config: Config): readonly HairpinSettings[] {
  const peers = config.bgp?.peers.flatMap(({ address }) => address ?? []) ?? [];
  return config.interfaces
    .filter(({ replyViaGateway }) => replyViaGateway === true && replyMarkMask(config) !== 0)
    .map(({ name, gateways }) => ({ name, gateways, peers }));
}

/** The bits of the packet and connection marks that lbd may use for return paths; 0 for none. */
export function replyMarkMask({ local }: Config): number {
  return local.replyMarkMask ?? DEFAULT_REPLY_MARK_MASK;
}
