import { DEFAULT_REPLY_MARK_MASK } from '../../../config/reply-mark-mask.ts';
import { servingPools } from '../../../config/serving-pools.ts';
import type { Config } from '../../../config/types.ts';
import type { AutomaticSettings } from '../../../iface/automatic-paths.ts';
import type { HairpinSettings } from '../../../iface/hairpin-paths.ts';
import type { SourceRoutingSettings } from '../../../iface/source-routing.ts';
import { appliesTo } from '../../../lib/text/glob.ts';

/** The interfaces with `source_routing = true`. Replies from an IP in such an interface's subnet leave through that interface. */
export function sourceRoutingSettings({ interfaces }: Config): readonly SourceRoutingSettings[] {
  return interfaces
    .filter(({ sourceRouting }) => sourceRouting)
    .map(({ name, gateways }) => ({ name, gateways }));
}

/** The interfaces with `reply_via_gateway = true`. It has no effect without marks. */
export function hairpinSettings(config: Config): readonly HairpinSettings[] {
  const peers = config.bgp?.peers.flatMap(({ address }) => address ?? []) ?? [];
  return config.interfaces
    .filter(({ replyViaGateway }) => replyViaGateway === true && replyMarkMask(config) !== 0)
    .map(({ name, gateways }) => ({ name, gateways, peers }));
}

/** Only the daemon knows whether the host is a node. `lbctl` assumes that it is. */
export function automaticSettings(config: Config, hasRoutedVips: boolean, isNode = true): AutomaticSettings {
  const { interfaces, addresses = [], bgp, host } = config;
  const ranges = [
    ...servingPools(config).flatMap(({ ranges, rules }) => (rules?.isOfHost ? [] : ranges)),
    ...addresses.flatMap(({ ips }) => ips.map((ip) => ({ first: ip, last: ip }))),
  ];
  const peers = bgp?.peers.flatMap(({ address, hosts }) =>
    appliesTo(hosts, host.name) ? (address ?? []) : [],
  );
  return { interfaces, ranges, hasRoutedVips, isNode, peers: peers ?? [] };
}

/** The bits of the packet and connection marks that lbd may use for return paths; 0 for none. */
export function replyMarkMask({ local }: Config): number {
  return local.replyMarkMask ?? DEFAULT_REPLY_MARK_MASK;
}
