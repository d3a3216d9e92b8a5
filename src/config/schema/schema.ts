/**
 * The schema of the configuration. To add a key:
 *
 * 1. Put it into its table, with its check, default and description. Pools, `[[address]]`, external IPAM, gossip, BGP and `[virtual]` each
 *    have a `*-schema.ts`, and the rest is here.
 * 2. Add it to `config/config.ts` under its own name in camel case, and to the settings of its controller, such as `Layer2Settings`.
 * 3. Add it to `etc/lbd.toml.example`. A test prints the missing text.
 * 4. If it is a string that code checks, add it to `scripts/helm/string-formats.ts`.
 * 5. If it has no effect without another key, add a warning in `config/warnings/`, or a misreading (`config/misreadings.ts`) if it cannot
 *    be meant then.
 *
 * After a reload, each controller gets the new `Config` in `reconfigure()`. `daemon/run/fixed-tables.ts` has the tables that wait for a restart.
 */

import * as z from 'zod/mini';
import { COMPAT_PROJECTS } from '../../lib/compat.ts';
import { type Ip, parseIp } from '../../lib/ip.ts';
import { DEFAULT_KUBECONFIG, DEFAULT_SOCKET } from '../defaults.ts';
import { parseDuration } from '../duration.ts';
import { markMaskProblem } from '../reply-mark-mask.ts';
import { parseSeed } from '../seed.ts';
import { addressKeys, MAX_STATIC_ADDRESSES } from './address-schema.ts';
import { bgpSchema } from './bgp-schema.ts';
import { ipamKeys, MAX_IPAMS } from './external-ipam-schema.ts';
import { gossipKeys } from './gossip-schema.ts';
import { namespaceList, poolKeys } from './pool-schema.ts';
import {
  absolutePath,
  checkedText,
  checkText,
  DNS_LABEL,
  DNS_SUBDOMAIN,
  durationText,
  EXPECTED_PATH,
  interfaceProblem,
  interfaceRules,
  ipProblem,
  listOf,
  MAX_INTERFACES,
  optional,
  prefixProblem,
  text,
  withDefault,
} from './schema-text.ts';
import { virtualKeys } from './virtual-schema.ts';

const MAX_POOLS = 1000;
const MAX_INSIDE_PREFIXES = 64;
const MIN_LIFETIME_MS = 2_000;
const MAX_LIFETIME_MS = 86_400_000;
const MIN_ANNOUNCE_MS = 10_000;

/** An absolute unix socket path of at most 107 bytes: `sun_path` has 108, including the final NUL (linux/un.h). */
const SOCKET_PATH = /^(?=.{1,107}$)\/[\x21-\x7e]*[\x21-\x2e\x30-\x7e]$/;
/** Valid values of `spec.loadBalancerClass`: a label-style name with an optional prefix (KEP-1959). */
const LOAD_BALANCER_CLASS =
  /^(?:(?=[^/]{1,253}\/)[a-z0-9](?:[-.a-z0-9]*[a-z0-9])?\/)?(?=[^/]{1,63}$)[A-Za-z0-9](?:[-_.A-Za-z0-9]*[A-Za-z0-9])?$/;

/** Valid values of `host.name`. If that is not set, the system's host name must match instead. */
export const HOST_NAME = /^[A-Za-z0-9](?:[-_.A-Za-z0-9]{0,251}[A-Za-z0-9])?$/;
export const HOST_NAME_EXPECTED = 'expected letters, digits, "-", "_" and "."';

export type ConfigDocument = z.output<ReturnType<typeof createConfigSchema>>;

let schema: ReturnType<typeof createConfigSchema> | undefined;

/**
 * The schema of lbd.toml: shape, formats, defaults and documentation. Built at first use, because most commands do not need it.
 */
export function configSchema(): ReturnType<typeof createConfigSchema> {
  schema ??= createConfigSchema();
  return schema;
}

function createConfigSchema() {
  // Skip zod's JIT, which pays off only after thousands of objects.
  z.config({ jitless: true });
  return z.strictObject({
    host: section('The names of this host.', hostKeys()),
    kubernetes: section('Access to the Kubernetes API, and which Services lbd handles.', kubernetesKeys()),
    pool: withDefault(
      listOf(z.strictObject(poolKeys()), MAX_POOLS, 'pools'),
      [],
      'The addresses for Services. Each [[pool]] is an IP pool from which lbd allocates VIPs.',
    ),
    address: withDefault(
      listOf(z.strictObject(addressKeys()), MAX_STATIC_ADDRESSES, 'tables'),
      [],
      'Static VIPs that do not belong to a Service, such as the control plane VIP. They work while the Kubernetes API is unreachable. Use the same tables on every host.',
    ),
    ipam: withDefault(
      listOf(z.strictObject(ipamKeys()), MAX_IPAMS, 'tables'),
      [],
      'External IPAM systems, such as NetBox. lbd checks an address there before it allocates it, and records its VIPs there. Write one [[ipam]] for each system.',
    ),
    local: section(
      'Layer 2 VIPs: VIPs in a subnet of the hosts. One host owns each VIP and announces it with ARP or NDP.',
      localKeys(),
    ),
    interface: withDefault(
      listOf(z.strictObject(interfaceKeys()), MAX_INTERFACES, 'tables'),
      [],
      'Routing of replies for individual network interfaces. If several tables that match an interface set the same key, the first one with true applies.',
    ),
    virtual: section(
      'Routed VIPs: VIPs outside the subnets of the hosts. Every host accepts their traffic, and routers need a route to them, usually from BGP.',
      virtualKeys(),
    ),
    egress: section(
      'Egress IP: the pods of a Service with the annotation lbd.io/egress use its VIP as their source IP.',
      egressKeys(),
    ),
    dead_nodes: section(
      'Handling of failed nodes while Kubernetes still reports their pods as ready.',
      deadNodesKeys(),
    ),
    ebpf: section("Support for Cilium's kube-proxy replacement.", ebpfKeys()),
    firewall: section('Filtering of traffic to VIPs.', firewallKeys()),
    arp: section('The ARP settings of this host.', arpKeys()),
    gossip: optional(
      z.strictObject(gossipKeys()),
      'The gossip protocol, which elects one owner for each layer 2 VIP and detects failed hosts. Without this table, the host runs standalone and announces every VIP that it can.',
    ),
    bgp: optional(
      bgpSchema(),
      'BGP sessions that advertise routed VIPs to routers. Without this table, BGP is disabled.',
    ),
    control: section('The control socket.', controlKeys()),
    metrics: section('Metrics for Prometheus.', metricsKeys()),
    state: section('The state that lbd keeps across restarts.', stateKeys()),
    log: section('Logging.', logKeys()),
  });
}

function section<Keys extends z.core.$ZodLooseShape>(description: string, keys: Keys) {
  return z.prefault(z.strictObject(keys), {} as never).check(z.describe(description));
}

function hostKeys() {
  return {
    name: optional(
      text(HOST_NAME, HOST_NAME_EXPECTED),
      "The name of this host in lbd. Default: the system's host name.",
    ),
    node: optional(
      text(DNS_SUBDOMAIN, 'expected the name of a Node object: lower-case letters, digits, "-" and "."'),
      "The name of this host's Node object in Kubernetes. Default: host.name in lower case.",
    ),
  };
}

function kubernetesKeys() {
  return {
    kubeconfig: withDefault(
      absolutePath(),
      DEFAULT_KUBECONFIG,
      'The kubeconfig for the API server. Give it owner root, group lbd and mode 0640; lbd refuses a world-readable file.',
    ),
    context: optional(
      text(/./, 'expected the name of a context'),
      'The context to use from the kubeconfig. Default: the current context.',
    ),
    load_balancer_class: optional(
      text(LOAD_BALANCER_CLASS, 'expected a class such as "example.com/lbd"'),
      'Handle only Services with this spec.loadBalancerClass. Default: only Services without a class.',
    ),
    compat: withDefault(
      z.array(z.enum(COMPAT_PROJECTS)),
      [],
      'For a migration: adopt the VIPs of these load balancers, and accept their Service annotations and classes: metallb, purelb, openelb, kube-vip, cilium. Earlier entries take precedence. The annotations of MetalLB also work without this key, with some restrictions.',
    ),
    lease_namespace: withDefault(
      text(DNS_LABEL, 'expected the name of a namespace'),
      'kube-system',
      'The namespace of the Lease. The host that holds the Lease is the allocator.',
    ),
    health_check_node_ports: withDefault(
      z.boolean(),
      false,
      'For Services with externalTrafficPolicy Local: prefer hosts on which the healthCheckNodePort returns 200, which shows that kube-proxy is ready.',
    ),
    verify_forwarding: withDefault(
      z.boolean(),
      true,
      'Before a planned move and after signs of trouble, test whether this host has a working Service proxy and reaches pods. Also have other hosts probe Services through this one, when clients get no answer and before a planned move. If the test or the probes keep failing, the VIPs move to a host that passes. With false, lbd tests only after a boot, and no host probes through this one.',
    ),
    config_map: optional(
      checkedText(configMapProblem),
      'A ConfigMap with shared configuration, as "namespace/name". lbd reads its entry lbd.toml first, and merges the files of this host over it. Default: none.',
    ),
  };
}

function configMapProblem(value: string): string | undefined {
  const [namespace = '', name = '', ...rest] = value.split('/');
  const isValid = DNS_LABEL.test(namespace) && DNS_SUBDOMAIN.test(name) && rest.length === 0;
  return isValid ? undefined : 'expected a namespace and a name such as "kube-system/lbd"';
}

function localKeys() {
  return {
    interfaces: withDefault(
      interfaceRules(),
      [],
      'The network interfaces for layer 2 VIPs: names, alternative names, patterns with * and ?, or CIDR prefixes that contain their subnet. If empty, the interface that had the default route when lbd first started, and that of the InternalIP for pools in its subnets.',
    ),
    prefix: withDefault(
      z.enum(['host', 'subnet']),
      'host',
      'The prefix length of VIPs on the interface: "host" is /32 or /128, "subnet" is that of the subnet. With "subnet", the kernel removes IPv4 VIPs together with the host\'s own address. With Cilium and on Wi-Fi, IPv4 always uses "subnet".',
    ),
    lifetime: withDefault(
      z.union(
        [durationText(lifetimeProblem), z.literal(0)],
        'expected a duration such as "30s", or 0 for permanent',
      ),
      '30s',
      'The kernel removes a VIP that lbd has not renewed for this long: whole seconds from 2s to 24h. lbd extends it on a host with thousands of VIPs. 0 makes VIPs permanent.',
    ),
    announce_interval: withDefault(
      z.union(
        [durationText(intervalProblem), z.literal(0)],
        'expected a duration such as "5m", or 0 for never',
      ),
      0,
      'How often to repeat gratuitous ARP or neighbour advertisements for each VIP, 10s to 24h, for switches and hosts that forget it. With 0, lbd sends them only in the first seconds.',
    ),
    keep_connections: withDefault(
      z.boolean(),
      true,
      'Keep established TCP connections when a VIP moves: the new owner forwards their packets to the previous host, which replies directly to the client. lbd tests whether forwarded packets arrive. Set false if a firewall drops the replies, because connections would then hang instead of being reset. That also turns off keep_connections in [virtual], unless that key is set.',
    ),
    hand_over_on_cordon: withDefault(
      z.boolean(),
      true,
      "When this host's Node is cordoned, hand over the layer 2 VIPs of Services that can move without losing a connection. With false, a cordon moves no VIP from or to this host. Set false if switches limit ARP.",
    ),
    delay_resets: withDefault(
      z.boolean(),
      true,
      'Wait about 5 s for an unreachable previous owner of a VIP before its TCP connections are reset, so that they survive a short outage. The ring of routed VIPs waits 9 s. With false, or with reset_early in [dead_nodes], clients of a dead host are reset after about a second. The VIP moves equally fast.',
    ),
    verify_vips: withDefault(
      z.boolean(),
      true,
      'Probe the layer 2 VIPs of other hosts with ARP or NDP, and fail over a VIP that does not answer although its owner is alive. With false, this host neither probes nor takes such VIPs. Failover after missed heartbeats is not affected.',
    ),
    reply_mark_mask: optional(
      z.union([z.number(), z.string()], 'expected a bit mask such as 0x7c, or 0 for no marks').check(
        z.check(({ value, issues }) => {
          const message = markMaskProblem(value);
          if (message !== undefined) issues.push({ code: 'custom', message, input: value });
        }),
      ),
      'The bits of the packet and connection marks with which lbd routes replies from pods, for source_routing, reply_via_gateway and pools with subnets. With 0, lbd sets no marks. Default: 0x7c, enough for 15 interfaces and subnets per address family.',
    ),
    spread: withDefault(
      z.boolean(),
      false,
      "Make layer 2 VIPs active-active: the owner distributes connections across all eligible hosts, which reply directly to the clients. Requires [gossip]. Set it on every host. The pool's spread key and the annotation lbd.io/spread override it.",
    ),
    allow_spread_annotation: withDefault(
      z.boolean(),
      true,
      'Allow a Service to enable active-active with the annotation lbd.io/spread. Disabling it needs no permission. Set it on every host.',
    ),
  };
}

function interfaceKeys() {
  return {
    name: z
      .string()
      .check(
        checkText(interfaceProblem),
        z.describe(
          'The network interface: a name, an alternative name, a pattern, or a CIDR prefix that contains its subnet.',
        ),
      ),
    source_routing: optional(
      z.boolean(),
      "Route replies to requests that arrive on this interface through its gateway, instead of the host's other routes. With true, this applies to all requests, and to the host's own packets from the interface's subnets. Default: on for VIPs, if the interface has a gateway and the host has another subnet.",
    ),
    reply_via_gateway: optional(
      z.boolean(),
      "Send replies to clients in this interface's own subnet through a router if their requests came through one, so that a stateful firewall sees both directions. With true, this applies to all VIPs, and the replies always go to the gateway. Default: on for routed VIPs.",
    ),
    gateways: withDefault(
      z.array(checkedText(ipProblem)).check(z.maxLength(2, 'expected at most two')),
      [],
      'The gateways for source_routing and reply_via_gateway, at most one per address family. If empty, the gateway of the default route on this interface.',
    ),
  };
}

function deadNodesKeys() {
  return {
    enabled: withDefault(
      z.boolean(),
      true,
      'Send new connections to a VIP only to pods that answer. With [gossip], also avoid the pods of a node that is dead or shuts down. TCP connections to pods on a dead node are reset when Kubernetes marks it not ready, or when it reboots.',
    ),
    reset_early: withDefault(
      z.boolean(),
      false,
      'Reset those connections about a second after the node stops answering. Clients reconnect sooner, but a short network outage also resets connections that would have survived it. Implies delay_resets = false in [local].',
    ),
  };
}

function ebpfKeys() {
  return {
    enabled: optional(
      z.boolean(),
      "Attach an eBPF program in front of Cilium's, so that TCP connections survive a drain and avoid dead nodes, and lbd sees whether clients are answered. Requires [gossip] and Linux 6.6. With true, the program may bypass Cilium's host firewall, and status warns if it is unavailable. Default: on where Cilium replaces kube-proxy and has no host firewall.",
    ),
  };
}

function egressKeys() {
  return {
    enabled: withDefault(
      z.boolean(),
      false,
      'Use the VIP of a Service with the annotation lbd.io/egress: "true" as the source IP of its pods\' connections out of the cluster, on any node. Requires [gossip]. Set it on every host.',
    ),
    inside: withDefault(
      listOf(checkedText(prefixProblem), MAX_INSIDE_PREFIXES, 'prefixes'),
      [],
      'Destinations for which pods do not use the egress IP, as CIDR prefixes. Nodes, Services and the pod CIDRs of the Node objects are always exempt. Add the pod CIDR if the CNI uses a different one, and networks behind a VPN that pods reach with their own IPs.',
    ),
    namespaces: withDefault(
      namespaceList(),
      [],
      'Restrict egress IPs to Services in these namespaces: names, or patterns with * and ?. If empty, all namespaces. Set the same list on every host.',
    ),
  };
}

function firewallKeys() {
  return {
    service_ports_only: optional(
      z.boolean(),
      'Accept only Service ports, ICMP and established traffic on the VIP of a Service, so that SSH, kubelet and NodePorts are not reachable there. Does not apply to the "host" pool or to [[address]]. With true, "lbctl status" also warns if the filter is missing or stale. Default: on.',
    ),
  };
}

function arpKeys() {
  return {
    enforce_sysctls: withDefault(
      z.boolean(),
      true,
      'Set arp_ignore=1 and arp_announce=2, and src_valid_mark=1 where replies need marks, and restore them if they change. With false, lbd only reports different values.',
    ),
  };
}

function controlKeys() {
  return {
    socket: withDefault(
      text(SOCKET_PATH, `${EXPECTED_PATH} of at most 107 characters`),
      DEFAULT_SOCKET,
      'The unix socket for lbctl.',
    ),
  };
}

function metricsKeys() {
  return {
    listen: optional(
      checkedText(listenProblem),
      'The address and port for GET /metrics: "127.0.0.1:7472" for this host only, "0.0.0.0:7472" for all its IPv4 addresses. Default: metrics are disabled.',
    ),
    status_page: withDefault(
      z.boolean(),
      false,
      'Also serve a status page for browsers at GET / on the metrics port. It lists Services and has no authentication.',
    ),
  };
}

function listenProblem(value: string): string | undefined {
  return parseListen(value) === undefined
    ? 'expected an IP address and a port, such as "127.0.0.1:7472", "0.0.0.0:7472" or "[::]:7472"'
    : undefined;
}

/** Parses `192.0.2.1:7472` or `[2001:db8::1]:7472`. Returns undefined for anything else. */
export function parseListen(value: string): { readonly ip: Ip; readonly port: number } | undefined {
  const seed = parseSeed(value, 0);
  const ip = seed === undefined ? undefined : parseIp(seed.host);
  return seed === undefined || ip === undefined || seed.port === 0 ? undefined : { ip, port: seed.port };
}

function stateKeys() {
  return {
    directory: withDefault(
      absolutePath(),
      '/var/lib/lbd',
      'The directory for the state, such as the last known Services.',
    ),
  };
}

function logKeys() {
  return {
    level: withDefault(
      z.enum(['trace', 'debug', 'info', 'warn', 'error']),
      'info',
      'The lowest level to log: trace, debug, info, warn or error.',
    ),
    format: withDefault(
      z.enum(['json', 'text']),
      'json',
      'The log format: json includes all fields, text is one sentence per event.',
    ),
  };
}

function lifetimeProblem(value: string): string | undefined {
  const duration = parseDuration(value);
  if (!duration.ok) return duration.error;
  if (duration.value === 0) return undefined;
  if (duration.value >= MIN_LIFETIME_MS && duration.value <= MAX_LIFETIME_MS) return undefined;
  return 'expected 2s to 24h, or 0 for permanent';
}

function intervalProblem(value: string): string | undefined {
  const duration = parseDuration(value);
  if (!duration.ok) return duration.error;
  if (duration.value === 0) return undefined;
  if (duration.value >= MIN_ANNOUNCE_MS && duration.value <= MAX_LIFETIME_MS) return undefined;
  return 'expected 10s to 24h, or 0 for never';
}
