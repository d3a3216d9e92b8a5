/**
 * Resolves `[virtual] type`. Cilium takes the addresses of every dummy link for the node's, and opens NodePorts on one of them, but it
 * skips bridges (`shouldUseDeviceForNodeAddress()` in pkg/datapath/tables/node_address.go). So beside Cilium, `auto` prefers a bridge.
 */

import type { Ip } from '../../lib/ip.ts';
import type { HostView } from '../host/nic-selection.ts';
import { hasRoutedPart } from '../host/range-placement.ts';
import { loadModuleAdvice, type RoutedLinkType } from './routed-link.ts';
import type { RoutedSettings } from './routed-types.ts';

export type LinkTypeChoice = {
  readonly preferred: RoutedLinkType;
  /** For a kernel that lacks the preferred type. */
  readonly fallback?: RoutedLinkType;
  /** What to tell the operator about a link of each type. */
  readonly notes: Readonly<Partial<Record<RoutedLinkType, string>>>;
};

export type LinkTypeConfig = {
  readonly virtual: Pick<RoutedSettings, 'type'>;
  readonly reloadableVirtual: { readonly externalRouting: boolean };
  readonly addresses?: readonly { readonly ips: readonly Ip[] }[] | undefined;
};

const DUMMY_FIRST: LinkTypeChoice = {
  preferred: 'dummy',
  fallback: 'bridge',
  notes: {
    bridge: `the kernel had no dummy device when lbd created it; to use one, ${loadModuleAdvice('dummy')}, then stop and start lbd`,
  },
};

const BRIDGE_FIRST: LinkTypeChoice = {
  preferred: 'bridge',
  fallback: 'dummy',
  notes: {
    bridge: 'Cilium would open NodePorts on a VIP of a dummy',
    dummy: 'because of Cilium, lbd replaces it with a bridge when it next has no VIP',
  },
};

/** `host.isCiliumNode` is also true after a boot, before the agent has started. */
export function chooseRoutedLinkType(config: LinkTypeConfig, host: HostView): LinkTypeChoice {
  const { type } = config.virtual;
  if (type !== 'auto' || host.isCiliumNode !== true) return linkTypeWithoutCilium(type);
  const user = whatNeedsDummy(config, host);
  if (user === undefined) return BRIDGE_FIRST;
  const bridge = `${user} may need a dummy; to use one, ${loadModuleAdvice('dummy')}, then stop and start lbd`;
  return { ...DUMMY_FIRST, notes: { bridge } };
}

export function linkTypeWithoutCilium(type: RoutedSettings['type']): LinkTypeChoice {
  return type === 'auto' ? DUMMY_FIRST : { preferred: type, notes: {} };
}

/** Names the setting for which a bridge could cause an outage beside Cilium, if there is one. */
export function whatNeedsDummy(
  { reloadableVirtual, addresses = [] }: LinkTypeConfig,
  host: HostView,
): string | undefined {
  // A bridge without ports has no carrier, so a routing daemon may ignore it.
  if (reloadableVirtual.externalRouting) return 'external_routing';
  // With BPF host routing, older versions of Cilium drop the packets of pods for a local address that it does not know.
  const isRouted = (ip: Ip) => hasRoutedPart({ first: ip, last: ip }, host);
  return addresses.some(({ ips }) => ips.some(isRouted)) ? 'a routed [[address]]' : undefined;
}
