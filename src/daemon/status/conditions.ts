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

/** What the conditions of a Service say. Pure. */

/** The Service is not lbd's, so neither are its conditions. */
const NONE: ConditionChanges = { [ALLOCATED]: null, [ANNOUNCED]: null, [EGRESS]: null };

/** A reason of `ALLOCATED` by which lbd later knows where the addresses came from. */
type Origin = typeof HOST_ADDRESS | typeof HOST_PART | typeof TAKEN_OVER;

/** Tells where addresses of the Service came from; undefined for those of an ordinary pool. */
export type OriginOf = (service: Service, ips: readonly Ip[]) => Origin | undefined;

/** The conditions that go with a write of addresses. Whether a host answers for them shows only later. */
export function conditionsOfWrite(
  write: StatusWrite,
  originOf: OriginOf = () => undefined,
): ConditionChanges {
  const { service, addresses, isRestored } = write;
  if (addresses.length === 0) return NONE;
  const conditions = { [ALLOCATED]: allocated(write, originOf(service, addresses)) };
  // Hosts never stopped answering for an address that is only written back.
  return isRestored ? conditions : { ...conditions, [ANNOUNCED]: null };
}

/** What the conditions of `service` should say; undefined: leave them until its addresses are settled. */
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
    // Only the allocator writes conditions, and without gossip it never learns more. Scripts would wait for ever.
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
  // Unlike a pod that is still starting, this does not pass, so it is written before the first True as well.
  const nodeless = unplaced.find(({ where }) => 'lacksNodeName' in where);
  if (nodeless !== undefined && nodeless.where.place === undefined)
    return {
      [ANNOUNCED]: condition('False', 'NoNodeName', `${nodeless.ip} is not served: ${nodeless.where.reason}`),
    };
  const silent = unplaced.filter(({ where }) => !('isUnknown' in where));
  const unsent = unplaced.filter(({ where }) => 'isUnsent' in where);
  // Another host may answer for each of them: leave the condition as it is.
  if (silent.length + unsent.length === 0) return {};
  // Write no False before the first True: a program that waits for this condition does not need it.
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

/** Gives the same object while the conditions of a Service should say the same: there are thousands, and few change at a time. */
export class WantedConditions {
  readonly #known = new WeakMap<Service, Known>();

  /** Like `wantedConditions()`. */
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

/** What decides about the conditions beside the Service, and what they should say. */
type Known = {
  readonly allocation: Allocation | undefined;
  /** Where each address answers. Without such a place, what is known of that. Then what `lbd.io/Egress` says. */
  readonly places: readonly string[];
  readonly wanted: ConditionChanges | undefined;
};

/**
 * Another program wrote the addresses, and they are in lbd's pools, or were when lbd wrote this condition. The reason shows that
 * they are lbd's when the pools are gone (`provenance.ts`).
 */
function isTakenOver(
  { isIngressOwn, ingressManager, conditions }: Service,
  { foreign }: Extract<Allocation, { kind: 'settled' }>,
): boolean {
  if (isIngressOwn || ingressManager === undefined) return false;
  return foreign.length === 0 || conditions?.[ALLOCATED]?.reason === TAKEN_OVER;
}

/** The grant comes from the allocation: the Service may have changed since. */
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

/** `pool-exhausted` as Kubernetes writes codes: `PoolExhausted`. */
function codeOf({ code }: Pick<Refusal, 'code'>): string {
  return code.replaceAll(/(?:^|-)([a-z])/g, (_, letter: string) => letter.toUpperCase());
}
