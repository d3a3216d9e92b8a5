/** Builds the response to `lbctl explain`: why a Service has its VIP, and why each host does or does not serve it. */

import type { PoolConfig } from '../../config/types.ts';
import type { MemberView } from '../../election/explain.ts';
import type { EbpfProxy } from '../../election/types.ts';
import type { AddressStatus } from '../../iface/types.ts';
import type { VipRelease } from '../../ipam/former-addresses.ts';
import { describeRestriction } from '../../ipam/pool-access.ts';
import type { Allocation, IgnoredService } from '../../ipam/types.ts';
import { isReleased, type Service, type ServiceKey } from '../../kube/types.ts';
import type { ServedClasses } from '../../lib/compat.ts';
import { type Ip, isInRanges, parseIp, unusableReason } from '../../lib/ip.ts';
import { withoutKind } from '../../lib/text/without-kind.ts';
import { ControlRefusal } from '../messages/control-refusal.ts';
import { finalizerMessage, requestsOtherLb, unmanagedMessage } from '../messages/left-alone.ts';
import {
  type AddressExplanation,
  type BgpRouteStatus,
  type ClientStatus,
  type Explanation,
  type OwnerStatus,
  type ServiceLease,
  type ServiceStatus,
  type ServiceTraffic,
  STATUS_VERSION,
} from '../types.ts';
import { affinityWarning } from './affinity.ts';

type ExplainedPool = Pick<PoolConfig, 'name' | 'ranges' | 'rules'> & Partial<Pick<PoolConfig, 'autoAssign'>>;

export type ExplainSources = {
  readonly hostName: string;
  /** The eBPF proxy that replaces kube-proxy on this host, if any. */
  readonly proxy?: EbpfProxy | undefined;
  readonly served: ServedClasses;
  readonly services: ReadonlyMap<ServiceKey, Service>;
  readonly allocations: readonly Allocation[];
  readonly leftAlone?: readonly IgnoredService[];
  readonly pools: readonly ExplainedPool[];
  /** True until lbd has listed the Services. Until then, it cannot say that an address is free. */
  readonly awaitsServiceList?: boolean;
  readonly statusOf: (service: Service, allocation: Allocation) => ServiceStatus | undefined;
  /** Returns the explanations of the VIPs configured in `[[address]]`, in the same form as those of Services. */
  readonly explainStaticVips?: () => Explanation['services'];
  /** Whether lbd has chosen VIPs for the Service but not written them to its status yet. */
  readonly isUnwritten: (service: ServiceKey) => boolean;
  readonly ownStatusOf: (ip: Ip) => AddressStatus | undefined;
  /** Why the address cannot be allocated now; undefined if lbd knows no reason. */
  readonly whyUnavailable: (ip: Ip) => string | undefined;
  /** Which Services released the address; undefined if none did recently. */
  readonly releaseOf: (ip: Ip) => VipRelease | undefined;
  /** Whether `keep_released` holds a free address. The pool's quota may end that early. */
  readonly isKept: (ip: Ip) => boolean;
  /** The Service's ports and endpoint counts; undefined while the endpoints are not known. */
  readonly trafficOf?: (service: Service) => ServiceTraffic | undefined;
  readonly leaseOf?: (service: Service) => ServiceLease | undefined;
  readonly serviceDetails?: (service: Service) => ServiceDetails;
  /** For a VIP from a pool with `addresses = ["host"]`: the host whose address it is. */
  readonly hostOf?: ((ip: Ip, service: ServiceKey) => AddressExplanation['ofHost']) | undefined;
  /** The BGP route for the VIP, with its peers; undefined without `[bgp]` or without such a route. */
  readonly routeOf: (ip: Ip) => BgpRouteStatus | undefined;
  /** Returns the elected owner of a layer 2 VIP; undefined on a host without gossip. */
  readonly ownerOf: ((ip: Ip) => OwnerStatus | undefined) | undefined;
  /** Each host's role for the VIP, such as owner, standby or ineligible, as far as this host knows. `users` add what a move costs. */
  readonly membersOf: (ip: Ip, users?: readonly Service[]) => readonly MemberView[];
  readonly addressDetails?: (ip: Ip) => AddressDetails;
};

/** The fields that optional features add to the explanation of a Service. */
export type ServiceDetails = Pick<Explanation['services'][number], 'deadNodes' | 'silentPods' | 'egress'>;
export type AddressDetails = Pick<
  AddressExplanation,
  'lastMove' | 'dampers' | 'formerHost' | 'onMove' | 'ring' | 'sharing' | 'client' | 'blockedPorts'
>;

/** The client IP and port given to `lbctl explain --from`, which asks which host serves that client. */
export type Client = { readonly ip: Ip; readonly port: number | undefined };

/** Limit on the unmanaged Services listed for one address: another load balancer may give the same address to all its Services. */
const MAX_UNMANAGED_PER_ADDRESS = 20;

export const SINGLE_OWNER_REASON = 'the owner serves all connections';

/** Answers `lbctl explain --from` for a VIP that is not active-active: its owner serves the client, or routers choose the host. */
export function singleOwnerClientStatus(
  kind: AddressStatus['kind'] | undefined,
  owner: string | undefined,
): ClientStatus {
  if (kind === 'virtual') return { host: undefined, ports: [], reason: 'routers choose the host' };
  const reason = owner === undefined ? 'the VIP has no owner' : SINGLE_OWNER_REASON;
  return { host: owner, ports: [], reason };
}

/** Explains `subject`: an address, `namespace/name`, or a name that is unique across namespaces. Throws `ControlRefusal`. */
export function explain(subject: string, sources: ExplainSources): Explanation {
  const ip = parseIp(subject);
  const staticVips = sources.explainStaticVips?.() ?? [];
  const matches = staticVips.filter(({ name, addresses }) =>
    ip === undefined ? name === subject : addresses.includes(ip),
  );
  const isStaticName = ip === undefined && matches.length > 0;
  const services =
    ip !== undefined
      ? [...servicesUsing(ip, sources), ...unmanagedServicesUsing(ip, sources)]
      : isStaticName
        ? []
        : [findService(subject, sources.services)];
  const entries = [...matches, ...services.map((service) => explainService(service, sources))];
  const ips = ip === undefined ? entries.flatMap(({ addresses }) => addresses) : [ip];
  return {
    version: STATUS_VERSION,
    host: sources.hostName,
    gossips: sources.ownerOf !== undefined,
    ...(sources.proxy === undefined ? {} : { proxy: sources.proxy }),
    services: entries,
    addresses: [...new Set(ips)].map((each) => explainAddress(each, sources)),
  };
}

/** Finds a Service by `namespace/name`, or by a unique `name` or `service/name`. Throws `ControlRefusal` unless exactly one matches. */
export function findService(subject: string, services: ReadonlyMap<ServiceKey, Service>): Service {
  const exact = services.get(subject as ServiceKey);
  if (exact !== undefined) return exact;
  const bareName = withoutKind(subject);
  const all = [...services.values()].filter(({ name }) => name === bareName);
  const inUse = all.filter((service) => !isReleased(service));
  const matches = inUse.length === 0 ? all : inUse;
  const [first, second] = matches;
  if (first === undefined) {
    throw new ControlRefusal(404, `no Service "${subject}" of type LoadBalancer is known here`);
  }
  if (second === undefined) return first;
  const keys = matches.map(({ key }) => key);
  throw new ControlRefusal(404, `expected one Service, got ${keys.length}: ${keys.slice(0, 10).join(', ')}`);
}

function servicesUsing(ip: Ip, { services, allocations }: ExplainSources): readonly Service[] {
  const users = allocations.filter((one) => one.kind !== 'refused' && one.addresses.includes(ip));
  return users.flatMap(({ service }) => services.get(service) ?? []);
}

function unmanagedServicesUsing(ip: Ip, { leftAlone = [] }: ExplainSources): readonly Service[] {
  const entries = leftAlone.filter(({ service }) => service.ingress.some((entry) => entry.ip === ip));
  return entries.slice(0, MAX_UNMANAGED_PER_ADDRESS).map(({ service }) => service);
}

function explainService(service: Service, sources: ExplainSources): Explanation['services'][number] {
  const allocation = sources.allocations.find((one) => one.service === service.key);
  if (allocation === undefined) return explainUnmanaged(service, sources);
  const status = sources.statusOf(service, allocation);
  const isUnwritten = sources.isUnwritten(service.key);
  const { state, addresses = [], reason, reasons, isIdle, isLeftToOthers } = status ?? {};
  const refusal = allocation.kind === 'refused' ? allocation.reason : undefined;
  const allocationText = allocation.kind === 'refused' ? '' : allocation.explain;
  const text = isUnwritten ? UNWRITTEN_REASON : ((state === 'refused' ? reason : refusal) ?? allocationText);
  const traffic = sources.trafficOf?.(service);
  const dhcp = sources.leaseOf?.(service);
  const affinity = affinityWarning(service, addresses, sources);
  const finalizer = finalizerMessage(service);
  return {
    name: service.key,
    state,
    addresses,
    allocation: text,
    reason: reason === text ? undefined : reason,
    ...(reasons === undefined ? {} : { reasons }),
    ...(isIdle === undefined ? {} : { isIdle }),
    ...(isLeftToOthers === undefined ? {} : { isLeftToOthers }),
    ...(traffic === undefined ? {} : { traffic }),
    ...(dhcp === undefined ? {} : { dhcp }),
    ...(affinity === undefined ? {} : { affinity }),
    ...(finalizer === undefined ? {} : { finalizer }),
    ...sources.serviceDetails?.(service),
  };
}

const UNWRITTEN_REASON = "a VIP is chosen, but not written to the Service's status yet";

function explainUnmanaged(
  service: Service,
  { leftAlone, served }: ExplainSources,
): Explanation['services'][number] {
  const common = { name: service.key, state: undefined, addresses: [], reason: undefined };
  if (service.type !== 'LoadBalancer')
    return { ...common, allocation: `its type is ${service.type}, not LoadBalancer` };
  const unmanaged = leftAlone?.find((one) => one.service.uid === service.uid);
  if (unmanaged === undefined) return { ...common, allocation: 'lbd has not processed it yet' };
  const message = unmanagedMessage(unmanaged, served);
  // Skip the finalizer warning if the Service requests the other load balancer, or is already being deleted.
  const finalizer =
    requestsOtherLb(unmanaged) || unmanaged.cause === 'deleting' ? undefined : finalizerMessage(service);
  return {
    ...common,
    allocation: message.reason,
    leftAlone: { cause: unmanaged.cause, ...message },
    ...(finalizer === undefined ? {} : { finalizer }),
  };
}

function explainAddress(ip: Ip, sources: ExplainSources): AddressExplanation {
  const pool = sources.pools.find(({ ranges }) => isInRanges(ip, ranges));
  const route = sources.routeOf(ip);
  const release = sources.releaseOf(ip);
  const keepMs = release !== undefined && sources.isKept(ip) ? pool?.rules?.keepReleasedMs : undefined;
  const users = servicesUsing(ip, sources);
  const isWaiting = users.some(({ key }) => sources.isUnwritten(key));
  const ofHost = users[0] && sources.hostOf?.(ip, users[0].key);
  return {
    ip,
    pool: pool?.name,
    ...(ofHost === undefined ? {} : { ofHost }),
    local: sources.ownStatusOf(ip),
    owner: sources.ownerOf?.(ip),
    members: sources.membersOf(ip, users),
    ...(route === undefined ? {} : { route }),
    ...(users.length > 0 ? { obstacle: sources.whyUnavailable(ip) } : availabilityOf(ip, pool, sources)),
    ...(release === undefined || release.isInUse ? {} : { released: toReleased(release, keepMs) }),
    ...(isWaiting ? { isUnwritten: true } : {}),
    ...sources.addressDetails?.(ip),
  };
}

/** For an unused address: why it cannot be allocated, or which Services may get it. */
function availabilityOf(
  ip: Ip,
  pool: ExplainedPool | undefined,
  sources: ExplainSources,
): Pick<AddressExplanation, 'obstacle' | 'restriction'> {
  // A pool with `addresses = ["host"]` allocates the hosts' own addresses, so they are not blocked there.
  if (pool?.rules?.isOfHost === true)
    return {
      obstacle: undefined,
      restriction: `it is a host's own address, which only the Services of pool "${pool.name}" share`,
    };
  const obstacle = sources.whyUnavailable(ip) ?? unusableReason(ip);
  if (obstacle !== undefined) return { obstacle };
  if (pool === undefined) return { obstacle: 'lbd allocates only addresses that are in a pool' };
  if (sources.awaitsServiceList === true)
    return { obstacle: 'lbd has not listed the Services yet, so one of them may use it' };
  const audience = describeRestriction(pool.rules);
  const restrictions = [
    ...(audience === undefined ? [] : [`is only for ${audience}`]),
    ...(pool.autoAssign === false
      ? ['has auto_assign = false, so a Service must request the pool or the address']
      : []),
  ];
  return {
    obstacle,
    ...(restrictions.length > 0 && { restriction: `pool "${pool.name}" ${restrictions.join(', and ')}` }),
  };
}

function toReleased(
  { services, agoMs }: VipRelease,
  keepMs = 0,
): NonNullable<AddressExplanation['released']> {
  return { by: services, agoMs, ...(keepMs > agoMs ? { keptForMs: keepMs - agoMs } : {}) };
}
