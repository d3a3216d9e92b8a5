import * as z from 'zod/mini';
import { COMPAT_PROJECTS } from '../../lib/compat.ts';
import { type Ip, parseIp } from '../../lib/ip.ts';
import { DEFAULT_KUBECONFIG, DEFAULT_SOCKET } from '../defaults.ts';
import { DURATION_PATTERN, parseDuration } from '../duration.ts';
import { parseSeed } from '../seed.ts';
import { addressKeys, MAX_STATIC_ADDRESSES } from './address-schema.ts';
import { bgpSchema } from './bgp-schema.ts';
import { gossipKeys } from './gossip-schema.ts';
import { namespaceList, poolKeys } from './pool-schema.ts';
import { MAX_REGISTERS, registerKeys } from './register-schema.ts';
import {
  absolutePath,
  checkText,
  DNS_LABEL,
  DNS_SUBDOMAIN,
  interfaceProblem,
  interfaceRules,
  ipProblem,
  MAX_INTERFACES,
  prefixProblem,
  text,
} from './schema-text.ts';
import { virtualKeys } from './virtual-schema.ts';

const MAX_POOLS = 1000;
const MAX_INSIDE = 64;
const SHORTEST_LIFETIME_MS = 2_000;
const LONGEST_LIFETIME_MS = 86_400_000;
const SHORTEST_ANNOUNCE_MS = 10_000;

/** `sun_path` of sockaddr_un is 108 bytes with its final NUL (linux/un.h). */
const SOCKET_PATH = /^(?=.{1,107}$)\/[\x21-\x7e]*[\x21-\x2e\x30-\x7e]$/;
/** A label-style identifier with an optional prefix (KEP-1959). */
const LOAD_BALANCER_CLASS =
  /^(?:(?=[^/]{1,253}\/)[a-z0-9](?:[-.a-z0-9]*[a-z0-9])?\/)?(?=[^/]{1,63}$)[A-Za-z0-9](?:[-_.A-Za-z0-9]*[A-Za-z0-9])?$/;

/** Valid names of hosts in lbd. The system's host name is checked as well. */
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
  // zod's compiled validators are faster only after thousands of objects; here there is only one.
  z.config({ jitless: true });
  return z.strictObject({
    host: section('The names of this host.', hostKeys()),
    kubernetes: section('Access to the Kubernetes API, and the Services that lbd handles.', kubernetesKeys()),
    pool: z
      ._default(
        z
          .array(z.strictObject(poolKeys()))
          .check(z.maxLength(MAX_POOLS, `expected at most ${MAX_POOLS} pools`)),
        [],
      )
      .check(z.describe('The addresses for Services. Each group of addresses is a [[pool]].')),
    address: z
      ._default(
        z
          .array(z.strictObject(addressKeys()))
          .check(z.maxLength(MAX_STATIC_ADDRESSES, `expected at most ${MAX_STATIC_ADDRESSES} tables`)),
        [],
      )
      .check(
        z.describe(
          'Addresses that no Service asks for, such as that of the API servers. lbd serves them without a cluster, too. Every host has the same tables.',
        ),
      ),
    ipam: z
      ._default(
        z
          .array(z.strictObject(registerKeys()))
          .check(z.maxLength(MAX_REGISTERS, `expected at most ${MAX_REGISTERS} registers`)),
        [],
      )
      .check(
        z.describe(
          'Registers of addresses outside the cluster, such as NetBox. lbd asks them before it gives a Service an address, and records its own addresses there. Each is an [[ipam]].',
        ),
      ),
    local: section(
      'Local addresses: those in a subnet of the hosts. One host has each of them and answers ARP or neighbour discovery for it.',
      localKeys(),
    ),
    interface: z
      ._default(
        z
          .array(z.strictObject(interfaceKeys()))
          .check(z.maxLength(MAX_INTERFACES, `expected at most ${MAX_INTERFACES} tables`)),
        [],
      )
      .check(
        z.describe(
          'Settings of single network interfaces. If several [[interface]] match one, the first applies.',
        ),
      ),
    virtual: section(
      'Virtual addresses: those outside all subnets of the hosts. Every host has them, and routers send the traffic.',
      virtualKeys(),
    ),
    egress: section(
      'Pods that leave the cluster with the address of their Service: those of Services with the annotation lbd.io/egress.',
      egressKeys(),
    ),
    dead_nodes: section(
      'Nodes that have died, while Kubernetes still counts their pods as ready.',
      deadNodesKeys(),
    ),
    firewall: section('Filters for the traffic to VIPs.', firewallKeys()),
    arp: section('The ARP settings of this host.', arpKeys()),
    gossip: z
      .optional(z.strictObject(gossipKeys()))
      .check(
        z.describe(
          'The gossip protocol, by which the hosts agree on one owner for each local address. Without this table, a host is alone and takes every address that it can.',
        ),
      ),
    bgp: z
      .optional(bgpSchema())
      .check(
        z.describe(
          'BGP sessions, which announce the virtual addresses of this host to routers. Without this table, lbd does not speak BGP.',
        ),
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
    name: z
      .optional(text(HOST_NAME, HOST_NAME_EXPECTED))
      .check(z.describe("The name of this host in lbd. Default: the system's host name.")),
    node: z
      .optional(
        text(DNS_SUBDOMAIN, 'expected the name of a Node object: lower-case letters, digits, "-" and "."'),
      )
      .check(
        z.describe("The name of this host's Node object in Kubernetes. Default: host.name in lower case."),
      ),
  };
}

function kubernetesKeys() {
  return {
    kubeconfig: z
      ._default(absolutePath(), DEFAULT_KUBECONFIG)
      .check(
        z.describe(
          'The kubeconfig for the API server. Root and the group lbd may read it (mode 0640); lbd refuses a file that others can read.',
        ),
      ),
    context: z
      .optional(text(/./, 'expected the name of a context'))
      .check(z.describe('The context to use from the kubeconfig. Default: the current one.')),
    load_balancer_class: z
      .optional(text(LOAD_BALANCER_CLASS, 'expected a class such as "example.com/lbd"'))
      .check(
        z.describe(
          'Handle only Services with this spec.loadBalancerClass. Default: only Services without a class.',
        ),
      ),
    compat: z
      ._default(z.array(z.enum(COMPAT_PROJECTS)), [])
      .check(
        z.describe(
          'Read the annotations of these load balancers on Services, too, and serve their classes: metallb, purelb, openelb, kube-vip, cilium. The first one in the list goes first.',
        ),
      ),
    lease_namespace: z
      ._default(text(DNS_LABEL, 'expected the name of a namespace'), 'kube-system')
      .check(z.describe('The namespace of the Lease. The host that has the Lease allocates the addresses.')),
    health_check_node_ports: z
      ._default(z.boolean(), false)
      .check(
        z.describe(
          'For Services with externalTrafficPolicy Local: take their addresses only while their healthCheckNodePort on this host answers 200, which means that kube-proxy is ready.',
        ),
      ),
    config_map: z
      .optional(z.string().check(checkText(configMapProblem)))
      .check(
        z.describe(
          'The ConfigMap, by namespace and name, whose lbd.toml is the first part of the configuration of all hosts. Files of a host come after it. Default: none.',
        ),
      ),
  };
}

function configMapProblem(value: string): string | undefined {
  const [namespace = '', name = '', ...rest] = value.split('/');
  const isRight = DNS_LABEL.test(namespace) && DNS_SUBDOMAIN.test(name) && rest.length === 0;
  return isRight ? undefined : 'expected a namespace and a name such as "kube-system/lbd"';
}

function localKeys() {
  return {
    interfaces: z
      ._default(interfaceRules(), [])
      .check(
        z.describe(
          'The network interfaces for addresses of Services: names, patterns with * and ?, or CIDR prefixes that contain their subnet. If empty, the interface that had the default route when lbd first started.',
        ),
      ),
    prefix: z
      ._default(z.enum(['host', 'subnet']), 'host')
      .check(
        z.describe(
          'The prefix length of the addresses: "host" means /32 or /128, "subnet" that of the subnet. With "subnet", the kernel removes the IPv4 addresses together with the own address of the host. With Cilium, IPv4 always uses "subnet".',
        ),
      ),
    lifetime: z
      ._default(
        z.union(
          [
            z
              .string()
              .check(
                z.regex(DURATION_PATTERN, { error: lifetimeError, abort: true }),
                checkText(lifetimeProblem),
              ),
            z.literal(0),
          ],
          'expected a duration such as "30s", or 0 for permanent',
        ),
        '30s',
      )
      .check(
        z.describe(
          'The kernel removes an address if lbd has not renewed it for this long: whole seconds from 2s to 24h, more on a host with thousands of addresses. 0 means never.',
        ),
      ),
    announce_interval: z
      ._default(
        z.union(
          [
            z
              .string()
              .check(
                z.regex(DURATION_PATTERN, { error: intervalError, abort: true }),
                checkText(intervalProblem),
              ),
            z.literal(0),
          ],
          'expected a duration such as "5m", or 0 for never',
        ),
        0,
      )
      .check(
        z.describe(
          'The interval at which gratuitous ARP or neighbour advertisements announce each address again, 10s to 24h, for switches and hosts that forget it. 0 means only in the first seconds.',
        ),
      ),
    keep_connections: z
      ._default(z.boolean(), true)
      .check(
        z.describe(
          'When an address moves, its TCP connections go on: the new host passes their packets to the one where they began, which answers the client directly. Set false where switches or firewalls drop such answers: connections would hang there instead of being reset.',
        ),
      ),
    spread: z
      ._default(z.boolean(), false)
      .check(
        z.describe(
          'The owner of an address passes its connections on to all hosts that can serve them, and these answer the clients directly. Set it on every host. [[pool]] spread and the annotation lbd.io/spread say otherwise for some addresses.',
        ),
      ),
    allow_spread_annotation: z
      ._default(z.boolean(), true)
      .check(
        z.describe(
          'Whether a Service may turn spread on for itself with the annotation lbd.io/spread. It may always turn it off. Set it on every host.',
        ),
      ),
  };
}

function interfaceKeys() {
  return {
    name: z
      .string()
      .check(
        checkText(interfaceProblem),
        z.describe('The network interface: a name, a pattern, or a CIDR prefix that contains its subnet.'),
      ),
    source_routing: z
      ._default(z.boolean(), false)
      .check(
        z.describe(
          'Send answers from addresses in its subnets over this interface and its gateway, instead of the default route of the host.',
        ),
      ),
    gateways: z
      ._default(
        z.array(z.string().check(checkText(ipProblem))).check(z.maxLength(2, 'expected at most two')),
        [],
      )
      .check(
        z.describe(
          'The gateways for source_routing, one for each address family. Default: the gateway of the default route over this interface.',
        ),
      ),
  };
}

function deadNodesKeys() {
  return {
    enabled: z
      ._default(z.boolean(), true)
      .check(
        z.describe(
          'Send new connections to a VIP only to pods on living nodes, and reset those to pods on a dead node. Needs [gossip].',
        ),
      ),
  };
}

function egressKeys() {
  return {
    enabled: z
      ._default(z.boolean(), false)
      .check(
        z.describe(
          'The pods of a Service with the annotation lbd.io/egress: "true" leave the cluster with the address of the Service, on whichever node they are. Set it on every host.',
        ),
      ),
    inside: z
      ._default(
        z
          .array(z.string().check(checkText(prefixProblem)))
          .check(z.maxLength(MAX_INSIDE, `expected at most ${MAX_INSIDE} prefixes`)),
        [],
      )
      .check(
        z.describe(
          'Networks to which pods keep their own address, as CIDR prefixes. lbd knows the nodes, the Services, and the pod ranges in the Node objects. Name the pod range here if the network plugin has another one, and networks behind a VPN that pods reach by their own addresses.',
        ),
      ),
    namespaces: z
      ._default(namespaceList(), [])
      .check(
        z.describe(
          'Only Services in these namespaces may use egress: names, or patterns with * and ?. If empty, those in all. Set the same list on every host.',
        ),
      ),
  };
}

function firewallKeys() {
  return {
    service_ports_only: z
      .optional(z.boolean())
      .check(
        z.describe(
          'The VIP of a Service accepts only the ports of its Services, ICMP and established traffic, so that SSH, kubelet and NodePorts do not answer there. Never applies to the "host" pool or to [[address]]. Set it on every host. Default: false, and lbd check warns of exposed ports.',
        ),
      ),
  };
}

function arpKeys() {
  return {
    enforce_sysctls: z
      ._default(z.boolean(), true)
      .check(
        z.describe(
          'Set arp_ignore=1 and arp_announce=2, and restore them when something changes them. With false, lbd only reports other values.',
        ),
      ),
  };
}

function controlKeys() {
  return {
    socket: z
      ._default(text(SOCKET_PATH, 'expected an absolute path of at most 107 characters'), DEFAULT_SOCKET)
      .check(z.describe('The unix socket for lbctl.')),
  };
}

function metricsKeys() {
  return {
    listen: z
      .optional(z.string().check(checkText(listenProblem)))
      .check(
        z.describe('The address and port for GET /metrics, such as "127.0.0.1:7472". Default: no metrics.'),
      ),
    status_page: z
      ._default(z.boolean(), false)
      .check(
        z.describe(
          'Whether that port also has a status page for browsers, GET /. It names Services, and everybody who reaches the port can read it.',
        ),
      ),
  };
}

function listenProblem(value: string): string | undefined {
  return parseListen(value) === undefined
    ? 'expected an address and a port, as in "127.0.0.1:7472" or "[::1]:7472"'
    : undefined;
}

/** `192.0.2.1:7472` or `[2001:db8::1]:7472`; undefined for anything else. */
export function parseListen(value: string): { readonly ip: Ip; readonly port: number } | undefined {
  const seed = parseSeed(value, 0);
  const ip = seed === undefined ? undefined : parseIp(seed.host);
  return seed === undefined || ip === undefined || seed.port === 0 ? undefined : { ip, port: seed.port };
}

function stateKeys() {
  return {
    directory: z
      ._default(absolutePath(), '/var/lib/lbd')
      .check(z.describe('The directory for the state, such as the last known Services.')),
  };
}

function logKeys() {
  return {
    level: z
      ._default(z.enum(['trace', 'debug', 'info', 'warn', 'error']), 'info')
      .check(z.describe('The lowest level to log: trace, debug, info, warn or error.')),
    format: z
      ._default(z.enum(['json', 'text']), 'json')
      .check(z.describe('How an event is written: json for all its fields, or text for a sentence.')),
  };
}

function lifetimeError(issue: { readonly input?: unknown }): string {
  return lifetimeProblem(String(issue.input)) ?? '';
}

function lifetimeProblem(value: string): string | undefined {
  const duration = parseDuration(value);
  if (!duration.ok) return duration.error;
  if (duration.value === 0) return undefined;
  if (duration.value >= SHORTEST_LIFETIME_MS && duration.value <= LONGEST_LIFETIME_MS) return undefined;
  return 'expected 2s to 24h, or 0 for permanent';
}

function intervalError(issue: { readonly input?: unknown }): string {
  return intervalProblem(String(issue.input)) ?? '';
}

function intervalProblem(value: string): string | undefined {
  const duration = parseDuration(value);
  if (!duration.ok) return duration.error;
  if (duration.value === 0) return undefined;
  if (duration.value >= SHORTEST_ANNOUNCE_MS && duration.value <= LONGEST_LIFETIME_MS) return undefined;
  return 'expected 10s to 24h, or 0 for never';
}
