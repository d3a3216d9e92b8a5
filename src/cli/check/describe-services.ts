import type { Config, PoolConfig } from '../../config/types.ts';
import { portRefusal, whyReserved } from '../../daemon/controllers/allocation/host-ports.ts';
import { Provenance } from '../../daemon/controllers/allocation/provenance.ts';
import { ciliumHostPoolProblem } from '../../daemon/messages/cilium-host-pool.ts';
import {
  finalizerMessage,
  inOneLine,
  requestsOtherLb,
  unmanagedMessage,
} from '../../daemon/messages/left-alone.ts';
import { hostPoolOf } from '../../daemon/plan/host-pool.ts';
import type { ProtectedAddresses } from '../../daemon/state/protected-addresses/protected-addresses.ts';
import { spreadRefusals } from '../../features/spread/spread-ports.ts';
import { refusalProblems } from '../../features/spread/status.ts';
import { type HostView, layer2Subnets, selectNic } from '../../iface/host/nic-selection.ts';
import { placeRange } from '../../iface/host/range-placement.ts';
import { keepSubnetAdvice } from '../../iface/source-routing.ts';
import type { Link } from '../../iface/types.ts';
import { type AllocationInput, allocate } from '../../ipam/allocate.ts';
import { FormerRanges, recordedSpanOf } from '../../ipam/former-ranges.ts';
import { recordedSource } from '../../ipam/status-records.ts';
import type { AddressAvailability, Allocation, HostAddressLookup, IgnoredService } from '../../ipam/types.ts';
import type { ClusterReport, ListedService } from '../../kube/io/credentials/access-check.ts';
import { hasHostAddress, type Node, type Service } from '../../kube/types.ts';
import { ignoringAnnotation } from '../../lib/compat.ts';
import { type Ip, isInRanges, parseIp, prefixContains } from '../../lib/ip.ts';
import { note, type Remark, type Section, warning } from './check-report.ts';
import { describeVips } from './describe-vips.ts';

/** The most remarks of one kind that `lbd check --services` prints, followed by "and N more". */
const MAX_REMARKS_SHOWN = 50;

export type ClusterView = ClusterReport & {
  readonly nodes: readonly Node[];
  /** Undefined if this host's network state could not be read. */
  readonly host: HostView | undefined;
  readonly links?: readonly Link[];
  /** Lookups in the state file in which lbd remembers the VIP that each Service had. */
  readonly formerVipLookups?: Pick<AllocationInput, 'former' | 'now' | 'releaseOf' | 'wantsOtherPool'>;
  readonly protectedIps?: ProtectedAddresses;
  /** Describes the VIPs if there is no `host`, in groups of similar remarks. */
  readonly placeWithoutHost?: (allocations: readonly Allocation[]) => readonly (readonly Remark[])[];
};

/** Reports what the configuration would do to the cluster's Services, by a dry run of the allocator. */
export function describeServices(config: Config, view: ClusterView): Section {
  const { loadBalancerClass, compat } = config.kubernetes;
  const services = view.services.flatMap(({ service }) => service ?? []);
  // Collect the VIPs that Services have had. kubelet may list a VIP as a Node IP by mistake, which must not block that VIP.
  const knownVips = services.flatMap(({ key, uid }) => {
    const former = view.formerVipLookups?.former?.of(key);
    return former?.uid === uid ? former.addresses : [];
  });
  const hostOf = nodeIpLookup(view.nodes, new Set(knownVips));
  // Detects IPs in a Service's status that belong to another machine. The stub callbacks keep this dry run free of side effects.
  const provenance = new Provenance(
    () => ({ of: (key) => view.formerVipLookups?.former?.of(key), disown: () => {} }),
    () => false,
  );
  // Recover the pool ranges that the running lbd uses from the Services' statuses, to compare them with the new configuration.
  const recordedRanges = services.flatMap((service) => recordedSource(service).spans);
  const ranges = new FormerRanges(config.pools, { current: recordedRanges, former: [] });
  const { allocations, leftAlone } = allocate({
    formerPoolOf: (ip) => ranges.spanOf(ip)?.pool,
    pools: config.pools,
    services,
    loadBalancerClass,
    compat,
    namespaces: view.namespaces,
    availabilityOf: (ip) => availabilityOf(ip, hostOf, view.host),
    hostOf,
    isForeign: (service, ip) => provenance.isForeign(service, ip),
    hostVips: hostAddressLookup(config.pools, view.links ?? []),
    protectionOf: (...args) => view.protectedIps?.of(...args),
    ...view.formerVipLookups,
    probeAheadCount: 0,
  });
  const servicesByKey = new Map(services.map((service) => [service.key, service]));
  const outcomes = allocations.flatMap((allocation) => {
    const service = servicesByKey.get(allocation.service);
    if (service === undefined) return undefined;
    const isUnchanged = allocation.kind === 'settled' && allocation.unmet === undefined;
    const poolRemark =
      allocation.kind === 'settled'
        ? describePoolChange(service, allocation.addresses, ranges, config, view.host)
        : undefined;
    const remark = describeAllocation(allocation, service, view.host);
    return poolRemark === undefined ? remark : isUnchanged ? poolRemark : [poolRemark, remark];
  });
  const keptCount = outcomes.filter((remark) => remark === 'kept').length;
  const allRemarks = outcomes.filter((remark) => remark !== undefined && remark !== 'kept');
  const { host, nodes } = view;
  const placements =
    host === undefined
      ? (view.placeWithoutHost?.(allocations) ?? [])
      : describeVips(config, allocations, servicesByKey, { host, nodes });
  const remarks = [
    ...(allocations.length === 0 ? [] : describeForeignMachine(config, view)),
    ...(keptCount === 0 ? [] : [note(keptCount === 1 ? '1 keeps its VIP' : `${keptCount} keep their VIPs`)]),
    ...truncateRemarks(allRemarks.filter(({ severity }) => severity === 'note')),
    ...truncateRemarks(allRemarks.filter(({ severity }) => severity === 'warning')),
    ...placements.flatMap(truncateRemarks),
    ...describeIgnored(leftAlone, config),
    ...describeSpread(services, config, view.host),
    ...truncateRemarks(view.services.flatMap(describeFinalizers)),
  ];
  return { title: 'Services', remarks: remarks.length > 0 ? remarks : [note('none of type LoadBalancer')] };
}

/** Warns if no Node has this machine's name or one of its IPs, as on a workstation. */
function describeForeignMachine(config: Config, { host, nodes }: ClusterView): readonly Remark[] {
  if (host === undefined || nodes.length === 0) return [];
  const isNode = nodes.some(
    ({ name, internalIps, externalIps }) =>
      name === config.host.node || [...internalIps, ...externalIps].some((ip) => host.ownAddresses.has(ip)),
  );
  const text = `This machine is not a Node of the cluster. The NICs below are its own, and so is the choice between layer 2 and routed: run this check on a host that will serve the VIPs.`;
  return isNode ? [] : [warning(text)];
}

/** Builds a lookup that says which Node has an IP, as the reason not to allocate the IP. Ignores the Node IPs that are in `vips`. */
function nodeIpLookup(nodes: readonly Node[], vips: ReadonlySet<Ip>): (ip: Ip) => string | undefined {
  const owners = new Map(
    nodes.flatMap(({ name, internalIps, externalIps }) =>
      [...internalIps, ...externalIps].filter((ip) => !vips.has(ip)).map((ip) => [ip, name] as const),
    ),
  );
  return (ip) => (owners.has(ip) ? `${ip} is an address of the Node ${owners.get(ip)}` : undefined);
}

/** Decides whether a Service may share the host's IP. The dry run does not check whether a program or pod already uses the port. */
function hostAddressLookup(pools: Config['pools'], links: readonly Link[]): HostAddressLookup {
  const hostIps = hostPoolOf(pools)?.ranges.map(({ first }) => first) ?? [];
  return {
    isHostVip: (service, ip) => hostIps.includes(ip) || hasHostAddress(service),
    availabilityOf: (service, ip) => {
      const port = service.ports.find(whyReserved);
      const ciliumReason = hasHostAddress(service)
        ? undefined
        : ciliumHostPoolProblem(hostPoolOf(pools), links)?.text;
      const reason = ciliumReason ?? (port && portRefusal(port, ip, whyReserved(port) ?? ''));
      return reason === undefined ? { kind: 'usable' } : { kind: 'blocked', reason };
    },
  };
}

/** Decides whether an IP can be allocated. The dry run sends no ARP probe, so another machine may still be using it. */
function availabilityOf(
  ip: Ip,
  hostOf: (ip: Ip) => string | undefined,
  host: HostView | undefined,
): AddressAvailability {
  const reason = hostOf(ip);
  if (reason !== undefined) return { kind: 'blocked', reason };
  const selection = host && selectNic(ip, host);
  return selection?.kind === 'blocked' ? selection : { kind: 'usable' };
}

function describeAllocation(
  allocation: Allocation,
  service: Service,
  host: HostView | undefined,
): Remark | 'kept' {
  const { key } = service;
  const oldVips = service.ingress.flatMap(({ ip }) => (ip === undefined ? [] : (parseIp(ip) ?? [])));
  switch (allocation.kind) {
    case 'release':
      return note(`${key} ${allocation.explain}`);
    case 'refused': {
      const lostVips = oldVips.filter((ip) => allocation.stale.includes(ip));
      const effect = lostVips.length === 0 ? 'get no VIP' : `lose ${lostVips.join(', ')}`;
      return warning(`${key} would ${effect}: ${allocation.reason}`);
    }
    case 'settled': {
      const { unmet, foreign, addresses } = allocation;
      const keepsText = `${key} keeps ${addresses.join(', ')}`;
      if (unmet !== undefined) return warning(`${keepsText}, but: ${unmet.reason}`);
      const outsidePools = addresses.filter((ip) => foreign.includes(ip));
      if (outsidePools.length === 0) return 'kept';
      const text = `${key} keeps ${outsidePools.join(', ')}, which is no longer in a pool`;
      const isUnreachable = host !== undefined && outsidePools.some((ip) => !isLayer2(ip, host));
      return isUnreachable ? warning(`${text}: no NIC of this host is in its subnet`) : note(text);
    }
    default: {
      const lostVips = oldVips.filter((ip) => !allocation.addresses.includes(ip));
      if (lostVips.length > 0)
        return warning(`${key} would lose ${lostVips.join(', ')} (${allocation.explain})`);
      const isLeasing = allocation.kind === 'probing' && allocation.lease !== undefined;
      if (!isLeasing && allocation.addresses.every((ip) => oldVips.includes(ip))) return 'kept';
      const vip = `a VIP from pool "${allocation.pool}"`;
      return note(oldVips.length === 0 ? `${key} would get ${vip}` : `${key} would also get ${vip}`);
    }
  }
}

/** Reports a Service whose VIP would leave its pool under the new configuration. Says which pool's settings would then apply. */
function describePoolChange(
  service: Service,
  addresses: readonly Ip[],
  ranges: FormerRanges,
  { pools }: Config,
  host: HostView | undefined,
): Remark | undefined {
  const poolNamed = (name: string | undefined) => pools.find((pool) => pool.name === name);
  const remarks = addresses.flatMap((ip) => {
    const [oldPool, newPool] = [recordedSpanOf(service, ip)?.pool, poolNamed(ranges.spanOf(ip)?.pool)];
    const keepsText = `${service.key} keeps ${ip}`;
    if (oldPool === undefined) return [];
    if (newPool === undefined)
      return warning(
        `${keepsText}, but would lose the settings of pool "${oldPool}", which is removed, and may become unreachable: keep the pool until "lbctl reassign" has renumbered its Services`,
      );
    if (newPool.name !== oldPool && !ranges.isRenamed(oldPool, newPool.name))
      return warning(
        `${keepsText}, but would lose the settings of pool "${oldPool}": it is in pool "${newPool.name}" now`,
      );
    if (isInRanges(ip, newPool.ranges)) return [];
    if (lacksSubnet(ip, newPool, host))
      return warning(
        `${keepsText}, but would lose its return path, and may become unreachable: ${keepSubnetAdvice(newPool.name)}`,
      );
    return note(
      `${keepsText}, which is no longer in pool "${newPool.name}", and is served with that pool's settings`,
    );
  });
  return remarks.find(({ severity }) => severity === 'warning') ?? remarks[0];
}

/** Whether the pool has `subnets`, but neither they nor those of another pool or of this host contain the VIP. */
function lacksSubnet(ip: Ip, { layer2 }: PoolConfig, host: HostView | undefined): boolean {
  if (layer2 === undefined || layer2.subnets.length === 0) return false;
  const others =
    host === undefined
      ? []
      : [...layer2Subnets(host), ...(host.vipNetworks ?? []).flatMap(({ subnet }) => subnet ?? [])];
  return ![...layer2.subnets, ...others].some((subnet) => prefixContains(subnet, ip));
}

function isLayer2(ip: Ip, host: HostView): boolean {
  return placeRange({ first: ip, last: ip }, host).every(
    (part) => part.kind === 'local' || (part.kind === 'network' && part.network.nic !== undefined),
  );
}

/** Reports the Services that lbd would ignore. For those meant for another load balancer, it prints only their number. */
function describeIgnored(ignored: readonly IgnoredService[], { kubernetes }: Config): readonly Remark[] {
  const reasons = Map.groupBy(ignored.filter(requestsOtherLb), ({ service }) => {
    const { loadBalancerClass: name } = service;
    const annotation = ignoringAnnotation(service, kubernetes);
    return annotation ?? (name === undefined ? 'no class' : `class ${name}`);
  });
  // Warn about ignored Services that are not meant for another load balancer. Services being deleted are reported separately.
  const unexpected = ignored.filter((entry) => !requestsOtherLb(entry) && entry.cause !== 'deleting');
  return [
    ...truncateRemarks(
      unexpected.map((entry) =>
        warning(`${entry.service.key} would be ignored: ${inOneLine(unmanagedMessage(entry, kubernetes))}`),
      ),
    ),
    ...truncateRemarks(
      [...reasons].map(([reason, { length }]) => note(`${length} with ${reason}, which lbd does not serve`)),
    ),
  ];
}

/** Warns about VIPs that are configured as active-active but cannot run that way. */
function describeSpread(
  services: readonly Service[],
  config: Config,
  host: HostView | undefined,
): readonly Remark[] {
  if (host === undefined) return [];
  const vipUses = services.flatMap(({ key, ingress }) =>
    ingress.flatMap(({ ip: text = '' }) => {
      const ip = parseIp(text);
      return ip === undefined || !isLayer2(ip, host) ? [] : [{ ip, key }];
    }),
  );
  const addresses = [...Map.groupBy(vipUses, ({ ip }) => ip)].map(([ip, users]) => ({
    ip,
    kind: 'local' as const,
    services: users.map(({ key }) => key),
  }));
  const refused = spreadRefusals(addresses, new Map(services.map((each) => [each.key, each])), config);
  return refusalProblems(refused, config).map(({ text }) => warning(text));
}

function describeFinalizers({ key, service, foreignFinalizers }: ListedService): readonly Remark[] {
  const [namespace = '', name = ''] = key.split('/');
  const text = finalizerMessage({ namespace, name, deleting: service?.deleting === true, foreignFinalizers });
  return text === undefined ? [] : [warning(`${key}: ${inOneLine(text)}`)];
}

export function truncateRemarks(remarks: readonly Remark[]): readonly Remark[] {
  const [first] = remarks;
  const omittedCount = remarks.length - MAX_REMARKS_SHOWN;
  if (first === undefined || omittedCount <= 0) return remarks;
  return [...remarks.slice(0, MAX_REMARKS_SHOWN), { ...first, text: `and ${omittedCount} more like these` }];
}
