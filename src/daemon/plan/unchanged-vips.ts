/** An unchanged VIP keeps its object from one reconciliation to the next, so that later stages can skip it. */

import type { WantedVip } from '../../election/types.ts';
import { type Comparison, isEqual, isSame, isSameList, isSameSet } from '../../lib/comparison.ts';
import type { Ip } from '../../lib/ip.ts';
import { mapInSteps, type Steps } from '../../lib/steps.ts';

const WANTED_COMPARISON: Comparison<WantedVip> = {
  ip: isSame,
  isLastResort: isSame,
  isSpread: isSame,
  nodesByService: (left, right) =>
    left === right ||
    (isSameList([...(left?.keys() ?? [])], [...(right?.keys() ?? [])]) &&
      [...(left ?? [])].every(([key, nodes]) => isSameSet(nodes, right?.get(key)))),
  clusterServices: (left, right) => isSameList(left ?? [], right ?? []),
  followsCordon: isSame,
  isInherited: isSame,
  rule: isSame,
  choice: (left, right) => left?.key === right?.key,
  nodes: isSameSet,
};

export function isSameWantedVip(left: WantedVip, right: WantedVip): boolean {
  return isEqual(left, right, WANTED_COMPARISON);
}

/** Returns `current`, but reuses the objects of unchanged VIPs from `previous`. Returns `previous` itself if nothing changed. */
export function* reuseUnchanged<Address extends { readonly ip: Ip }>(
  current: readonly Address[],
  previous: readonly Address[],
  comparison: Comparison<Address>,
): Steps<readonly Address[]> {
  if (isSameList(current, previous)) return previous;
  let byIp: ReadonlyMap<Ip, Address> | undefined;
  const reused = yield* mapInSteps(current, (address, index) => {
    let previousVip = previous[index];
    if (previousVip === address) return address;
    if (previousVip?.ip !== address.ip) {
      // A VIP that has kept its place is not looked up. So new VIPs at the end of the list need no index of all others.
      byIp ??= new Map(previous.filter((each, at) => each !== current[at]).map((each) => [each.ip, each]));
      previousVip = byIp.get(address.ip);
    }
    return previousVip !== undefined && isEqual(previousVip, address, comparison) ? previousVip : address;
  });
  return isSameList(reused, previous) ? previous : reused;
}
