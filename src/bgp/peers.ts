/** Resolves the `[[bgp.peer]]` entries of the shared configuration into the sessions that this host should have. */

import type { BgpConfig, BgpPeerConfig } from '../config/types.ts';
import { familyOf, formatPrefix, type Ip, type Prefix, prefixContains } from '../lib/ip.ts';
import { appliesTo, isPattern, patternToRegExp } from '../lib/text/glob.ts';
import { type OwnLabels, selectorText, selectsNode } from './selectors.ts';

/** The host's state that determines its BGP peers. */
export type BgpHostView = {
  readonly name: string;
  readonly labels?: OwnLabels;
  /** The next hops of the default routes with the lowest metric: IPv4 if there are any, otherwise IPv6. */
  readonly gateways: readonly Gateway[];
  /** The IPv6 default gateways, even if the host also has IPv4 gateways. */
  readonly ipv6Gateways?: readonly Gateway[];
  /** The names of the host's NICs that a peer's `interface` pattern can match. */
  readonly nics: readonly string[];
  /** The alternative names of those NICs that have any. `interface` can give one in full, but a pattern does not match them. */
  readonly altNames?: readonly { readonly altName: string; readonly nic: string }[];
  /** The host's own IPs, without VIPs and temporary addresses. */
  readonly addresses: readonly OwnAddress[];
  readonly subnets: readonly Prefix[];
  /** The IPv4 address of the NIC with the default route. */
  readonly primaryIp: Ip | undefined;
  /** The router on each NIC, by NIC name, as discovered from router advertisements. */
  readonly routers: ReadonlyMap<string, Ip>;
};

export type Gateway = { readonly ip: Ip; readonly nic: string };
export type OwnAddress = { readonly ip: Ip; readonly nic: string };

/** One BGP session that this host should have. */
export type PeerTarget = {
  /** Identifies the session by the router's address, NIC, port and source IP. A different key means a new session. */
  readonly key: string;
  /** A unique name for messages and metrics. */
  readonly name: string;
  /** The peer name that `peers` in `[[bgp.advertise]]` is matched against. Unlike `name`, several sessions may share it. */
  readonly ruleName: string;
  readonly config: BgpPeerConfig;
  readonly address: Ip;
  /** The NIC that leads to the router. Set only if the router's address is link-local. */
  readonly nic: string | undefined;
  /** The session's source IP; undefined lets the kernel choose. */
  readonly source: Ip | undefined;
};

/** Whether both sessions go to the same router. Routers on different NICs may have the same link-local address. */
export function isSameRouter(
  left: Pick<PeerTarget, 'address' | 'nic'>,
  right: Pick<PeerTarget, 'address' | 'nic'>,
): boolean {
  return left.address === right.address && (!isLinkLocal(left.address) || left.nic === right.nic);
}

/** A configured peer, and why this host cannot start a session with it. */
export type PeerProblem = {
  readonly name: string;
  readonly problem: string;
  /** The peer keeps its session despite the problem. */
  readonly hasSession?: true;
};

export type Peers = { readonly targets: readonly PeerTarget[]; readonly problems: readonly PeerProblem[] };

/** A `[[bgp.peer]]` that does not apply to this host because of a `node_selector`, and why. */
export type ExcludedPeer = { readonly name: string; readonly reason: string };

/** The source address of a session; undefined when it is not known. */
type SourceIpLookup = (target: PeerTarget) => Ip | undefined;

/**
 * Returns the default gateways. While the default route is missing, it returns the `previous` ones, because they may still work.
 * Losing only the IPv4 default route has the same effect, but `GatewayPeers` limits that case to the hold time.
 */
export function stickyGateways(
  previous: readonly Gateway[],
  current: readonly Gateway[],
): readonly Gateway[] {
  const hadIpv4 = previous.some(({ ip }) => familyOf(ip) === 'v4');
  const isRouteMissing =
    current.length === 0 || (hadIpv4 && current.every(({ ip }) => familyOf(ip) === 'v6'));
  return isRouteMissing ? previous : current;
}

/** Resolves the `[[bgp.peer]]` entries into this host's sessions. Entries that duplicate an earlier session are listed in `shadowed`. */
export function peersOf(
  { peers }: BgpConfig,
  host: BgpHostView,
  sourceIpOf: SourceIpLookup = ({ source }) => source,
): Peers & { readonly shadowed: readonly ExcludedPeer[] } {
  const selected = peers.filter(({ nodeSelector }) => selectsNode(nodeSelector, host.labels) === true);
  const { targets: all, problems } = sessionsOf(selected, host);
  const targets: PeerTarget[] = [];
  const shadowed: ExcludedPeer[] = [];
  for (const target of all) {
    const others = targets.filter(({ config }) => config.nodeSelector ?? target.config.nodeSelector);
    const first = others.find((other) => isSameSession(other, target, sourceIpOf));
    if (first === undefined) targets.push(withUniqueName(target, others));
    else if (first.config !== target.config)
      shadowed.push({
        name: target.name,
        reason: `duplicates the session of the earlier peer ${first.name}`,
      });
  }
  return { targets, problems, shadowed };
}

/** The sessions of the peers whose `node_selector` does not match, or cannot be checked until the labels are known. */
export function unselectedSessions({ peers }: BgpConfig, host: BgpHostView): readonly PeerTarget[] {
  const others = peers.filter(({ nodeSelector }) => selectsNode(nodeSelector, host.labels) !== true);
  return sessionsOf(others, host).targets;
}

/** The peers whose `node_selector` does not match this host, or cannot be checked yet. */
export function excludedPeers({ peers }: BgpConfig, { name, labels }: BgpHostView): readonly ExcludedPeer[] {
  return peers.flatMap((peer) => {
    if (!appliesTo(peer.hosts, name) || selectsNode(peer.nodeSelector, labels) === true) return [];
    const selector = selectorText('node_selector', peer.nodeSelector);
    const reason =
      labels === undefined
        ? `${selector} needs the labels of this node, which are not known yet`
        : `${selector} does not match ${labels === 'not-a-node' ? 'a host that is not a node' : 'this node'}`;
    return [{ name: nameOf(peer), reason }];
  });
}

/** Whether two sessions have the same source IP, router and port. The router would treat them as one, and they would reset each other. */
export function isSameSession(left: PeerTarget, right: PeerTarget, sourceIpOf: SourceIpLookup): boolean {
  return (
    isSameRouter(left, right) &&
    left.config.port === right.config.port &&
    sourceIpOf(left) === sourceIpOf(right)
  );
}

/** Makes the session's name unique, as metrics require. Peers with different selectors may share a configured name. */
export function withUniqueName(target: PeerTarget, others: readonly PeerTarget[]): PeerTarget {
  const { name, address, nic, source, config } = target;
  const sameNamed = others.filter((other) => other.name === name);
  if (sameNamed.length === 0) return target;
  const isOtherRouter = !sameNamed.some((other) => isSameRouter(other, target));
  const detail = isOtherRouter ? (nic ?? address) : source ? `from ${source}` : `port ${config.port}`;
  return withUniqueName({ ...target, name: `${name} ${detail}` }, others);
}

export function sessionsOf(peers: readonly BgpPeerConfig[], host: BgpHostView): Peers {
  const targets: PeerTarget[] = [];
  const problems: PeerProblem[] = [];
  for (const config of peers) {
    if (!appliesTo(config.hosts, host.name)) continue;
    const locations = routerLocationsOf(config, host);
    if (locations.length === 0) problems.push({ name: nameOf(config), problem: whyNoRouter(config) });
    for (const { address, nic } of locations) {
      const source = sourceOf(config, host);
      // `[[bgp.advertise]]` refers to the peer as it is configured, which may be by an alternative name.
      const nicName = config.interface === undefined || isPattern(config.interface) ? nic : config.interface;
      if (address === undefined) {
        problems.push({ name: config.name ?? nicName ?? '', problem: `no router discovered on ${nic} yet` });
        continue;
      }
      const name = config.name ?? nicName ?? address;
      // If one configured name covers several routers, each needs its own name in messages.
      const displayName =
        locations.length > 1 && config.name !== undefined ? `${config.name} ${nic ?? address}` : name;
      if (source === null) {
        problems.push({
          name: displayName,
          problem: `this host has no address in ${config.source && formatPrefix(config.source)}`,
        });
        continue;
      }
      const key = [address, nic ?? '', config.port, source ?? ''].join(' ');
      targets.push({ key, name: displayName, ruleName: name, config, address, nic, source });
    }
  }
  return { targets, problems };
}

/**
 * Returns the NICs with link-local (unnumbered) BGP sessions, including those to a default gateway. lbd discovers routers on these
 * NICs. It also sends router advertisements there, because FRR accepts a session only from a neighbour that has sent one.
 */
export function unnumberedNics({ peers }: BgpConfig, host: BgpHostView): ReadonlySet<string> {
  const applicablePeers = peers.filter(
    (peer) => appliesTo(peer.hosts, host.name) && selectsNode(peer.nodeSelector, host.labels),
  );
  const locations = applicablePeers.flatMap((peer) => routerLocationsOf(peer, host));
  return new Set(locations.flatMap(({ nic }) => nic ?? []));
}

type PeerLocation = { readonly address: Ip | undefined; readonly nic: string | undefined };

function routerLocationsOf(
  config: BgpPeerConfig,
  { gateways, ipv6Gateways = [], nics, altNames = [], routers }: BgpHostView,
): readonly PeerLocation[] {
  if (config.address !== undefined) return [{ address: config.address, nic: undefined }];
  if (config.interface !== undefined) {
    const pattern = patternToRegExp(config.interface);
    const named = altNames.find(({ altName }) => altName === config.interface)?.nic;
    return nics
      .filter((name) => name === named || pattern.test(name))
      .map((nic) => ({ address: routers.get(nic), nic }));
  }
  const chosen =
    config.gateway === 'v6'
      ? ipv6Gateways
      : gateways.filter(({ ip }) => config.gateway === undefined || familyOf(ip) === config.gateway);
  return chosen.map(({ ip, nic }) => ({ address: ip, nic: isLinkLocal(ip) ? nic : undefined }));
}

function whyNoRouter({ interface: nic, gateway }: BgpPeerConfig): string {
  if (nic !== undefined) return `this host has no network interface ${nic}`;
  const gatewayText = gateway === undefined ? 'default gateway' : `default gateway of IP${gateway}`;
  return `this host has no ${gatewayText} yet: set bgp.peer.address`;
}

export function nameOf({ name, address, interface: nic }: BgpPeerConfig): string {
  return name ?? address ?? nic ?? 'the default gateway';
}

/** The host's IP within the configured `source` prefix: null if it has none, and undefined if `source` is unset. */
function sourceOf({ source }: BgpPeerConfig, { addresses }: BgpHostView): Ip | undefined | null {
  if (source === undefined) return undefined;
  return addresses.find(({ ip }) => prefixContains(source, ip))?.ip ?? null;
}

/** Whether the peer has neither `address` nor `interface`, and so follows the default gateway. */
export function followsDefaultGateway({ address, interface: nic }: BgpPeerConfig): boolean {
  return address === undefined && nic === undefined;
}

export function isLinkLocal(ip: Ip): boolean {
  return familyOf(ip) === 'v6' && /^fe[89ab]/.test(ip);
}
