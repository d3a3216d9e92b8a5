/** Reports which host serves which connections to an active-active VIP (`[local] spread`). */

import type { Config } from '../../config/types.ts';
import { problem, problemList } from '../../daemon/messages/problems/problem.ts';
import { type Client, SINGLE_OWNER_REASON } from '../../daemon/status/explain.ts';
import type { ClientStatus, MeasuredShares, OwnerStatus, Problem, SpreadStatus } from '../../daemon/types.ts';
import type { MemberName } from '../../election/types.ts';
import type { Ip } from '../../lib/ip.ts';
import type { LabelsByName } from '../../lib/label-selector.ts';
import { listNames } from '../../lib/text/list-names.ts';
import { excludingSelector, preferenceText } from '../../placement/node-choice.ts';
import { hostByBucketOf } from './buckets.ts';
import { isEbpfProxy, type Mismatch } from './facts.ts';
import type { MeasuredConnections } from './measured-shares.ts';
import { SPREAD_REFUSALS, type SpreadRefusal } from './messages.ts';
import { bucketOfClient } from './nft/client-bucket.ts';
import type { NodeWithoutLbd } from './nodes-without-lbd.ts';
import { bucketHostsOf, type SpreadAddress, type SpreadBlocker, type SpreadService } from './spread-plan.ts';
import { isSpreadConfigured, portName, type SpreadPort } from './spread-ports.ts';

export type SpreadInputs = {
  readonly address: SpreadAddress;
  /** The lbd hosts to list, whether or not they get connections. */
  readonly members: readonly MemberName[];
  /** The VIP's current owner, if any. `address.owner` is the owner for which the rules are planned, which may differ. */
  readonly owner: string | undefined;
  /** Why a member may not serve the VIP, or undefined if it may. */
  readonly ineligibilityOf: (member: MemberName) => string | undefined;
  /** Why this host's kernel does not distribute connections, or undefined if it does. */
  readonly refusal: string | undefined;
  /** The nodes without lbd, including those that `address.nodes` omits, so that the status can say why they are unused. */
  readonly nodes: readonly NodeWithoutLbd[];
  /** The Nodes' labels, to name the node selector that excludes or prefers a node. */
  readonly labels?: LabelsByName | undefined;
  /** How many recent connections each host received. Known only on the VIP's owner. */
  readonly measured?: MeasuredConnections | undefined;
};

const BLOCKER_TEXTS: Readonly<Record<SpreadBlocker, string>> = {
  'no-node': 'it is not a node',
  'other-settings':
    'it has not read the Services yet, or has different settings for spread or excluded Nodes',
  untried: 'it has not yet verified that its replies reach clients',
  blocked: 'the network drops its replies to clients (docs/active-active.md)',
  rejected: "its kernel or the owner's rejects lbd's rules",
  cilium: SPREAD_REFUSALS.cilium,
  calico: SPREAD_REFUSALS.calico,
};

export function spreadStatus(inputs: SpreadInputs): SpreadStatus {
  const { address, members, owner, measured } = inputs;
  // If Services have their own hosts, each reports its own obstacle. Only the kernel's refusal applies to all of them.
  const obstacle = address.services ? inputs.refusal : obstacleOf(inputs);
  const buckets = obstacle === undefined ? bucketsOfVip(address) : undefined;
  const isDistributed = buckets !== undefined;
  const planned = plannedShares(buckets ?? []);
  const services = obstacle === undefined && address.services?.map((each) => serviceStatus(address, each));
  const unused = unusedNodes(inputs);
  const names = new Set([...members, ...address.nodes.map(({ name }) => name), ...unused.keys()]);
  const hosts = Array.from(names, (name) => {
    const servesAlone = !isDistributed && name === owner && address.blockers.get(name) !== 'no-node';
    const share = servesAlone ? 1 : (planned.get(name) ?? 0);
    if (share > 0) return { name, share };
    return { name, share, reason: hostReason(name, inputs, unused) ?? vipReason(address, isDistributed) };
  });
  return {
    ...(obstacle !== undefined && { obstacle }),
    ...(measured && isDistributed && !services && { measured: measuredStatus(measured, planned) }),
    ...(services && { services }),
    hosts,
  };
}

/** Why a host gets no connections, if the cause lies with that host. The first reason that applies wins. */
function hostReason(
  name: MemberName,
  inputs: SpreadInputs,
  unused: ReadonlyMap<MemberName, string>,
): string | undefined {
  const { address, ineligibilityOf } = inputs;
  const node = address.nodes.find((each) => each.name === name);
  if (address.outranked?.has(name)) {
    // For a node without lbd, add which node selector it matches. For gossip members, the election's report already says that.
    const preference = node && preferenceText({ node: name }, address.placement, inputs);
    return preference ? `${OUTRANKED_TEXT}; ${preference}` : OUTRANKED_TEXT;
  }
  if (node?.isUp === false) return UNREACHABLE_TEXT;
  if (node?.isLastResort) return LAST_RESORT_TEXT;
  if (unused.has(name)) return unused.get(name);
  const blocker = address.blockers.get(name);
  return blocker === undefined ? ineligibilityOf(name) : BLOCKER_TEXTS[blocker];
}

/** Why a host gets no connections although it could serve them. */
function vipReason({ isLimitedToOneHost }: SpreadAddress, isDistributed: boolean): string {
  if (!isDistributed) return SINGLE_OWNER_REASON;
  return isLimitedToOneHost ? TOO_MANY_SETS_TEXT : PENDING_TEXT;
}

function serviceStatus(address: SpreadAddress, service: SpreadService) {
  const hosts = Array.from(plannedShares(bucketsOfService(address, service)), ([name, share]) => ({
    name,
    share,
  }));
  hosts.sort((left, right) => (left.name < right.name ? -1 : 1));
  const reason = service.isLimited ? TOO_MANY_SETS_TEXT : service.obstacle;
  return { service: service.key, ports: service.ports, hosts, ...(reason && { reason }) };
}

/** The buckets of all Services on the VIP, one after another. Undefined if the owner serves all connections. */
function bucketsOfVip(address: SpreadAddress): readonly MemberName[] | undefined {
  return address.services?.flatMap((each) => bucketsOfService(address, each)) ?? hostsOfBuckets(address);
}

function bucketsOfService(address: SpreadAddress, service: SpreadService): readonly MemberName[] {
  const isOnOwner = service.spreadHosts.size === 0 && service.obstacle === undefined;
  return (
    hostsOfBuckets({ ...address, spreadHosts: isOnOwner ? new Set([address.owner]) : service.spreadHosts }) ??
    []
  );
}

function plannedShares(buckets: readonly MemberName[]): ReadonlyMap<string, number> {
  const groups = Map.groupBy(buckets, (name) => name);
  return new Map([...groups].map(([name, { length }]) => [name, shareOf(length, buckets.length)]));
}

function shareOf(part: number, whole: number): number {
  return Math.round((part / whole) * 1000) / 1000;
}

function measuredStatus(
  { byHost, forMs }: MeasuredConnections,
  planned: ReadonlyMap<string, number>,
): MeasuredShares {
  const connections = byHost.values().reduce((sum, count) => sum + count, 0);
  const names = connections === 0 ? [] : [...new Set([...planned.keys(), ...byHost.keys()])].sort();
  const hosts = names.map((name) => ({
    name,
    share: shareOf(byHost.get(name) ?? 0, connections),
    planned: planned.get(name) ?? 0,
  }));
  return { connections, forMs, hosts };
}

/** The status text for a VIP that only one host serves, because there are too many distinct sets of serving hosts. */
const TOO_MANY_SETS_TEXT =
  'the VIPs with externalTrafficPolicy Local or node selectors have too many different sets of hosts';
const NO_ENDPOINTS_KNOWN_TEXT =
  'lbd on this host started while the API server was unreachable, and does not know which hosts have endpoints; an owner in this state serves all connections';
const EXCLUDED_TEXT = 'it is excluded from load balancing';
const NO_ENDPOINT_TEXT = 'it has no ready endpoint (externalTrafficPolicy: Local)';
const OFF_LINK_TEXT = 'it has no address in the subnet, so it may be behind a router';
const UNREACHABLE_TEXT = 'it does not respond to the owner';
const LAST_RESORT_TEXT = 'other hosts can serve the VIP and take precedence';
const NO_NODES_TEXT = 'the owner is not a node, and its subnet has no node to forward connections to';
const OUTRANKED_TEXT = 'hosts with another preference rank serve all connections';
const PENDING_TEXT = 'it will get its share shortly';

/** The nodes without lbd that get none of the VIP's connections, each with the reason. Empty if the VIP's owner is a node. */
function unusedNodes(inputs: SpreadInputs): ReadonlyMap<MemberName, string> {
  const { address, members, owner, nodes } = inputs;
  if (address.blockers.get(owner as MemberName) !== 'no-node') return new Map();
  const listedNames = new Set<string>([...members, ...address.nodes.map(({ name }) => name)]);
  const others = nodes.filter(({ name }) => !listedNames.has(name));
  return new Map(others.map((node) => [node.name as MemberName, unusedNodeReason(node, inputs)]));
}

function unusedNodeReason({ name, isExcluded }: NodeWithoutLbd, { address, labels }: SpreadInputs): string {
  if (isExcluded) return EXCLUDED_TEXT;
  const selector = excludingSelector(address.placement.choice, labels?.get(name));
  if (selector) return `it does not match ${selector.name}`;
  const lacksEndpoint = address.placement.nodes?.has(name) === false;
  return lacksEndpoint ? NO_ENDPOINT_TEXT : OFF_LINK_TEXT;
}

/** Why the VIP's traffic is not being distributed, naming any hosts that prevent it. Undefined if it is distributed. */
function obstacleOf({ address, owner, refusal }: SpreadInputs): string | undefined {
  const ownerBlocker = address.blockers.get(owner as MemberName);
  if (isEbpfProxy(ownerBlocker)) return refusedSpread(ownerBlocker).obstacle;
  if (ownerBlocker === 'no-node') return address.spreadHosts.size === 0 ? NO_NODES_TEXT : refusal;
  if (address.lacksEndpoints) return NO_ENDPOINTS_KNOWN_TEXT;
  const mismatched = [...address.blockers].flatMap(([name, why]) => (why === 'other-settings' ? [name] : []));
  if (mismatched.length > 0)
    return `the owner serves all connections until ${mismatched.sort().join(', ')} has read the Services, and has the same settings for spread and excluded Nodes and the same version of lbd`;
  return address.isLimitedToOneHost ? `the owner serves all connections: ${TOO_MANY_SETS_TEXT}` : refusal;
}

/** Adds to each VIP's status the number of hosts other than the owner that serve it. */
export function withSpreadHosts(
  owners: readonly OwnerStatus[],
  spreadAddresses: ReadonlyMap<Ip, Pick<SpreadAddress, 'spreadHosts' | 'services'>>,
): readonly OwnerStatus[] {
  if (spreadAddresses.size === 0) return owners;
  return owners.map((owner) => {
    const address = spreadAddresses.get(owner.ip);
    if (address === undefined) return owner;
    const spreadHosts = (address.services ?? []).reduce(
      (all, each) => all.union(each.spreadHosts),
      address.spreadHosts,
    );
    const otherActiveHosts = spreadHosts.size - Number(spreadHosts.has(owner.owner as MemberName));
    return otherActiveHosts === 0 ? owner : { ...owner, otherActiveHosts };
  });
}

/** Adds each host's measured share of recent connections to the status of the VIPs that this host owns. */
export function withMeasuredShares(
  owners: readonly OwnerStatus[],
  spreadAddresses: ReadonlyMap<Ip, SpreadAddress>,
  measuredOf: (ip: Ip) => MeasuredConnections | undefined,
): readonly OwnerStatus[] {
  if (spreadAddresses.size === 0) return owners;
  // Each host's planned fraction of the traffic, cached by set of hosts: most VIPs have the same, and computing it is slow.
  const plans = new Map<string, ReadonlyMap<string, number>>();
  return owners.map((owner) => {
    const address = spreadAddresses.get(owner.ip);
    const measured = address && measuredOf(owner.ip);
    if (address === undefined || measured === undefined || measured.byHost.size === 0) return owner;
    // The split between Services with different hosts depends on their clients, so there is no plan to compare with.
    if (address.services !== undefined) return owner;
    const key = bucketHostsOf(address)
      .map(({ name }) => name)
      .join();
    const planned = plans.get(key) ?? plannedShares(hostsOfBuckets(address) ?? []);
    plans.set(key, planned);
    return planned.size === 0 ? owner : { ...owner, measured: measuredStatus(measured, planned) };
  });
}

/**
 * Lists the active-active problems: hosts with other settings, failed tests or an eBPF proxy, and VIPs with at most one serving host.
 * `ownerOf` returns undefined for a VIP without an owner. `unanswered` lists the hosts whose tests get no response. `mismatchOf` says why
 * a host does not gossip this host's settings.
 */
export function spreadProblems(
  spreadAddresses: ReadonlyMap<
    Ip,
    Pick<SpreadAddress, 'ip' | 'blockers' | 'spreadHosts' | 'isLimitedToOneHost' | 'services'>
  >,
  ownerOf: (ip: Ip) => string | undefined,
  unanswered: ReadonlySet<MemberName> = new Set(),
  mismatchOf: (host: MemberName) => Mismatch = () => 'differs',
): readonly Problem[] {
  const unserved = spreadAddresses.values().filter(({ ip, blockers, spreadHosts }) => {
    return spreadHosts.size === 0 && blockers.get(ownerOf(ip) as MemberName) === 'no-node';
  });
  const unservedIps = [...unserved].map(({ ip }) => ip);
  const limited = [
    ...spreadAddresses
      .values()
      .filter((vip) => vip.services?.some(({ isLimited }) => isLimited) ?? vip.isLimitedToOneHost),
  ].map(({ ip }) => ip);
  const warning = (variant: 'no-host' | 'one-host', ips: readonly Ip[], reason: string) =>
    ips.length === 0 ? [] : [problem('config-warning', { variant, addresses: listNames(ips, 1), reason })];
  const blocked = (
    variant: 'dropped' | 'rejected' | 'untested',
    vipsByHost: ReturnType<typeof addressesByHost>,
  ) =>
    problemList(vipsByHost, ([host, ips]) =>
      problem('spread-blocked', { variant, host, address: ips[0] ?? '', addresses: listNames(ips, 1) }),
    );
  const untested = addressesByHost(spreadAddresses, 'untried').filter(([host]) => unanswered.has(host));
  const mismatched = addressesByHost(spreadAddresses, 'other-settings').flatMap(([host, ips]) => {
    const variant = mismatchOf(host);
    return variant === 'starting' ? [] : { variant, host, ips };
  });
  return [
    ...warning('no-host', unservedIps, NO_NODES_TEXT),
    ...warning('one-host', limited, TOO_MANY_SETS_TEXT),
    ...problemList(mismatched, ({ variant, host, ips }) =>
      problem('spread-differs', { variant, host, addresses: listNames(ips, 1) }),
    ),
    ...blocked('dropped', addressesByHost(spreadAddresses, 'blocked')),
    ...blocked('rejected', addressesByHost(spreadAddresses, 'rejected')),
    ...blocked('untested', untested),
    // Report one problem per CNI rather than per host, because all hosts usually run the same CNI.
    ...(['cilium', 'calico'] as const).flatMap((proxy) => {
      const vipsByHost = addressesByHost(spreadAddresses, proxy);
      if (vipsByHost.length === 0) return [];
      const hosts = listNames(
        vipsByHost.map(([host]) => host),
        1,
      );
      return problem('config-warning', { variant: 'proxy', hosts, reason: SPREAD_REFUSALS[proxy] });
    }),
  ];
}

/** One problem per reason, naming the VIPs whose Services request active-active but cannot have it. */
export function refusalProblems(
  refused: ReadonlyMap<Ip, SpreadRefusal>,
  config: Pick<Config, 'local' | 'pools'>,
): readonly Problem[] {
  const groups = Map.groupBy(refused, ([, reason]) => reason);
  // Skip `no-gossip` if the file enables `spread`, because the configuration check already warns about that, with a line number.
  if (isSpreadConfigured(config)) groups.delete('no-gossip');
  return [...groups].map(([refusal, entries]) => {
    const addresses = listNames(
      entries.map(([ip]) => ip),
      1,
    );
    return problem('config-warning', { variant: 'only-owner', addresses, reason: SPREAD_REFUSALS[refusal] });
  });
}

/** The status of a VIP that cannot be active-active. */
export function refusedSpread(reason: SpreadRefusal): SpreadStatus & { readonly obstacle: string } {
  return { obstacle: `the owner serves all connections: ${SPREAD_REFUSALS[reason]}`, hosts: [] };
}

function addressesByHost(
  spreadAddresses: ReadonlyMap<Ip, Pick<SpreadAddress, 'ip' | 'blockers'>>,
  blocker: SpreadBlocker,
): readonly (readonly [host: MemberName, addresses: readonly Ip[]])[] {
  const vipsByHost = new Map<MemberName, Ip[]>();
  for (const { ip, blockers } of spreadAddresses.values())
    for (const [host, why] of blockers) {
      if (why !== blocker) continue;
      const vips = vipsByHost.get(host);
      if (vips === undefined) vipsByHost.set(host, [ip]);
      else vips.push(ip);
    }
  return [...vipsByHost];
}

/** The hosts that get a client's new connections, by Service port. `seed` is the hash seed of the rules in the kernel. */
export function clientStatuses(
  inputs: Pick<SpreadInputs, 'address' | 'owner' | 'refusal'>,
  client: Client,
  seed: number,
): readonly ClientStatus[] {
  const { owner } = inputs;
  const { services, ...address } = inputs.address;
  if (services !== undefined && inputs.refusal === undefined)
    return services.flatMap(({ ports: names, spreadHosts, obstacle }) => {
      if (spreadHosts.size === 0 && obstacle) return { host: undefined, ports: names, reason: obstacle };
      const ownNames = new Set(names);
      const ports = address.ports.filter((port) => ownNames.has(portName(port)));
      return clientStatuses({ ...inputs, address: { ...address, ports, spreadHosts } }, client, seed);
    });
  const buckets = inputs.refusal === undefined ? hostsOfBuckets(address) : undefined;
  if (buckets === undefined)
    return [{ host: owner, ports: address.ports.map(portName), reason: SINGLE_OWNER_REASON }];
  const groups = Map.groupBy(address.ports, ({ by }) => by);
  return [...groups].map(([by, ports]) => ({
    ports: ports.map(portName),
    ...hostFor(by, client, (port) => buckets[bucketOfClient(client.ip, port, seed)]),
  }));
}

function hostFor(
  by: SpreadPort['by'],
  { ip, port }: Client,
  hostAt: (port: number | undefined) => MemberName | undefined,
): Pick<ClientStatus, 'host' | 'reason'> {
  if (by === 'client') return { host: hostAt(undefined), reason: 'serves all connections from this client' };
  if (port !== undefined) return { host: hostAt(port), reason: 'serves this connection if it is new' };
  const example = ip.includes(':') ? `[${ip}]:40000` : `${ip}:40000`;
  return { host: undefined, reason: `depends on the client's port: specify one, as in ${example}` };
}

/** For each hash bucket, the host that gets its new connections. Undefined if the VIP's owner serves them all. */
function hostsOfBuckets(address: SpreadAddress): readonly MemberName[] | undefined {
  const hosts = bucketHostsOf(address);
  const names = new Map(hosts.map(({ ip, name }) => [ip, name]));
  if (names.size === 0) return undefined;
  return hostByBucketOf(hosts).flatMap((ip) => names.get(ip) ?? []);
}
