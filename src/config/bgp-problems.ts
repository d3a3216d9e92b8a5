/** Finds errors and likely mistakes in `[bgp]` that involve more than one value. */

import { familyOf, parseIp } from '../lib/ip.ts';
import { appliesTo, isPattern, nameMatcher } from '../lib/text/glob.ts';
import { closestMatch } from '../lib/text/suggest.ts';
import { addressBeforePort } from '../lib/text/suggest-address.ts';
import { poolsUnderAggregates, sharedAggregates } from './aggregates.ts';
import { ALL_POOLS, NO_POOLS } from './misreadings.ts';
import type { KeyLocator } from './pools.ts';
import { type KeyPath, MAX_PROBLEMS, quote } from './problem.ts';
import { BGP_PORT, type BgpDocument, MAX_PEERS, peerSchema } from './schema/bgp-schema.ts';
import type { Warning, WarningContext } from './warnings/types.ts';

type PeerDocument = BgpDocument['peer'][number];
type RuleDocument = BgpDocument['advertise'][number];
type PoolDocument = { readonly name: string };
type Problem = { readonly path: KeyPath; readonly message: string };

/** Which hosts a peer or rule applies to (`hosts` and `node_selector`). Compiled once, because all pairs of filters are compared. */
type HostFilter = {
  readonly hosts: readonly string[];
  readonly matches: (name: string) => boolean;
  /** All node selectors joined into one string for comparison; undefined if there are none. */
  readonly selector: string | undefined;
};

type Peer = PeerDocument & { readonly index: number; readonly filter: HostFilter };

/** Finds conflicting peer settings and skips invalid peers. Takes the unvalidated table, so that all errors are reported together. */
export function bgpErrors(bgpTable: unknown, locations: KeyLocator): readonly Problem[] {
  const peers = validPeersOf(bgpTable);
  return [
    ...bothAddressAndInterface(peers),
    ...bothGatewayAndAddress(peers),
    ...duplicateNames(peers, locations),
    ...duplicateSessions(peers, locations),
  ];
}

function validPeersOf(bgpTable: unknown): readonly Peer[] {
  if (typeof bgpTable !== 'object' || bgpTable === null || !('peer' in bgpTable)) return [];
  const { peer: peers } = bgpTable;
  if (!Array.isArray(peers) || peers.length > MAX_PEERS) return [];
  const schema = peerSchema();
  return peers.flatMap((peer: unknown, index) => {
    const { success, data } = schema.safeParse(peer);
    return success ? [{ ...data, index, filter: hostFilter(data) }] : [];
  });
}

export function bgpWarnings(
  bgp: BgpDocument | undefined,
  pools: readonly PoolDocument[],
  context: WarningContext,
): readonly Warning[] {
  if (bgp === undefined) return [];
  const { advertise: rules } = bgp;
  if (bgp.peer.length === 0) {
    const message = 'expected at least one [[bgp.peer]], got none: lbd advertises no routes';
    return [{ path: ['bgp'], message }];
  }
  const hostFilters = bgp.peer.map(hostFilter);
  const poolNames = pools.map(({ name }) => name);
  const peerNames = bgp.peer.map(peerName).filter((name) => name !== undefined);
  const { lacksConfigMap } = context;
  return [
    ...(lacksConfigMap ? [] : unknownNames('pools', bgp, poolNames, context)),
    ...(lacksConfigMap ? [] : unknownNames('peers', bgp, peerNames, context)),
    ...rules.flatMap((rule, index) => localPrefOverEbgp(rule, index, bgp, hostFilters, context)),
    ...sharedAggregateWarnings(rules, pools, context),
    ...splitAggregateWarnings(rules, pools, context),
    ...bgp.peer.flatMap(portInAddress),
  ];
}

/** Whether the rule limits where routes go. A community such as no-export does. */
export function isRestriction({ withhold, communities }: RuleDocument): boolean {
  return withhold || communities.length > 0;
}

/** The pools that may be advertised too widely if the rule does not apply. */
export function poolsRestrictedBy(rule: RuleDocument): readonly string[] {
  if (!isRestriction(rule)) return NO_POOLS;
  return rule.pools.length === 0 ? ALL_POOLS : rule.pools;
}

/** Returns the name that rules and messages use for a peer. Undefined for the default gateway, which is named by its IP. */
export function peerName({ name, address, interface: nic }: PeerDocument): string | undefined {
  return name ?? address ?? nic;
}

function bothAddressAndInterface(peers: readonly Peer[]): readonly Problem[] {
  return peers.flatMap(({ index, address, interface: nic }) => {
    if (address === undefined || nic === undefined) return [];
    const message = `expected either an address or an interface, got both ${quote(nic)} and ${address}`;
    return [{ path: ['bgp', 'peer', index, 'interface'], message }];
  });
}

function bothGatewayAndAddress(peers: readonly Peer[]): readonly Problem[] {
  return peers.flatMap(({ index, address, interface: nic, gateway }) => {
    const other = address ?? nic;
    if (gateway === undefined || other === undefined) return [];
    const message = `expected either the default gateway or another router, got both ${quote(gateway)} and ${other}`;
    return [{ path: ['bgp', 'peer', index, 'gateway'], message }];
  });
}

function duplicateNames(peers: readonly Peer[], { locationOf }: KeyLocator): readonly Problem[] {
  return peers.flatMap((peer) => {
    const { name, index } = peer;
    const first = peers.find(
      (other) =>
        other.name === name &&
        other.filter.selector === peer.filter.selector &&
        matchSameHost(other.filter, peer.filter),
    );
    if (name === undefined || first === undefined || first.index >= index) return [];
    const location = locationOf(['bgp', 'peer', first.index, 'name']);
    const message = `expected a unique name, got ${quote(name)}, which the peer on ${location} also uses`;
    return [{ path: ['bgp', 'peer', index, 'name'], message }];
  });
}

/**
 * Finds peers with the same source and destination IP. A router identifies a session by that pair, so the sessions would reset each
 * other. A duplicate is allowed after a peer with a different `node_selector`: a node that matches both uses the first.
 */
function duplicateSessions(peers: readonly Peer[], { locationOf }: KeyLocator): readonly Problem[] {
  return peers.flatMap((peer) => {
    const first = peers.find(
      (other) =>
        isSameSession(other, peer) &&
        matchSameHost(other.filter, peer.filter) &&
        (other.filter.selector === undefined || other.filter.selector === peer.filter.selector),
    );
    if (first === undefined || first.index >= peer.index) return [];
    const target = peer.address ?? peer.interface ?? 'the default gateway';
    const message =
      `expected one peer for each address and source, got ${target} again, ` +
      `which the peer on ${locationOf(['bgp', 'peer', first.index])} also uses: set a different source or hosts for each`;
    return [{ path: ['bgp', 'peer', peer.index], message }];
  });
}

function isSameSession(left: PeerDocument, right: PeerDocument): boolean {
  return (
    canonicalIp(left.address) === canonicalIp(right.address) &&
    left.interface === right.interface &&
    (left.gateway ?? right.gateway) === (right.gateway ?? left.gateway) &&
    left.port === right.port &&
    canonicalIp(left.source) === canonicalIp(right.source)
  );
}

/** Normalizes an IP for comparison, because an IPv6 address has several spellings. */
function canonicalIp(address: string | undefined): string | undefined {
  return address === undefined ? undefined : (parseIp(address) ?? address.toLowerCase());
}

/** Whether some host is certain to match both filters. Overlaps that depend on real host names or labels are left to `lbd check`. */
function matchSameHost(left: HostFilter, right: HostFilter): boolean {
  if ((left.selector ?? right.selector) !== (right.selector ?? left.selector)) return false;
  if (left.hosts.length === 0 || right.hosts.length === 0) return true;
  return left.hosts.some(right.matches) || right.hosts.some(left.matches);
}

function hostFilter({ hosts, node_selector }: Pick<PeerDocument, 'hosts' | 'node_selector'>): HostFilter {
  const selector = node_selector === undefined ? undefined : [node_selector].flat().toSorted().join('\n');
  return { hosts, matches: nameMatcher(hosts), selector };
}

function unknownNames(
  key: 'pools' | 'peers',
  bgp: BgpDocument,
  names: readonly string[],
  context: WarningContext,
): readonly Warning[] {
  const { advertise: rules, peer: peers } = bgp;
  // Treat the known names as patterns: a peer without `name` is named after its `interface`, which may be `eth*`.
  const isKnown = nameMatcher(names);
  const gateways = key === 'peers' ? peers.filter((peer) => peerName(peer) === undefined) : [];
  const unknownEntries = rules.flatMap((rule, index) =>
    rule[key].flatMap((name, position) => {
      if (isKnown(name) || (isPattern(name) && names.some(nameMatcher([name])))) return [];
      if (gateways.some((peer) => mayNameGateway(name, peer))) return [];
      return [{ path: ['bgp', 'advertise', index, key, position], name, rule, index }];
    }),
  );
  return unknownEntries.map(({ path, name, rule, index }, count) => {
    const expectedKind = key === 'pools' ? 'a pool' : 'a peer';
    const byAddress = key === 'peers' ? peers.find(({ address }) => address === name)?.name : undefined;
    // Searching for a similar name is slow, so skip it for problems that will not be shown.
    const suggestion = count < MAX_PROBLEMS ? (byAddress ?? closestMatch(name, names)) : undefined;
    const gatewayHint =
      gateways.length === 0
        ? ''
        : '; the default gateway is named by its IP, unless its [[bgp.peer]] has a name';
    const hint = suggestion === undefined ? gatewayHint : `; did you mean ${quote(suggestion)}?`;
    const message = `expected the name of ${expectedKind}, or a pattern that matches one, got ${quote(name)}${hint}`;
    // A ConfigMap that is checked alone lacks the hosts' files, which may define the name.
    const mayBeElsewhere = context.hasHostFile
      ? key === 'peers' && byAddress === undefined && mayHaveOtherPeers(bgp, index, context)
      : suggestion === undefined;
    const mayComeLater =
      key === 'pools' &&
      count < MAX_PROBLEMS &&
      suggestion === undefined &&
      isPatternForNewNames(name, names);
    // A gateway on a NIC with an unusual name may match after all, so this is an error only if routes could leak.
    const mayBeHarmless = gateways.length > 0 && !isRestriction(rule);
    if (mayBeElsewhere || mayComeLater || mayBeHarmless) return { path, message };
    return { path, message, suspends: poolsRestrictedBy(key === 'pools' ? { ...rule, pools: [] } : rule) };
  });
}

/** Matches the start of the names that Linux, udev and common tools give to NICs, and of patterns for them. */
const USUAL_NIC_NAME = /^(?:enx|(?:eth|en[a-zA-Z]?|em|wl[a-z]*|ib[a-z]?|bond|team|br|vmbr|vlan|swp)[\d*?])/;
const POSSIBLE_NIC_NAME = /^[a-zA-Z*?][\w.*?-]{0,14}$/;

/** Whether a name or pattern can match a default gateway on any host. Its name is its IP or, if that is link-local, its NIC. */
function mayNameGateway(name: string, { gateway }: PeerDocument): boolean {
  // Without `gateway`, only a host that has no IPv4 gateway takes the IPv6 one.
  if (gateway === 'v6' ? POSSIBLE_NIC_NAME.test(name) : gateway === undefined && USUAL_NIC_NAME.test(name))
    return true;
  if (isPattern(name)) return /^[\da-f.:*?]+$/.test(name);
  const ip = parseIp(name);
  return ip === name && (gateway === undefined || gateway === familyOf(ip));
}

function portInAddress({ address = '', port }: PeerDocument, index: number): readonly Problem[] {
  const ip = addressBeforePort(address, BGP_PORT) ?? addressBeforePort(address, port);
  if (ip === undefined) return [];
  const message = `expected an address, got ${quote(address)}, whose last part looks like a port; did you mean ${quote(ip)}?`;
  return [{ path: ['bgp', 'peer', index, 'address'], message }];
}

function localPrefOverEbgp(
  rule: RuleDocument,
  index: number,
  bgp: BgpDocument,
  hostFilters: readonly HostFilter[],
  context: WarningContext,
): readonly Warning[] {
  if (rule.local_pref === undefined) return [];
  const { asn, peer: peers } = bgp;
  const { locationOf, hasHostFile, lacksConfigMap } = context;
  const matches = nameFilter(rule.peers);
  const filter = hostFilter(rule);
  const isEbgp = (peer: PeerDocument) => peer.asn !== undefined && peer.asn !== (peer.local_asn ?? asn);
  const mayReachIbgp = peers.some((peer) => !isEbgp(peer) && mayBeNamed(peer, rule.peers));
  const knowsAllPeers = hasHostFile && !lacksConfigMap && !mayHaveOtherPeers(bgp, index, context);
  const suspends = mayReachIbgp || !knowsAllPeers ? undefined : NO_POOLS;
  return peers.flatMap((peer, position) => {
    if (!isEbgp(peer) || !matches(peerName(peer)) || !matchSameHost(filter, hostFilters[position] ?? filter))
      return [];
    const name = quote(peerName(peer) ?? 'the default gateway');
    const location = locationOf(['bgp', 'peer', position, 'asn']);
    const message = `expected peers of the same ASN, got ${name} of AS ${peer.asn} on ${location}, and LOCAL_PREF is not sent over eBGP: use med or prepend`;
    return [{ path: ['bgp', 'advertise', index, 'local_pref'], message, suspends }];
  });
}

/** Whether the pattern may be for names that do not exist yet, because its fixed start resembles that of none. */
function isPatternForNewNames(pattern: string, names: readonly string[]): boolean {
  const [start = ''] = pattern.split(/[*?]/);
  const starts = names.flatMap((name) => [-1, 0, 1].map((extra) => name.slice(0, start.length + extra)));
  return isPattern(pattern) && (start === '' || closestMatch(start, starts) === undefined);
}

/** Whether other hosts may apply the rule to peers that this host lacks: it is only for some hosts, or a peer is in another file. */
export function mayHaveOtherPeers(
  { advertise: rules, peer: peers }: BgpDocument,
  index: number,
  { writtenHostName = '', fileOf }: WarningContext,
): boolean {
  const { hosts = [], node_selector: nodeSelector } = rules[index] ?? {};
  if (nodeSelector !== undefined || !appliesTo(hosts, writtenHostName)) return true;
  const file = fileOf(['bgp', 'advertise', index]);
  return peers.some((_, position) => fileOf(['bgp', 'peer', position]) !== file);
}

/** Whether a rule's `peers` may match the peer. A default gateway and an `interface` pattern get their names only at run time. */
export function mayBeNamed(peer: PeerDocument, names: readonly string[]): boolean {
  const name = peerName(peer);
  return name === undefined || isPattern(name) || appliesTo(names, name);
}

/** Warns when pools that share an aggregate route match different rules, since only one pool's rules can apply to the route. */
function sharedAggregateWarnings(
  rules: readonly RuleDocument[],
  pools: readonly PoolDocument[],
  { locationOf }: KeyLocator,
): readonly Warning[] {
  const poolMatchers = rules.map((rule) => nameFilter(rule.pools));
  return sharedAggregates(pools).flatMap(({ earlier, later, inner }) => {
    const separates = poolMatchers.map((matches) => matches(earlier.name) !== matches(later.name));
    const restriction = rules.findIndex((each, index) => separates[index] && isRestriction(each));
    const rule = restriction < 0 ? separates.indexOf(true) : restriction;
    if (rule < 0) return [];
    const suspends = restriction < 0 ? undefined : [earlier.name, later.name];
    const [first, second] = [earlier, later].map(
      ({ name, pool }) => `${quote(name)} on ${locationOf(['pool', pool])}`,
    );
    const message = `expected one rule for all pools of an aggregate, got one that matches only one of ${first} and ${second}, which share a route for ${inner.family}`;
    return [{ path: ['bgp', 'advertise', rule, 'pools'], message, suspends }];
  });
}

/** Warns if a rule's `service_selector` makes lbd advertise host routes instead of a pool's aggregate (see `splitsAggregate()`). */
function splitAggregateWarnings(
  rules: readonly RuleDocument[],
  pools: readonly PoolDocument[],
  { locationOf }: KeyLocator,
): readonly Problem[] {
  const poolMatchers = rules.map((rule) => rule.service_selector !== undefined && nameFilter(rule.pools));
  if (!poolMatchers.some(Boolean)) return [];
  const poolsByAggregate = poolsUnderAggregates(pools);
  return pools.flatMap(({ name }, index) => {
    const coveredPools = poolsByAggregate[index] ?? [];
    const rule = poolMatchers.findIndex((matches) => matches !== false && coveredPools.some(matches));
    if (rule < 0) return [];
    const message =
      `expected pools without an aggregate, got ${quote(name)} on ${locationOf(['pool', index])}: the peers of this rule get a host route for each VIP ` +
      'in place of its aggregate. To keep it, limit the rule with pools or peers';
    return [{ path: ['bgp', 'advertise', rule, 'service_selector'], message }];
  });
}

/** Compiles name patterns into a predicate. An empty list matches every name. */
function nameFilter(patterns: readonly string[]): (name: string | undefined) => boolean {
  const matches = nameMatcher(patterns);
  return (name) => patterns.length === 0 || (name !== undefined && matches(name));
}
