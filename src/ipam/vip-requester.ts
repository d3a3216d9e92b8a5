import { ALLOCATED, hasHostAddress, isReleased, type NamespaceLabels, type Service } from '../kube/types.ts';
import { formatSharingRecord, type SharingRecord } from '../lib/allocated-message.ts';
import { type MisplacedAnnotation, misplacedAnnotation } from '../lib/annotation-names.ts';
import { MAX_SERVICE_VIPS } from '../lib/annotation-parsers.ts';
import { ANNOTATIONS, annotationError, annotationValue } from '../lib/annotations.ts';
import { CONVENTION, type Compat, isServed, type ServedClasses, withConvention } from '../lib/compat.ts';
import { hostPartOf, isHostPart, isUniqueLocal, withPrefix } from '../lib/host-part.ts';
import { type Family, familyOf, type Ip, parseIp, unusableReason } from '../lib/ip.ts';
import type { Labels } from '../lib/label-selector.ts';
import { quote } from '../lib/text/quote.ts';
import { warningWith } from './initial-requests.ts';
import { selectsByLabel } from './pool-access.ts';
import {
  isDhcp,
  isHostPool,
  isInPool,
  type LocatedVip,
  locate,
  networkOfPools,
  type Pools,
} from './pools.ts';
import {
  type AddressRequest,
  dhcpRequest,
  type FamilyRequest,
  ignoredAnnotationsWarning,
  missingFamilyNote,
  requestedAddresses,
  requestedFamilies,
  requestedPools,
  requestedPoolsText,
  type ServiceRequests,
  sharedWithoutKey,
} from './requests.ts';
import {
  demandOf,
  effectiveRequests,
  misspeltPoolRefusal,
  unknownPoolWarning,
  type VipDemand,
} from './service-request.ts';
import { arrivalOf, sharingRecordOf } from './status-records.ts';
import type { Allocation, Refusal } from './types.ts';

/** A Service with its parsed VIP requests and current VIPs. Cached per Service object, so that unchanged Services cost little. */
export type VipRequester = ServiceRequests & {
  readonly service: Service;
  /** `managed`: lbd serves the Service. `unmanaged`: lbd does not serve it, but it has an IP from lbd's pools. `irrelevant`: neither. */
  readonly role: 'managed' | 'unmanaged' | 'irrelevant';
  /** The valid VIPs in the Service's status, including any that conflict with another Service. */
  readonly current: readonly LocatedVip[];
  /** Status entries that cannot be VIPs: malformed or unusable addresses, and those beyond `MAX_SERVICE_VIPS`. */
  readonly invalidEntries: readonly string[];
  readonly hostnames: readonly string[];
  /** True if the status has an IP outside all pools, or only host names. */
  readonly isOutsidePools: boolean;
  readonly families: FamilyRequest;
  /** `lbd.io/multi`: whether the Service gets a VIP from each entry of the pool's `addresses`. Undefined: the pool's setting applies. */
  readonly multi: boolean | undefined;
  /** The Service keeps its VIPs even if they are now in pools that it does not request. */
  readonly keepsAnyPool?: true;
  readonly renumbering?: Renumbering;
  readonly sharingKey: string | undefined;
  /** `sharingKey` is from MetalLB's annotation, although `compat` does not list MetalLB (conventions.ts). */
  readonly hasConventionalKey: boolean;
  /** The Service waits for others to follow its rename, and `sharingKey` is its old key (key-renames.ts). */
  readonly isRenamingKey?: true;
  /** The Service's ports, such as `TCP/80`. */
  readonly ports: readonly string[];
  /** VIPs that the Service may share without a sharing key: as in kube-vip and OpenELB, requesting the same IP is enough. */
  readonly sharedWithoutKey: readonly Ip[];
  /** The Service's ports or sharing key differ from those that lbd last recorded in its `Allocated` condition (lib/allocated-message.ts). */
  readonly hasUnrecordedEdit: boolean;
  /** A warning about ignored annotations. It does not block the allocation. */
  readonly warning: Refusal | undefined;
  /** Which VIPs the Service keeps and which it needs, unless it loses one in a conflict with another Service. */
  readonly demand: VipDemand;
  /** The precomputed allocation, if the Service needs no new VIP. It is not used if the Service conflicts with another Service. */
  readonly settledResult: Allocation | undefined;
  readonly pools: Pools;
  readonly servedClasses: ServedClasses;
  /** The labels of the Service's namespace. Undefined until they are known. */
  readonly namespaceLabels: Labels | undefined;
};

/** A request to replace the VIPs of a Service. */
export type Renumbering = {
  readonly old: ReadonlySet<Ip>;
  /** Whether the replaced VIPs stay in the Service's status, after the new ones. */
  readonly keepsOld: boolean;
  /** The new VIP, if known, which must come first in the status. It may already be there, after the old ones. */
  readonly first?: Ip;
  /** The Service asks for it with its pool annotation. */
  readonly isRequested?: true;
  /** Why the VIPs are replaced, for messages. Default: an operator ran `lbctl reassign`. */
  readonly why?: string;
};

/** The configuration with which Services are parsed. Parsed Services stay cached while these fields are the same objects. */
export type RequesterConfig = {
  readonly pools: Pools;
  readonly servedClasses: ServedClasses;
  /** The labels of all namespaces. Undefined until they are known, or if no pool needs them. */
  readonly namespaces: NamespaceLabels | undefined;
};

const requesters = new WeakMap<Service, VipRequester>();
const lastLists = new WeakMap<Pools, { readonly requesters: VipRequester[]; config: RequesterConfig }>();

/**
 * Parses the Services' VIP requests. The next call overwrites the returned array. Services rarely change order, so each is first
 * looked up at its previous index. That avoids 10,000 WeakMap lookups, which cost more than the rest of an allocation run.
 */
export function parseRequesters(
  services: Iterable<Service>,
  config: RequesterConfig,
): readonly VipRequester[] {
  return parseRequestersUntil(services, config, () => false).requesters;
}

/** Parses Services into the cache of `parseRequesters()` (0.3 s per 10,000). Returns false if time ran out; the next call resumes. */
export function preloadRequesters(
  services: Iterable<Service>,
  config: RequesterConfig,
  isTimeUp: () => boolean,
): boolean {
  return parseRequestersUntil(services, config, isTimeUp).isComplete;
}

function parseRequestersUntil(
  services: Iterable<Service>,
  config: RequesterConfig,
  isTimeUp: () => boolean,
): { readonly requesters: readonly VipRequester[]; readonly isComplete: boolean } {
  const last = lastLists.get(config.pools) ?? { requesters: [], config };
  const { requesters: list } = last;
  const { servedClasses, namespaces } = config;
  const isSameConfig =
    areSameClasses(last.config.servedClasses, servedClasses) && last.config.namespaces === namespaces;
  let length = 0;
  let isComplete = true;
  for (const service of services) {
    if (isReleased(service)) continue;
    if (!isSameConfig || list[length]?.service !== service) {
      isComplete = !isTimeUp();
      if (!isComplete) break;
      list[length] = cachedRequesterOf(service, config);
    }
    length += 1;
  }
  // Drop the rest of the previous list, whose Services may have been parsed with an older configuration.
  list.length = length;
  last.config = config;
  lastLists.set(config.pools, last);
  return { requesters: list, isComplete };
}

function areSameClasses(left: ServedClasses, right: ServedClasses): boolean {
  return left.loadBalancerClass === right.loadBalancerClass && left.compat === right.compat;
}

/** Parses a Service's VIP requests. The result is cached until the pools, load balancer classes or namespace labels change. */
function cachedRequesterOf(service: Service, config: RequesterConfig): VipRequester {
  const { pools, servedClasses, namespaces } = config;
  const namespaceLabels = namespaces?.get(service.namespace);
  const cached = requesters.get(service);
  const isCacheValid =
    cached?.pools === pools &&
    areSameClasses(cached.servedClasses, servedClasses) &&
    cached.namespaceLabels === namespaceLabels;
  if (isCacheValid) return cached;
  const requester = parseRequester(service, { pools, servedClasses, namespaceLabels });
  requesters.set(service, requester);
  return requester;
}

function parseRequester(
  service: Service,
  config: Pick<VipRequester, 'pools' | 'servedClasses' | 'namespaceLabels'>,
): VipRequester {
  const { pools, servedClasses, namespaceLabels } = config;
  const { compat } = servedClasses;
  const status = readStatus(service, pools);
  const isManaged = service.type === 'LoadBalancer' && isServed(service, servedClasses);
  const misplaced = isManaged
    ? misplacedAnnotation(service, compat, (label) => selectsByLabel(pools.list, label))
    : undefined;
  // Do not parse the requests of Services that lbd does not manage: they are unused, and checking annotations for typos is slow.
  const written = isManaged ? requestsOf(service, compat, pools, status.current) : NO_REQUESTS;
  const mistake =
    isManaged && written.addressRequest.kind !== 'invalid'
      ? (firstVipRefusal(service, compat, misplaced, status.current) ??
        misspeltPoolRefusal(effectiveRequests(status.current, written).poolRequest, status.current, pools))
      : undefined;
  const requests = {
    service,
    namespaceLabels,
    families: requestedFamilies(service),
    ...written,
    ...(mistake && { addressRequest: { kind: 'invalid', refusal: mistake } as const }),
  };
  const current = isManaged ? status.current : status.current.filter(isInPool);
  const role =
    isManaged && !(service.deleting && current.length === 0) ? 'managed' : fallbackRole(isManaged, current);
  const explicitKey = annotationValue(service, ANNOTATIONS.sharingKey, compat);
  const sharingKey = explicitKey ?? annotationValue(service, ANNOTATIONS.sharingKey, CONVENTION);
  const sharing = {
    sharingKey,
    hasConventionalKey: sharingKey !== explicitKey,
    sharedWithoutKey: sharedWithoutKey(requests.addressRequest, compat),
  };
  const draft = {
    role,
    ...status,
    current,
    isOutsidePools: !current.every(isInPool) || hasOnlyHostNames(status),
    ...requests,
    ...sharing,
    ports: service.ports.map(({ protocol, port }) => `${protocol}/${port}`),
    hasUnrecordedEdit:
      service.conditions?.[ALLOCATED]?.status === 'True' &&
      sharingRecordOf(service) !== sharingRecordFor({ service, ...sharing }, current).sharingRecord,
    warning: isManaged
      ? ignoredAnnotationsWarning(
          service,
          withConvention(compat),
          misplaced?.message,
          unknownPoolWarning(effectiveRequests(current, requests).poolRequest, pools),
        )
      : undefined,
    demand: demandOf(requests, current, pools),
    pools,
    servedClasses,
  } as const;
  return { ...draft, settledResult: allocationIfUnchanged(draft) };
}

/**
 * These mistakes block only the first allocation. A Service may have had one for years, and its VIP must still be able to follow a host,
 * a DHCP lease or a prefix.
 */
function firstVipRefusal(
  service: Service,
  compat: Compat | undefined,
  misplaced: MisplacedAnnotation | undefined,
  current: readonly LocatedVip[],
): Refusal | undefined {
  if (current.length > 0) return undefined;
  const reason = misplaced?.blocksFirstVip
    ? misplaced.message
    : annotationError(service, withConvention(compat));
  return reason === undefined ? undefined : { code: 'annotation-misspelt', reason };
}

function requestsOf(
  service: Service,
  compat: Compat | undefined,
  pools: Pools,
  current: readonly LocatedVip[],
): ServiceRequests & Pick<VipRequester, 'multi'> {
  const isAssignable = (ip: Ip) => locate(pools, ip).range?.isExcluded === false;
  return {
    addressRequest: expandHostParts(requestedAddresses(service, compat, isAssignable), pools, current),
    poolRequest:
      requestedPools(service, withConvention(compat)) ??
      dhcpRequest(service, compat ?? [], () => dhcpPools(pools)),
    multi: annotationValue(service, ANNOTATIONS.multi, compat),
  };
}

/**
 * Completes a requested IPv6 interface identifier, such as `::1:7`, with the network's current prefix. A VIP with an older prefix
 * stays requested while it is in the status. A Service that has a global address gets no additional ULA (fc00::/7).
 */
function expandHostParts(
  request: AddressRequest,
  pools: Pools,
  current: readonly LocatedVip[],
): AddressRequest {
  if (request.kind !== 'exact' || !request.addresses.some(isHostPart)) return request;
  const network = networkOfPools(pools);
  const currentV6 = current.map((vip) => vip.ip).filter((ip) => familyOf(ip) === 'v6');
  const addresses = request.addresses.flatMap((ip) => {
    if (!isHostPart(ip)) return [ip];
    const former = currentV6.filter((each) => hostPartOf(each) === ip);
    const prefersGlobal =
      network && isUniqueLocal(network.network) && former.some((each) => !isUniqueLocal(each));
    const expanded = network === undefined || prefersGlobal ? former : [withPrefix(ip, network), ...former];
    return expanded.length === 0 ? [ip] : [...new Set(expanded)];
  });
  return { ...request, addresses };
}

function dhcpPools({ list }: Pools): readonly string[] {
  return list.filter(isDhcp).map(({ name }) => name);
}

const NO_REQUESTS: ReturnType<typeof requestsOf> = {
  addressRequest: { kind: 'none' },
  poolRequest: undefined,
  multi: undefined,
};

const poolKeepingCache = new WeakMap<VipRequester, VipRequester>();

/** Returns a cached copy of the parsed Service that keeps its VIPs although a configuration change moved them to other pools. */
export function keepingCurrentPools(requester: VipRequester): VipRequester {
  const cached = poolKeepingCache.get(requester);
  if (cached !== undefined) return cached;
  // A Service without VIPs has nothing to keep, so its `demand` need not be recomputed.
  if (requester.current.length === 0) {
    const waiting = { ...requester, keepsAnyPool: true } as const;
    poolKeepingCache.set(requester, waiting);
    return waiting;
  }
  const { settledResult: _, ...draft } = requester;
  const demand = demandOf({ ...requester, keepsAnyPool: true }, requester.current, requester.pools);
  const keepingDraft = { ...draft, demand, keepsAnyPool: true } as const;
  const result = { ...keepingDraft, settledResult: allocationIfUnchanged(keepingDraft) };
  poolKeepingCache.set(requester, result);
  return result;
}

/** Whether the status has only host names, as an external load balancer may write them. */
export function hasOnlyHostNames({
  current,
  invalidEntries,
  hostnames,
}: Pick<VipRequester, 'current' | 'invalidEntries' | 'hostnames'>): boolean {
  return hostnames.length > 0 && current.length + invalidEntries.length === 0;
}

/** Returns a copy of the parsed Service whose only VIPs are `current`. The other IPs in its status are treated as another controller's. */
export function withOnlyVips(requester: VipRequester, current: readonly LocatedVip[]): VipRequester {
  const foreignIps = requester.current.filter((vip) => !current.includes(vip)).map(({ ip }) => ip);
  const { settledResult: _, ...rest } = requester;
  const demand = demandOf(requester, current, requester.pools);
  const draft = { ...rest, current, demand, hostnames: [...requester.hostnames, ...foreignIps] };
  return { ...draft, settledResult: current.length === 0 ? undefined : allocationIfUnchanged(draft) };
}

/** Whether the Service has a VIP from a pool that it does not request. A VIP that it requests by address does not count. */
function isInOtherPool(
  requests: ServiceRequests & Pick<VipRequester, 'renumbering'>,
  current: readonly LocatedVip[],
): boolean {
  if (requests.renumbering?.isRequested) return true;
  const { poolRequest, addressRequest } = effectiveRequests(current, requests);
  if (poolRequest === undefined) return false;
  const requestedVips = addressRequest.kind === 'exact' ? addressRequest.addresses : [];
  return current.some(
    ({ ip, range }) =>
      range !== undefined && !requestedVips.includes(ip) && !poolRequest.names.includes(range.pool.name),
  );
}

function fallbackRole(isManaged: boolean, current: readonly LocatedVip[]): 'unmanaged' | 'irrelevant' {
  return isManaged || current.length === 0 ? 'irrelevant' : 'unmanaged';
}

function readStatus(
  service: Service,
  pools: Pools,
): Pick<VipRequester, 'current' | 'invalidEntries' | 'hostnames'> {
  const current: LocatedVip[] = [];
  const invalidEntries: string[] = [];
  const hostnames: string[] = [];
  for (const entry of service.ingress.slice(0, MAX_SERVICE_VIPS)) {
    if (entry.ip === undefined) {
      if (entry.hostname !== undefined) hostnames.push(entry.hostname);
      continue;
    }
    const ip = parseIp(entry.ip);
    if (ip === undefined || unusableReason(ip) !== undefined) invalidEntries.push(entry.ip);
    else if (!current.some((each) => each.ip === ip)) current.push(locate(pools, ip));
  }
  if (service.ingress.length > MAX_SERVICE_VIPS) {
    invalidEntries.push(
      `${service.ingress.length - MAX_SERVICE_VIPS} entries beyond the first ${MAX_SERVICE_VIPS}`,
    );
  }
  return { current, invalidEntries, hostnames };
}

function allocationIfUnchanged(requester: Omit<VipRequester, 'settledResult'>): Allocation | undefined {
  const { role, service, current, demand } = requester;
  if (role === 'irrelevant') return undefined;
  if (role === 'unmanaged') return service.type === 'LoadBalancer' ? undefined : releaseAllocation(requester);
  if (service.deleting) return settledAllocation(requester, current, undefined);
  const isSatisfied =
    demand.kind === 'possible' &&
    demand.exact.length === 0 &&
    demand.missingFamilies.length === 0 &&
    demand.extraGroups.length === 0 &&
    demand.keep.length === current.length &&
    requester.invalidEntries.length === 0;
  return isSatisfied ? settledAllocation(requester, current, warningWith(requester, current)) : undefined;
}

function releaseAllocation(requester: Pick<VipRequester, 'service' | 'current'>): Allocation {
  const addresses = requester.current.map((each) => each.ip);
  return {
    kind: 'release',
    service: requester.service.key,
    addresses,
    explain: `releases ${addresses.join(', ')}: its type is ${quote(requester.service.type)}, not LoadBalancer`,
  };
}

/** Builds the allocation for a Service whose status needs no change. */
export function settledAllocation(
  requester: Pick<VipRequester, 'service' | 'hostnames' | 'sharingKey' | 'sharedWithoutKey' | 'renumbering'> &
    ServiceRequests,
  current: readonly LocatedVip[],
  unmet: Refusal | undefined,
): Allocation {
  const outsidePools = current.filter((each) => !isInPool(each)).map((each) => each.ip);
  const addresses = current.map((each) => each.ip);
  const parts = [`already has ${addresses.join(', ')}`];
  if (isInOtherPool(requester, current)) parts.push('it requests other pools, but already had this VIP');
  if (outsidePools.length > 0)
    parts.push(`${outsidePools.join(', ')} is no longer in any pool, but a Service keeps its VIP`);
  if (requester.service.deleting) parts.push('it is being deleted and keeps the VIP until then');
  const remark = unmet?.reason ?? missingFamilyNote(requester.service, addresses);
  if (remark !== undefined) parts.push(remark);
  const poolsText = requestedPoolsText(requester.service);
  return {
    kind: 'settled',
    service: requester.service.key,
    addresses,
    foreign: [...outsidePools, ...requester.hostnames],
    unmet,
    ...(isInOtherPool(requester, current) ? { isInOtherPool: true } : {}),
    ...(poolsText !== '' && { requestedPools: poolsText }),
    ...sharingRecordFor(requester, current),
    explain: parts.join('; '),
  };
}

/** Returns the Service's ports and sharing key as text to record in its status. Empty if no other Service can share `vips`. */
export function sharingRecordFor(
  requester: Pick<VipRequester, 'service' | 'sharingKey' | 'sharedWithoutKey'>,
  vips: readonly LocatedVip[],
  arrivalFor = (family: Family) => arrivalOf(requester.service, family),
): { readonly sharingRecord?: SharingRecord } {
  const isHostVip =
    hasHostAddress(requester.service) ||
    vips.some(({ range }) => range !== undefined && isHostPool(range.pool));
  const addresses = vips.map(({ ip }) => ip);
  const sharingRecord = formatSharingRecord(requester, addresses, isHostVip, arrivalFor);
  return sharingRecord === undefined ? {} : { sharingRecord };
}

/** Sorts the oldest Service first, so that it wins a free address that two Services request. This is a total order. */
export function byAge(left: VipRequester, right: VipRequester): number {
  const a = left.service;
  const b = right.service;
  return a.createdAt - b.createdAt || compareTexts(a.uid, b.uid) || compareTexts(a.key, b.key);
}

function compareTexts(left: string, right: string): number {
  return left < right ? -1 : left > right ? 1 : 0;
}
