import type { DesiredAddress } from '../../iface/types.ts';
import type { Allocation, HostIpReasons, Refusal } from '../../ipam/types.ts';
import { hasProxyMode } from '../../kube/proxy-labels.ts';
import type { EventNote, Service, ServiceKey } from '../../kube/types.ts';
import type { SharingRecord } from '../../lib/allocated-message.ts';
import { type Comparison, isEqual, isSame, isSameList } from '../../lib/comparison.ts';
import { type Ip, parseIp } from '../../lib/ip.ts';
import { LastList, LastResult } from '../../lib/reuse/last-result.ts';
import { ListCache } from '../../lib/reuse/list-cache.ts';
import { eachInSteps, type Steps } from '../../lib/steps.ts';
import { finalizerMessage, inOneLine } from '../messages/left-alone.ts';
import { reuseUnchanged } from './unchanged-vips.ts';

/** The actions that an allocation leads to: which VIPs the hosts serve, and which statuses the allocator writes. */
export type AllocationPlan = {
  readonly desired: readonly DesiredAddress[];
  readonly writes: readonly StatusWrite[];
  /** Warning Events for Services, listed for as long as their cause lasts. `EventReporter` drops the repeats. */
  readonly refusals: readonly EventNote[];
};

/**
 * Where the list of VIPs that this host serves comes from:
 *
 *   list    the Services that the API server listed
 *   cache   the Services in the disk cache, plus all VIPs already held, which may be newer than the cache
 *   none    no source yet: lbd keeps the VIPs that it holds and adds none
 */
type VipSource = 'list' | 'cache' | 'none';

type ClusterKnowledge = {
  readonly areServicesListed: boolean;
  readonly hasCachedServices: boolean;
  /** lbd need not wait for the Node list. This run or an earlier one got it or was denied it, or the Service cache has no Nodes. */
  readonly areNodesKnown: boolean;
};

/**
 * Chooses where the list of VIPs comes from. lbd adds no VIP before it knows the Nodes: a status may contain the IP of a powered-off
 * Node (k3s ServiceLB writes those). The Nodes saved by an earlier run suffice, so Services work after a reboot without the API
 * server. If the state has Services but no Nodes, lbd does not wait.
 */
export function vipSourceOf({
  areServicesListed,
  hasCachedServices,
  areNodesKnown,
}: ClusterKnowledge): VipSource {
  if (!areNodesKnown) return 'none';
  if (areServicesListed) return 'list';
  return hasCachedServices ? 'cache' : 'none';
}

export type StatusWrite = {
  readonly service: Service;
  readonly addresses: readonly Ip[];
  readonly kind: 'assign' | 'release';
  readonly pool: string | undefined;
  /** This write restores a status that another controller overwrote. */
  readonly isRestored?: true;
  /** This write keeps the VIPs, and replaces another controller's `ipMode: Proxy`. */
  readonly isModeReset?: true;
  /** The part of the Service's request that was refused, although the Service gets `addresses`. */
  readonly unmet?: Refusal;
  readonly sharingRecord?: SharingRecord;
};

export type AllocationPlanInput = {
  readonly services: ReadonlyMap<ServiceKey, Service>;
  readonly allocations: readonly Allocation[];
  /** Whether the Service has a pending status write, so that its allocation is newer than its status. */
  readonly hasPendingWrite: (service: Service) => boolean;
  /** Whether the VIP still belongs to the Service although another controller overwrote the status. */
  readonly belongsTo: (service: Service, ip: Ip) => boolean;
  /** Whether the IP is a host's own, from the `host` pool. lbd never adds such an IP to a NIC. */
  readonly isHostIp?: (service: Service, ip: Ip) => boolean;
  /** Returns the Service as the allocation saw it: with its VIPs moved to the current IPv6 prefix. */
  readonly withCurrentPrefix?: (service: Service) => Service;
  /** `kubernetes.compat` is set, so lbd replaces the load balancer that wrote the statuses. */
  readonly hasCompat?: boolean;
  /** This host holds the allocator's Lease, and its view of the Services is complete and live. */
  readonly mayAllocate: boolean;
};

type UsedVip = Pick<DesiredAddress, 'ip' | 'services'>;

/** What one allocation leads to. */
type ServicePlan = {
  /** The VIPs to serve, each with only this Service. */
  readonly vips: readonly UsedVip[];
  readonly write: StatusWrite | undefined;
  readonly refusals: readonly EventNote[];
  /** The status is as it should be. The result then stays valid, because a change of the Service or the pools makes a new allocation. */
  readonly isFinal: boolean;
};

/** The results that `planAllocation()` reuses from its last call. */
export class AllocationPlanCache {
  readonly byService = new ListCache<Allocation, ServicePlan>();
  readonly vips = new LastList<UsedVip>();
  readonly merged = new LastResult<readonly UsedVip[]>();
  desired: readonly UsedVip[] = [];
}

export function* planAllocation(
  input: AllocationPlanInput,
  cache = new AllocationPlanCache(),
): Steps<AllocationPlan> {
  const plans = yield* cache.byService.map(input.allocations, {
    inputs: [input.mayAllocate, input.hasCompat],
    compute: (allocation, previous) => planService(allocation, input, previous),
    isCurrent: ({ isFinal }) => isFinal,
  });
  const [all, writes, refusals]: [UsedVip[], StatusWrite[], EventNote[]] = [[], [], []];
  for (const plan of plans) {
    for (const vip of plan.vips) all.push(vip);
    for (const refusal of plan.refusals) refusals.push(refusal);
    if (plan.write !== undefined) writes.push(plan.write);
  }
  const vips = cache.vips.of(all);
  cache.desired = yield* cache.merged.inSteps([vips], () => mergeShared(vips, cache.desired));
  return { desired: cache.desired, writes, refusals };
}

const VIP_COMPARISON: Comparison<UsedVip> = { ip: isSame, services: isSameList };

/** Merges the entries of each shared VIP into one. Unchanged VIPs keep their objects from `previous`, so that placement can skip them. */
function* mergeShared(vips: readonly UsedVip[], previous: readonly UsedVip[]): Steps<readonly UsedVip[]> {
  const byIp = new Map<Ip, UsedVip>();
  const sharersByIp = new Map<Ip, string[]>();
  yield* eachInSteps(vips, (vip) => {
    const first = byIp.get(vip.ip);
    if (first === undefined) return void byIp.set(vip.ip, vip);
    const sharers = sharersByIp.get(vip.ip) ?? [...first.services];
    sharers.push(...vip.services);
    sharersByIp.set(vip.ip, sharers);
  });
  for (const [ip, services] of sharersByIp) byIp.set(ip, { ip, services });
  return yield* reuseUnchanged([...byIp.values()], previous, VIP_COMPARISON);
}

const NO_EVENTS: readonly EventNote[] = [];

function planService(
  allocation: Allocation,
  input: AllocationPlanInput,
  previous?: ServicePlan,
): ServicePlan {
  const service = input.services.get(allocation.service);
  if (service === undefined) return { vips: [], write: undefined, refusals: NO_EVENTS, isFinal: false };
  const vips = vipsToServe(allocation, service, input)
    .filter((ip) => input.isHostIp?.(service, ip) !== true)
    .map((ip): UsedVip => ({ ip, services: [service.key] }));
  const write = input.mayAllocate ? writeFor(allocation, service, input) : undefined;
  const isSameVip = (left: UsedVip, right: UsedVip) => isEqual(left, right, VIP_COMPARISON);
  return {
    vips: previous !== undefined && isSameList(vips, previous.vips, isSameVip) ? previous.vips : vips,
    write,
    refusals: input.mayAllocate ? warningsOf(allocation, service) : NO_EVENTS,
    isFinal: allocation.kind === 'settled' && write === undefined && !input.hasPendingWrite(service),
  };
}

function writeFor(
  allocation: Allocation,
  service: Service,
  input: AllocationPlanInput,
): StatusWrite | undefined {
  if (allocation.kind === 'release' || (allocation.kind === 'refused' && allocation.stale.length > 0))
    return { service, addresses: [], kind: 'release', pool: undefined };
  if (allocation.kind !== 'assign' && allocation.kind !== 'settled') return undefined;
  const { addresses, unmet, sharingRecord } = allocation;
  const write = {
    service,
    addresses,
    kind: 'assign',
    ...(sharingRecord !== undefined && { sharingRecord }),
  } as const;
  if (allocation.kind === 'assign') {
    const { pool, isRestored } = allocation;
    return { ...write, pool, ...(isRestored && { isRestored }), ...(unmet && { unmet }) };
  }
  if ((input.withCurrentPrefix?.(service) ?? service) !== service) return { ...write, pool: undefined };
  if (!input.hasCompat || !needsModeReset(service, addresses)) return undefined;
  return { ...write, pool: undefined, isModeReset: true, ...(unmet && { unmet }) };
}

function warningsOf(allocation: Allocation, service: Service): readonly EventNote[] {
  const events: EventNote[] = [];
  const refusal = refusalOf(allocation);
  // The wait during a rename is no failure, and must not trigger alerts on `AllocationFailed`.
  if (refusal !== undefined && refusal.code !== 'sharing-key-changed')
    events.push(refusalEvent(service, refusal));
  if ('hostIpReasons' in allocation && allocation.hostIpReasons !== undefined)
    events.push(hostAddressEvent(service, allocation.hostIpReasons));
  const deletionBlocker = service.deleting ? finalizerMessage(service) : undefined;
  if (deletionBlocker !== undefined)
    events.push({ ...warningOn(service), reason: 'DeletionBlocked', note: inOneLine(deletionBlocker) });
  return events.length === 0 ? NO_EVENTS : events;
}

/**
 * The Service's VIPs that hosts may serve: those in its status, and those that another controller removed from the status. A VIP in a
 * pending write is not served yet. The API server may reject the write, and two allocators could then both answer ARP. A VIP that
 * follows a new IPv6 prefix is served at once, because all hosts compute the same one.
 */
function vipsToServe(allocation: Allocation, service: Service, input: AllocationPlanInput): readonly Ip[] {
  if (allocation.kind === 'release' || allocation.kind === 'refused') return [];
  const allocatedIps = allocation.kind === 'settled' ? allocation.addresses : allocation.current;
  if (!input.hasPendingWrite(service)) return allocatedIps;
  const { ingress } = input.withCurrentPrefix?.(service) ?? service;
  const inStatus = ingress.flatMap(({ ip }) => (ip === undefined ? [] : (parseIp(ip) ?? [])));
  return allocatedIps.filter((ip) => inStatus.includes(ip) || input.belongsTo(service, ip));
}

/**
 * Whether an adopted status keeps kube-proxy from serving one of the VIPs. Nothing else in a status does, so nothing else is worth a
 * write. If lbd itself wrote the status, an admission webhook set the mode, and would set it again.
 */
function needsModeReset(service: Service, vips: readonly Ip[]): boolean {
  return !service.isIngressOwn && vips.some((vip) => hasProxyMode(service, vip));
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

function hostAddressEvent(service: Service, reasons: HostIpReasons): EventNote {
  const note = `Cannot keep the VIP in the status: ${reasons.join('; ')}`;
  return { ...warningOn(service), reason: 'AddressConflict', note };
}

function warningOn({ namespace, name, uid }: Service) {
  return { service: { namespace, name, uid }, type: 'Warning', action: 'Allocate' } as const;
}
