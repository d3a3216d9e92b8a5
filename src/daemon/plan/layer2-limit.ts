import { MAX_WANTED_VIPS } from '../../election/ownership/claims.ts';
import type { Wanted } from '../../election/types.ts';
import type { AddressStatus, DesiredAddress } from '../../iface/types.ts';
import type { Service, ServiceKey } from '../../kube/types.ts';
import { fairOrder, tenantOf } from '../../lib/fair-share.ts';
import { compareIps, type Ip } from '../../lib/ip.ts';
import { unservedStatus } from '../messages/unserved-status.ts';

/**
 * Caps the number of layer 2 VIPs in the election. Beyond the cap, the hosts' tables of VIP owners would differ and a VIP could have
 * two owners. Namespaces get fair shares, oldest Services first, so every host makes the same choice. Pure.
 */
export function limitLayer2Vips(
  local: readonly DesiredAddress[],
  wanted: Wanted,
  services: ReadonlyMap<ServiceKey, Pick<Service, 'createdAt'>>,
  limit: number = MAX_WANTED_VIPS,
): {
  readonly local: readonly DesiredAddress[];
  readonly wanted: Wanted;
  readonly unserved: readonly AddressStatus[];
} {
  if (local.length <= limit) return { local, wanted, unserved: [] };
  // VIPs of `[[address]]` sort first, so that the limit never drops them in favour of a Service's VIP.
  const isStatic = ({ ip }: DesiredAddress) => wanted.addresses.get(ip)?.rule !== undefined;
  const createdAtByIp = new Map<Ip, number>(
    local.map((address) => [address.ip, isStatic(address) ? 0 : oldestCreatedAt(address, services)]),
  );
  const byAge = local.toSorted(
    (left, right) =>
      createdAtOf(createdAtByIp, left) - createdAtOf(createdAtByIp, right) || compareIps(left.ip, right.ip),
  );
  const sorted = fairOrder(
    byAge,
    (address) => (isStatic(address) ? '' : tenantOf(address.services)),
    (address) => (isStatic(address) ? 0 : address.services.length === 0 ? limit : 1),
  );
  const overLimit = sorted.slice(limit);
  const addresses = new Map(wanted.addresses);
  for (const { ip } of overLimit) addresses.delete(ip);
  const reason = `lbd supports at most ${limit} layer 2 VIPs: each namespace gets a fair share, oldest Services first`;
  return {
    local: sorted.slice(0, limit),
    wanted: { ...wanted, addresses },
    unserved: overLimit.map((address) => unservedStatus(address, reason)),
  };
}

/** The creation time of the VIP's oldest Service. A VIP without a known Service sorts last. */
function oldestCreatedAt(
  { services: users }: DesiredAddress,
  services: ReadonlyMap<ServiceKey, Pick<Service, 'createdAt'>>,
): number {
  const ages = users.map((key) => services.get(key as ServiceKey)?.createdAt ?? Number.MAX_VALUE);
  return ages.reduce((oldest, age) => Math.min(oldest, age), Number.MAX_VALUE);
}

function createdAtOf(createdAtByIp: ReadonlyMap<Ip, number>, { ip }: DesiredAddress): number {
  return createdAtByIp.get(ip) ?? Number.MAX_VALUE;
}
