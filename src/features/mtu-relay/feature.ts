import type { Feature, FeatureHost } from '../../daemon/controllers/feature.ts';
import { BOTH_FAMILIES } from '../../lib/ip.ts';
import { TableSocket } from '../../nft/io/table-socket.ts';
import { MtuRelay } from './io/mtu-relay.ts';

/**
 * `[virtual] relay_mtu_errors`. A router hashes an ICMP error by the error's own addresses, so under ECMP it often reaches another host
 * than the connection that it is about. That host copies it to the VIP's other hosts.
 */
export function mtuRelayFeature(core: FeatureHost): Feature {
  const relays = BOTH_FAMILIES.map(
    (family) => new MtuRelay({ ...core, family, socket: new TableSocket(core.socket(`mtu-${family}`)) }),
  );
  for (const relay of relays) core.changes.on('members', () => relay.refreshPeers());
  return { controllers: relays };
}
