/** Decides a Service's place among those on a VIP, at the moment when it gets the VIP. `deciding-services.ts` reads the result. */

import { type Arrival, arrivalIn, FIRST_ARRIVAL } from '../lib/allocated-message.ts';
import { type Family, familyOf } from '../lib/ip.ts';
import type { VipSupply } from './choose.ts';
import { arrivalAfter } from './deciding-services.ts';
import type { LocatedVip } from './pools.ts';
import { arrivalOf, isGranted } from './status-records.ts';
import type { VipRequester } from './vip-requester.ts';

/** Returns the Service's arrival on its VIPs of one IP family. With several such VIPs, the latest arrival counts for all. */
export function decideArrival(
  requester: VipRequester,
  vips: { readonly added: readonly LocatedVip[]; readonly kept: readonly LocatedVip[] },
  family: Family,
  { ledger, former }: VipSupply,
): Arrival {
  const { service, renumbering, current } = requester;
  const isOfFamily = ({ ip }: LocatedVip) => familyOf(ip) === family;
  // Services that lbd or an operator moves together keep their order, whichever of them is first on the new VIP.
  const isMoved = renumbering !== undefined && !renumbering.isRequested;
  const continued = (isMoved ? current : vips.kept).filter(isOfFamily);
  const companions = new Set([requester, ...continued.flatMap((vip) => ledger.holders(vip))]);
  const last = former.of(service.key);
  const arrivals = vips.added.filter(isOfFamily).map((vip) => {
    const others = ledger.holders(vip).filter((holder) => !companions.has(holder));
    if (others.length === 0) return FIRST_ARRIVAL;
    // A recreated Service returns to its place. The history forgets the VIP as soon as a further Service gets it.
    const isReturning = last?.sharingRecord !== undefined && last.addresses.includes(vip.ip);
    return isReturning ? arrivalIn(last.sharingRecord, family) : arrivalBehind(others, vip, requester);
  });
  if (continued.length > 0) arrivals.push(arrivalOf(service, family));
  return {
    turn: Math.max(1, ...arrivals.map(({ turn }) => turn)),
    isJoined: arrivals.some(({ isJoined }) => isJoined),
  };
}

function arrivalBehind(
  others: readonly VipRequester[],
  { ip }: LocatedVip,
  { service }: VipRequester,
): Arrival {
  const listed = others.flatMap((holder) =>
    holder.current.some((vip) => vip.ip === ip) ? holder.service : [],
  );
  // Services that get the VIP in one run have the same turn.
  if (listed.length === 0) return { turn: 1, isJoined: others[0]?.service.namespace !== service.namespace };
  // A Service whose status write is still pending has no record yet. It counts only if no Service has one.
  const granted = listed.filter((holder) => isGranted(holder, ip));
  return arrivalAfter(granted.length > 0 ? granted : listed, service, familyOf(ip));
}
