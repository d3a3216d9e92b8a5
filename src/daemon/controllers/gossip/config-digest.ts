import { createHash } from 'node:crypto';
import type { Config, ExternalIpamConfig, PoolConfig } from '../../../config/types.ts';
import { PROFILES } from '../../../election/settings.ts';
import type { MemberMeta } from '../../../election/types.ts';
import { divide, multiply } from '../../../lib/galois.ts';
import { formatRange } from '../../../lib/ip.ts';

/**
 * A digest of the settings that all hosts of a cluster must share, in eight bytes that each member gossips. It shows that two
 * hosts differ, and also names the differences if there are only one or two.
 *
 * An item, such as a pool, has a locator x from its name and a value c from its content. Both are numbers of GF(2^16) and not
 * 0. The digest is the sums Σ c, Σ x·c, Σ x²·c and Σ x³·c over all items: the syndromes of a Reed-Solomon code. Equal items
 * cancel out in the difference between two hosts' sums, and this difference gives the locators of up to two items. More
 * differences are detected but not named: the odds that they look like two are one to 65,536 for each item.
 *
 * Older versions of lbd send only the first two sums, which name one difference.
 */

type Item = { readonly name: string; readonly locator: number; readonly value: number };

/** A difference in one item: the sum of its values on both hosts. If only one host has the item, that is its value. */
type Difference = { readonly locator: number; readonly value: number };

const SUMS = 4;
/** The digest has only a hash of the name. Gossip brings the name itself, unless it is too long or that host has an older lbd. */
const ONLY_THERE = 'it has a pool that is missing here (run "lbctl pools" there to see it)';
const SEVERAL = 'several settings differ';

/** What a member announces of its configuration. */
export type SharedConfig = Pick<MemberMeta, 'configDigest' | 'configMap' | 'pools'>;

/** `configMap`: the revision of the ConfigMap in use. */
export function sharedConfig(config: Config, configMap: string | undefined): SharedConfig {
  const pools = config.pools.map(({ name }) => name);
  return { configDigest: sharedDigest(config), pools, ...(configMap === undefined ? {} : { configMap }) };
}

/** Sixteen hex digits, equal on hosts that share all these settings. */
export function sharedDigest(config: Config): string {
  return sumsOf(sharedItems(config)).map(hex16).join('');
}

/** How a host with `other` differs from one with `config`, in words; undefined when it does not. */
export function describeDrift(config: Config, other: SharedConfig): string | undefined {
  const items = sharedItems(config);
  const theirs = (other.configDigest.match(/.{4}/g) ?? []).map((digits) => Number.parseInt(digits, 16));
  const own = sumsOf(items);
  const sums = theirs.map((sum, power) => sum ^ (own[power] ?? 0));
  if (sums.every((sum) => sum === 0)) return undefined;
  const one = findOne(sums);
  if (sums.length < SUMS) {
    const isNamed = items.some(({ locator }) => locator === one?.locator);
    return one !== undefined && isNamed ? inWords([one], items) : `${ONLY_THERE}, or ${SEVERAL}`;
  }
  const found = one === undefined ? findTwo(sums, items) : [one];
  return found === undefined ? SEVERAL : inWords(found, items, other.pools);
}

/**
 * Whether more hosts share another digest than have `own`. `living` has the digests of all living hosts, this one among them.
 * Older versions of lbd send only the first half.
 */
export function isOutvoted(own: string, living: Iterable<string>): boolean {
  const counts = new Map<string, number>();
  for (const digest of living) {
    const key = digest.slice(0, SHORTEST_DIGEST);
    counts.set(key, (counts.get(key) ?? 0) + 1);
  }
  const agreeing = counts.get(own.slice(0, SHORTEST_DIGEST)) ?? 0;
  return Math.max(0, ...counts.values()) > agreeing;
}

const SHORTEST_DIGEST = 8;

/** The only difference, if the sums are those of one. */
function findOne(sums: readonly number[]): Difference | undefined {
  const [value = 0, located = 0] = sums;
  if (value === 0 || located === 0) return undefined;
  const locator = divide(located, value);
  const isOne = sums.every((sum, power) => power === 0 || sum === multiply(locator, sums[power - 1] ?? 0));
  return isOne ? { locator, value } : undefined;
}

/** Two differences, of which at least one is in an item of this host: their locators are the roots of x² + ax + b. */
function findTwo(sums: readonly number[], items: readonly Item[]): readonly Difference[] | undefined {
  const [s0 = 0, s1 = 0, s2 = 0, s3 = 0] = sums;
  const determinant = multiply(s1, s1) ^ multiply(s0, s2);
  if (determinant === 0) return undefined;
  const a = divide(multiply(s1, s2) ^ multiply(s0, s3), determinant);
  const b = divide(multiply(s2, s2) ^ multiply(s1, s3), determinant);
  // The two locators are different, and neither is 0.
  if (a === 0 || b === 0) return undefined;
  const root = items.find(({ locator }) => multiply(locator, locator ^ a) === b)?.locator;
  if (root === undefined) return undefined;
  const value = divide(s1 ^ multiply(root ^ a, s0), a);
  return [
    { locator: root, value },
    { locator: root ^ a, value: s0 ^ value },
  ];
}

/** `theirPools`: the names that the other host told. */
function inWords(
  differences: readonly Difference[],
  items: readonly Item[],
  theirPools: readonly string[] = [],
): string {
  const missing: string[] = [];
  const differing: string[] = [];
  const missingHere: string[] = [];
  let onlyThere = 0;
  for (const { locator, value } of differences) {
    // Among hundreds of pools, two may have the same locator.
    const found = items.filter((one) => one.locator === locator);
    const [first] = found;
    const name = found.map((one) => one.name).join(' or ');
    if (first === undefined) {
      onlyThere++;
      missingHere.push(...theirPools.map(poolTitle).filter((title) => hash16(title) === locator));
    } else if (found.length === 1 && first.value === value && name.startsWith('pool ')) missing.push(name);
    else differing.push(name);
  }
  const isRenamed =
    missing.length === 1 && onlyThere === 1 && differences[0]?.value === differences[1]?.value;
  if (isRenamed) return `${missing.join()} has a different name there`;
  const parts = [
    phrase(missing, 'is missing there', 'are missing there'),
    phrase(differing, 'differs', 'differ'),
    onlyThere === missingHere.length
      ? phrase(missingHere, 'is missing here', 'are missing here')
      : ONLY_THERE,
  ];
  return parts.filter((part) => part !== undefined).join(', and ');
}

function phrase(names: readonly string[], ofOne: string, ofTwo: string): string | undefined {
  if (names.length === 0) return undefined;
  return `${names.join(' and ')} ${names.length === 1 ? ofOne : ofTwo}`;
}

function sharedItems(config: Config): readonly Item[] {
  const { kubernetes, gossip, local, egress, pools, registers, virtual } = config;
  const items = [
    item('kubernetes.load_balancer_class', kubernetes.loadBalancerClass ?? ''),
    newerItem('kubernetes.compat', kubernetes.compat.join()),
    newerItem('local.keep_connections', local.keepConnections ? '' : 'false'),
    newerItem('local.spread', local.spread === true ? 'true' : ''),
    newerItem('egress', egress === undefined ? '' : JSON.stringify(egress.inside)),
    newerItem('firewall.service_ports_only', config.servicePortsOnly === true ? 'true' : ''),
    newerItem('egress.namespaces', egress?.namespaces?.join() ?? ''),
    item('kubernetes.lease_namespace', kubernetes.leaseNamespace),
    // All hosts use the same routing daemon configuration, which names the link and the table.
    item('virtual.interface', virtual.interface),
    item('virtual.type', virtual.type),
    item('virtual.table or protocol', JSON.stringify([virtual.routes?.table, virtual.routes?.protocol])),
    // Each host has its own files for the token and the certificates.
    newerItem('ipam', registers === undefined ? '' : JSON.stringify(registers.map(sharedRegister))),
    newerItem('address', config.addresses === undefined ? '' : JSON.stringify(config.addresses)),
    ...pools.map((pool) => item(poolTitle(pool.name), JSON.stringify(sharedPool(pool)))),
  ];
  if (gossip === undefined) return items;
  const { excludeLabelledNodes, excludeNetworkUnavailable, excludeNotReady } = gossip;
  // Older versions of lbd have `true` where later ones have "last", which is the default of both.
  const exclusions = [excludeLabelledNodes !== false, excludeNetworkUnavailable];
  return [
    ...items,
    item('gossip.timing', JSON.stringify({ ...PROFILES[gossip.profile], ...gossip.timing })),
    // Older versions of lbd do not have this setting. Leave it out while it is off, so that the digests are equal.
    item(
      'which Nodes gossip excludes',
      JSON.stringify(excludeNotReady ? [...exclusions, excludeNotReady] : exclusions),
    ),
    newerItem('gossip.exclude_labelled_nodes', excludeLabelledNodes === true ? 'true' : ''),
  ];
}

function poolTitle(name: string): string {
  return `pool "${name}"`;
}

function sharedRegister({
  name,
  type,
  url,
  owner,
  vrf,
  tenant,
  tags,
}: ExternalIpamConfig): readonly unknown[] {
  return [name, type, url, owner, vrf, tenant, tags];
}

/** Older versions of lbd know no rules. Leave them out while a pool has none, so that the digests are equal. */
function sharedPool({ ranges, autoAssign, aggregate, rules }: PoolConfig): readonly unknown[] {
  const known = [ranges.map(formatRange).sort(), autoAssign, aggregate.v4, aggregate.v6];
  return rules === undefined ? known : [...known, rules];
}

function item(name: string, content: string): Item {
  return { name, locator: hash16(name), value: hash16(content) };
}

/** For a setting that older versions of lbd do not have. Unset, it adds nothing to the sums, so that the digests are equal. */
function newerItem(name: string, content: string): Item {
  return content === '' ? { ...item(name, content), value: 0 } : item(name, content);
}

/** Never 0, which would make an item invisible. */
function hash16(text: string): number {
  return createHash('sha256').update(text).digest().readUInt16BE(0) || 1;
}

function hex16(value: number): string {
  return value.toString(16).padStart(4, '0');
}

/** The sum of the values, each times its locator to the power of 0, 1, 2 and 3. */
function sumsOf(items: readonly Item[]): readonly number[] {
  const sums = Array.from({ length: SUMS }, () => 0);
  for (const { locator, value } of items) {
    let term = value;
    for (let power = 0; power < SUMS; power++) {
      sums[power] = (sums[power] ?? 0) ^ term;
      term = multiply(term, locator);
    }
  }
  return sums;
}
