import type { StaticAddressConfig } from '../../../config/types.ts';
import type { Election } from '../../../election/election.ts';
import type { Ip } from '../../../lib/ip.ts';
import { checkStateOf } from '../../../placement/facts/health.ts';
import type { AddressCheckState } from '../../../placement/types.ts';

export type VipView = {
  readonly election: Election | undefined;
  /** The results of this host's `[[address]]` health checks, by name. */
  readonly states: ReadonlyMap<string, AddressCheckState>;
  /** Whether a changed BGP peer still waits or is on trial on this host. */
  readonly hasUnprovenPeer: boolean;
  readonly isHeld: (ip: Ip) => boolean;
  readonly isRouted: (ip: Ip) => boolean;
};

/** The ConfigMap revision of each host on which the VIP's health check passes. `ownRevision` is this host's. */
export function healthyRevisions(
  { name, ips }: StaticAddressConfig,
  { election, states, isHeld, isRouted, hasUnprovenPeer }: VipView,
  ownRevision: string | undefined,
): readonly (string | undefined)[] {
  // The VIP may be reachable only through sessions that still have the old settings.
  if (hasUnprovenPeer && ips.some(isRouted)) return [];
  // Without gossip, only this host's health check is known. If another host has the VIP, assume that its check passes.
  if (election === undefined) return states.get(name) === 'able' || !ips.some(isHeld) ? [ownRevision] : [];
  return election.peers.running
    .filter(({ facts }) => checkStateOf(facts, name) === 'able')
    .map(({ meta }) => meta.configMap);
}
