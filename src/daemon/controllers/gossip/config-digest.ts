/**
 * An 8-byte digest of the settings that all hosts must share, which each member gossips. It shows that two hosts differ, and names
 * the settings if at most two do.
 *
 * Each item, such as a pool, has a locator x from its name and a value c from its content, both non-zero in GF(2^16). The digest is Σ
 * c, Σ x·c, Σ x²·c and Σ x³·c over all items: the syndromes of a Reed-Solomon code. Equal items cancel out between two digests, and
 * the remainder gives the locators of up to two items. More differences are detected but not named; they look like two with odds of 1
 * in 65,536 per item.
 */

import { createHash } from 'node:crypto';
import type { Config, ExternalIpamConfig, PoolConfig } from '../../../config/types.ts';
import { PROFILES } from '../../../election/settings.ts';
import type { MemberMeta } from '../../../election/types.ts';
import { divide, multiply } from '../../../lib/galois.ts';
import { formatPrefix, formatRange } from '../../../lib/ip.ts';

type DigestItem = { readonly name: string; readonly locator: number; readonly value: number };

/** A setting that differs between two hosts. `locator` hashes its name. `value` is the XOR of both hosts' content hashes (0 if unset). */
type Difference = { readonly locator: number; readonly value: number };

const SYNDROME_COUNT = 4;
/** Describes another host's extra pool whose name did not fit into its gossip. */
const UNKNOWN_POOL_TEXT = 'it has a pool that is missing here (run "lbctl pools" there to see it)';
const SEVERAL_TEXT = 'several settings differ';

/**
 * Each host decides by itself whether it filters ports, so this item is no difference. It is in the digest of a host that has
 * `service_ports_only = true`, as in the last release.
 */
const PORT_FILTER_ITEM = item('firewall.service_ports_only', 'true');

/** What a member gossips about its configuration. */
export type SharedConfig = Pick<MemberMeta, 'configDigest' | 'configMap' | 'pools'>;

/** Builds what this host gossips about its configuration. `configMap` is the revision of the ConfigMap in use. */
export function sharedConfig(config: Config, configMap: string | undefined): SharedConfig {
  const pools = config.pools.map(({ name }) => name);
  return { configDigest: sharedDigest(config), pools, ...(configMap === undefined ? {} : { configMap }) };
}

/** Hashes the settings that all hosts must share into 16 hex digits, which are equal on hosts that agree. */
export function sharedDigest(config: Config): string {
  return sumsOf(sharedItems(config)).map(hex16).join('');
}

/** Describes how another host's shared settings differ from `config`; undefined if they match. */
export function describeDrift(config: Config, other: SharedConfig): string | undefined {
  const items = sharedItems(config);
  const ownSums = sumsOf(items);
  const variants = equivalentSums(other.configDigest).map((sums) => xor(sums, ownSums));
  if (variants.some((sums) => sums.every((sum) => sum === 0))) return undefined;
  const [one] = variants.flatMap((sums) => findOneDifference(sums) ?? []);
  const differences =
    one === undefined ? variants.map((sums) => findTwoDifferences(sums, items)).find(Boolean) : [one];
  return differences === undefined ? SEVERAL_TEXT : describeDifferences(differences, items, other.pools);
}

/** Whether more live hosts share another configuration than this host's. `liveDigests` includes this host's digest. */
export function isOutvoted(ownDigest: string, liveDigests: Iterable<string>): boolean {
  const keyOf = (digest: string) => equivalentSums(digest).map(String).sort().join();
  const groups = Map.groupBy(liveDigests, keyOf);
  const ownCount = groups.get(keyOf(ownDigest))?.length ?? 0;
  return groups.values().some(({ length }) => length > ownCount);
}

/** A digest's sums, with and without `PORT_FILTER_ITEM`. */
function equivalentSums(digest: string): readonly (readonly number[])[] {
  const sums = (digest.match(/.{4}/g) ?? []).map((digits) => Number.parseInt(digits, 16));
  return [sums, xor(sums, sumsOf([PORT_FILTER_ITEM]))];
}

function xor(sums: readonly number[], others: readonly number[]): readonly number[] {
  return sums.map((sum, power) => sum ^ (others[power] ?? 0));
}

/** Given the XOR of two hosts' digests, finds the one setting that differs. Undefined unless exactly one does. */
function findOneDifference(sums: readonly number[]): Difference | undefined {
  const [value = 0, located = 0] = sums;
  if (value === 0 || located === 0) return undefined;
  const locator = divide(located, value);
  const isOne = sums.every((sum, power) => power === 0 || sum === multiply(locator, sums[power - 1] ?? 0));
  return isOne ? { locator, value } : undefined;
}

/** Finds two differing settings from the XOR of two digests. This host must have one of them. Their locators solve x² + ax + b = 0. */
function findTwoDifferences(
  sums: readonly number[],
  items: readonly DigestItem[],
): readonly Difference[] | undefined {
  const [s0 = 0, s1 = 0, s2 = 0, s3 = 0] = sums;
  const determinant = multiply(s1, s1) ^ multiply(s0, s2);
  if (determinant === 0) return undefined;
  const a = divide(multiply(s1, s2) ^ multiply(s0, s3), determinant);
  const b = divide(multiply(s2, s2) ^ multiply(s1, s3), determinant);
  // `a` is the XOR of the two locators, and `b` is their product. Valid locators are distinct and non-zero, so neither can be 0.
  if (a === 0 || b === 0) return undefined;
  const root = items.find(({ locator }) => multiply(locator, locator ^ a) === b)?.locator;
  if (root === undefined) return undefined;
  const value = divide(s1 ^ multiply(root ^ a, s0), a);
  return [
    { locator: root, value },
    { locator: root ^ a, value: s0 ^ value },
  ];
}

/** Formats the differences for an operator. `theirPools` are the pool names that the other host gossiped. */
function describeDifferences(
  differences: readonly Difference[],
  items: readonly DigestItem[],
  theirPools: readonly string[] = [],
): string {
  const missing: string[] = [];
  const differing: string[] = [];
  const missingHere: string[] = [];
  let onlyThereCount = 0;
  for (const { locator, value } of differences) {
    // Several items can match: among hundreds of pools, two names may have the same 16-bit hash.
    const matches = items.filter((one) => one.locator === locator);
    const [first] = matches;
    const name = matches.map((one) => one.name).join(' or ');
    if (first === undefined) {
      onlyThereCount++;
      missingHere.push(...theirPools.map(poolTitle).filter((title) => hash16(title) === locator));
    } else if (matches.length === 1 && first.value === value && name.startsWith('pool ')) missing.push(name);
    else differing.push(name);
  }
  const isRenamed =
    missing.length === 1 && onlyThereCount === 1 && differences[0]?.value === differences[1]?.value;
  if (isRenamed) return `${missing.join()} has a different name there`;
  const parts = [
    phrase(missing, 'is missing there', 'are missing there'),
    phrase(differing, 'differs', 'differ'),
    onlyThereCount === missingHere.length
      ? phrase(missingHere, 'is missing here', 'are missing here')
      : UNKNOWN_POOL_TEXT,
  ];
  return parts.filter((part) => part !== undefined).join(', and ');
}

function phrase(names: readonly string[], singular: string, plural: string): string | undefined {
  if (names.length === 0) return undefined;
  return `${names.join(' and ')} ${names.length === 1 ? singular : plural}`;
}

function sharedItems(config: Config): readonly DigestItem[] {
  const { kubernetes, gossip, local, egress, pools, externalIpams, virtual } = config;
  const items = [
    item('kubernetes.load_balancer_class', kubernetes.loadBalancerClass ?? ''),
    optionalItem('kubernetes.compat', kubernetes.compat.join()),
    optionalItem('local.keep_connections', local.keepConnections ? '' : 'false'),
    optionalItem('local.spread', local.spread === true ? 'true' : ''),
    optionalItem('egress', egress === undefined ? '' : JSON.stringify(egress.inside)),
    ...(config.servicePortsOnly === true ? [PORT_FILTER_ITEM] : []),
    optionalItem('egress.namespaces', egress?.namespaces?.join() ?? ''),
    item('kubernetes.lease_namespace', kubernetes.leaseNamespace),
    // All hosts must agree on the dummy interface and the routing table, because their routing daemons share one configuration.
    item('virtual.interface', virtual.interface),
    item('virtual.type', virtual.type),
    item('virtual.table or protocol', JSON.stringify([virtual.routes?.table, virtual.routes?.protocol])),
    // Token and certificate files are left out, because each host has its own.
    optionalItem('ipam', externalIpams === undefined ? '' : JSON.stringify(externalIpams.map(sharedIpam))),
    optionalItem('address', config.addresses === undefined ? '' : JSON.stringify(config.addresses)),
    ...pools.map((pool) => item(poolTitle(pool.name), JSON.stringify(sharedPool(pool)))),
  ];
  if (gossip === undefined) return items;
  const { excludeLabelledNodes, excludeNetworkUnavailable, excludeNotReady } = gossip;
  // The last release hashes "last" like `true`, and hosts compare their digests during an upgrade.
  const exclusions = [excludeLabelledNodes !== false, excludeNetworkUnavailable !== false];
  return [
    ...items,
    item('gossip.timing', JSON.stringify({ ...PROFILES[gossip.profile], ...gossip.timing })),
    // Like the last release, omit `exclude_not_ready` while it is off.
    item(
      'which Nodes gossip excludes',
      JSON.stringify(excludeNotReady ? [...exclusions, excludeNotReady] : exclusions),
    ),
    optionalItem('gossip.exclude_labelled_nodes', excludeLabelledNodes === true ? 'true' : ''),
  ];
}

function poolTitle(name: string): string {
  return `pool "${name}"`;
}

function sharedIpam({ name, type, url, owner, vrf, tenant, tags }: ExternalIpamConfig): readonly unknown[] {
  return [name, type, url, owner, vrf, tenant, tags];
}

/** Like the last release, omits the rules and `layer2` while a pool has none. */
function sharedPool({ ranges, autoAssign, aggregate, rules, layer2 }: PoolConfig): readonly unknown[] {
  const networks =
    layer2 === undefined ? [] : [[...layer2.subnets.map(formatPrefix), ...layer2.gateways].sort()];
  const baseFields = [ranges.map(formatRange).sort(), autoAssign, aggregate.v4, aggregate.v6, ...networks];
  if (rules === undefined) return baseFields;
  // Hash `externalIpam` as "register", and keep the order of the keys, so that digests match those of the last release.
  const entries = Object.entries(rules).map(([key, value]) => [
    key === 'externalIpam' ? 'register' : key,
    value,
  ]);
  return [...baseFields, Object.fromEntries(entries)];
}

function item(name: string, content: string): DigestItem {
  return { name, locator: hash16(name), value: hash16(content) };
}

/** A digest item that counts only while it is set, so that a release can add it without changing the digest. */
function optionalItem(name: string, content: string): DigestItem {
  return content === '' ? { ...item(name, content), value: 0 } : item(name, content);
}

/** A 16-bit hash that is never 0, because an item with a zero would not show up in the digest. */
function hash16(text: string): number {
  return createHash('sha256').update(text).digest().readUInt16BE(0) || 1;
}

function hex16(value: number): string {
  return value.toString(16).padStart(4, '0');
}

/** The four 16-bit sums that make up the digest: Σ value · locator^n over all items, for n = 0 to 3. */
function sumsOf(items: readonly DigestItem[]): readonly number[] {
  const sums = Array.from({ length: SYNDROME_COUNT }, () => 0);
  for (const { locator, value } of items) {
    let term = value;
    for (let power = 0; power < SYNDROME_COUNT; power++) {
      sums[power] = (sums[power] ?? 0) ^ term;
      term = multiply(term, locator);
    }
  }
  return sums;
}
