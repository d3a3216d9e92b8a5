import { allocatedMessage } from '../../ipam/grant.ts';
import type { Allocation, Refusal } from '../../ipam/types.ts';
import { LONGEST_MESSAGE } from '../../kube/objects.ts';
import { textOf } from '../../kube/raw.ts';
import {
  ALLOCATED,
  ANNOUNCED,
  type Condition,
  type ConditionChanges,
  EGRESS,
  type HOST_ADDRESS,
  type HOST_PART,
  type Service,
  TAKEN_OVER,
} from '../../kube/types.ts';
import { isSameList } from '../../lib/comparison.ts';
import type { Ip } from '../../lib/ip.ts';
import type { StatusWrite } from '../plan/allocation-plan.ts';
import { BY_ROUTING, type Where } from './vip-location.ts';

/** Computes the status conditions that lbd sets on a Service. Pure. */

/** Removes all of lbd's conditions, for a Service that lbd does not manage. */
const NONE: ConditionChanges = { [ALLOCATED]: null, [ANNOUNCED]: null, [EGRESS]: null };

/** A `reason` of the Allocated condition that records where the VIPs came from. */
type Origin = typeof HOST_ADDRESS | typeof HOST_PART | typeof TAKEN_OVER;

/** Returns where a Service's VIPs came from; undefined for VIPs from an ordinary pool. */
export type OriginOf = (service: Service, ips: readonly Ip[]) => Origin | undefined;

/** The conditions to write together with new VIPs. Announced is set later, once a host answers for them. */
export function conditionsOfWrite(
  write: StatusWrite,
  originOf: OriginOf = () => undefined,
): ConditionChanges {
  const { service, addresses, isRestored } = write;
  if (addresses.length === 0) return NONE;
  const conditions = { [ALLOCATED]: allocated(write, originOf(service, addresses)) };
  // A VIP that is only restored to the status was announced all along, so keep Announced.
  return isRestored ? conditions : { ...conditions, [ANNOUNCED]: null };
}

/** The conditions that `service` should have; undefined to leave them unchanged until its VIPs are written. */
export function wantedConditions(
  service: Service,
  allocation: Allocation | undefined,
  whereOf: (ip: Ip, service: Service) => Where,
  originOf: OriginOf = () => undefined,
  egress: Condition | null = null,
): ConditionChanges | undefined {
  if (service.type !== 'LoadBalancer' || allocation === undefined) return NONE;
  if (allocation.kind === 'refused')
    return { ...NONE, [ALLOCATED]: condition('False', codeOf(allocation), allocation.reason) };
  if (allocation.kind !== 'settled' || service.ingress.length === 0) return undefined;
  const { addresses } = allocation;
  if (addresses.length === 0) return NONE;
  const places = addresses.map((ip) => {
    const where = whereOf(ip, service);
    // Without gossip, the allocator never learns whether other hosts serve the VIP. Assume so, or scripts would wait forever.
    return { ip, where: 'isLeftToOthers' in where ? { place: BY_ROUTING } : where };
  });
  const taken = isTakenOver(service, allocation) ? TAKEN_OVER : undefined;
  const origin = originOf(service, addresses) ?? taken;
  return {
    [ALLOCATED]: allocated(allocation, origin),
    ...announced(places, service.conditions?.[ANNOUNCED]),
    [EGRESS]: egress && condition(egress.status, egress.reason, egress.message),
  };
}

type Places = readonly { readonly ip: Ip; readonly where: Where }[];

function announced(places: Places, known: Condition | undefined): ConditionChanges {
  const unplaced = places.filter(({ where }) => where.place === undefined);
  if (unplaced.length === 0) {
    const listed = places.map(({ ip, where }) => `${ip} ${where.place}`).join(', ');
    return { [ANNOUNCED]: condition('True', 'Announced', listed) };
  }
  // A missing nodeName is permanent, unlike a pod that is starting, so write False even before the first True.
  const nodeless = unplaced.find(({ where }) => 'lacksNodeName' in where);
  if (nodeless !== undefined && nodeless.where.place === undefined)
    return {
      [ANNOUNCED]: condition('False', 'NoNodeName', `${nodeless.ip} is not served: ${nodeless.where.reason}`),
    };
  const silent = unplaced.filter(({ where }) => !('isUnknown' in where));
  const unsent = unplaced.filter(({ where }) => 'isUnsent' in where);
  // Another host may serve each of these VIPs, so leave the condition unchanged.
  if (silent.length + unsent.length === 0) return {};
  // Skip False before the first True: a client that waits for this condition does not need the extra write.
  if (known === undefined) return { [ANNOUNCED]: null };
  if (silent.length === 0) {
    const text = `The allocator cannot advertise ${unsent.map(({ ip }) => ip).join(', ')}, and does not know whether another host does`;
    return { [ANNOUNCED]: condition('Unknown', 'NotAdvertised', text) };
  }
  const code = silent.every(({ where }) => 'isIdle' in where) ? 'NoEndpoint' : 'NoHost';
  return { [ANNOUNCED]: condition('False', code, silenceText(silent)) };
}

function silenceText(silent: Places): string {
  const groups = Map.groupBy(silent, ({ where }) => {
    if ('isForOthers' in where) return 'This Service is not served at';
    return 'isIdle' in where ? 'No endpoint is ready for' : 'No host announces';
  });
  return Array.from(groups, ([text, places]) => `${text} ${places.map(({ ip }) => ip).join(', ')}`).join(
    '; ',
  );
}

/** Caches the desired conditions of each Service, and returns the same object while they are unchanged. Few of thousands change. */
export class WantedConditions {
  readonly #known = new WeakMap<Service, Known>();

  /** A cached `wantedConditions()`. */
  of(
    service: Service,
    allocation: Allocation | undefined,
    whereOf: (ip: Ip, service: Service) => Where,
    originOf?: OriginOf,
    egress: Condition | null = null,
  ): ConditionChanges | undefined {
    const addresses = allocation?.kind === 'settled' ? allocation.addresses : [];
    const places = addresses.map((ip) => {
      const where = whereOf(ip, service);
      return where.place ?? Object.keys(where).join();
    });
    if (egress !== null) places.push(egress.message);
    const before = this.#known.get(service);
    if (before !== undefined && before.allocation === allocation && isSameList(before.places, places))
      return before.wanted;
    const wanted = wantedConditions(service, allocation, whereOf, originOf, egress);
    this.#known.set(service, { allocation, places, wanted });
    return wanted;
  }
}

/** The desired conditions of a Service, and their inputs other than the Service itself. */
type Known = {
  readonly allocation: Allocation | undefined;
  /** The location of each VIP, or the flags of an unserved VIP, followed by the message of `lbd.io/Egress`. */
  readonly places: readonly string[];
  readonly wanted: ConditionChanges | undefined;
};

/**
 * Whether lbd adopted VIPs that another controller wrote and that are, or once were, in lbd's pools. The condition's reason marks
 * them as lbd's even after the pools are removed (`provenance.ts`).
 */
function isTakenOver(
  { isIngressOwn, ingressManager, conditions }: Service,
  { foreign }: Extract<Allocation, { kind: 'settled' }>,
): boolean {
  if (isIngressOwn || ingressManager === undefined) return false;
  return foreign.length === 0 || conditions?.[ALLOCATED]?.reason === TAKEN_OVER;
}

/** Builds the Allocated condition. The grant comes from the allocation, because the Service may have changed since. */
function allocated(
  {
    addresses,
    unmet,
    grant,
  }: Pick<StatusWrite, 'addresses' | 'grant'> & { readonly unmet?: Refusal | undefined },
  origin: Origin | undefined,
): Condition {
  const message = allocatedMessage(addresses, grant);
  if (unmet === undefined) return condition('True', origin ?? 'Allocated', message);
  return condition('True', origin ?? codeOf(unmet), `${message}; ${unmet.reason}`);
}

function condition(status: Condition['status'], reason: string, message: string): Condition {
  return { status, reason, message: textOf(message, LONGEST_MESSAGE) ?? '' };
}

/** Converts a refusal code to a condition's reason: `pool-exhausted` becomes `PoolExhausted`. */
function codeOf({ code }: Pick<Refusal, 'code'>): string {
  return code.replaceAll(/(?:^|-)([a-z])/g, (_, letter: string) => letter.toUpperCase());
}
