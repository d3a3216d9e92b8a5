import { fold } from '../../lib/text/suggest.ts';

/** Maps table, key and value names from MetalLB, kube-vip and routers to lbd's equivalents, for "did you mean" hints. */

/** Space-separated aliases, and the hint to print for them. Matching ignores case, `-` and `_`. */
type Row = readonly [names: string, advice: string];

const use = (what: string): string => `did you mean ${what}?`;

const BY_SUBNET =
  'lbd has no mode setting: VIPs in a subnet of the hosts use layer 2, and all others are routed';
const BY_TABLE = 'the table itself enables the feature; remove the table to disable it';
const LOCAL_INTERFACES = 'set interfaces = ["eth0"] in [local] to choose the network interface';
const SELECTED_HOSTS: Row = ['nodes node_names hostnames', use('"hosts" or "node_selector"')];
const AGGREGATE: Row = [
  'aggregationLength aggregationLengthV6 aggregation',
  'set v4 or v6 in [pool.aggregate]',
];

/** Key aliases by table name. The root table has the empty name. */
const KEYS: Readonly<Record<string, readonly Row[]>> = {
  '': [
    [
      'IPAddressPool IPAddressPools address_pool address_pools ip_pool ip_pools ServiceGroup',
      use('[[pool]]'),
    ],
    ['L2Advertisement L2Advertisements layer2 l2', use('[local]')],
    ['routed layer3 l3', use('[virtual]')],
    ['BGPPeer BGPPeers peers neighbor neighbors neighbour neighbours', use('[[bgp.peer]]')],
    ['BGPAdvertisement BGPAdvertisements advertisement advertisements', use('[[bgp.advertise]]')],
    ['BFDProfile BFDProfiles bfd', 'set bfd = true in [[bgp.peer]]'],
    ['vip vips control_plane', use('[[address]]')],
    ['memberlist cluster ha', use('[gossip]')],
    ['register registers netbox external_ipam', use('[[ipam]]')],
    ['dhcp', 'set ipam = "dhcp" in a [[pool]]'],
    ['k8s kube', use('[kubernetes]')],
    ['prometheus monitoring', use('[metrics]')],
    ['logging', use('[log]')],
  ],
  host: [
    ['hostname', use('"name"')],
    ['node_name vip_nodename', use('"node"')],
  ],
  kubernetes: [
    ['class lb_class lb_class_name', use('"load_balancer_class"')],
    ['namespace cp_namespace', use('"lease_namespace"')],
    ['k8s_config_file', use('"kubeconfig"')],
  ],
  pool: [
    ['cidr cidrs range ranges subnet subnets blocks ips cidr_global range_global', use('"addresses"')],
    ['serviceAllocation', use('"namespaces", "namespace_selector" or "service_selector"')],
    [
      'priority',
      'lbd has no priorities: it tries pools with namespaces or selectors first, then the others, each in file order',
    ],
    ['protocol mode', BY_SUBNET],
    ['dhcp', use('ipam = "dhcp"')],
    ['register', use('"ipam"')],
    ['hosts nodes', use('"node_selector"')],
    ['vip_interface', use('"interfaces"')],
    ['active_active', use('"spread"')],
    AGGREGATE,
  ],
  address: [
    ['interface interfaces vip_interface', LOCAL_INTERFACES],
    ['address addresses ip vip vip_address', use('"v4" or "v6"')],
    ['ipv4', use('"v4"')],
    ['ipv6', use('"v6"')],
    ['health_check port', 'set a health check such as check = "https://:6443/readyz"'],
    ['nodes node_selector', use('"hosts"')],
    ['mode vip_arp', BY_SUBNET],
    ['active_active lb_enable', use('"spread"')],
  ],
  ipam: [['token', 'put the token in a file, and set "token_file"']],
  local: [
    ['vip_interface', use('"interfaces"')],
    ['active_active', use('"spread"')],
    ['ipAddressPools pools nodeSelectors', 'set "interfaces" or "node_selector" in each [[pool]]'],
  ],
  egress: [['egress_podcidr egress_servicecidr', use('"inside"')]],
  gossip: [
    ['peers members hosts nodes join', use('"seeds"')],
    ['key secret secret_key', 'create a key with "lbctl keygen", and set "key_file"'],
    ['name cluster cluster_name', use('"label"')],
    ['bind_addr listen', use('"bind"')],
    ['bind_port', use('"port"')],
    ['priority', use('"weight"')],
    ['enabled enable', BY_TABLE],
  ],
  bgp: [
    ['myASN as local_as local_asn bgp_as', use('"asn"')],
    ['bgp_routerid', use('"router_id"')],
    ['neighbor neighbors neighbour neighbours bgp_peers', use('[[bgp.peer]]')],
    ['advertisement advertisements', use('[[bgp.advertise]]')],
    ['enabled enable bgp_enable', BY_TABLE],
  ],
  'bgp.peer': [
    ['peerAddress bgp_peeraddress ip neighbor', use('"address"')],
    ['peerASN peer_as remote_as remote_asn bgp_peeras', use('"asn"')],
    ['myASN', 'set "asn" in [bgp], or "local_asn" for this peer alone'],
    ['peerPort', use('"port"')],
    ['sourceAddress update_source bgp_sourceip', use('"source"')],
    ['password passwordSecret bgp_peerpass', 'put the password in a file, and set "password_file"'],
    ['bfdProfile', use('bfd = true')],
    ['keepalive keepaliveTime', 'lbd derives the keepalive interval from "hold_time"'],
    ['ebgpMultiHop multihop', 'lbd needs no setting for a peer that is several hops away'],
    SELECTED_HOSTS,
  ],
  'bgp.advertise': [
    ['ipAddressPools', use('"pools"')],
    ['local_preference', use('"local_pref"')],
    ['as_path_prepend', use('"prepend"')],
    AGGREGATE,
    SELECTED_HOSTS,
  ],
  metrics: [
    [
      'port address bind enabled prometheus_server',
      'set "listen" to an IP address and a port, such as "0.0.0.0:7472"',
    ],
  ],
  log: [['log_level vip_loglevel', use('"level"')]],
};

/** Returns a hint for an unknown key, or undefined if the key is not a known alias. */
export function adviceForKey(table: string, key: string): string | undefined {
  const folded = fold(key);
  return KEYS[table]?.find(([names]) => names.split(' ').some((name) => fold(name) === folded))?.[1];
}

/** Space-separated aliases for enum values. */
const VALUES: Readonly<Record<string, string>> = {
  v4: 'ipv4 4 inet',
  v6: 'ipv6 6 inet6',
  warn: 'warning',
  error: 'err fatal critical',
  debug: 'verbose',
  text: 'plain console pretty',
  kubernetes: 'k8s nodes auto true',
  none: 'off no false never disabled',
  all: 'any true',
  lowest: 'first sequential',
  balanced: 'roundrobin',
  hold: 'keep',
  host: '32 /32 128 /128',
  endpoints: 'pods true',
};

/** Returns the element of `choices` for which `text` is an alias. */
export function choiceMeant(text: string, choices: readonly string[]): string | undefined {
  return choices.find((choice) => VALUES[choice]?.split(' ').includes(fold(text)));
}
