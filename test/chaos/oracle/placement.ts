/** The VIPs are in the right kernels, and the router's paths lead there. */

import { contains } from '../plan/addresses.ts';
import type { Complaint, View, Vip } from './types.ts';
import { named } from './view.ts';

/** RFC 8326 */
const GRACEFUL_SHUTDOWN = '65535,0';

export function* judgePlacement({ vips, addresses }: View): Generator<Complaint> {
  for (const { ip, host } of addresses)
    if (!vips.some((vip) => vip.ip === ip))
      yield { kind: 'stray-address', text: `${host} has ${ip}, which is not in use` };
  for (const vip of vips)
    if (!vip.isUnspecified && !isWellPlaced(vip))
      yield {
        kind: 'placement',
        text: `${vip.ip} of [${vip.services}] is on ${named(vip.holders)}; allowed: ${named(vip.owners ?? vip.allowed)}`,
      };
}

function isWellPlaced({ pool, holders, allowed, owners = allowed, required }: Vip): boolean {
  if (holders.length === 0) return allowed.length === 0;
  return (
    holders.every((host) => owners.includes(host)) &&
    (pool !== 'routed' || required.every((host) => holders.includes(host)))
  );
}

export function* judgeRoutes({ model, vips, routes }: View): Generator<Complaint> {
  const lengthOf = (prefix: string) => Number(prefix.split('/')[1]);
  for (const { ip, holders, needsRoute, isUnspecified } of vips) {
    if (!needsRoute || isUnspecified || holders.length === 0) continue;
    const matching = routes.filter(({ prefix }) => contains(prefix, ip));
    const longest = Math.max(...matching.map(({ prefix }) => lengthOf(prefix)));
    const hops = named(matching.filter(({ prefix }) => lengthOf(prefix) === longest).map(({ host }) => host));
    if (hops !== named(holders))
      yield { kind: 'route', text: `${ip} is on ${named(holders)}, but is routed to ${hops}` };
  }
  for (const { prefix, host, communities } of routes) {
    const covered = vips.filter(({ ip }) => contains(prefix, ip));
    if (!covered.some(({ needsRoute, holders }) => needsRoute && holders.includes(host))) {
      yield { kind: 'route', text: `${host} advertises ${prefix} without a VIP that needs it` };
      continue;
    }
    const mayLeave = model.host(host).isDrained || covered.some(({ required }) => !required.includes(host));
    const { community } = model.config;
    if (
      communities.filter((each) => !(mayLeave && each === GRACEFUL_SHUTDOWN)).join() !==
      (community ? `64512,${community}` : '')
    )
      yield {
        kind: 'route',
        text: `${host} advertises ${prefix} with the communities [${communities.join(' ')}]`,
      };
  }
}
