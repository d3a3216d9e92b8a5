/**
 * In kube-vip and OpenELB, Services share a VIP by requesting the same address. An edit of that request, or its conversion to lbd's
 * annotations, must not cost a Service the VIP (safety rule 6). So it goes on sharing the VIP that its status records, until it has
 * moved, is alone there, or all Services on the VIP have one sharing key. An edit that lbd ignores never ends the sharing.
 */

import { keylessVipsIn } from '../lib/allocated-message.ts';
import { DIALECTS } from '../lib/compat.ts';
import type { Ip } from '../lib/ip.ts';
import { eachInSteps, type Steps } from '../lib/steps.ts';
import { warningWith } from './initial-requests.ts';
import { sharingRecordOf } from './status-records.ts';
import type { HostAddressLookup, Refusal } from './types.ts';
import { settledAllocation, sharingRecordFor, type VipRequester } from './vip-requester.ts';

const NEEDS_KEY: Refusal = {
  code: 'sharing-key-changed',
  reason:
    'it shares the VIP only because of compat: give all Services on the VIP the same lbd.io/sharing-key',
};

/** Returns the Services as the allocation must see them. */
export function* withRecordedSharing(
  managed: readonly VipRequester[],
  hostVips: HostAddressLookup | undefined,
): Steps<readonly VipRequester[]> {
  const edited = managed.filter(mayKeepSharing);
  if (edited.length === 0) return managed;
  const keylessVips = yield* vipsWithoutCommonKey(managed);
  const replacements = new Map<VipRequester, VipRequester>();
  yield* eachInSteps(edited, (requester) => {
    const { service, current, sharedWithoutKey } = requester;
    const isNeeded = (ip: Ip) =>
      (keylessVips.has(ip) || isIgnoredEdit(requester, ip)) &&
      current.some((vip) => vip.ip === ip) &&
      !hostVips?.isHostVip(service, ip);
    const kept = keylessVipsIn(sharingRecordOf(service)).filter(isNeeded);
    if (kept.some((ip) => !sharedWithoutKey.includes(ip)))
      replacements.set(requester, sharing(kept, requester));
  });
  return managed.map((requester) => replacements.get(requester) ?? requester);
}

/** A Service that has neither an address request nor a key no longer wants to share. */
function mayKeepSharing({
  hasUnrecordedEdit,
  addressRequest,
  sharingKey,
  hasConventionalKey,
  servedClasses,
}: VipRequester): boolean {
  const hasKey = sharingKey !== undefined && !hasConventionalKey;
  if (!hasUnrecordedEdit || (addressRequest.kind === 'none' && !hasKey)) return false;
  return servedClasses.compat?.some((project) => DIALECTS[project].sharesRequestedVips) === true;
}

/** Whether another project's annotation no longer names the VIP. Such an edit has no effect, so others may still join the VIP. */
function isIgnoredEdit({ addressRequest: request }: VipRequester, ip: Ip): boolean {
  if (request.kind === 'none' || request.isInitial !== true) return false;
  return request.kind === 'invalid' || !request.addresses.includes(ip);
}

/** The VIPs with several Services that do not all have one sharing key. A key that a chart happens to write does not count. */
function* vipsWithoutCommonKey(managed: readonly VipRequester[]): Steps<ReadonlySet<Ip>> {
  const firstKeys = new Map<Ip, string | undefined>();
  const vips = new Set<Ip>();
  yield* eachInSteps(managed, ({ current, sharingKey: anyKey, hasConventionalKey }) => {
    const sharingKey = hasConventionalKey ? undefined : anyKey;
    for (const { ip } of current) {
      if (!firstKeys.has(ip)) firstKeys.set(ip, sharingKey);
      else if (sharingKey === undefined || sharingKey !== firstKeys.get(ip)) vips.add(ip);
    }
  });
  return vips;
}

function sharing(vips: readonly Ip[], requester: VipRequester): VipRequester {
  const { service, current, settledResult } = requester;
  const sharer = { ...requester, sharedWithoutKey: [...new Set([...vips, ...requester.sharedWithoutKey])] };
  return {
    ...sharer,
    hasUnrecordedEdit: sharingRecordOf(service) !== sharingRecordFor(sharer, current).sharingRecord,
    settledResult:
      settledResult && settledAllocation(sharer, current, warningWith(sharer, current) ?? NEEDS_KEY),
  };
}
