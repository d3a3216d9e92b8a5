/**
 * Converts a validated TOML document into the `Config` that the rest of lbd reads (see `types.ts`). The schema documents the keys.
 *
 * A switch keeps the name and the sense of its key: `hand_over_on_cordon` is `handOverOnCordon`.
 *
 * Hosts compare digests of their configurations across versions. The field names of pool rules and of static addresses are hashed
 * (`config-digest.ts`), so do not rename them, and keep unset keys absent (`omitUndefined()`).
 */

import { assert } from '../lib/assert.ts';
import {
  compareIps,
  hostPrefixOf,
  type Ip,
  type IpRange,
  type Prefix,
  parseIp,
  parsePrefix,
  parseRange,
} from '../lib/ip.ts';
import { withPlainDashes } from '../lib/text/non-ascii.ts';
import { parseCheckUrl } from './check-url.ts';
import { parseCommunity } from './community.ts';
import { DEFAULT_MAX_LEASES, DEFAULT_ROUTES, DHCP, HOST_KEYWORD } from './defaults.ts';
import { parseDuration, parseFineDuration } from './duration.ts';
import type { BgpDocument } from './schema/bgp-schema.ts';
import { TIMING_KEYS } from './schema/gossip-schema.ts';
import { type ConfigDocument, parseListen } from './schema/schema.ts';
import { parseSeed } from './seed.ts';

export type ConfigDefaults = { readonly hostName: string };

/** Builds the `Config`. `isNamed` is true if the user set `virtual.interface`; otherwise lbd may choose a name that suits Calico. */
export function toConfig(document: ConfigDocument, defaults: ConfigDefaults, isNamed: boolean) {
  const { host, kubernetes, local, virtual, egress, metrics, gossip, bgp } = document;
  const ipamNames = document.ipam.map(({ name }) => name);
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
      verifyForwarding: kubernetes.verify_forwarding,
      ...omitUndefined({ configMap: kubernetes.config_map }),
    },
    pools: document.pool.flatMap((pool) => toPool(pool, usesDhcp(pool.ipam, ipamNames)) ?? []),
    ...omitUndefined({
      addresses: nonEmpty(document.address.map(toStaticAddress)),
      externalIpams: nonEmpty(document.ipam.map(toExternalIpam)),
    }),
    local: {
      interfaces: local.interfaces,
      prefix: local.prefix,
      ...omitUndefined({ prefixByVip: toPrefixByVip(document.address) }),
      /** The kernel removes a layer 2 VIP that lbd has not renewed for this long (whole seconds). 0 means never. */
      lifetimeMs: durationMs(local.lifetime),
      /** How often to repeat the gratuitous ARP or NDP announcement of each VIP; 0 for never. */
      announceIntervalMs: durationMs(local.announce_interval),
      keepConnections: local.keep_connections,
      handOverOnCordon: local.hand_over_on_cordon,
      delayResets: local.delay_resets,
      verifyVips: local.verify_vips,
      ...omitUndefined({
        replyMarkMask: local.reply_mark_mask === undefined ? undefined : Number(local.reply_mark_mask),
      }),
      ...omitUndefined({ spread: local.spread || undefined }),
      allowSpreadAnnotation: local.allow_spread_annotation,
    },
    interfaces: document.interface.map((table) => ({
      name: table.name,
      ...omitUndefined({ sourceRouting: table.source_routing, replyViaGateway: table.reply_via_gateway }),
      gateways: table.gateways.map(toIp),
    })),
    virtual: {
      interface: virtual.interface,
      ...omitUndefined({ isNamed: isNamed || undefined }),
      type: virtual.type,
      routes: toRouteSettings(virtual),
    },
    /** The keys of `[virtual]` that a reload applies. Any change in `virtual` needs a restart. */
    reloadableVirtual: {
      externalRouting: virtual.external_routing,
      keepConnections: virtual.keep_connections ?? local.keep_connections,
      /** The file asks for the ring, so status says where it does not work. */
      requiresRing: virtual.keep_connections === true,
      relayMtuErrors: virtual.relay_mtu_errors,
    },
    ...omitUndefined({
      egress: egress.enabled
        ? {
            inside: egress.inside.map(toPrefix),
            ...omitUndefined({ namespaces: nonEmpty(egress.namespaces.toSorted()) }),
          }
        : undefined,
    }),
    deadNodes: { enabled: document.dead_nodes.enabled, resetEarly: document.dead_nodes.reset_early },
    /** `auto` if the key is unset. The eBPF program has nothing to do without `[gossip]`. */
    ebpf: { enabled: gossip !== undefined && (document.ebpf.enabled ?? ('auto' as const)) },
    ...omitUndefined({ servicePortsOnly: document.firewall.service_ports_only }),
    arp: { enforceSysctls: document.arp.enforce_sysctls },
    /** Undefined without `[gossip]`: this host runs standalone and acquires every VIP that it can serve. */
    gossip: gossip && toGossip(gossip),
    bgp: bgp && toBgp(bgp),
    control: document.control,
    metrics: {
      listen: metrics.listen === undefined ? undefined : parseListen(metrics.listen),
      ...omitUndefined({ statusPage: metrics.status_page || undefined }),
    },
    state: document.state,
    log: document.log,
  };
}

/** Converts one `[[pool]]`. Returns undefined for the empty `[[pool]]` in the packaged lbd.toml, which has no addresses. */
function toPool(pool: ConfigDocument['pool'][number], isDhcp: boolean) {
  if (pool.addresses === undefined) return undefined;
  const addresses = pool.addresses.map(withPlainDashes);
  return {
    name: pool.name,
    /** The pool's ranges as written in the configuration, for use in messages. */
    addresses,
    ranges: addresses.filter((each) => each !== HOST_KEYWORD).map(toRange),
    autoAssign: pool.auto_assign,
    ...omitUndefined({
      interfaces: nonEmpty(pool.interfaces),
      /** Replacements for `interfaces`, by Node name or pattern. `poolInterfaces()` applies them. */
      nodeInterfaces: pool.node_interfaces,
      /** Set if the pool's VIPs are layer 2 even outside the hosts' subnets. */
      layer2: isLayer2Pool(pool)
        ? { subnets: pool.subnets.map(toPrefix), gateways: pool.gateways.map(toIp) }
        : undefined,
    }),
    aggregate: { v4: pool.aggregate?.v4, v6: pool.aggregate?.v6 },
    ...omitUndefined({ rules: toRules(pool, isDhcp) }),
  };
}

export function isLayer2Pool({ layer2, subnets }: ConfigDocument['pool'][number]): boolean {
  return layer2 ?? subnets.length > 0;
}

/**
 * Collects a pool's non-default allocation settings; undefined if none. Lists are sorted, so that equivalent pools compare equal.
 * These settings restrict new allocations and never revoke a VIP.
 */
function toRules(pool: ConfigDocument['pool'][number], isDhcp: boolean) {
  const reservations = Object.entries(pool.reserve ?? {})
    .toSorted(([left], [right]) => (left < right ? -1 : 1))
    .map(([service, texts]) => [service, [...new Set(texts.map(toIp))].sort(compareIps)] as const);
  const rules = omitUndefined({
    /** Address ranges of the pool that lbd does not allocate, sorted by first address. */
    exclude: nonEmpty(
      pool.exclude
        .map(toRange)
        .toSorted((left, right) => compareIps(left.first, right.first) || compareIps(left.last, right.last)),
    ),
    avoidBuggyIps: pool.avoid_buggy_ips || undefined,
    namespaces: nonEmpty(pool.namespaces.toSorted()),
    /** Label selectors for the namespaces that may use the pool, in `kubectl get -l` syntax. At least one must match. */
    namespaceSelector: toSelectors(pool.namespace_selector),
    serviceSelector: toSelectors(pool.service_selector),
    nodeSelector: toSelectors(pool.node_selector),
    /** Label selectors for the nodes that should serve the pool's VIPs, most preferred first. */
    preferNodes: pool.prefer_nodes === undefined ? undefined : [pool.prefer_nodes].flat(),
    confine: pool.confine || undefined,
    maxPerNamespace: pool.max_per_namespace,
    share: pool.share === 'all' ? undefined : pool.share,
    keepReleasedMs: durationMs(pool.keep_released) || undefined,
    multi: pool.multi || undefined,
    spread: pool.spread,
    order: pool.order === 'lowest' ? undefined : pool.order,
    /** The name of the external IPAM that must approve each allocation. */
    externalIpam: isDhcp ? undefined : pool.ipam,
    /** Set for `addresses = ["host"]`: Services share the host's own IPs, which are not listed in `ranges`. */
    isOfHost: pool.addresses?.includes(HOST_KEYWORD) || undefined,
    ciliumLbIpam: pool.cilium_lb_ipam,
    /** Set only for a DHCP pool: the maximum number of leases. */
    maxLeases: isDhcp ? (pool.max_leases ?? DEFAULT_MAX_LEASES) : undefined,
    /** IPs reserved for specific Services, keyed by `namespace/name`. */
    reserve: reservations.length === 0 ? undefined : Object.fromEntries(reservations),
  });
  return Object.keys(rules).length === 0 ? undefined : rules;
}

function toSelectors(selectors: string | readonly string[] | undefined): readonly string[] | undefined {
  return selectors === undefined ? undefined : [selectors].flat().toSorted();
}

/** True if a pool's `ipam` value selects DHCP. An `[[ipam]]` table named "dhcp" takes precedence. */
export function usesDhcp(ipam: unknown, ipamNames: readonly unknown[]): boolean {
  return ipam === DHCP && !ipamNames.includes(DHCP);
}

function toStaticAddress(table: ConfigDocument['address'][number]) {
  const check = table.check === undefined ? undefined : parseCheckUrl(table.check);
  return {
    name: table.name,
    ips: [table.v4, table.v6].flatMap((text) => parseIp(text ?? '') ?? []),
    hosts: table.hosts,
    ...omitUndefined({ check: check?.ok === true ? check.value : undefined }),
    timeoutMs: durationMs(table.timeout),
    ...omitUndefined({ spread: table.spread || undefined }),
  };
}

/** The exceptions to `local.prefix`. Like that key, they may differ between hosts, so they are not part of `addresses` and its digest. */
function toPrefixByVip(tables: ConfigDocument['address']) {
  const entries = tables.flatMap(({ v4, prefix }) => (v4 && prefix ? [[toIp(v4), prefix] as const] : []));
  return entries.length === 0 ? undefined : Object.fromEntries(entries);
}

function toExternalIpam(table: ConfigDocument['ipam'][number]) {
  const { name, type, url, owner, vrf, tenant } = table;
  const { origin, pathname } = new URL(url);
  return {
    name,
    type,
    /** The base URL of the external IPAM, without a trailing slash. */
    url: `${origin}${pathname}`.replace(/\/+$/, ''),
    owner,
    ...omitUndefined({
      tokenFile: table.token_file,
      caFile: table.ca_file,
      vrf,
      tenant,
      tags: nonEmpty(table.tags),
    }),
  };
}

/** Returns the table and protocol of the routes that lbd adds for routed VIPs. Undefined if the kernel's prefix routes are used. */
function toRouteSettings({ table, protocol }: ConfigDocument['virtual']) {
  if (table === undefined && protocol === undefined) return undefined;
  return { table: table ?? DEFAULT_ROUTES.table, protocol: protocol ?? DEFAULT_ROUTES.protocol };
}

function toGossip(gossip: NonNullable<ConfigDocument['gossip']>) {
  const { port } = gossip;
  return {
    seeds: gossip.seeds.map((text) => validated(parseSeed(text, port))),
    discover: gossip.discover,
    port,
    bind: gossip.bind.map(toPrefix),
    label: gossip.label,
    /** The file with the gossip encryption keys; undefined if gossip is unencrypted. */
    keyFile: gossip.insecure ? undefined : gossip.key_file,
    /** The source prefixes from which gossip packets are accepted. An empty list accepts all. */
    allow: gossip.allow.map(toPrefix),
    profile: gossip.profile,
    timing: toTiming(gossip.timing),
    weight: gossip.weight,
    isolation: gossip.isolation,
    /** IPs that a host probes with ARP or NDP to test whether it is isolated. Undefined means the gateways, and [] means no probes. */
    reference: gossip.reference?.map(toIp),
    drainOnStop: gossip.drain_on_stop,
    preempt: gossip.preempt,
    excludeLabelledNodes: gossip.exclude_labelled_nodes,
    excludeNetworkUnavailable: gossip.exclude_network_unavailable,
    excludeNotReady: gossip.exclude_not_ready,
  };
}

/** The values set in `[gossip.timing]`, keyed by their internal names such as `heartbeatMs`. */
type Timing = { [Name in (typeof TIMING_KEYS)[keyof typeof TIMING_KEYS]['name']]?: number };

function toTiming(table: NonNullable<ConfigDocument['gossip']>['timing']): Timing {
  const timing: Timing = {};
  for (const [key, { name }] of Object.entries(TIMING_KEYS)) {
    const value = table[key as keyof typeof TIMING_KEYS];
    if (value !== undefined)
      timing[name] = typeof value === 'number' ? value : validated(parseFineDuration(value));
  }
  return timing;
}

export function toBgp(bgp: BgpDocument) {
  return {
    asn: bgp.asn,
    routerId: bgp.router_id === undefined ? undefined : toIp(bgp.router_id),
    peers: bgp.peer.map((peer) => toPeer(peer, bgp.asn)),
    rules: bgp.advertise.map((rule) => ({
      pools: rule.pools,
      peers: rule.peers,
      hosts: rule.hosts,
      ...omitUndefined({
        family: rule.family,
        nodeSelector: toSelectors(rule.node_selector),
        serviceSelector: toSelectors(rule.service_selector),
      }),
      communities: rule.communities.map((text) => validated(parseCommunity(text))),
      med: rule.med,
      localPref: rule.local_pref,
      prepend: rule.prepend,
      weight: rule.weight,
      local: rule.local,
      withhold: rule.withhold,
    })),
  };
}

const DEFAULT_BFD_INTERVAL = '300ms';

function toPeer(peer: BgpDocument['peer'][number], asn: number) {
  const bfd = peer.bfd === true ? DEFAULT_BFD_INTERVAL : peer.bfd || undefined;
  return {
    name: peer.name,
    address: peer.address === undefined ? undefined : toIp(peer.address),
    interface: peer.interface,
    ...omitUndefined({ gateway: peer.gateway }),
    port: peer.port,
    asn: peer.asn,
    localAsn: peer.local_asn ?? asn,
    /** The session's source IP is this host's address within this prefix. */
    source: peer.source === undefined ? undefined : toPrefix(peer.source),
    passwordFile: peer.password_file,
    holdTimeMs: validated(parseFineDuration(peer.hold_time)),
    /** The interval between BFD packets; undefined if BFD is off. */
    bfdMs: bfd === undefined ? undefined : validated(parseFineDuration(bfd)),
    ttlSecurity: peer.ttl_security,
    maxPrefixes: peer.max_prefixes,
    hosts: peer.hosts,
    ...omitUndefined({ nodeSelector: toSelectors(peer.node_selector) }),
  };
}

function omitUndefined<Table extends object>(
  table: Table,
): { [Key in keyof Table]?: Exclude<Table[Key], undefined> } {
  return Object.fromEntries(Object.entries(table).filter(([, value]) => value !== undefined)) as Table;
}

function nonEmpty<List extends readonly unknown[]>(list: List): List | undefined {
  return list.length === 0 ? undefined : list;
}

/** Converts a validated duration to milliseconds. The number 0 needs no unit and means "never" or "forever". */
export function durationMs(text: string | 0): number {
  const duration = text === 0 ? undefined : parseDuration(text);
  return duration === undefined ? 0 : validated(duration.ok ? duration.value : undefined);
}

function toIp(text: string): Ip {
  return validated(parseIp(text));
}

export function toRange(text: string): IpRange {
  const range = parseRange(text);
  return validated(range.ok ? range.value : undefined);
}

function toPrefix(text: string): Prefix {
  const ip = parseIp(text);
  if (ip !== undefined) return hostPrefixOf(ip);
  const prefix = parsePrefix(text);
  return validated(prefix.ok ? prefix.value : undefined);
}

function validated<Value>(value: Value | undefined): Value {
  assert(value !== undefined, 'the schema checked all values');
  return value;
}
