import { type PoolsConfig, servingPools } from '../../config/serving-pools.ts';
import type { Config } from '../../config/types.ts';
import type { PlannedVip } from '../../daemon/plan/vip-plan.ts';
import { MatchingServices } from '../../daemon/state/matching-services.ts';
import { decidingServices } from '../../ipam/deciding-services.ts';
import { hasProxyMode } from '../../kube/proxy-labels.ts';
import type { Service, ServiceKey } from '../../kube/types.ts';
import { ANNOTATIONS, annotationValue } from '../../lib/annotations.ts';
import { itemsOverLimit, tenantOf } from '../../lib/fair-share.ts';
import { compareIps, familyOf, formatRange, type Ip, isInRanges } from '../../lib/ip.ts';
import { ListFilter } from '../../lib/reuse/list-filter.ts';
import { IPPROTO_SCTP, IPPROTO_TCP, IPPROTO_UDP } from '../../sys/constants.ts';
import { isTestPort } from '../common/connectivity-test-ports.ts';
import type { TestVip } from './connectivity-test-vips.ts';
import type { SpreadRequirements } from './facts.ts';
import { MAX_PORTS, MAX_SERVICE_PORTS, type SpreadRefusal } from './messages.ts';

/** A port of an active-active VIP. */
export type SpreadPort = {
  readonly protocol: number;
  readonly port: number;
  /** What is hashed to choose the host: IP and port (`connection`), or only the IP (`client`) for UDP and `sessionAffinity: ClientIP`. */
  readonly by: 'connection' | 'client';
  readonly nodePort?: number;
};

type NumberByName = Readonly<Record<string, number>>;
const PROTOCOLS: NumberByName = { TCP: IPPROTO_TCP, UDP: IPPROTO_UDP, SCTP: IPPROTO_SCTP };

/** Formats a port as in `TCP 443`. */
export function portName({ protocol, port }: Pick<SpreadPort, 'protocol' | 'port'>): string {
  const name = Object.keys(PROTOCOLS).find((each) => PROTOCOLS[each] === protocol);
  return `${name} ${port}`;
}

export type Addresses = readonly Pick<PlannedVip, 'ip' | 'kind' | 'services'>[];
type SpreadSettings = Pick<Config, 'local' | 'pools'>;
type ServicesByKey = ReadonlyMap<ServiceKey, Service>;
type SpreadConfig = Pick<Config, 'local' | 'pools' | 'addresses'>;

/** Leaves out the VIPs that certainly do not request active-active. Usually few remain, and only these are examined after each change. */
export class SpreadCandidates {
  readonly #annotatedServices = new MatchingServices<Service>(
    (service) => annotationValue(service, ANNOTATIONS.spread) === true,
  );
  readonly #filter = new ListFilter<Addresses[number]>();

  among(addresses: Addresses, services: ServicesByKey, config: SpreadConfig): Addresses {
    const annotated = this.#annotatedServices.keysIn(services);
    const staticIps = new Set(spreadStatics(config).flatMap(({ ips }) => ips));
    return this.#filter.of(addresses, [annotated, config], ({ ip, kind, services: keys }) => {
      if (kind !== 'local') return false;
      if (keys.length === 0 || staticIps.has(ip)) return true;
      return isSpreadByDefault(ip, config) || keys.some((key) => annotated.has(key));
    });
  }
}

export function spreadPorts(
  addresses: Addresses,
  services: ServicesByKey,
  config: SpreadConfig,
): ReadonlyMap<Ip, readonly SpreadPort[]> {
  const result = new Map<Ip, readonly SpreadPort[]>();
  for (const { ip, users, refusal } of limitedRequests(addresses, services, config))
    if (refusal === undefined) result.set(ip, portsOf(forwardedUsers(users, ip)));
  for (const [ip, port] of staticPorts(addresses, config))
    result.set(ip, [{ protocol: IPPROTO_TCP, port, by: 'connection' }]);
  return result;
}

/** The VIPs that connectivity tests may use. This includes VIPs with too many ports for active-active, as in released versions. */
export function testVipsOf(
  addresses: Addresses,
  services: ServicesByKey,
  config: SpreadConfig,
): ReadonlyMap<Ip, TestVip> {
  const result = new Map<Ip, TestVip>();
  for (const { ip, keys, users, refusal } of spreadRequests(addresses, services, config))
    if (refusal !== 'proxy-mode' && refusal !== 'forbidden')
      result.set(ip, { ip, tenant: tenantOf(keys), servicePorts: users.flatMap(testPortsUsedBy) });
  for (const [ip, port] of staticPorts(addresses, config))
    result.set(ip, { ip, tenant: '', servicePorts: [port].filter(isTestPort) });
  return result;
}

/** Each Service's ports in the range of the connectivity tests. Cached, because a Service can have tens of thousands of ports. */
const testPortCache = new WeakMap<Service, readonly number[]>();

function testPortsUsedBy(service: Service): readonly number[] {
  const taken =
    testPortCache.get(service) ??
    service.ports
      .filter(({ protocol, port }) => protocol === 'TCP' && isTestPort(port))
      .map(({ port }) => port);
  testPortCache.set(service, taken);
  return taken;
}

function* staticPorts(addresses: Addresses, config: SpreadConfig): Iterable<readonly [Ip, number]> {
  const statics = new Map(spreadStatics(config).flatMap(({ ips, port }) => ips.map((ip) => [ip, port])));
  if (statics.size === 0) return;
  for (const { ip, kind } of addresses) {
    const port = statics.get(ip);
    if (port !== undefined && kind === 'local') yield [ip, port];
  }
}

/** The layer 2 VIPs whose Services request active-active but cannot have it, each with the reason. */
export function spreadRefusals(
  addresses: Addresses,
  services: ServicesByKey,
  config: SpreadConfig & Pick<Config, 'gossip'>,
): ReadonlyMap<Ip, SpreadRefusal> {
  const result = new Map<Ip, SpreadRefusal>();
  for (const { ip, refusal } of limitedRequests(addresses, services, config))
    if (refusal !== undefined) result.set(ip, refusal);
    else if (config.gossip === undefined) result.set(ip, 'no-gossip');
  return result;
}

/** Refuses all of these VIPs that request active-active, including those of `[[address]]`, because they are on a VIP network. */
export function vipNetworkRefusals(
  addresses: Addresses,
  services: ServicesByKey,
  config: SpreadConfig,
): ReadonlyMap<Ip, SpreadRefusal> {
  const result = new Map<Ip, SpreadRefusal>();
  for (const { ip } of spreadRequests(addresses, services, config)) result.set(ip, 'vip-network');
  for (const [ip] of staticPorts(addresses, config)) result.set(ip, 'vip-network');
  return result;
}

/** Whether the configuration enables active-active for Services. A Service's annotation can also enable it. */
export function isSpreadConfigured({ local, pools }: SpreadSettings): boolean {
  return local.spread === true || pools.some(({ rules }) => rules?.spread === true);
}

/** The VIPs with `externalTrafficPolicy: Local`, which only hosts with an endpoint may serve. */
export function addressesOfLocalPolicy(addresses: Addresses, services: ServicesByKey): ReadonlySet<Ip> {
  const isLocal = (key: string) => services.get(key as ServiceKey)?.externalTrafficPolicy === 'Local';
  return new Set(addresses.flatMap(({ ip, services: keys }) => (keys.some(isLocal) ? [ip] : [])));
}

/** Each active-active `[[address]]`, with the port of its health check. */
export function spreadStatics({ addresses = [] }: Pick<Config, 'addresses'>): readonly {
  readonly name: string;
  readonly ips: readonly Ip[];
  readonly port: number;
}[] {
  return addresses.flatMap(({ name, ips, check, spread }) =>
    spread === true && check !== undefined ? [{ name, ips, port: check.port }] : [],
  );
}

/**
 * The settings that hosts must have in common to serve a VIP together, separately for Services and for `[[address]]`. They include
 * the Node exclusions, because hosts that exclude different Nodes would divide the traffic differently.
 */
export function spreadRequirements(config: SpreadConfig & Pick<Config, 'gossip'>): {
  readonly services: SpreadRequirements;
  readonly statics: SpreadRequirements;
} {
  const poolTexts = config.pools.flatMap(({ name, rules, ranges }) =>
    rules?.spread === undefined ? [] : [`${name} ${rules.spread} ${ranges.map(formatRange).join()}`],
  );
  const { excludeLabelledNodes, excludeNetworkUnavailable, excludeNotReady } = config.gossip ?? {};
  // Released versions hash `last` as true, and hosts compare the hashes.
  const network = excludeNetworkUnavailable === 'last' || excludeNetworkUnavailable;
  const excluded = [excludeLabelledNodes, network, excludeNotReady].join();
  // Add no text by default, so that the settings string has the same hash as in released versions.
  const forbidden = config.local.allowSpreadAnnotation ? '' : ' forbidden';
  const staticTexts = spreadStatics(config).map(({ name, port }) => `${name} ${port}`);
  return {
    services: {
      settings: `${config.local.spread === true} ${poolTexts.sort().join()} ${excluded}${forbidden}`,
      needsNode: true,
    },
    statics: { settings: `[[address]] ${staticTexts.sort().join()}`, needsNode: false },
  };
}

/** A layer 2 VIP whose Services request active-active. */
type SpreadRequest = {
  readonly ip: Ip;
  readonly keys: readonly string[];
  readonly users: readonly Service[];
  readonly refusal: SpreadRefusal | undefined;
};

/** The VIPs that request active-active. Those over the total port limit are refused, highest VIP of a namespace first, on all hosts alike. */
function limitedRequests(
  addresses: Addresses,
  services: ServicesByKey,
  config: SpreadConfig,
): readonly SpreadRequest[] {
  const all = [...spreadRequests(addresses, services, config)];
  const granted = all.filter(({ refusal }) => refusal === undefined);
  const portCount = ({ users, ip }: SpreadRequest) =>
    forwardedUsers(users, ip).reduce((sum, { ports }) => sum + ports.length, 0);
  if (granted.reduce((sum, request) => sum + portCount(request), 0) <= MAX_PORTS) return all;
  granted.sort((left, right) => compareIps(left.ip, right.ip));
  const refused = itemsOverLimit(granted, MAX_PORTS, ({ keys }) => tenantOf(keys), portCount);
  return all.map((request) => (refused.has(request) ? { ...request, refusal: 'ports-exhausted' } : request));
}

function* spreadRequests(
  addresses: Addresses,
  services: ServicesByKey,
  config: SpreadSettings,
): Iterable<SpreadRequest> {
  for (const { ip, kind, services: keys } of addresses) {
    if (kind !== 'local') continue;
    const users = keys.flatMap((key) => services.get(key as ServiceKey) ?? []);
    if (isSpreadRequested(users, ip, config))
      yield { ip, keys, users, refusal: refusalOf(users, ip, config) };
  }
}

export function isSpreadAddress(ip: Ip, users: readonly Service[], config: SpreadSettings): boolean {
  return isSpreadRequested(users, ip, config) && refusalOf(users, ip, config) === undefined;
}

/**
 * Whether the VIP's Services request active-active. They must agree, because all packets to a VIP take one path. But several `Local`
 * Services may get traffic only in this mode, so a Service that merely joins them does not end it (safety rule 14).
 */
function isSpreadRequested(users: readonly Service[], ip: Ip, config: SpreadSettings): boolean {
  const requesting = users.filter((user) => requestsSpread(user, ip, config));
  if (requesting.length === users.length) return users.length > 0;
  if (!hasSeveralLocal(requesting)) return false;
  const [first, ...others] = decidingServices(users, familyOf(ip));
  const hasOptOut = others.some((user) => annotationValue(user, ANNOTATIONS.spread) === false);
  return first !== undefined && requesting.includes(first) && !hasOptOut;
}

function refusalOf(users: readonly Service[], ip: Ip, config: SpreadSettings): SpreadRefusal | undefined {
  if (!config.local.allowSpreadAnnotation && !isSpreadByDefault(ip, config)) return 'forbidden';
  return forwardedUsers(users, ip)
    .map((user) => serviceRefusalOf(user, ip))
    .find((refusal) => refusal !== undefined);
}

/** Why the owner cannot forward the ports of this Service. */
export function serviceRefusalOf(service: Service, ip: Ip): SpreadRefusal | undefined {
  if (hasProxyMode(service, ip)) return 'proxy-mode';
  return service.ports.length > MAX_SERVICE_PORTS ? 'too-many-ports' : undefined;
}

/** Leaves a later Service that cannot be forwarded to the owner, if ending the mode for it could cost others their traffic. */
function forwardedUsers(users: readonly Service[], ip: Ip): readonly Service[] {
  const able = users.filter((user) => serviceRefusalOf(user, ip) === undefined);
  if (able.length === users.length || !hasSeveralLocal(able)) return users;
  const [first] = decidingServices(users, familyOf(ip));
  return first !== undefined && able.includes(first) ? able : users;
}

function hasSeveralLocal(users: readonly Service[]): boolean {
  return users.filter((user) => user.externalTrafficPolicy === 'Local').length > 1;
}

function requestsSpread(service: Service, ip: Ip, config: SpreadSettings): boolean {
  return annotationValue(service, ANNOTATIONS.spread) ?? isSpreadByDefault(ip, config);
}

function isSpreadByDefault(ip: Ip, config: PoolsConfig & Pick<Config, 'local'>): boolean {
  // Check `spread` before the ranges: few pools set it, and there are thousands of VIPs.
  const pool = servingPools(config).find(
    ({ rules, ranges }) => rules?.spread !== undefined && isInRanges(ip, ranges),
  );
  return pool?.rules?.spread ?? config.local.spread === true;
}

function portsOf(users: readonly Service[]): readonly SpreadPort[] {
  // Session affinity on one Service applies to the whole VIP, because the rules that find a connection's host ignore the Service.
  const isSticky = users.some((user) => user.isSticky);
  // Deduplicate the ports, because the kernel rejects the whole table for a duplicate key.
  const result = new Map<number, SpreadPort>();
  for (const { ports } of users)
    for (const { protocol: name, port, nodePort } of ports) {
      const protocol = PROTOCOLS[name];
      if (protocol === undefined) continue;
      const key = (protocol << 16) | port;
      const hashBy = isSticky || protocol !== IPPROTO_TCP ? 'client' : 'connection';
      if (!result.has(key))
        result.set(key, { protocol, port, by: hashBy, ...(nodePort === undefined ? {} : { nodePort }) });
    }
  return [...result.values()];
}
