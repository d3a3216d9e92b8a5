import type { ReadonlyLedger } from '../../../ipam/ledger.ts';
import { locate } from '../../../ipam/pools.ts';
import { type Renumberings, replaceableVips, type VipFilter } from '../../../ipam/renumber.ts';
import type { Allocation } from '../../../ipam/types.ts';
import type { Service, ServiceKey } from '../../../kube/types.ts';
import { type Ip, parseIp } from '../../../lib/ip.ts';
import type { ReassignedService } from '../../types.ts';

export type ReassignRequest = {
  /** The Services to reassign. If empty, every Service with a VIP that matches `old`. */
  readonly services: readonly Service[];
  readonly old: VipFilter;
  readonly keepsOld: boolean;
  /** `--finish`: completes an earlier `--keep-old` reassignment by releasing the old VIPs. */
  readonly isFinish: boolean;
};

/** One Service that a reassignment applies to. */
export type ReassignTarget = {
  readonly service: Service;
  readonly before: readonly Ip[];
  /** The VIPs to replace. If empty, the Service keeps all, and `note` says why. */
  readonly vipsToReplace: ReadonlySet<Ip>;
  readonly keepsOld: boolean;
  /** Why the Service keeps VIPs that the operator wanted to replace. */
  readonly note: string | undefined;
};

/** The Services that the request applies to. Pure. */
export function targetsOf(
  { services, old: filter, keepsOld, isFinish }: ReassignRequest,
  allServices: ReadonlyMap<ServiceKey, Service>,
  ledger: ReadonlyLedger,
): readonly ReassignTarget[] {
  const isNamed = services.length > 0;
  const selected = isNamed
    ? new Set(services)
    : [...allServices.values()].sort((a, b) => (a.key < b.key ? -1 : 1));
  return [...selected].flatMap((service): readonly ReassignTarget[] => {
    const before = addressesOf(service);
    const requester = before
      .flatMap((ip) => ledger.holders(locate(ledger.pools, ip)))
      .find((each) => each.role === 'managed' && each.service.uid === service.uid);
    const common = { service, before, keepsOld };
    if (requester === undefined || service.deleting)
      return isNamed ? [{ ...common, vipsToReplace: new Set(), note: 'it has no VIP from lbd' }] : [];
    const { old, kept } = replaceableVips(requester, filter, isFinish);
    const unfinished = keepsOld && old.length > 0 ? replaceableVips(requester, undefined, true).old : [];
    if (unfinished.length > 0)
      return [
        {
          ...common,
          vipsToReplace: new Set(),
          note: `it still has ${unfinished.join(', ')} from an earlier reassignment: use --finish first`,
        },
      ];
    const reasons = kept.map(({ ip, reason }) => `${ip} stays: ${reason}`);
    if (old.length + kept.length === 0) {
      const note = isFinish ? 'it has no unfinished reassignment' : 'it has no such VIP';
      return isNamed ? [{ ...common, vipsToReplace: new Set(), note }] : [];
    }
    return [
      { ...common, vipsToReplace: new Set(old), note: reasons.length === 0 ? undefined : reasons.join('; ') },
    ];
  });
}

/** Converts the Services to reassign into the `renumberings` input of `allocate()`, which names the VIPs to replace. */
export function renumberingsOf(targets: readonly ReassignTarget[]): Renumberings {
  const changing = targets.filter(({ vipsToReplace }) => vipsToReplace.size > 0);
  return new Map(
    changing.map(({ service, vipsToReplace, keepsOld }) => [service.key, { old: vipsToReplace, keepsOld }]),
  );
}

/** The result of `lbctl reassign --dry-run`: the VIPs that each Service would get in a simulated allocation. */
export function plannedChanges(
  targets: readonly ReassignTarget[],
  { allocations }: { readonly allocations: readonly Allocation[] },
): readonly ReassignedService[] {
  const byService = new Map(allocations.map((each) => [each.service, each]));
  return targets.map((target) => {
    const allocation = byService.get(target.service.key);
    const refusal = refusalOf(target, allocation);
    if (refusal !== undefined || allocation === undefined || allocation.kind === 'refused')
      return resultRow(target, refusal === undefined ? 'kept' : 'refused', target.before, refusal);
    return target.vipsToReplace.size === 0
      ? resultRow(target, 'kept', target.before)
      : resultRow(target, 'planned', allocation.addresses);
  });
}

/** The result of one Service's reassignment; undefined while it is in progress. */
export function outcomeOf(
  target: ReassignTarget,
  service: Service | undefined,
  allocation: Allocation | undefined,
): ReassignedService | undefined {
  if (service?.uid !== target.service.uid) return resultRow(target, 'refused', [], 'the Service was deleted');
  const current = addressesOf(service);
  const isDone = target.keepsOld
    ? current.some((ip) => !target.before.includes(ip))
    : !current.some((ip) => target.vipsToReplace.has(ip));
  if (isDone) return resultRow(target, 'written', current);
  const refusal = refusalOf(target, allocation);
  return refusal === undefined ? undefined : resultRow(target, 'refused', current, refusal);
}

/** Why the Service gets no new VIP; undefined if it gets one. */
function refusalOf(
  { vipsToReplace, before }: ReassignTarget,
  allocation: Allocation | undefined,
): string | undefined {
  if (vipsToReplace.size === 0) return undefined;
  if (allocation?.kind === 'refused') return allocation.reason;
  if (allocation?.kind !== 'settled' || allocation.addresses.some((ip) => !before.includes(ip)))
    return undefined;
  return allocation.unmet?.reason ?? 'no pool has another address for it';
}

export function resultRow(
  { service, before, note }: ReassignTarget,
  state: ReassignedService['state'],
  after: readonly Ip[],
  reason?: string,
): ReassignedService {
  const reasons = [reason, note].filter((text) => text !== undefined);
  return {
    name: service.key,
    state,
    before,
    after,
    ...(reasons.length > 0 && { reason: reasons.join('; ') }),
  };
}

function addressesOf({ ingress }: Service): readonly Ip[] {
  return ingress.flatMap(({ ip }) => (ip === undefined ? [] : (parseIp(ip) ?? [])));
}
