import { createHash } from 'node:crypto';
import { macFromBytes } from '../../../../iface/mac.ts';
import type { ServiceKey } from '../../../../kube/types.ts';
import { assert } from '../../../../lib/assert.ts';
import type { DhcpIdentity } from '../dhcp-codec.ts';

/** The longest label of DNS (RFC 1035 2.3.4). */
const LONGEST_LABEL = 63;

/**
 * By what DHCP servers know a Service. The same on all hosts, and for a Service that is deleted and created again. So this must
 * never change: fixed leases in routers name the MAC. `cluster` is the cluster's own ID.
 */
export function leaseIdentity(cluster: string, service: ServiceKey): DhcpIdentity {
  const digest = createHash('sha256').update(`lbd ${cluster} ${service}`).digest();
  // Locally administered, and no group (IEEE 802-2014 8.2).
  const mac = macFromBytes(Uint8Array.of(0x02, ...digest.subarray(0, 5)));
  assert(mac !== undefined, 'six bytes are a MAC address');
  const name = `lbd-${service.replaceAll(/[^a-z0-9-]/g, '-')}`;
  if (name.length <= LONGEST_LABEL) return { mac, hostName: name };
  const mark = digest.toString('hex', 0, 4);
  return { mac, hostName: `${name.slice(0, LONGEST_LABEL - mark.length - 1)}-${mark}` };
}

/**
 * The identities of these Services, given oldest first. `shop/prod-web` and `shop-prod/web` have the same host name, and a router would
 * answer for it with the VIP of the last one that asked. So the oldest keeps the name, and others get their MAC behind `lbd`:
 * no other name has a digit there.
 */
export function leaseIdentities(
  cluster: string,
  services: readonly ServiceKey[],
): ReadonlyMap<ServiceKey, DhcpIdentity> {
  const taken = new Set<string>();
  return new Map(
    services.map((service) => {
      const { mac, hostName: usual } = leaseIdentity(cluster, service);
      const marked = usual.replace('lbd', `lbd${mac.replaceAll(':', '')}`).slice(0, LONGEST_LABEL);
      const hostName = taken.has(usual) ? marked.replace(/-+$/, '') : usual;
      taken.add(usual);
      return [service, { mac, hostName }];
    }),
  );
}
