import { assert } from '../lib/assert.ts';
import type { Prefix } from '../lib/ip.ts';
import {
  compareIps,
  FAMILY_BITS,
  familyOf,
  type Ip,
  type IpRange,
  parseIp,
  parsePrefix,
  parseRange,
} from '../lib/ip.ts';
import { withPlainDashes } from '../lib/text/lookalikes.ts';
import { parseCheck } from './check-url.ts';
import { parseCommunity } from './community.ts';
import { DEFAULT_LEASES, DEFAULT_ROUTES, DHCP, HOST } from './defaults.ts';
import { parseDuration, parseFineDuration } from './duration.ts';
import type { BgpDocument } from './schema/bgp-schema.ts';
import { KNOBS } from './schema/gossip-schema.ts';
import { type ConfigDocument, parseListen } from './schema/schema.ts';
import { parseSeed } from './seed.ts';

/**
 * Converts a checked document into the configuration that the rest of lbd reads. `types.ts` names the types of the results. The
 * schema describes the keys; comments here say what it does not. Durations are in milliseconds.
 *
 * Hosts compare digests of their configurations, so that equal ones must look equal in every version: a key that `present()`
 * leaves out stays absent.
 */

export type ConfigDefaults = {
  /** The system's host name. */
  readonly hostName: string;
};

/** `isNamed`: the document names the link for virtual addresses. Otherwise lbd may choose another name, because of Calico. */
export function toConfig(document: ConfigDocument, defaults: ConfigDefaults, isNamed: boolean) {
  const { host, kubernetes, local, virtual, egress, metrics, gossip, bgp } = document;
  const registers = document.ipam.map((register) => register.name);
  const name = host.name ?? defaults.hostName;
  return {
    host: { name, node: host.node ?? name.toLowerCase() },
    kubernetes: {
      kubeconfig: kubernetes.kubeconfig,
      context: kubernetes.context,
      loadBalancerClass: kubernetes.load_balancer_class,
      compat: kubernetes.compat,
      leaseNamespace: kubernetes.lease_namespace,
      healthCheckNodePorts: kubernetes.health_check_node_ports,
      ...present({ configMap: kubernetes.config_map }),
    },
    pools: document.pool.flatMap((pool) => toPool(pool, isOfDhcp(pool.ipam, registers)) ?? []),
    ...present({
      addresses: filled(document.address.map(toStaticAddress)),
      registers: filled(document.ipam.map(toRegister)),
    }),
    local: {
      interfaces: local.interfaces,
      prefix: local.prefix,
      /** Whole seconds; 0: permanent. */
      lifetimeMs: durationMs(local.lifetime),
      /** 0: never. */
      announceIntervalMs: durationMs(local.announce_interval),
      keepConnections: local.keep_connections,
      ...present({ skipsVerification: !local.verify_vips || undefined }),
      ...present({ spread: local.spread || undefined }),
      ...present({ forbidsSpreadAnnotation: !local.allow_spread_annotation || undefined }),
    },
    interfaces: document.interface.map((table) => ({
      name: table.name,
      sourceRouting: table.source_routing,
      gateways: table.gateways.map(toIp),
    })),
    virtual: {
      interface: virtual.interface,
      ...present({ isNamed: isNamed || undefined }),
      type: virtual.type,
      routes: ownRoutes(virtual),
    },
    /** Not in `virtual`, which only a restart applies. */
    ...present({ hasExternalRouting: virtual.external_routing || undefined }),
    ...present({
      egress: egress.enabled
        ? {
            inside: egress.inside.map(toPrefix),
            ...present({ namespaces: filled(egress.namespaces.toSorted()) }),
          }
        : undefined,
    }),
    ...present({ ignoresDeadNodes: !document.dead_nodes.enabled || undefined }),
    ...present({ resetsEarly: document.dead_nodes.reset_early || undefined }),
    ...present({ servicePortsOnly: document.firewall.service_ports_only }),
    arp: { enforceSysctls: document.arp.enforce_sysctls },
    /** Undefined: this host works alone and takes every address that it can. */
    gossip: gossip && toGossip(gossip),
    /** Undefined: lbd tells no router anything. */
    bgp: bgp && toBgp(bgp),
    control: document.control,
    metrics: {
      listen: metrics.listen === undefined ? undefined : parseListen(metrics.listen),
      ...present({ statusPage: metrics.status_page || undefined }),
    },
    state: document.state,
    log: document.log,
  };
}

/** Undefined for the [[pool]] of the shipped file, which has no addresses yet. */
function toPool(pool: ConfigDocument['pool'][number], isDhcp: boolean) {
  if (pool.addresses === undefined) return undefined;
  const addresses = pool.addresses.map(withPlainDashes);
  return {
    name: pool.name,
    /** As written, for messages. */
    addresses,
    ranges: addresses.filter((each) => each !== HOST).map(toRange),
    autoAssign: pool.auto_assign,
    ...present({ interfaces: filled(pool.interfaces) }),
    aggregate: { v4: pool.aggregate?.v4, v6: pool.aggregate?.v6 },
    ...present({ rules: toRules(pool, isDhcp) }),
  };
}

/**
 * The rules for giving the addresses of a pool; undefined when it has none. They never take an address from a Service. Lists
 * without an order are sorted, so that pools with the same meaning have equal rules.
 */
function toRules(pool: ConfigDocument['pool'][number], isDhcp: boolean) {
  const reserved = Object.entries(pool.reserve ?? {})
    .toSorted(([left], [right]) => (left < right ? -1 : 1))
    .map(([service, texts]) => [service, [...new Set(texts.map(toIp))].sort(compareIps)] as const);
  const rules = present({
    /** In ascending order of their first address. */
    exclude: filled(
      pool.exclude
        .map(toRange)
        .toSorted((left, right) => compareIps(left.first, right.first) || compareIps(left.last, right.last)),
    ),
    avoidBuggyIps: pool.avoid_buggy_ips || undefined,
    namespaces: filled(pool.namespaces.toSorted()),
    /** Selectors as `parseLabelSelector()` takes them, of which one has to fit. */
    namespaceSelector: toSelectors(pool.namespace_selector),
    serviceSelector: toSelectors(pool.service_selector),
    nodeSelector: toSelectors(pool.node_selector),
    /** The most preferred first. */
    preferNodes: pool.prefer_nodes === undefined ? undefined : [pool.prefer_nodes].flat(),
    confine: pool.confine || undefined,
    maxPerNamespace: pool.max_per_namespace,
    share: pool.share === 'all' ? undefined : pool.share,
    keepReleasedMs: durationMs(pool.keep_released) || undefined,
    multi: pool.multi || undefined,
    spread: pool.spread,
    order: pool.order === 'lowest' ? undefined : pool.order,
    /** The name of the register that has to agree. */
    register: isDhcp ? undefined : pool.ipam,
    /** `addresses` is ["host"]: Services get the host's own addresses, which are in no `ranges`. */
    isOfHost: pool.addresses?.includes(HOST) || undefined,
    ciliumLbIpam: pool.cilium_lb_ipam,
    /** A DHCP server gives the addresses of the pool, at most this many of them. */
    maxLeases: isDhcp ? (pool.max_leases ?? DEFAULT_LEASES) : undefined,
    /** The addresses for single Services, by `namespace/name`. */
    reserve: reserved.length === 0 ? undefined : Object.fromEntries(reserved),
  });
  return Object.keys(rules).length === 0 ? undefined : rules;
}

function toSelectors(written: string | readonly string[] | undefined): readonly string[] | undefined {
  return written === undefined ? undefined : [written].flat().toSorted();
}

/** Whether a DHCP server gives the addresses of the pool. An [[ipam]] of this name goes before that meaning. */
export function isOfDhcp(ipam: unknown, registers: readonly unknown[]): boolean {
  return ipam === DHCP && !registers.includes(DHCP);
}

function toStaticAddress(table: ConfigDocument['address'][number]) {
  const check = table.check === undefined ? undefined : parseCheck(table.check);
  return {
    name: table.name,
    /** One of each family at most. */
    ips: [table.v4, table.v6].flatMap((text) => parseIp(text ?? '') ?? []),
    hosts: table.hosts,
    ...present({ check: check?.ok === true ? check.value : undefined }),
    timeoutMs: durationMs(table.timeout),
    ...present({ spread: table.spread || undefined }),
  };
}

function toRegister(register: ConfigDocument['ipam'][number]) {
  const { name, type, url, owner, vrf, tenant } = register;
  const { origin, pathname } = new URL(url);
  return {
    name,
    type,
    /** Without a slash at its end, as paths are added to it. */
    url: `${origin}${pathname}`.replace(/\/+$/, ''),
    owner,
    ...present({
      tokenFile: register.token_file,
      caFile: register.ca_file,
      vrf,
      tenant,
      tags: filled(register.tags),
    }),
  };
}

/** Table and protocol of routes that lbd creates. Undefined: the kernel creates one for each address's prefix. */
function ownRoutes({ table, protocol }: ConfigDocument['virtual']) {
  if (table === undefined && protocol === undefined) return undefined;
  return { table: table ?? DEFAULT_ROUTES.table, protocol: protocol ?? DEFAULT_ROUTES.protocol };
}

function toGossip(gossip: NonNullable<ConfigDocument['gossip']>) {
  const { port } = gossip;
  return {
    seeds: gossip.seeds.map((text) => checked(parseSeed(text, port))),
    discover: gossip.discover,
    port,
    bind: gossip.bind.map(toPrefix),
    label: gossip.label,
    /** Undefined: without keys. */
    keyFile: gossip.insecure ? undefined : gossip.key_file,
    /** Accepted sources; empty: all. */
    allow: gossip.allow.map(toPrefix),
    profile: gossip.profile,
    timing: toTiming(gossip.timing),
    weight: gossip.weight,
    isolation: gossip.isolation,
    /** Undefined: the gateways; empty: none. */
    reference: gossip.reference?.map(toIp),
    drainOnStop: gossip.drain_on_stop,
    preempt: gossip.preempt,
    excludeLabelledNodes: gossip.exclude_labelled_nodes,
    excludeNetworkUnavailable: gossip.exclude_network_unavailable,
    excludeNotReady: gossip.exclude_not_ready,
  };
}

/** By the names of the election's settings; only those that are set. */
type Timing = { [Name in (typeof KNOBS)[keyof typeof KNOBS]['name']]?: number };

function toTiming(written: NonNullable<ConfigDocument['gossip']>['timing']): Timing {
  const timing: Timing = {};
  for (const [key, { name }] of Object.entries(KNOBS)) {
    const value = written[key as keyof typeof KNOBS];
    if (value !== undefined)
      timing[name] = typeof value === 'number' ? value : checked(parseFineDuration(value));
  }
  return timing;
}

export function toBgp(bgp: BgpDocument) {
  return {
    asn: bgp.asn,
    routerId: bgp.router_id === undefined ? undefined : toIp(bgp.router_id),
    peers: bgp.peer.map((peer) => toPeer(peer, bgp.asn)),
    /** The first rule that matches a route and a peer applies. */
    rules: bgp.advertise.map((rule) => ({
      pools: rule.pools,
      peers: rule.peers,
      hosts: rule.hosts,
      ...present({
        family: rule.family,
        nodeSelector: toSelectors(rule.node_selector),
        serviceSelector: toSelectors(rule.service_selector),
      }),
      communities: rule.communities.map((text) => checked(parseCommunity(text))),
      med: rule.med,
      localPref: rule.local_pref,
      prepend: rule.prepend,
      weight: rule.weight,
      local: rule.local,
      withhold: rule.withhold,
    })),
  };
}

/** For `bfd = true`. */
const USUAL_BFD = '300ms';

function toPeer(peer: BgpDocument['peer'][number], asn: number) {
  const bfd = peer.bfd === true ? USUAL_BFD : peer.bfd || undefined;
  return {
    name: peer.name,
    address: peer.address === undefined ? undefined : toIp(peer.address),
    interface: peer.interface,
    ...present({ gateway: peer.gateway }),
    port: peer.port,
    asn: peer.asn,
    localAsn: peer.local_asn ?? asn,
    /** Connect from the host's own address in this prefix. */
    source: peer.source === undefined ? undefined : toPrefix(peer.source),
    passwordFile: peer.password_file,
    holdTimeMs: checked(parseFineDuration(peer.hold_time)),
    /** Interval between BFD packets; undefined: no BFD. */
    bfdMs: bfd === undefined ? undefined : checked(parseFineDuration(bfd)),
    ttlSecurity: peer.ttl_security,
    maxPrefixes: peer.max_prefixes,
    hosts: peer.hosts,
    ...present({ nodeSelector: toSelectors(peer.node_selector) }),
  };
}

/** Leaves out keys without a value. */
function present<Table extends object>(
  table: Table,
): { [Key in keyof Table]?: Exclude<Table[Key], undefined> } {
  return Object.fromEntries(Object.entries(table).filter(([, value]) => value !== undefined)) as Table;
}

function filled<List extends readonly unknown[]>(list: List): List | undefined {
  return list.length === 0 ? undefined : list;
}

/** 0 means "never" or "for ever" and needs no unit. */
export function durationMs(written: string | 0): number {
  const duration = written === 0 ? undefined : parseDuration(written);
  return duration === undefined ? 0 : checked(duration.ok ? duration.value : undefined);
}

function toIp(text: string): Ip {
  return checked(parseIp(text));
}

export function toRange(text: string): IpRange {
  const range = parseRange(text);
  return checked(range.ok ? range.value : undefined);
}

/** A single address becomes a prefix with only that address. */
function toPrefix(text: string): Prefix {
  const ip = parseIp(text);
  if (ip !== undefined) return { network: ip, length: FAMILY_BITS[familyOf(ip)] };
  const prefix = parsePrefix(text);
  return checked(prefix.ok ? prefix.value : undefined);
}

function checked<Value>(value: Value | undefined): Value {
  assert(value !== undefined, 'the schema checked all values');
  return value;
}
