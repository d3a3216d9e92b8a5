/**
 * Computes the status conditions that lbd sets on a Service. Pure.
 *
 * `vip-location.ts` decides who serves a VIP. `Announced` keeps its last value while the allocator cannot tell, as just after its boot, or
 * while an owner that gossip misses may still be serving. It can be wrong or `Unknown` where the allocator lacks information:
 *
 * - With `external_routing`, lbd assumes that another program provides the routes.
 * - Hosts do not gossip which routes exceed `max_prefixes`, and lbd cannot see those of the old load balancer.
 * - A host whose lbd has just started counts as working for a while, even without a BGP session, unless it already had the
 *   outage before the restart (`state/hosts/outage-watch.ts`).
 * - A host without the API server keeps its last plan, and the other hosts do not know that.
 */

import { missingFamilyNote } from '../../ipam/requests.ts';
import type { Allocation, Refusal, RefusalCode } from '../../ipam/types.ts';
import { MAX_MESSAGE_LENGTH } from '../../kube/objects.ts';
import { textOf } from '../../kube/raw.ts';
import {
  ALLOCATED,
  ANNOUNCED,
  type Condition,
  type ConditionChanges,
  EGRESS,
  type EgressCondition,
  type HOST_ADDRESS,
  type HOST_PART,
  type Service,
  TAKEN_OVER,
  type WantedCondition,
} from '../../kube/types.ts';
import { allocatedMessage } from '../../lib/allocated-message.ts';
import { isSameList } from '../../lib/comparison.ts';
import type { Ip } from '../../lib/ip.ts';
import { printable } from '../../lib/text/printable.ts';
import type { StatusWrite } from '../plan/allocation-plan.ts';
import { unadvertisedText } from './unadvertised.ts';
import { BY_ROUTING, type VipLocation } from './vip-location.ts';

/** Removes all of lbd's conditions, for a Service that lbd does not manage. */
const NO_CONDITIONS: ConditionChanges = { [ALLOCATED]: null, [ANNOUNCED]: null, [EGRESS]: null };

/** A `reason` of the Allocated condition that records where the VIPs came from. */
type VipOrigin = typeof HOST_ADDRESS | typeof HOST_PART | typeof TAKEN_OVER;

/** Returns where a Service's VIPs came from; undefined for VIPs from an ordinary pool. */
export type OriginOf = (service: Service, ips: readonly Ip[]) => VipOrigin | undefined;

/** The conditions to write together with new VIPs. Announced is set later, once a host answers for them. */
export function conditionsOfWrite(
  write: StatusWrite,
  originOf: OriginOf = () => undefined,
): ConditionChanges {
  const { service, addresses, isRestored } = write;
  if (addresses.length === 0) return NO_CONDITIONS;
  const conditions = { [ALLOCATED]: allocatedCondition(service, write, originOf(service, addresses)) };
  // Restoring a cleared status does not interrupt the VIP, so keep the Announced condition in that case.
  return isRestored ? conditions : { ...conditions, [ANNOUNCED]: null };
}

/** The conditions that `service` should have; undefined to leave them unchanged until its VIPs are written. */
export function wantedConditions(
  service: Service,
  allocation: Allocation | undefined,
  whereOf: (ip: Ip, service: Service) => VipLocation,
  originOf: OriginOf = () => undefined,
  egress: EgressCondition | null = null,
): ConditionChanges | undefined {
  if (service.type !== 'LoadBalancer' || allocation === undefined) return NO_CONDITIONS;
  if (allocation.kind === 'refused')
    return { ...NO_CONDITIONS, [ALLOCATED]: condition('False', toReason(allocation), allocation.reason) };
  if (allocation.kind !== 'settled' || service.ingress.length === 0) return undefined;
  const { addresses } = allocation;
  if (addresses.length === 0) return NO_CONDITIONS;
  const locations = addresses.map((ip): LocatedVip => {
    const where = whereOf(ip, service);
    // Without gossip, this host cannot learn whether other hosts serve the VIP. Assume so, or `kubectl wait` would never return.
    return where.kind === 'left-to-others'
      ? { ...where, ip, kind: 'served', location: BY_ROUTING }
      : { ip, ...where };
  });
  const adoptedOrigin = isTakenOver(service, allocation) ? TAKEN_OVER : undefined;
  const origin = originOf(service, addresses) ?? adoptedOrigin;
  return {
    [ALLOCATED]: allocatedCondition(service, allocation, origin),
    ...announcedCondition(locations, service.conditions?.[ANNOUNCED]),
    [EGRESS]: egress && { ...egress, message: messageOf(egress.message) },
  };
}

type LocatedVip = VipLocation & { readonly ip: Ip };

/** The reasons for a VIP that is announced, but does not work. The first one that applies to any VIP of the Service counts. */
const FAILURE_REASONS = {
  'failing-host': 'HostFailing',
  'failing-probe': 'ProbeFailed',
  unanswered: 'Unanswered',
} as const;

function announcedCondition(vips: readonly LocatedVip[], current: Condition | undefined): ConditionChanges {
  const routeless = vips.flatMap(({ ip, isUnadvertised }) => (isUnadvertised ? ip : []));
  if (routeless.length > 0)
    return { [ANNOUNCED]: condition('False', 'NoRoute', unadvertisedText(routeless)) };
  if (vips.every((vip) => vip.kind === 'served')) {
    const message = vips.map(({ ip, location }) => `${ip} ${location}`).join(', ');
    return { [ANNOUNCED]: condition('True', 'Announced', message) };
  }
  const unlocated = vips.filter((vip) => vip.kind !== 'served');
  // Endpoints without a nodeName never recover by themselves. So report Announced=False at once, even for a new Service.
  const nameless = unlocated.find(({ kind }) => kind === 'no-node-name');
  if (nameless !== undefined)
    return {
      [ANNOUNCED]: condition('False', 'NoNodeName', `${nameless.ip} is not served: ${nameless.reason}`),
    };
  const failing = unlocated.filter(({ kind }) => kind in FAILURE_REASONS);
  const [, failure] =
    Object.entries(FAILURE_REASONS).find(([kind]) => failing.some((vip) => vip.kind === kind)) ?? [];
  if (failure !== undefined) {
    const message = failing.map(({ ip, reason }) => `${ip} is ${reason}`).join('; ');
    return { [ANNOUNCED]: condition('False', failure, message) };
  }
  const unserved = unlocated.filter(({ kind }) => kind !== 'unknown' && kind !== 'unsent');
  const unadvertised = unlocated.filter(({ kind }) => kind === 'unsent');
  // This host does not know whether other hosts serve these VIPs, so leave the Announced condition unchanged.
  if (unserved.length + unadvertised.length === 0) return {};
  const cause = unserved.find(({ kind }) => kind === 'apart')?.reason;
  if (cause !== undefined)
    return { [ANNOUNCED]: condition('False', 'NoHost', `${unservedText(unserved)}: ${cause}`) };
  // A new Service gets no Announced condition until it is True. Writing False first would be a needless API request.
  if (current === undefined) return { [ANNOUNCED]: null };
  if (unserved.length === 0) {
    const text = `The allocator cannot advertise ${unadvertised.map(({ ip }) => ip).join(', ')}, and does not know whether another host does`;
    return { [ANNOUNCED]: condition('Unknown', 'NotAdvertised', text) };
  }
  const code = unserved.every(({ kind }) => kind === 'idle') ? 'NoEndpoint' : 'NoHost';
  return { [ANNOUNCED]: condition('False', code, unservedText(unserved)) };
}

function unservedText(unserved: readonly LocatedVip[]): string {
  const groups = Map.groupBy(unserved, ({ kind }) => {
    if (kind === 'for-others' || kind === 'apart') return 'This Service is not served at';
    return kind === 'idle' ? 'No endpoint is ready for' : 'No host announces';
  });
  const parts = Array.from(groups, ([text, vips]) => `${text} ${vips.map(({ ip }) => ip).join(', ')}`);
  return parts.join('; ');
}

/** Caches each Service's desired status conditions, and returns the same object while they are unchanged, as most are. */
export class WantedConditions {
  readonly #cache = new WeakMap<Service, CachedConditions>();

  /** Returns the status conditions that `service` should have, from the cache if its inputs are unchanged. */
  of(
    service: Service,
    allocation: Allocation | undefined,
    whereOf: (ip: Ip, service: Service) => VipLocation,
    originOf?: OriginOf,
    egress: EgressCondition | null = null,
  ): ConditionChanges | undefined {
    const addresses = allocation?.kind === 'settled' ? allocation.addresses : [];
    const locations = addresses.map((ip) => {
      const where = whereOf(ip, service);
      if (where.isUnadvertised) return 'unadvertised';
      if (where.kind === 'served') return where.location;
      return where.kind in FAILURE_REASONS || where.kind === 'apart' ? where.reason : where.kind;
    });
    if (egress !== null) locations.push(egress.message);
    const cached = this.#cache.get(service);
    if (cached !== undefined && cached.allocation === allocation && isSameList(cached.places, locations))
      return cached.wanted;
    const wanted = wantedConditions(service, allocation, whereOf, originOf, egress);
    this.#cache.set(service, { allocation, places: locations, wanted });
    return wanted;
  }
}

/** A cache entry: the desired status conditions of a Service, and the inputs that they were computed from. */
type CachedConditions = {
  readonly allocation: Allocation | undefined;
  /** The cache key: one text per VIP that says where it is served, plus the message of the `lbd.io/Egress` condition. */
  readonly places: readonly string[];
  readonly wanted: ConditionChanges | undefined;
};

/**
 * Whether lbd adopted the Service's VIPs from another controller, because they were in lbd's pools. The Allocated condition records
 * that as `TakenOver`, so the VIPs remain lbd's after the pools are removed (`provenance.ts`).
 */
function isTakenOver(
  { isIngressOwn, ingressManager, conditions }: Service,
  { foreign }: Extract<Allocation, { kind: 'settled' }>,
): boolean {
  if (isIngressOwn) return false;
  return (
    (ingressManager !== undefined && foreign.length === 0) || conditions?.[ALLOCATED]?.reason === TAKEN_OVER
  );
}

type RecordedAllocation = Pick<StatusWrite, 'addresses' | 'sharingRecord'> & {
  readonly unmet?: Refusal | undefined;
};

/** Builds the Allocated condition. Its message records the VIPs, and the ports that the Service was granted on them. */
function allocatedCondition(
  service: Service,
  { addresses, unmet, sharingRecord }: RecordedAllocation,
  origin?: VipOrigin,
): WantedCondition<typeof ALLOCATED> {
  const remark = unmet?.reason ?? missingFamilyNote(service, addresses);
  const reason = origin ?? (unmet === undefined ? 'Allocated' : toReason(unmet));
  return condition('True', reason, allocatedMessage(addresses, sharingRecord, remark));
}

function condition<Status extends Condition['status'], Reason extends string>(
  status: Status,
  reason: Reason,
  message: string,
) {
  return { status, reason, message: messageOf(message) };
}

function messageOf(text: string): string {
  // The API server replaces half a surrogate pair, so a message that was cut in one would never equal the stored one.
  return textOf(printable(text), MAX_MESSAGE_LENGTH)?.toWellFormed() ?? '';
}

type CamelCase<Code extends string> = Code extends `${infer Word}-${infer Rest}`
  ? `${Capitalize<Word>}${CamelCase<Rest>}`
  : Capitalize<Code>;

/** Converts a refusal code to a condition's reason: `pool-exhausted` becomes `PoolExhausted`. */
function toReason({ code }: Pick<Refusal, 'code'>): CamelCase<RefusalCode> {
  return code.replaceAll(/(?:^|-)([a-z])/g, (_, letter: string) =>
    letter.toUpperCase(),
  ) as CamelCase<RefusalCode>;
}
