import { ALLOCATED, hasHostAddress, isReleased, type NamespaceLabels, type Service } from '../kube/types.ts';
import { MOST_ADDRESSES } from '../lib/annotation-parsers.ts';
import { ANNOTATIONS, annotationValue } from '../lib/annotations.ts';
import { type Compat, isServed, type ServedClasses } from '../lib/compat.ts';
import { hostPartOf, inNetwork, isHostPart, isUniqueLocal } from '../lib/host-part.ts';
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

/**
 * A Service with all that depends only on the Service and the pools. It is computed once per Service object, so that a run
 * over 10,000 settled Services only looks for conflicts.
 */
export type Claimant = ServiceRequests & {
  readonly service: Service;
  /**
   * `owner`: lbd handles this Service. `stranger`: it does not, but the status has addresses of our pools. `bystander`:
   * neither.
   */
  readonly role: 'managed' | 'unmanaged' | 'irrelevant';
  /** Usable addresses in the Service's status, whether or not another Service has them too. */
  readonly current: readonly PoolPosition[];
  /** The other entries of the status: texts that are no address, unusable addresses, and those beyond MOST_ADDRESSES. */
  readonly invalidEntries: readonly string[];
  readonly hostnames: readonly string[];
  /** Whether some of `current` are in no pool, or the status has only host names. */
  readonly hasHomeless: boolean;
  readonly families: FamilyRequest;
  /** Whether it asks for an address of each entry of its pool; undefined: as the pool says. */
  readonly multi: boolean | undefined;
  /** See `keepingItsPools()`. */
  readonly keepsAnyPool?: true;
  readonly renumbering?: Renumbering;
  readonly sharingKey: string | undefined;
  /** Such as `TCP/80`. */
  readonly ports: readonly string[];
  /** See `sharedByName()`. */
  readonly sharedByName: readonly Ip[];
  /** Its ports or its sharing key changed, and its status does not record that yet (grant.ts). */
  readonly hasOutdatedGrant: boolean;
  /** A warning about a Service that gets what it asks for. */
  readonly remark: Refusal | undefined;
  /** What to change about `current`, unless another Service has a better claim to an address. */
  readonly plan: Plan;
  /** The decision, if it can change only through a conflict with another Service. */
  readonly decided: Allocation | undefined;
  readonly pools: Pools;
  readonly served: ServedClasses;
  /** The labels of its namespace; undefined while they are not known. */
  readonly namespaceLabels: Labels | undefined;
};

/** An operator wants other addresses for a Service. */
export type Renumbering = {
  /** What the Service gives up for new addresses. */
  readonly old: ReadonlySet<Ip>;
  /** The old addresses stay in its status, after the new ones. */
  readonly keepsOld: boolean;
  /** The new address, if that is known. The Service may have it already, behind the old ones. */
  readonly first?: Ip;
  /** Why, if not by `lbctl reassign`. */
  readonly why?: string;
};

/** What the plan of a Service depends on besides the Service. Results are cached while its parts are the same objects. */
export type Setting = {
  readonly pools: Pools;
  readonly served: ServedClasses;
  /** Undefined until they are known, and while no pool needs them. */
  readonly namespaces: NamespaceLabels | undefined;
};

const claimants = new WeakMap<Service, Claimant>();
const lists = new WeakMap<Pools, { readonly claimants: Claimant[]; setting: Setting }>();

/**
 * Returns the Services that matter to allocation, as claimants. It first compares each Service with the one at the same
 * place of the last list: a snapshot mostly keeps its order, and 10,000 look-ups in a WeakMap cost more than the rest of
 * the run. The result is valid until the next call.
 */
export function claimantsOf(services: Iterable<Service>, setting: Setting): readonly Claimant[] {
  return readClaimants(services, setting, () => false).claimants;
}

/**
 * Reads Services ahead of `claimantsOf()`, which then takes a moment: reading 10,000 new ones takes a third of a second.
 * Returns whether all are read. When `isTimeUp()`, call it again later: it goes on where it was.
 */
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
  // What follows may be of another setting.
  list.length = length;
  last.setting = setting;
  lists.set(setting.pools, last);
  return { claimants: list, isComplete };
}

function isSameServed(left: ServedClasses, right: ServedClasses): boolean {
  return left.loadBalancerClass === right.loadBalancerClass && left.compat === right.compat;
}

/** Remembered per Service object, until the pools, the classes or the labels of its namespace change. */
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
    // What others' Services ask for is not lbd's business, and comparing their annotations takes time.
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
 * A Service that names `::1:7` asks for the address with this host part in the present network. It keeps the one that it has with a former
 * prefix, as long as that is in its status. Like `PrefixPool`, it takes no unique local address beside a global one.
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
    const now = network === undefined || isLesser ? former : [inNetwork(ip, network), ...former];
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

/**
 * The Service with a plan that keeps its addresses although they are in pools that it does not name: when it got them, they
 * were in a pool that it names. Cached as well.
 */
export function keepingItsPools(claimant: Claimant): Claimant {
  const known = keepers.get(claimant);
  if (known !== undefined) return known;
  // So far, it has none to keep: the plan is the same.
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

/** A load balancer outside of the cluster may write its host name alone. */
export function hasOnlyNames({
  current,
  invalidEntries,
  hostnames,
}: Pick<Claimant, 'current' | 'invalidEntries' | 'hostnames'>): boolean {
  return hostnames.length > 0 && current.length + invalidEntries.length === 0;
}

/** The Service with only `current` of the addresses in its status. lbd does not serve the others. */
export function withOnly(claimant: Claimant, current: readonly PoolPosition[]): Claimant {
  const texts = claimant.current.filter((place) => !current.includes(place)).map(({ ip }) => ip);
  const { decided: _, ...rest } = claimant;
  const plan = planFor(claimant, current, claimant.pools);
  const draft = { ...rest, current, plan, hostnames: [...claimant.hostnames, ...texts] };
  return { ...draft, decided: current.length === 0 ? undefined : decideAlone(draft) };
}

/** Whether the Service names neither one of the addresses nor its pool, but other pools. */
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

/** The allocation of a Service that keeps `current`, which is every address in its status. */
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

/** What an allocation records for a Service that has `places`. */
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

/** Orders Services by age. When two want the same free address, the older one gets it. Two Services never compare as equal. */
export function byAge(left: Claimant, right: Claimant): number {
  const a = left.service;
  const b = right.service;
  return a.createdAt - b.createdAt || compareTexts(a.uid, b.uid) || compareTexts(a.key, b.key);
}

function compareTexts(left: string, right: string): number {
  return left < right ? -1 : left > right ? 1 : 0;
}
