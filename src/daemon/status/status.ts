/** Builds the Services and the problems that `lbctl status` lists, from snapshots of the daemon's state. Pure. */

import type { RoutedLinkStatus } from '../../iface/routed/routed-types.ts';
import type { AddressStatus, SysctlState } from '../../iface/types.ts';
import type { AddressRequest } from '../../ipam/requests.ts';
import type { Allocation, PoolUsage } from '../../ipam/types.ts';
import type { TokenStatus } from '../../kube/account-token.ts';
import type { CertificateStatus } from '../../kube/io/credentials/tls-material.ts';
import { ALLOCATED, isRefused, type Service, type ServiceKey } from '../../kube/types.ts';
import { familyOf, type Ip, parseIp } from '../../lib/ip.ts';
import { finalizerMessage } from '../messages/left-alone.ts';
import { problem, problemIf, problemList } from '../messages/problems/problem.ts';
import { kindOf, type ProblemCode } from '../messages/problems/problem-codes.ts';
import { withCause, withoutReplaced } from '../messages/problems/root-causes.ts';
import { joinReasons, reasonsOf } from '../messages/service-reason.ts';
import { OTHER_CONTROLLER_REMEDY, type UnwrittenStatus } from '../messages/unwritten-status.ts';
import type { UnservedService } from '../plan/eligible-nodes.ts';
import type { ElectionStatus, Problem, ServiceStatus, StatusDocument } from '../types.ts';
import { electionProblems, memberOfMac } from './election-problems.ts';
import type { PredecessorVip } from './migration-status.ts';
import { predecessorProblems } from './migration-status.ts';
import {
  areUnservedOnlyAs,
  type LocationSources,
  UNSERVED_CODES,
  type UnservedVip,
  whereIs,
  whyUnserved,
  withoutEndpoints,
} from './vip-location.ts';

type Kubernetes = StatusDocument['kubernetes'];
type AllocatorInfo = Pick<Kubernetes['allocator'], 'self' | 'holder'>;

/** The status of each LoadBalancer Service that lbd manages, oldest first. */
export function serviceStatuses(
  services: ReadonlyMap<ServiceKey, Service>,
  allocations: readonly Allocation[],
  sources: ServiceStatusSources,
  allocator: AllocatorInfo = { self: true, holder: undefined },
): readonly ServiceStatus[] {
  return allocations.flatMap((allocation) => {
    const service = services.get(allocation.service);
    if (service === undefined || allocation.kind === 'release') return [];
    const status = serviceStatus(service, allocation, sources, allocator);
    const foreign = allocation.kind === 'settled' ? allocation.foreign : [];
    const outsidePools = status.addresses.filter((ip) => foreign.includes(ip));
    return [outsidePools.length === 0 ? status : { ...status, outsidePools }];
  });
}

export type ServiceStatusSources = LocationSources & {
  /** Services whose status lbd could not write yet, with the error. */
  readonly unwritten?: ReadonlyMap<string, string>;
};

/** Marks a Service as refused if its status conditions say so. The allocating host's decision overrides this host's own result. */
export function withAllocatorRefusals(
  allocations: readonly Allocation[],
  services: ReadonlyMap<ServiceKey, Service>,
  isAllocator: boolean,
): readonly Pick<Allocation, 'kind'>[] {
  if (isAllocator) return allocations;
  return allocations.map((allocation) => {
    const service = services.get(allocation.service);
    return service !== undefined && isRefused(service) ? { kind: 'refused' } : allocation;
  });
}

/** Counts the Services whose status has no VIP. A VIP that lbd has chosen but not written still leaves the Service pending. */
export function countPending(
  allocations: readonly Pick<Allocation, 'kind' | 'service'>[],
  services: ReadonlyMap<ServiceKey, Pick<Service, 'ingress'>>,
): number {
  return allocations.filter(
    ({ kind, service }) => kind !== 'release' && services.get(service)?.ingress.length === 0,
  ).length;
}

function serviceStatus(
  service: Service,
  allocation: Exclude<Allocation, { kind: 'release' }>,
  sources: ServiceStatusSources,
  allocator: AllocatorInfo,
): ServiceStatus {
  const name = service.key;
  // Show the allocating host's reason for a refusal. That host knows more about the addresses in use than this one.
  if (!allocator.self && isRefused(service))
    return refusedStatus(service, service.conditions?.[ALLOCATED]?.message);
  if (allocation.kind === 'refused') return refusedStatus(service, allocation.reason);
  const isRestored = allocation.kind === 'assign' && allocation.isRestored === true;
  const isSettled = allocation.kind === 'settled' || isRestored;
  if (!isSettled && !allocator.self) {
    // Another host allocates, and may choose other addresses than this host would. So show only the VIPs in the Service's status.
    return { name, addresses: allocation.current, state: 'allocated', reason: allocatorWaitText(allocator) };
  }
  const vips = allocation.addresses;
  if (allocation.kind === 'probing') {
    return {
      name,
      addresses: vips,
      state: 'probing',
      reason: allocation.lease === undefined ? 'probing whether the address is in use' : allocation.explain,
    };
  }
  const locations = vips.map((ip) => whereIs(ip, service.key, sources));
  const reasons = locations.map(whyUnserved);
  const served = reasons.filter((reason) => reason === undefined);
  if (isSettled && served.length === vips.length && served.length > 0) {
    const finalizer = service.deleting ? finalizerMessage(service) : undefined;
    const note = allocation.unmet?.reason ?? (isRestored ? allocation.explain : undefined);
    const remark = joinReasons([note, finalizer?.reason]);
    const unserved = withoutEndpoints(service.key, vips, sources.endpoints, sources.hasOldRules);
    const predecessorNotes = locations.map((location) =>
      location.kind === 'served' ? location.note : undefined,
    );
    const remarks = vips.map((ip, index) =>
      joinReasons([
        predecessorNotes[index],
        index === 0 ? remark : undefined,
        unserved.families.has(familyOf(ip)) ? unserved.text : undefined,
      ]),
    );
    const reason = joinReasons([...predecessorNotes, remark, unserved.text]);
    return { name, addresses: vips, state: 'announced', reason, ...reasonsOf(vips, remarks) };
  }
  // Check the Service's actual status: the allocation assumes that a write in flight succeeds, but the API server may reject it.
  const addresses = statusAddresses(service);
  const isWritten = allocation.kind === 'settled' && vips.every((ip) => addresses.includes(ip));
  const error = sources.unwritten?.get(service.key);
  const writeStatus =
    error === undefined ? 'its status is being written' : `its status cannot be written: ${error}`;
  const state = served.length > 0 ? 'partial' : 'allocated';
  const texts = isWritten ? reasons : reasons.map((reason) => reason && writeStatus);
  const reason = isWritten ? joinReasons(reasons) : writeStatus;
  return {
    name,
    addresses: vips,
    state,
    reason,
    ...reasonsOf(vips, texts),
    ...(isWritten && areUnservedOnlyAs('idle', locations) ? { isIdle: true } : {}),
    ...(isWritten && areUnservedOnlyAs('left-to-others', locations) ? { isLeftToOthers: true } : {}),
  };
}

function refusedStatus(service: Service, reason: string | undefined): ServiceStatus {
  return { name: service.key, addresses: statusAddresses(service), state: 'refused', reason };
}

function allocatorWaitText({ holder }: AllocatorInfo): string {
  return holder === undefined
    ? 'no host is the allocator now'
    : `waiting for the allocator; if this lasts, run "lbctl status" on ${holder}`;
}

export function statusAddresses(service: Service): readonly Ip[] {
  return service.ingress.flatMap(({ ip }) => (ip === undefined ? [] : (parseIp(ip) ?? [])));
}

export type ProblemSources = {
  /** Problems of NICs. They come first, because they may cause other problems. */
  readonly nicProblems?: readonly Problem[];
  readonly kubernetes: Kubernetes;
  /** True if the API server has not listed the Services yet, and the startup grace period is over. False without a kubeconfig. */
  readonly awaitsServiceList?: boolean;
  readonly unwritten: readonly UnwrittenStatus[];
  /** Services whose status another controller has changed recently. */
  readonly overwrittenServices: readonly ServiceKey[];
  readonly unservedServices?: readonly UnservedService[];
  /** What is wrong with this host's Node; undefined if nothing is. */
  readonly nodeProblem?: Problem | undefined;
  /** Looks up which VIPs a Service requests. */
  readonly requestOf?: (service: string) => AddressRequest | undefined;
  readonly pools: readonly PoolUsage[];
  readonly services: readonly ServiceStatus[];
  readonly unservedVips: readonly UnservedVip[];
  readonly predecessorVips?: readonly PredecessorVip[];
  readonly addresses: readonly AddressStatus[];
  readonly hasAllAddresses?: boolean;
  readonly virtual?: RoutedLinkStatus;
  readonly sysctls: readonly SysctlState[];
  readonly config: StatusDocument['config'];
  readonly reloadCount?: number;
  readonly hostName: string;
  readonly election: ElectionStatus | undefined;
  readonly hostAddressProblems?: readonly Problem[];
  readonly bgpProblems?: readonly Problem[];
  /** Whether an operator has drained this host. Used only without gossip; with gossip, `election.drained` says so. */
  readonly isDrained?: boolean;
  /** Configuration warnings and the controllers' problems. */
  readonly otherProblems?: readonly Problem[];
};

export type HostProblemSources = Omit<ProblemSources, 'pools' | 'services' | 'unservedVips'>;

/** Collects all problems: errors before warnings, causes before their effects. Long lists are truncated and end with a count. */
export function findProblems(sources: ProblemSources): readonly Problem[] {
  const { kubernetes, config, election } = sources;
  const problems = [
    ...(sources.nicProblems ?? []),
    ...problemList([...config.reloadProblems.entries()], ([index, reason]) =>
      problem('reload-refused', {
        reason,
        publicReason: config.publicReloadProblems?.[index],
        attempt: sources.reloadCount,
      }),
    ),
    ...kubernetesProblems(sources),
    ...problemIf('virtual-link', sources.virtual?.obstacle, {}),
    ...problemIf('virtual-name', sources.virtual?.warning, {}),
    ...sources.sysctls.flatMap(({ key, error }) => problemIf('sysctl', error, { key })),
    ...addressProblems(sources),
    ...predecessorProblems(sources.predecessorVips ?? []),
    ...(sources.hostAddressProblems ?? []),
    ...(sources.bgpProblems ?? []),
    ...electionProblems({ ...sources, allocator: kubernetes.allocator }),
    ...(sources.isDrained === true && election === undefined ? [problem('drained', {})] : []),
    ...serviceProblems(sources),
    ...(sources.otherProblems ?? []),
  ];
  const sorted = [
    ...problems.filter(({ severity }) => severity === 'error'),
    ...problems.filter(({ severity }) => severity === 'warning'),
  ];
  return withNetworkFaultFirst(sorted, election);
}

/** The same for the log, without the problems that only a look at every VIP finds. `addresses` may lack the VIPs that work. */
export function findHostProblems(sources: HostProblemSources): readonly Problem[] {
  return findProblems({ ...sources, pools: [], services: [], unservedVips: [], hasAllAddresses: false });
}

/** Leads with the fault of this host's own network, if that leaves it no working subnet. With one, other problems may have their own cause. */
function withNetworkFaultFirst(
  problems: readonly Problem[],
  election: ElectionStatus | undefined,
): readonly Problem[] {
  const cause = problems.find(({ code }) => kindOf(code)?.effects !== undefined);
  if (cause === undefined) return problems;
  const remaining = withoutReplaced(cause.code as ProblemCode, problems);
  return election?.segments.every(({ isolated }) => isolated) ? withCause(cause, remaining) : remaining;
}

function kubernetesProblems(sources: ProblemSources): readonly Problem[] {
  const { kubernetes, nodeProblem } = sources;
  const { server = '', fromCache, reflectors, token, certificate, allocator } = kubernetes;
  // An outage lasts until the last watch has connected again, which may be seconds after the server's first response.
  const leftOver = kubernetes.reachable
    ? reflectors.find((one) => one.connectionError)?.connectionError
    : undefined;
  const kind = kubernetes.reachable && leftOver === undefined ? 'api-refuses' : 'api-unreachable';
  const errors = leftOver === undefined ? apiErrors(kubernetes) : [leftOver];
  const isAwaitingList = sources.awaitsServiceList === true && errors.length === 0 && !fromCache;
  const problems = [
    ...errors.map((reason) => problem(kind, { server, reason })),
    ...(fromCache ? [problem('services-cached', {})] : []),
    ...(isAwaitingList ? [problem('services-unknown', {})] : []),
    ...reflectors.flatMap(({ doubt, resource: name }) =>
      doubt ? problem('objects-missing', { name, count: doubt.missing, known: doubt.known }) : [],
    ),
    ...(token === undefined ? [] : tokenProblems(token)),
    ...(certificate?.isLate === true ? [certificateProblem(certificate)] : []),
    ...problemIf('lease-failed', allocator.error, {}),
    ...problemList(sources.unwritten, ({ service, error }) =>
      problem('status-unwritten', { service, reason: error }),
    ),
    ...kubernetes.unwritten.map((reason) => problem('unwritten-elsewhere', { reason })),
    ...(nodeProblem === undefined ? [] : [nodeProblem]),
    ...problemList(sources.overwrittenServices, (service) =>
      problem('status-overwritten', { service, advice: OTHER_CONTROLLER_REMEDY }),
    ),
  ];
  return kubernetes.error === undefined ? problems : withoutReplaced(kind, problems);
}

function addressProblems({ addresses, election }: ProblemSources): readonly Problem[] {
  const failed = addresses.filter(({ state }) => state === 'conflict' || state === 'failed');
  const defended = election?.owners.filter(({ isDefended }) => isDefended) ?? [];
  const disputed = addresses.filter((address) => address.disputed !== undefined);
  return [
    ...problemList(failed, ({ ip: address, state, otherMac, reason = '' }) =>
      state === 'conflict'
        ? problem('address-conflict', { address, reason, host: memberOfMac(otherMac, election) })
        : problem('address-failed', { address, reason }),
    ),
    ...problemList(defended, ({ ip, reason = '' }) => problem('address-conflict', { address: ip, reason })),
    ...problemList(disputed, ({ ip, otherMac, disputed: reason = '' }) =>
      problem('address-disputed', { address: ip, reason, host: memberOfMac(otherMac, election) }),
    ),
  ];
}

function serviceProblems(sources: ProblemSources): readonly Problem[] {
  const { services, unservedServices = [], unservedVips, pools } = sources;
  const predecessorIps = new Set(sources.predecessorVips?.map(({ ip }) => ip));
  const refusedServices = services.filter(({ state }) => state === 'refused');
  const isUnreported = ({ ip, reason }: UnservedService) =>
    !unservedVips.some((one) => one.ip === ip && one.reason === reason);
  return [
    ...problemList(refusedServices, ({ name, reason = '' }) => {
      const request = sources.requestOf?.(name);
      const address = request?.kind === 'exact' ? request.addresses[0] : undefined;
      return problem('service-refused', { service: name, address, reason });
    }),
    ...problemList(unservedServices.filter(isUnreported), ({ ip, key, reason }) =>
      problem('service-unserved', { address: ip, service: key, reason }),
    ),
    ...UNSERVED_CODES.flatMap((code) =>
      problemList(
        unservedVips.filter((each) => each.problem === code),
        ({ ip, reason, logsAfterS }) => problem(code, { address: ip, reason, logsAfterS }),
      ),
    ),
    ...pools.flatMap(({ name, blocked }) =>
      problemList(
        blocked.filter(({ ip }) => !predecessorIps.has(ip)),
        ({ ip, reason }) => problem('pool-skips', { pool: name, address: ip, reason }),
      ),
    ),
  ];
}

/** The errors of the API server and of the watches, without duplicates. */
function apiErrors({ reachable, error, reflectors }: Kubernetes): readonly string[] {
  // If the API server is unreachable, the watches fail for that same reason.
  if (!reachable && error !== undefined) return [error];
  return [...new Set([error, ...reflectors.map((one) => one.error)].filter((text) => text !== undefined))];
}

const HOUR_MS = 3_600_000;
const MINUTE_MS = 60_000;

function remainingTimeText(expiresInMs: number): string {
  return expiresInMs < HOUR_MS
    ? `${Math.ceil(expiresInMs / MINUTE_MS)} min`
    : `${Math.floor(expiresInMs / HOUR_MS)} h`;
}

/** Reports an expiring client certificate. lbd cannot renew it; the operator must replace the kubeconfig. */
function certificateProblem({ expiresInMs }: CertificateStatus): Problem {
  if (expiresInMs <= 0) return problem('certificate-expiring', { variant: 'expired' });
  return problem('certificate-expiring', { variant: 'expires', time: remainingTimeText(expiresInMs) });
}

/** Reports a ServiceAccount token that has expired or cannot be renewed. A failed renewal is only a warning until expiry is near. */
function tokenProblems({ account, expiresInMs, isLate, error }: TokenStatus): readonly Problem[] {
  if (expiresInMs <= 0) return [problem('token-expired', { name: account })];
  const time = remainingTimeText(expiresInMs);
  return problemIf(isLate ? 'token-expiring' : 'token-not-renewed', error, { name: account, time });
}
