/**
 * Lets the Services on a VIP rename their sharing key one by one. While another Service on the VIP still has the old key, a renamed
 * Service is allocated as if it had that key too. Its status keeps recording the old key, so the new key gives no access to the VIP
 * (safety rule 14), and every host can derive the wait from the statuses. Only the deadline is in memory.
 */

import { ALLOCATED } from '../kube/types.ts';
import { isRecordedVip, KEY_CHANGED } from '../lib/allocated-message.ts';
import { familyOf, type Ip } from '../lib/ip.ts';
import { eachInSteps, type Steps } from '../lib/steps.ts';
import { type Instant, instant } from '../lib/time.ts';
import { findPortTakers, hasChangedSharing } from './conflicts.ts';
import { inOrderOfArrival, isGuestOf } from './deciding-services.ts';
import type { HostAddressLookup, Refusal } from './types.ts';
import { settledAllocation, type VipRequester } from './vip-requester.ts';

/** How long after the first rename on a VIP the other Services may follow. */
export const MAX_RENAME_WAIT_MS = 30_000;

/** When each wait ends, by Service UID. An entry stays until the Service's key matches its status, so more renames do not extend it. */
export type RenameDeadlines = ReadonlyMap<string, Instant>;

export type RenameClock = {
  readonly now: Instant;
  /** The deadlines that the previous run returned. */
  readonly deadlines: RenameDeadlines;
  /** Only the allocator ends a wait. Other hosts serve the Service until its status changes, whenever they first saw the rename. */
  readonly mayExpire: boolean;
};

export class KeyRenames {
  readonly deadlines = new Map<string, Instant>();
  /** The time until this host must end a wait. Infinity if there is none. */
  nextExpiryInMs = Number.POSITIVE_INFINITY;
  readonly #withOldKey = new Map<VipRequester, VipRequester>();
  readonly #waitingByNewKey = new Map<string, VipRequester>();

  /** Finds the Services that wait. Call once, before the other methods. */
  *find(
    managed: readonly VipRequester[],
    { now, deadlines, mayExpire }: RenameClock,
    hostVips: HostAddressLookup | undefined,
  ): Steps<void> {
    const changed = new Set<VipRequester>();
    yield* eachInSteps(managed, (requester) => {
      if (!requester.hasUnrecordedEdit || !hasChangedSharing(requester)) return;
      changed.add(requester);
      const deadline = deadlines.get(requester.service.uid);
      if (deadline !== undefined) this.deadlines.set(requester.service.uid, deadline);
    });
    if (changed.size === 0) return;
    yield* eachInSteps(yield* findRenames(managed, changed, hostVips), ({ awaited, renamed, keepsVip }) => {
      // The Services have one deadline, so that they leave together and can share their next VIP.
      const deadline = renamed.reduce(
        (earliest, { service }) => Math.min(earliest, deadlines.get(service.uid) ?? earliest),
        now + MAX_RENAME_WAIT_MS,
      );
      for (const { service } of renamed) this.deadlines.set(service.uid, instant(deadline));
      if (mayExpire && now >= deadline) return;
      if (mayExpire) this.nextExpiryInMs = Math.min(this.nextExpiryInMs, deadline - now);
      for (const requester of renamed) {
        this.#withOldKey.set(requester, waitingFor(awaited, requester, keepsVip));
        this.#waitingByNewKey.set(namespacedKeyOf(requester), requester);
      }
    });
  }

  /** Returns the Service as the allocation must see it: with its old key while it waits. */
  effective(requester: VipRequester): VipRequester {
    return (requester.hasUnrecordedEdit && this.#withOldKey.get(requester)) || requester;
  }

  /** Returns why a new Service must wait too: it has the new key of a waiting Service in its namespace, whose VIP it should share. */
  delayOf(joining: VipRequester): string | undefined {
    if (joining.sharingKey === undefined) return undefined;
    const waiting = this.#waitingByNewKey.get(namespacedKeyOf(joining));
    return waiting && `waiting for ${waiting.service.key} to finish renaming its sharing key`;
  }
}

/** An incomplete rename: `awaited` still has the key that the `renamed` Services had. */
type Rename = {
  /** At the deadline, `awaited` leaves the VIP instead of the renamed Services. */
  readonly keepsVip: boolean;
  readonly awaited: VipRequester;
  readonly renamed: readonly VipRequester[];
};

function* findRenames(
  managed: readonly VipRequester[],
  changed: ReadonlySet<VipRequester>,
  hostVips: HostAddressLookup | undefined,
): Steps<readonly Rename[]> {
  const candidates = new Set<VipRequester>();
  const holdersByVip = new Map<Ip, VipRequester[]>();
  yield* eachInSteps(changed, (requester) => {
    if (!wantsToStay(requester)) return;
    candidates.add(requester);
    for (const { ip } of requester.current)
      if (!hostVips?.isHostVip(requester.service, ip)) holdersByVip.set(ip, []);
  });
  yield* eachInSteps(managed, (requester) => {
    for (const { ip } of requester.current) holdersByVip.get(ip)?.push(requester);
  });
  yield* eachInSteps(holdersByVip, ([ip, holders]) => {
    for (const taker of findPortTakers(holders)) candidates.delete(taker);
    if (holders.every(({ sharedWithoutKey }) => sharedWithoutKey.includes(ip))) holdersByVip.delete(ip);
  });
  const renames: Rename[] = [];
  yield* eachInSteps(holdersByVip, ([firstVip, holders]) => {
    const [first] = inOrderOfArrival(
      holders.map(({ service }) => service),
      familyOf(firstVip),
    );
    const isGuest = ({ service }: VipRequester) => isGuestOf(first, service, familyOf(firstVip));
    const unchanged = holders.filter((each) => each.sharingKey !== undefined && !hasChangedSharing(each));
    // Once a Service of the first namespace has the new key in its status, the others no longer wait for a guest.
    const awaited = unchanged.find((each) => !isGuest(each)) ?? unchanged[0];
    if (awaited === undefined) return;
    const renamed: VipRequester[] = [];
    // A waiting Service has the old key on all its VIPs, so the renamed Services on its other VIPs must wait as well.
    const vips = new Set([firstVip]);
    for (const vip of vips)
      for (const holder of holdersByVip.get(vip) ?? []) {
        if (!candidates.has(holder) || hasChangedSharing({ ...holder, sharingKey: awaited.sharingKey }))
          continue;
        candidates.delete(holder);
        renamed.push(holder);
        for (const { ip } of holder.current) vips.add(ip);
      }
    // Guests have their own deadline, so that their rename does not shorten the time of the namespace that was first.
    for (const [areGuests, group] of Map.groupBy(renamed, isGuest))
      renames.push({ awaited, renamed: group, keepsVip: !areGuests && isGuest(awaited) });
  });
  return renames;
}

/** False for a Service that has removed its key, requests only other VIPs, or is already being given another VIP. */
function wantsToStay({ sharingKey, demand, current, service }: VipRequester): boolean {
  const allocated = service.conditions?.[ALLOCATED];
  if (sharingKey === undefined || allocated === undefined) return false;
  if (demand.kind === 'possible' && demand.keep.length === 0) return false;
  return current.every(({ ip }) => isRecordedVip(allocated, ip));
}

/** Returns a copy of the Service with its old key. Its other requests wait too, so that it joins no further VIP under that key. */
function waitingFor(awaited: VipRequester, requester: VipRequester, keepsVip: boolean): VipRequester {
  const outcome = keepsVip ? 'that Service leaves the VIP' : 'leaves the VIP';
  const warning: Refusal = {
    code: 'sharing-key-changed',
    reason: `${KEY_CHANGED}: it waits up to ${MAX_RENAME_WAIT_MS / 1_000} s for ${awaited.service.key} to get the same key, and otherwise ${outcome}`,
  };
  const waiting = { ...requester, sharingKey: awaited.sharingKey, isRenamingKey: true, warning } as const;
  return { ...waiting, settledResult: settledAllocation(waiting, requester.current, warning) };
}

function namespacedKeyOf({ service, sharingKey }: VipRequester): string {
  return `${service.namespace}/${sharingKey}`;
}
