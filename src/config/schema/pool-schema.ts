/** The schema of `[[pool]]` in lbd.toml: an IP pool from which Services get VIPs. */

import * as z from 'zod/mini';
import { FAMILY_BITS, familyOf, parsePrefix, parseRange, unusableReason } from '../../lib/ip.ts';
import { MAX_PREFER_SELECTORS } from '../../lib/label-selector.ts';
import { DEFAULT_MAX_LEASES, DEFAULT_POOL, HOST_KEYWORD } from '../defaults.ts';
import { parseDuration } from '../duration.ts';
import {
  checkedText,
  DNS_SUBDOMAIN,
  durationText,
  interfaceRules,
  ipProblem,
  listOf,
  NAME_PATTERN,
  optional,
  selector,
  text,
  wholeNumber,
  withDefault,
} from './schema-text.ts';

const MAX_ADDRESSES_PER_POOL = 1000;
const MAX_RESERVATIONS = 1000;
const MAX_NAMESPACES = 1000;
const MAX_KEEP_RELEASED_MS = 720 * 3_600_000;
const MAX_PER_NAMESPACE = 1_000_000;
const MAX_LEASES = 1_000;
/** The most entries in `[pool.node_interfaces]`. */
export const MAX_NODES = 1_000;
export const MAX_SUBNETS = 16;
/** The most VIPs that one Service can have. lbd reads no more than this from a Service's status. */
export const MAX_VIPS_PER_SERVICE = 16;

/** The name of a namespace (RFC 1123 label), also with `*` and `?`. */
const NAMESPACE_PATTERN = /^(?=.{1,63}$)[a-z0-9*?](?:[-a-z0-9*?]*[a-z0-9*?])?$/;
/** `namespace/name` of a Service. */
const SERVICE_KEY =
  /^(?=[^/]{1,63}\/.{1,63}$)[a-z0-9](?:[-a-z0-9]*[a-z0-9])?\/[a-z0-9](?:[-a-z0-9]*[a-z0-9])?$/;

export function namespaceList() {
  return listOf(
    text(NAMESPACE_PATTERN, 'expected the name of a namespace, or a pattern such as "shop-*"'),
    MAX_NAMESPACES,
    'names',
  );
}

export function poolKeys() {
  return {
    name: withDefault(
      text(DNS_SUBDOMAIN, 'expected a name of lower-case letters, digits, "-" and "."'),
      DEFAULT_POOL,
      'The name of the pool. A Service requests it with the annotation lbd.io/pool.',
    ),
    addresses: optional(
      addressList(poolAddressProblem).check(z.minLength(1, 'expected at least one prefix or range')),
      'IPv4 and IPv6 addresses: CIDR prefixes, ranges "first-last" or single addresses. Pools must not overlap. An entry such as "::1:0/112" follows the network\'s current IPv6 prefix. With ["host"], Services share the host\'s own address in a single-node cluster.',
    ),
    exclude: withDefault(
      addressList(),
      [],
      'Addresses of the pool that lbd does not allocate, as prefixes, ranges or single addresses. A Service that already has one keeps it.',
    ),
    avoid_buggy_ips: withDefault(
      z.boolean(),
      false,
      'Do not allocate IPv4 addresses that end in .0 or .255, which some old network devices block.',
    ),
    auto_assign: withDefault(z.boolean(), true, 'Use this pool for Services that do not request a pool.'),
    namespaces: withDefault(
      namespaceList(),
      [],
      'Restrict the pool to Services in these namespaces: names, or patterns with * and ?. If empty, all namespaces.',
    ),
    namespace_selector: optional(
      selector(),
      'Restrict the pool to namespaces with these labels, in the syntax of "kubectl get -l". In a list, any entry may match. If namespaces is also set, matching either key is enough.',
    ),
    service_selector: optional(
      selector(),
      'Restrict the pool to Services with these labels, in the syntax of "kubectl get -l". In a list, any entry may match.',
    ),
    confine: withDefault(
      z.boolean(),
      false,
      'Prevent the namespaces that this pool selects, with namespaces or namespace_selector, from using pools that are open to all namespaces.',
    ),
    max_per_namespace: optional(
      wholeNumber(1, MAX_PER_NAMESPACE),
      'The maximum number of VIPs per address family that one namespace can get from this pool. Default: no limit.',
    ),
    share: withDefault(
      z.enum(['all', 'namespace', 'none']),
      'all',
      'Which Services with the same lbd.io/sharing-key may share a VIP: "all", only those in the same "namespace", or "none".',
    ),
    keep_released: withDefault(
      z.union([durationText(keepReleasedProblem), z.literal(0)], 'expected a duration such as "1h", or 0'),
      0,
      'How long a released VIP stays reserved for a new Service with the same namespace and name, at most 720h. With 0, other Services get it when no unused address is free.',
    ),
    spread: optional(
      z.boolean(),
      'Make the layer 2 VIPs of this pool active-active. Default: the value of spread in [local].',
    ),
    multi: withDefault(
      z.boolean(),
      false,
      'Allocate one VIP from each prefix or range of the pool to every Service, for hosts in several subnets. This allows at most 16 entries. The annotation lbd.io/multi sets it for one Service.',
    ),
    order: withDefault(
      z.enum(['lowest', 'balanced']),
      'lowest',
      'The allocation order: "lowest" picks the lowest unused address of the pool, "balanced" picks from the least used prefix or range. Released addresses go last.',
    ),
    ipam: optional(
      text(DNS_SUBDOMAIN, 'expected "dhcp" or the name of an [[ipam]]'),
      'The name of the [[ipam]] in which lbd records the VIPs of this pool. lbd skips addresses that are in use there. With "dhcp", lbd leases each VIP from a DHCP server and accepts only leases within the pool. Default: none.',
    ),
    max_leases: optional(
      wholeNumber(1, MAX_LEASES),
      `With ipam = "dhcp": the maximum number of leases for this pool, 1 to 1000. Default: ${DEFAULT_MAX_LEASES}.`,
    ),
    cilium_lb_ipam: optional(
      z.enum(['none']),
      'With addresses = ["host"] on Cilium: "none" confirms that Cilium runs with defaultLBServiceIPAM=none. Until it is set, new Services get no VIP from the pool. Default: not confirmed.',
    ),
    interfaces: withDefault(
      interfaceRules(),
      [],
      'The network interfaces for the VIPs of this pool, in the same format as in [local]. If empty, those of [local] apply.',
    ),
    layer2: optional(
      z.boolean(),
      "Announce the VIPs of this pool by ARP and NDP even outside the hosts' subnets, instead of routing them. Default: true if subnets is set, otherwise false.",
    ),
    subnets: withDefault(
      listOf(checkedText(subnetProblem), MAX_SUBNETS, 'prefixes'),
      [],
      'The subnets that contain the addresses of a layer 2 pool, if the hosts have no address in them. Replies to their VIPs leave through the interface of the pool.',
    ),
    gateways: withDefault(
      listOf(checkedText(ipProblem), MAX_SUBNETS, 'addresses'),
      [],
      'The router of each of the subnets, for replies to remote clients. A host that does not reach it leaves the VIPs to hosts that do. An IPv6 gateway may be link-local.',
    ),
    node_selector: optional(
      selector(),
      'Serve the VIPs of the pool only from nodes with these labels, in the syntax of "kubectl get -l". In a list, any entry may match. Default: all hosts.',
    ),
    prefer_nodes: optional(
      selector(MAX_PREFER_SELECTORS),
      'Up to 16 label selectors, in order of preference. Matching nodes serve the VIPs of the pool while they are available; otherwise any eligible node does. Requires [gossip]. Default: no preference.',
    ),
    node_interfaces: optional(
      nodeInterfaces(),
      'The network interfaces of nodes whose NICs have other names. An entry replaces the interfaces of the pool on its nodes.',
    ),
    aggregate: optional(
      z.strictObject(aggregateKeys()),
      'Advertise aggregate prefixes instead of one host route per routed VIP. Routers then send the traffic for the whole prefix to the lbd hosts.',
    ),
    reserve: optional(
      reservations(),
      'Addresses of the pool that are reserved for specific Services, which need not exist yet. Other Services cannot get them.',
    ),
  };
}

function addressList(problemOf = addressesProblem) {
  return listOf(checkedText(problemOf), MAX_ADDRESSES_PER_POOL, 'prefixes and ranges');
}

export function subnetProblem(value: string): string | undefined {
  const prefix = parsePrefix(value);
  if (!prefix.ok) return prefix.error;
  const { network, length } = prefix.value;
  const bits = FAMILY_BITS[familyOf(network)];
  if (length === 0 || length === bits)
    return `expected the subnet of the network, with a prefix length of 1 to ${bits - 1}`;
  return unusableReason(network) === undefined
    ? undefined
    : 'expected a subnet of routable unicast addresses';
}

let keySchemas: ReadonlyMap<string, z.core.$ZodType> | undefined;

/** Undefined if a pool has no such key. The schemas are kept, because building them takes longer than validating a file. */
export function poolKeySchema(key: string): z.core.$ZodType | undefined {
  keySchemas ??= new Map(Object.entries(poolKeys()));
  return keySchemas.get(key);
}

/** Whether a pool's key takes a list. Below `[pool.node_interfaces]`, it would silently become the name of a Node. */
function isListKey(key: string): boolean {
  const schema = poolKeySchema(key);
  return schema !== undefined && takesList(schema);
}

function takesList(schema: z.core.$ZodType): boolean {
  const { def } = (schema as z.core.$ZodTypes)._zod;
  if (def.type === 'union') return def.options.some(takesList);
  return 'innerType' in def ? takesList(def.innerType) : def.type === 'array';
}

function nodeKeyProblem(key: string): string | undefined {
  if (isListKey(key))
    return 'expected the name of a Node (write the keys of the pool above [pool.node_interfaces])';
  return NAME_PATTERN.test(key) ? undefined : 'expected the name of a Node, or a pattern with * and ?';
}

function keepReleasedProblem(value: string): string | undefined {
  const duration = parseDuration(value);
  if (!duration.ok) return duration.error;
  return duration.value <= MAX_KEEP_RELEASED_MS ? undefined : 'expected at most 720h';
}

function nodeInterfaces() {
  return z
    .record(
      checkedText(nodeKeyProblem),
      interfaceRules().check(
        z.minLength(1, 'expected at least one interface (node_selector keeps a pool off a node)'),
        z.describe(
          'The key is the name of a Node, or a pattern with * and ?. The entry with the exact name applies, or else the first pattern that matches.',
        ),
      ),
    )
    .check(
      z.refine((nodes) => Object.keys(nodes).length <= MAX_NODES, `expected at most ${MAX_NODES} Nodes`),
    );
}

function reservations() {
  return z
    .record(
      text(SERVICE_KEY, 'expected the namespace and name of a Service such as "shop/web"'),
      z
        .array(checkedText(ipProblem))
        .check(
          z.minLength(1, 'expected at least one address'),
          z.maxLength(MAX_VIPS_PER_SERVICE, `expected at most ${MAX_VIPS_PER_SERVICE} addresses`),
          z.describe(
            'The key is the namespace and name of the Service. It gets these addresses, even excluded ones, unless it requests others.',
          ),
        ),
    )
    .check(
      z.refine(
        (services) => Object.keys(services).length <= MAX_RESERVATIONS,
        `expected at most ${MAX_RESERVATIONS} Services`,
      ),
    );
}

function aggregateKeys() {
  return {
    v4: optional(wholeNumber(8, 32), 'The length of the IPv4 prefixes, 8 to 32. Default: one route per VIP.'),
    v6: optional(
      wholeNumber(16, 128),
      'The length of the IPv6 prefixes, 16 to 128. Default: one route per VIP.',
    ),
  };
}

function poolAddressProblem(value: string): string | undefined {
  return value === HOST_KEYWORD ? undefined : addressesProblem(value);
}

function addressesProblem(value: string): string | undefined {
  const range = parseRange(value);
  if (range.ok) return undefined;
  if (!/^[\s0-9a-fA-F:.]+[/-]/.test(value)) {
    return 'expected an address, a prefix such as 10.0.0.0/24 or a range such as 10.0.0.200-10.0.0.220';
  }
  return range.error;
}
