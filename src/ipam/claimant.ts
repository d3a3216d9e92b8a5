import { ALLOCATED, hasHostAddress, isReleased, type NamespaceLabels, type Service } from '../kube/types.ts';
import { MOST_ADDRESSES } from '../lib/annotation-parsers.ts';
import { ANNOTATIONS, annotationValue } from '../lib/annotations.ts';
import { type Compat, isServed, type ServedClasses } from '../lib/compat.ts';
import { hostPartOf, isHostPart, isUniqueLocal, withPrefix } from '../lib/host-part.ts';
import { familyOf, type Ip, parseIp, unusableReason } from '../lib/ip.ts';
import type { Labels } from '../lib/label-selector.ts';
import { quote } from '../lib/text/quote.ts';
import { grantOf, hasJoined, recordedGrant } from './grant.ts';
import {
  isDhcp,
  isInPool,
  isOfHost,
  locate,
  networkOfPools,
  type PoolPosition,
  type Pools,
} from './pools.ts';
import {
  type AddressRequest,
  dhcpRequest,
  type FamilyRequest,
  ignoredAnnotation,
  requestedAddresses,
  requestedFamilies,
  requestedPools,
  type ServiceRequests,
  sharedByName,
} from './requests.ts';
import { ignoredPool, type Plan, planFor, requestsWith } from './service-request.ts';
import type { Allocation, Grant, Refusal } from './types.ts';

/** A Service as the allocator sees it. Cached per Service object, so that a run over 10,000 unchanged Services only finds conflicts. */
export type Claimant = ServiceRequests & {
  readonly service: Service;
  /** `managed`: lbd serves the Service. `unmanaged`: lbd does not, but its status has a VIP from lbd's pools. `irrelevant`: neither. */
  readonly role: 'managed' | 'unmanaged' | 'irrelevant';
  /** The valid VIPs in the Service's status, including any that conflict with another Service. */
  readonly current: readonly PoolPosition[];
  /** Status entries that cannot be VIPs: malformed or unusable addresses, and those beyond `MAX_SERVICE_VIPS`. */
  readonly invalidEntries: readonly string[];
  readonly hostnames: readonly string[];
  /** True if the status has an IP outside all pools, or only host names. */
  readonly hasHomeless: boolean;
  readonly families: FamilyRequest;
  /** The value of `lbd.io/multi`. Undefined: the pool's setting applies. */
  readonly multi: boolean | undefined;
  /** The Service keeps its VIPs even if they are now in pools that it does not request. */
  readonly keepsAnyPool?: true;
  readonly renumbering?: Renumbering;
  readonly sharingKey: string | undefined;
  /** The Service's ports, such as `TCP/80`. */
  readonly ports: readonly string[];
  /** VIPs that the Service shares without a sharing key, because it requests them in the way of kube-vip or OpenELB. */
  readonly sharedByName: readonly Ip[];
  /** The Service's ports or sharing key changed, and its `Allocated` condition does not record that yet (grant.ts). */
  readonly hasOutdatedGrant: boolean;
  /** A warning about ignored annotations. It does not block the allocation. */
  readonly remark: Refusal | undefined;
  /** Which VIPs to keep and to add, unless another Service has a better claim. */
  readonly plan: Plan;
  /** Set if the Service needs no new VIP. Only a conflict with another Service can overrule this allocation. */
  readonly decided: Allocation | undefined;
  readonly pools: Pools;
  readonly served: ServedClasses;
  /** The labels of the Service's namespace. Undefined until they are known. */
  readonly namespaceLabels: Labels | undefined;
};

/** A request to replace the VIPs of a Service. */
export type Renumbering = {
  /** The VIPs to replace. */
  readonly old: ReadonlySet<Ip>;
  /** The old VIPs stay in the status, after the new ones. */
  readonly keepsOld: boolean;
  /** The new VIP, if known, which must come first in the status. It may already be there, after the old ones. */
  readonly first?: Ip;
  /** The reason for messages. Default: `lbctl reassign`. */
  readonly why?: string;
};

/** The inputs of a claimant other than its Service. Claimants are cached while these are the same objects. */
export type Setting = {
  readonly pools: Pools;
  readonly served: ServedClasses;
  /** The labels of all namespaces. Undefined until they are known, or if no pool needs them. */
  readonly namespaces: NamespaceLabels | undefined;
};

const claimants = new WeakMap<Service, Claimant>();
const lists = new WeakMap<Pools, { readonly claimants: Claimant[]; setting: Setting }>();

/**
 * Converts Services to claimants. The result is valid until the next call. Each Service is first compared with the entry at the same
 * index of the previous list: the order rarely changes, and 10,000 WeakMap lookups cost more than the rest of the run.
 */
export function claimantsOf(services: Iterable<Service>, setting: Setting): readonly Claimant[] {
  return readClaimants(services, setting, () => false).claimants;
}

/** Fills the cache for `claimantsOf()`; 10,000 new Services take 0.3 s. Returns false if time ran out. The next call resumes. */
export function readAhead(services: Iterable<Service>, setting: Setting, isTimeUp: () => boolean): boolean {
  return readClaimants(services, setting, isTimeUp).isComplete;
}

function readClaimants(
  services: Iterable<Service>,
  setting: Setting,
  isTimeUp: () => boolean,
): { readonly claimants: readonly Claimant[]; readonly isComplete: boolean } {
  const last = lists.get(setting.pools) ?? { claimants: [], setting };
  const { claimants: list } = last;
  const { served, namespaces } = setting;
  const isSame = isSameServed(last.setting.served, served) && last.setting.namespaces === namespaces;
  let length = 0;
  let isComplete = true;
  for (const service of services) {
    if (isReleased(service)) continue;
    if (!isSame || list[length]?.service !== service) {
      isComplete = !isTimeUp();
      if (!isComplete) break;
      list[length] = claimantOf(service, setting);
    }
    length += 1;
  }
  // Drop the remaining entries, which may have been computed with an older configuration.
  list.length = length;
  last.setting = setting;
  lists.set(setting.pools, last);
  return { claimants: list, isComplete };
}

function isSameServed(left: ServedClasses, right: ServedClasses): boolean {
  return left.loadBalancerClass === right.loadBalancerClass && left.compat === right.compat;
}

/** Cached per Service object, until the pools, the served classes or the namespace's labels change. */
function claimantOf(service: Service, setting: Setting): Claimant {
  const { pools, served, namespaces } = setting;
  const namespaceLabels = namespaces?.get(service.namespace);
  const known = claimants.get(service);
  const isKnown =
    known?.pools === pools && isSameServed(known.served, served) && known.namespaceLabels === namespaceLabels;
  if (isKnown) return known;
  const claimant = readClaimant(service, { pools, served, namespaceLabels });
  claimants.set(service, claimant);
  return claimant;
}

function readClaimant(
  service: Service,
  setting: Pick<Claimant, 'pools' | 'served' | 'namespaceLabels'>,
): Claimant {
  const { pools, served, namespaceLabels } = setting;
  const { compat } = served;
  const status = readStatus(service, pools);
  const ours = service.type === 'LoadBalancer' && isServed(service, served);
  const asked = {
    service,
    namespaceLabels,
    families: requestedFamilies(service),
    // Skip the requests of unmanaged Services: they do not matter, and the spelling check is slow.
    ...(ours ? requestsOf(service, compat, pools, status.current) : NO_REQUESTS),
  };
  const current = ours ? status.current : status.current.filter(isInPool);
  const role = ours && !(service.deleting && current.length === 0) ? 'managed' : otherRole(ours, current);
  const sharing = {
    sharingKey: annotationValue(service, ANNOTATIONS.sharingKey, compat),
    sharedByName: sharedByName(asked.request, compat),
  };
  const draft = {
    role,
    ...status,
    current,
    hasHomeless: !current.every(isInPool) || hasOnlyNames(status),
    ...asked,
    ...sharing,
    ports: service.ports.map(({ protocol, port }) => `${protocol}/${port}`),
    hasOutdatedGrant:
      service.conditions?.[ALLOCATED]?.status === 'True' &&
      recordedGrant(service) !== grantFor({ service, ...sharing }, current).grant,
    remark: ours
      ? ignoredAnnotation(service, compat, ignoredPool(requestsWith(current, asked).wantedPools, pools))
      : undefined,
    plan: planFor(asked, current, pools),
    pools,
    served,
  } as const;
  return { ...draft, decided: decideAlone(draft) };
}

function requestsOf(
  service: Service,
  compat: Compat | undefined,
  pools: Pools,
  current: readonly PoolPosition[],
): ServiceRequests & Pick<Claimant, 'multi'> {
  const isOfPool = (ip: Ip) => locate(pools, ip).range?.isExcluded === false;
  return {
    request: withoutHostParts(requestedAddresses(service, compat, isOfPool), pools, current),
    wantedPools:
      requestedPools(service, compat) ?? dhcpRequest(service, compat ?? [], () => dhcpPools(pools)),
    multi: annotationValue(service, ANNOTATIONS.multi, compat),
  };
}

/**
 * Expands a requested IPv6 host part, such as `::1:7`, with the current network prefix. A VIP with a former prefix stays requested
 * while it is in the status. Like `PrefixPool`, this adds no unique local address next to a global one.
 */
function withoutHostParts(
  request: AddressRequest,
  pools: Pools,
  current: readonly PoolPosition[],
): AddressRequest {
  if (request.kind !== 'exact' || !request.addresses.some(isHostPart)) return request;
  const network = networkOfPools(pools);
  const had = current.map((place) => place.ip).filter((ip) => familyOf(ip) === 'v6');
  const addresses = request.addresses.flatMap((ip) => {
    if (!isHostPart(ip)) return [ip];
    const former = had.filter((each) => hostPartOf(each) === ip);
    const isLesser = network && isUniqueLocal(network.network) && former.some((each) => !isUniqueLocal(each));
    const now = network === undefined || isLesser ? former : [withPrefix(ip, network), ...former];
    return now.length === 0 ? [ip] : [...new Set(now)];
  });
  return { ...request, addresses };
}

function dhcpPools({ list }: Pools): readonly string[] {
  return list.filter(isDhcp).map(({ name }) => name);
}

const NO_REQUESTS: ReturnType<typeof requestsOf> = {
  request: { kind: 'none' },
  wantedPools: undefined,
  multi: undefined,
};

const keepers = new WeakMap<Claimant, Claimant>();

/** Returns a cached variant of the claimant that keeps its VIPs although a configuration change moved them to other pools. */
export function keepingItsPools(claimant: Claimant): Claimant {
  const known = keepers.get(claimant);
  if (known !== undefined) return known;
  // Without VIPs to keep, the demand does not change.
  if (claimant.current.length === 0) {
    const waiting = { ...claimant, keepsAnyPool: true } as const;
    keepers.set(claimant, waiting);
    return waiting;
  }
  const { decided: _, ...draft } = claimant;
  const plan = planFor({ ...claimant, keepsAnyPool: true }, claimant.current, claimant.pools);
  const keeper = { ...draft, plan, keepsAnyPool: true } as const;
  const result = { ...keeper, decided: decideAlone(keeper) };
  keepers.set(claimant, result);
  return result;
}

/** Whether the status has only host names, as an external load balancer may write them. */
export function hasOnlyNames({
  current,
  invalidEntries,
  hostnames,
}: Pick<Claimant, 'current' | 'invalidEntries' | 'hostnames'>): boolean {
  return hostnames.length > 0 && current.length + invalidEntries.length === 0;
}

/** Restricts the claimant to the VIPs in `current`. The other IPs in its status are treated like foreign host names. */
export function withOnly(claimant: Claimant, current: readonly PoolPosition[]): Claimant {
  const texts = claimant.current.filter((place) => !current.includes(place)).map(({ ip }) => ip);
  const { decided: _, ...rest } = claimant;
  const plan = planFor(claimant, current, claimant.pools);
  const draft = { ...rest, current, plan, hostnames: [...claimant.hostnames, ...texts] };
  return { ...draft, decided: current.length === 0 ? undefined : decideAlone(draft) };
}

/** Whether the Service requests pools, but has a VIP from another pool that it does not request explicitly. */
function isElsewhere(requests: ServiceRequests, current: readonly PoolPosition[]): boolean {
  const { wantedPools, request } = requestsWith(current, requests);
  if (wantedPools === undefined) return false;
  const named = request.kind === 'exact' ? request.addresses : [];
  return current.some(
    ({ ip, range }) =>
      range !== undefined && !named.includes(ip) && !wantedPools.names.includes(range.pool.name),
  );
}

function otherRole(ours: boolean, current: readonly PoolPosition[]): 'unmanaged' | 'irrelevant' {
  return ours || current.length === 0 ? 'irrelevant' : 'unmanaged';
}

function readStatus(
  service: Service,
  pools: Pools,
): Pick<Claimant, 'current' | 'invalidEntries' | 'hostnames'> {
  const current: PoolPosition[] = [];
  const invalidEntries: string[] = [];
  const hostnames: string[] = [];
  for (const entry of service.ingress.slice(0, MOST_ADDRESSES)) {
    if (entry.ip === undefined) {
      if (entry.hostname !== undefined) hostnames.push(entry.hostname);
      continue;
    }
    const ip = parseIp(entry.ip);
    if (ip === undefined || unusableReason(ip) !== undefined) invalidEntries.push(entry.ip);
    else if (!current.some((each) => each.ip === ip)) current.push(locate(pools, ip));
  }
  if (service.ingress.length > MOST_ADDRESSES) {
    invalidEntries.push(
      `${service.ingress.length - MOST_ADDRESSES} entries beyond the first ${MOST_ADDRESSES}`,
    );
  }
  return { current, invalidEntries, hostnames };
}

function decideAlone(claimant: Omit<Claimant, 'decided'>): Allocation | undefined {
  const { role, service, current, plan } = claimant;
  if (role === 'irrelevant') return undefined;
  if (role === 'unmanaged') return service.type === 'LoadBalancer' ? undefined : releaseOf(claimant);
  if (service.deleting) return settle(claimant, current, undefined);
  const asItStands =
    plan.kind === 'possible' &&
    plan.exact.length === 0 &&
    plan.fill.length === 0 &&
    plan.more.length === 0 &&
    plan.keep.length === current.length &&
    claimant.invalidEntries.length === 0;
  return asItStands ? settle(claimant, current, claimant.remark) : undefined;
}

function releaseOf(claimant: Pick<Claimant, 'service' | 'current'>): Allocation {
  const addresses = claimant.current.map((each) => each.ip);
  return {
    kind: 'release',
    service: claimant.service.key,
    addresses,
    explain: `releases ${addresses.join(', ')}: its type is ${quote(claimant.service.type)}, not LoadBalancer`,
  };
}

/** Builds the allocation for a Service whose status needs no change. */
export function settle(
  claimant: Pick<Claimant, 'service' | 'hostnames' | 'sharingKey' | 'sharedByName'> & ServiceRequests,
  current: readonly PoolPosition[],
  unmet: Refusal | undefined,
): Allocation {
  const homeless = current.filter((each) => !isInPool(each)).map((each) => each.ip);
  const addresses = current.map((each) => each.ip);
  const parts = [`already has ${addresses.join(', ')}`];
  if (isElsewhere(claimant, current)) parts.push('it requests other pools, but already had this VIP');
  if (homeless.length > 0)
    parts.push(`${homeless.join(', ')} is no longer in any pool, but a Service keeps its VIP`);
  if (claimant.service.deleting) parts.push('it is being deleted and keeps the VIP until then');
  if (unmet !== undefined) parts.push(unmet.reason);
  return {
    kind: 'settled',
    service: claimant.service.key,
    addresses,
    foreign: [...homeless, ...claimant.hostnames],
    unmet,
    ...(isElsewhere(claimant, current) ? { isElsewhere: true } : {}),
    ...grantFor(claimant, current),
    explain: parts.join('; '),
  };
}

/** Returns the `grant` field of an allocation: the ports and sharing key to record if other Services may share `vips`. */
export function grantFor(
  claimant: Pick<Claimant, 'service' | 'sharingKey' | 'sharedByName'>,
  places: readonly PoolPosition[],
  isJoined = hasJoined(claimant.service),
): { readonly grant?: Grant } {
  const isHosts =
    hasHostAddress(claimant.service) ||
    places.some(({ range }) => range !== undefined && isOfHost(range.pool));
  const addresses = places.map(({ ip }) => ip);
  const grant = grantOf(claimant, addresses, isHosts, isJoined);
  return grant === undefined ? {} : { grant };
}

/** Sorts the oldest Service first, so that it wins a free address that two Services request. This is a total order. */
export function byAge(left: Claimant, right: Claimant): number {
  const a = left.service;
  const b = right.service;
  return a.createdAt - b.createdAt || compareTexts(a.uid, b.uid) || compareTexts(a.key, b.key);
}

function compareTexts(left: string, right: string): number {
  return left < right ? -1 : left > right ? 1 : 0;
}
