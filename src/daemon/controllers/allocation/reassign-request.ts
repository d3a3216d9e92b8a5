import type { Pools } from '../../../ipam/pools.ts';
import type { VipFilter } from '../../../ipam/renumber.ts';
import type { Service, ServiceKey } from '../../../kube/types.ts';
import { ControlRefusal } from '../../messages/control-refusal.ts';
import { findService } from '../../status/explain.ts';
import type { ReassignRequest } from './reassign-targets.ts';

/**
 * Parses `POST /v1/reassign?service=…&service=…`, or `?pool=…`, or `?poolless`, with `&keep-old`, `&finish` and `&dry-run`. Throws
 * `ControlRefusal` for an unknown Service or pool.
 */
export function readReassignRequest(
  query: URLSearchParams,
  services: ReadonlyMap<ServiceKey, Service>,
  pools: Pools,
): ReassignRequest & { readonly isDryRun: boolean } {
  const names = query.getAll('service');
  const pool = query.get('pool') ?? undefined;
  const isPoolless = query.has('poolless');
  const selectorCount = [names.length > 0, pool !== undefined, isPoolless].filter(
    (isGiven) => isGiven,
  ).length;
  if (selectorCount !== 1) throw new ControlRefusal(400, 'expected one of ?service=, ?pool= and ?poolless');
  if (query.has('keep-old') && query.has('finish'))
    throw new ControlRefusal(400, 'expected one of ?keep-old and ?finish, got both');
  if (pool !== undefined && !pools.byName.has(pool)) {
    const hint = 'For the VIPs of a removed pool, use "lbctl reassign --poolless"';
    throw new ControlRefusal(404, `there is no pool ${JSON.stringify(pool)}. ${hint}`);
  }
  return {
    services: names.map((name) => findService(name, services)),
    old: vipFilterOf(pool, isPoolless),
    keepsOld: query.has('keep-old'),
    isFinish: query.has('finish'),
    isDryRun: query.has('dry-run'),
  };
}

function vipFilterOf(pool: string | undefined, isPoolless: boolean): VipFilter {
  if (pool !== undefined) return { kind: 'pool', name: pool };
  return isPoolless ? { kind: 'poolless' } : undefined;
}

/** The error for a host that is not the allocator. `holder` is the allocator, if another host is. */
export function notAllocatorError(holder: string | undefined): ControlRefusal {
  const message =
    holder === undefined
      ? 'no host is the allocator now: try again in a few seconds, or see "lbctl status"'
      : `${holder} is the allocator now: run the command again`;
  return new ControlRefusal(409, message);
}
