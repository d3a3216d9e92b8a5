import { createHash } from 'node:crypto';
import { macFromBytes } from '../../../iface/mac.ts';
import type { ServiceKey } from '../../../kube/types.ts';
import { assert } from '../../../lib/assert.ts';
import type { DhcpIdentity } from '../dhcp-codec.ts';

/** The maximum length of a DNS label (RFC 1035 2.3.4). */
const MAX_LABEL_LENGTH = 63;

/** A Service's DHCP identity, stable across hosts and re-creation. Never change it: static leases in routers refer to the MAC. */
export function leaseIdentity(clusterUid: string, service: ServiceKey): DhcpIdentity {
  const digest = createHash('sha256').update(`lbd ${clusterUid} ${service}`).digest();
  // 0x02 means locally administered and unicast (IEEE 802-2014 8.2).
  const mac = macFromBytes(Uint8Array.of(0x02, ...digest.subarray(0, 5)));
  assert(mac !== undefined, 'six bytes are a MAC address');
  const name = `lbd-${service.replaceAll(/[^a-z0-9-]/g, '-')}`;
  if (name.length <= MAX_LABEL_LENGTH) return { mac, hostName: name };
  const hashSuffix = digest.toString('hex', 0, 4);
  return { mac, hostName: `${name.slice(0, MAX_LABEL_LENGTH - hashSuffix.length - 1)}-${hashSuffix}` };
}

/**
 * Derives each Service's DHCP MAC and a unique host name. `services` must be sorted oldest first. `shop/prod-web` and `shop-prod/web`
 * would get the same name, and a router would resolve it to whichever VIP was requested last. So the oldest Service keeps the name,
 * and the others insert their MAC after `lbd`. No ordinary name has a digit there.
 */
export function leaseIdentities(
  clusterUid: string,
  services: readonly ServiceKey[],
): ReadonlyMap<ServiceKey, DhcpIdentity> {
  const usedNames = new Set<string>();
  return new Map(
    services.map((service) => {
      const { mac, hostName: plainName } = leaseIdentity(clusterUid, service);
      const nameWithMac = plainName
        .replace('lbd', `lbd${mac.replaceAll(':', '')}`)
        .slice(0, MAX_LABEL_LENGTH);
      const hostName = usedNames.has(plainName) ? nameWithMac.replace(/-+$/, '') : plainName;
      usedNames.add(plainName);
      return [service, { mac, hostName }];
    }),
  );
}
