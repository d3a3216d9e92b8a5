import type { DesiredAddress } from '../../iface/types.ts';
import type { Allocation, Grant, OfHosts, Refusal } from '../../ipam/types.ts';
import type { EventNote, Service, ServiceKey } from '../../kube/types.ts';
import { type Ip, parseIp } from '../../lib/ip.ts';
import { eachInSteps, mapInSteps, type Steps } from '../../lib/steps.ts';
import { finalizerWords, inOneLine } from '../messages/left-alone.ts';

/**
 * What this host should do now, computed whole from the latest snapshots: which addresses it should hold and, if it
 * is the allocator, which statuses it should write. Pure; the same snapshots give the same plan.
 */
export type Plan = {
  readonly desired: readonly DesiredAddress[];
  readonly writes: readonly StatusWrite[];
  /** Warnings for Events on Services, for as long as they hold. `EventReporter` does not repeat them. */
  readonly refusals: readonly EventNote[];
};

/**
 * The source that decides which addresses this host holds:
 *
 *   list    the Services that the API server listed
 *   cache   the Services of the last run, and all addresses held already, which may be newer than the cache
 *   before  none: lbd keeps what it holds and adds nothing
 */
type HoldBasis = 'list' | 'cache' | 'before';

type Known = {
  /** The API server has told of all Services. */
  readonly hasServices: boolean;
  readonly hasCachedServices: boolean;
  /** The API server listed the Nodes or refused to, in this run or an earlier one, or the cache is from before lbd asked. */
  readonly hasNodes: boolean;
};

/**
 * A status may name the address of a Node that is off, as k3s ServiceLB writes it. So lbd adds no address before it knows the
 * Nodes. Those of an earlier run are enough: the API server may be away for long, and Services must still work after a
 * reboot. Only a first run has to wait for the API server, and not even that one after an upgrade from an lbd that served the
 * cached Services without a record of Nodes.
 */
export function holdBasis({ hasServices, hasCachedServices, hasNodes }: Known): HoldBasis {
  if (!hasNodes) return 'before';
  if (hasServices) return 'list';
  return hasCachedServices ? 'cache' : 'before';
}

export type StatusWrite = {
  readonly service: Service;
  readonly addresses: readonly Ip[];
  readonly kind: 'assign' | 'release';
  readonly pool: string | undefined;
  /** Restores a status that another controller changed. */
  readonly isRestored?: true;
  /** What the Service asks for and cannot have, although it gets the addresses. */
  readonly unmet?: Refusal;
  readonly grant?: Grant;
};

export type PlanInput = {
  readonly services: ReadonlyMap<ServiceKey, Service>;
  readonly allocations: readonly Allocation[];
  /** Services with a status write under way: their allocation is newer than their status. */
  readonly isReserved: (service: Service) => boolean;
  /** Whether the address still belongs to the Service although another controller changed the status. */
  readonly isOwn: (service: Service, ip: Ip) => boolean;
  /** Whether the address is a host's own, so that lbd holds it nowhere. */
  readonly isOfHost?: (service: Service, ip: Ip) => boolean;
  /** The Service as `allocations` have it: with the addresses that it has by now, because its network has another prefix. */
  readonly followed?: (service: Service) => Service;
  /** This host holds the allocator's Lease, and its view of the Services is complete and live. */
  readonly mayAllocate: boolean;
};

export function* computePlan(input: PlanInput): Steps<Plan> {
  const users = new Map<Ip, ServiceKey[]>();
  const writes: StatusWrite[] = [];
  const refusals: EventNote[] = [];
  yield* eachInSteps(input.allocations, (allocation) => {
    const service = input.services.get(allocation.service);
    if (service === undefined) return;
    for (const ip of addressesToHold(allocation, service, input)) {
      if (input.isOfHost?.(service, ip)) continue;
      const known = users.get(ip);
      if (known === undefined) users.set(ip, [service.key]);
      else known.push(service.key);
    }
    if (!input.mayAllocate) return;
    const granted = 'grant' in allocation && { grant: allocation.grant };
    if (allocation.kind === 'assign') {
      const { addresses, pool, isRestored, unmet } = allocation;
      const more = { ...(isRestored && { isRestored }), ...(unmet && { unmet }) };
      writes.push({ service, addresses, kind: 'assign', pool, ...more, ...granted });
    } else if (allocation.kind === 'settled' && (input.followed?.(service) ?? service) !== service) {
      writes.push({ service, addresses: allocation.addresses, kind: 'assign', pool: undefined, ...granted });
    } else if (
      allocation.kind === 'release' ||
      (allocation.kind === 'refused' && allocation.stale.length > 0)
    ) {
      writes.push({ service, addresses: [], kind: 'release', pool: undefined });
    }
    const refusal = refusalOf(allocation);
    if (refusal !== undefined) refusals.push(refusalEvent(service, refusal));
    if ('ofHosts' in allocation && allocation.ofHosts !== undefined)
      refusals.push(hostAddressEvent(service, allocation.ofHosts));
    const blocked = service.deleting ? finalizerWords(service) : undefined;
    if (blocked !== undefined)
      refusals.push({ ...warningOn(service), reason: 'DeletionBlocked', note: inOneLine(blocked) });
  });
  const desired = yield* mapInSteps(users, ([ip, services]) => ({ ip, services }));
  return { desired, writes, refusals };
}

/**
 * Holds only what the Service's status says, or said until another controller changed it. The API server may still refuse an
 * address that is being written. Two hosts that each trusted their own decision would then both answer. An address with a new prefix is no
 * decision: all hosts find the same one.
 */
function addressesToHold(allocation: Allocation, service: Service, input: PlanInput): readonly Ip[] {
  if (allocation.kind === 'release' || allocation.kind === 'refused') return [];
  const rightful = allocation.kind === 'settled' ? allocation.addresses : allocation.current;
  if (!input.isReserved(service)) return rightful;
  const { ingress } = input.followed?.(service) ?? service;
  const inStatus = ingress.flatMap(({ ip }) => (ip === undefined ? [] : (parseIp(ip) ?? [])));
  return rightful.filter((ip) => inStatus.includes(ip) || input.isOwn(service, ip));
}

function refusalOf(allocation: Allocation): Refusal | undefined {
  if (allocation.kind === 'refused') return allocation;
  return allocation.kind === 'settled' || allocation.kind === 'assign' ? allocation.unmet : undefined;
}

function refusalEvent(service: Service, refusal: Refusal): EventNote {
  return {
    ...warningOn(service),
    reason: refusal.code === 'annotation-ignored' ? 'AnnotationIgnored' : 'AllocationFailed',
    note: refusal.reason,
  };
}

function hostAddressEvent(service: Service, reasons: OfHosts): EventNote {
  const note = `Cannot keep the VIP in the status: ${reasons.join('; ')}`;
  return { ...warningOn(service), reason: 'AddressConflict', note };
}

function warningOn({ namespace, name, uid }: Service): Pick<EventNote, 'service' | 'type' | 'action'> {
  return { service: { namespace, name, uid }, type: 'Warning', action: 'Allocate' };
}
