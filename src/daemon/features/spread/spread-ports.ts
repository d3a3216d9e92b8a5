import type { Config } from '../../../config/types.ts';
import { requestedSpread } from '../../../ipam/requests.ts';
import type { Service, ServiceKey } from '../../../kube/types.ts';
import { formatRange, type Ip, rangeContains } from '../../../lib/ip.ts';
import { IPPROTO_SCTP, IPPROTO_TCP, IPPROTO_UDP } from '../../../sys/constants.ts';
import type { PlannedAddress } from '../../decide/address-plan.ts';
import type { SpreadTerms } from './tags.ts';
import type { SpreadRefusal } from './words.ts';

/** A port of a local address whose connections hosts serve together. */
export type SpreadPort = {
  readonly protocol: number;
  readonly port: number;
  /** UDP and `sessionAffinity: ClientIP` need all packets of a client on one host. */
  readonly by: 'connection' | 'client';
  /** The port at which each node serves it as well. */
  readonly nodePort?: number;
};

const PROTOCOLS: Readonly<Record<string, number>> = {
  TCP: IPPROTO_TCP,
  UDP: IPPROTO_UDP,
  SCTP: IPPROTO_SCTP,
};

/** As in `TCP 443`. */
export function portName({ protocol, port }: Pick<SpreadPort, 'protocol' | 'port'>): string {
  const name = Object.keys(PROTOCOLS).find((each) => PROTOCOLS[each] === protocol);
  return `${name} ${port}`;
}

type Addresses = readonly Pick<PlannedAddress, 'ip' | 'kind' | 'services'>[];
type SpreadConfig = Pick<Config, 'local' | 'pools' | 'addresses'>;

/** The local addresses that hosts serve together, and their ports. Pure. */
export function spreadPorts(
  addresses: Addresses,
  services: ReadonlyMap<ServiceKey, Service>,
  config: SpreadConfig,
): ReadonlyMap<Ip, readonly SpreadPort[]> {
  const found = new Map<Ip, readonly SpreadPort[]>();
  for (const [ip, users] of askedToSpread(addresses, services, config))
    if (!hasProxyMode(users, ip)) found.set(ip, portsOf(users));
  const statics = new Map(spreadStatics(config).flatMap(({ ips, port }) => ips.map((ip) => [ip, port])));
  if (statics.size === 0) return found;
  for (const { ip, kind } of addresses) {
    const port = statics.get(ip);
    if (port !== undefined && kind === 'local')
      found.set(ip, [{ protocol: IPPROTO_TCP, port, by: 'connection' }]);
  }
  return found;
}

/** The local addresses that hosts are to serve together and cannot. Pure. */
export function spreadRefusals(
  addresses: Addresses,
  services: ReadonlyMap<ServiceKey, Service>,
  config: SpreadConfig & Pick<Config, 'gossip'>,
): ReadonlyMap<Ip, SpreadRefusal> {
  const found = new Map<Ip, SpreadRefusal>();
  for (const [ip, users] of askedToSpread(addresses, services, config))
    if (hasProxyMode(users, ip)) found.set(ip, 'proxy-mode');
    else if (config.gossip === undefined) found.set(ip, 'no-gossip');
  return found;
}

/** Whether the configuration asks for it for Services. Annotations of these may do so as well. */
export function isSpreadConfigured({ local, pools }: Pick<Config, 'local' | 'pools'>): boolean {
  return local.spread === true || pools.some(({ rules }) => rules?.spread === true);
}

/** The addresses that only hosts with an endpoint may serve. */
export function addressesOfLocalPolicy(
  addresses: Addresses,
  services: ReadonlyMap<ServiceKey, Service>,
): ReadonlySet<Ip> {
  const isLocal = (key: string) => services.get(key as ServiceKey)?.externalTrafficPolicy === 'Local';
  return new Set(addresses.flatMap(({ ip, services: keys }) => (keys.some(isLocal) ? [ip] : [])));
}

/** Each [[address]] whose connections hosts serve together, with the port of its check. */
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
 * What hosts need for sharing addresses of Services, and those of [[address]]. They may agree on one and differ in the other. Hosts that
 * exclude other Nodes would give shares to other hosts.
 */
export function spreadTerms(config: SpreadConfig & Pick<Config, 'gossip'>): {
  readonly services: SpreadTerms;
  readonly statics: SpreadTerms;
} {
  const ofPools = config.pools.flatMap(({ name, rules, ranges }) =>
    rules?.spread === undefined ? [] : [`${name} ${rules.spread} ${ranges.map(formatRange).join()}`],
  );
  const { excludeLabelledNodes, excludeNetworkUnavailable, excludeNotReady } = config.gossip ?? {};
  const excluded = [excludeLabelledNodes, excludeNetworkUnavailable, excludeNotReady].join();
  const ofStatics = spreadStatics(config).map(({ name, port }) => `${name} ${port}`);
  return {
    services: {
      settings: `${config.local.spread === true} ${ofPools.sort().join()} ${excluded}`,
      needsNode: true,
    },
    statics: { settings: `[[address]] ${ofStatics.sort().join()}`, needsNode: false },
  };
}

function* askedToSpread(
  addresses: Addresses,
  services: ReadonlyMap<ServiceKey, Service>,
  config: Pick<Config, 'local' | 'pools'>,
): Iterable<readonly [Ip, readonly Service[]]> {
  for (const { ip, kind, services: keys } of addresses) {
    if (kind !== 'local') continue;
    // Each plan asks for all addresses, and most are not spread.
    const first = services.get(keys[0] as ServiceKey);
    if (first !== undefined && !isSpread(first, ip, config)) continue;
    const users = keys.flatMap((key) => services.get(key as ServiceKey) ?? []);
    // Someone else's word counts for the whole address: its packets have one way.
    if (users.length > 0 && users.every((user) => isSpread(user, ip, config))) yield [ip, users];
  }
}

/** Whether hosts serve the connections to a local address of these Services together. */
export function isSpreadAddress(
  ip: Ip,
  users: readonly Service[],
  config: Pick<Config, 'local' | 'pools'>,
): boolean {
  // Someone else's word counts for the whole address: its packets have one way.
  return users.length > 0 && users.every((user) => isSpread(user, ip, config)) && !hasProxyMode(users, ip);
}

/** kube-proxy has no rule for such an address, so no other host could serve it. */
function hasProxyMode(users: readonly Service[], ip: Ip): boolean {
  return users.some(({ ingress }) => ingress.some((entry) => entry.ip === ip && entry.ipMode === 'Proxy'));
}

function isSpread(service: Service, ip: Ip, { local, pools }: Pick<Config, 'local' | 'pools'>): boolean {
  const requested = requestedSpread(service);
  if (requested !== undefined) return requested;
  // Few pools have a word on it, and there are thousands of addresses.
  const pool = pools.find(
    ({ rules, ranges }) => rules?.spread !== undefined && ranges.some((range) => rangeContains(range, ip)),
  );
  return pool?.rules?.spread ?? local.spread === true;
}

function portsOf(users: readonly Service[]): readonly SpreadPort[] {
  // For all Services of an address, because a host that looks for a connection does not know its Service.
  const isSticky = users.some((user) => user.isSticky);
  return users.flatMap(({ ports }) =>
    ports.flatMap(({ protocol: name, port, nodePort }) => {
      const protocol = PROTOCOLS[name];
      if (protocol === undefined) return [];
      const by = isSticky || protocol !== IPPROTO_TCP ? 'client' : 'connection';
      return [{ protocol, port, by, ...(nodePort === undefined ? {} : { nodePort }) }];
    }),
  );
}
