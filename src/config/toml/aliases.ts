/** Maps table, key and value names from MetalLB, kube-vip and routers to lbd's equivalents, for "did you mean" hints. */

import { foldKey } from '../../lib/text/suggest.ts';

/** Space-separated names that other tools use for a key, and the hint to print for them. Matching ignores case, `-` and `_`. */
type AliasRow = readonly [names: string, advice: string];

const didYouMean = (suggestion: string): string => `did you mean ${suggestion}?`;

const POOL_MODE_HINT =
  'VIPs in a subnet of the hosts use layer 2, and all others are routed unless the pool has layer2 = true';
const ADDRESS_MODE_HINT =
  'a VIP uses layer 2 in a subnet of the hosts or in the "subnets" of a pool, and is routed anywhere else';
const NO_ENABLED_KEY_HINT = 'the table itself enables the feature; remove the table to disable it';
const INTERFACES_HINT = 'set interfaces = ["eth0"] in [local] to choose the network interface';
const HOST_ALIASES: AliasRow = ['nodes node_names hostnames', didYouMean('"hosts" or "node_selector"')];
const AGGREGATE_ALIASES: AliasRow = [
  'aggregationLength aggregationLengthV6 aggregation',
  'set v4 or v6 in [pool.aggregate]',
];

/** The hints for unknown keys, by the name of the table in which the key appears. '' is the top level of the file. */
export const KEY_ALIASES: Readonly<Record<string, readonly AliasRow[]>> = {
  '': [
    [
      'IPAddressPool IPAddressPools address_pool address_pools ip_pool ip_pools ServiceGroup',
      didYouMean('[[pool]]'),
    ],
    ['L2Advertisement L2Advertisements layer2 l2', didYouMean('[local], or layer2 = true in a [[pool]]')],
    ['routed layer3 l3', didYouMean('[virtual]')],
    ['BGPPeer BGPPeers peers neighbor neighbors neighbour neighbours', didYouMean('[[bgp.peer]]')],
    ['BGPAdvertisement BGPAdvertisements advertisement advertisements', didYouMean('[[bgp.advertise]]')],
    ['BFDProfile BFDProfiles bfd', 'set bfd = true in [[bgp.peer]]'],
    ['vip vips control_plane', didYouMean('[[address]]')],
    ['memberlist cluster ha', didYouMean('[gossip]')],
    ['register registers netbox external_ipam', didYouMean('[[ipam]]')],
    ['dhcp', 'set ipam = "dhcp" in a [[pool]]'],
    ['k8s kube', didYouMean('[kubernetes]')],
    ['prometheus monitoring', didYouMean('[metrics]')],
    ['logging', didYouMean('[log]')],
  ],
  host: [
    ['hostname', didYouMean('"name"')],
    ['node_name vip_nodename', didYouMean('"node"')],
  ],
  kubernetes: [
    ['class lb_class lb_class_name', didYouMean('"load_balancer_class"')],
    ['namespace cp_namespace', didYouMean('"lease_namespace"')],
    ['k8s_config_file', didYouMean('"kubeconfig"')],
  ],
  pool: [
    ['cidr cidrs range ranges blocks ips cidr_global range_global', didYouMean('"addresses"')],
    ['serviceAllocation', didYouMean('"namespaces", "namespace_selector" or "service_selector"')],
    [
      'priority',
      'lbd has no priorities: it tries pools with namespaces or selectors first, then the others, each in file order',
    ],
    ['protocol mode type', POOL_MODE_HINT],
    ['l2 arp vip_arp L2Advertisement', didYouMean('layer2 = true')],
    [
      'subnet network networks vip_subnet vip_cidr',
      didYouMean('"addresses", or "subnets" for a network in which the hosts have no address'),
    ],
    ['gateway gw router routers default_gateway', didYouMean('"gateways"')],
    [
      'vlan vlan_id',
      'lbd does not create VLANs: create the VLAN interface on each host, and name it in "interfaces"',
    ],
    ['host_interfaces', didYouMean('[pool.node_interfaces]')],
    ['dhcp', didYouMean('ipam = "dhcp"')],
    ['register', didYouMean('"ipam"')],
    ['hosts nodes', didYouMean('"node_selector"')],
    ['interface nic nics device vip_interface vip_servicesinterface', didYouMean('"interfaces"')],
    ['active_active', didYouMean('"spread"')],
    AGGREGATE_ALIASES,
  ],
  address: [
    ['interface interfaces vip_interface', INTERFACES_HINT],
    ['address addresses ip vip vip_address', didYouMean('"v4" or "v6"')],
    ['ipv4', didYouMean('"v4"')],
    ['ipv6', didYouMean('"v6"')],
    ['health_check port', 'set a health check such as check = "https://:6443/readyz"'],
    ['nodes node_selector', didYouMean('"hosts"')],
    ['mode vip_arp layer2 subnet subnets gateway gateways', ADDRESS_MODE_HINT],
    ['active_active lb_enable', didYouMean('"spread"')],
  ],
  ipam: [['token', 'put the token in a file, and set "token_file"']],
  local: [
    ['vip_interface', didYouMean('"interfaces"')],
    ['active_active', didYouMean('"spread"')],
    ['ipAddressPools pools nodeSelectors', 'set "interfaces" or "node_selector" in each [[pool]]'],
  ],
  egress: [['egress_podcidr egress_servicecidr', didYouMean('"inside"')]],
  gossip: [
    ['peers members hosts nodes join', didYouMean('"seeds"')],
    ['key secret secret_key', 'create a key with "lbctl keygen", and set "key_file"'],
    ['name cluster cluster_name', didYouMean('"label"')],
    ['bind_addr listen', didYouMean('"bind"')],
    ['bind_port', didYouMean('"port"')],
    ['priority', didYouMean('"weight"')],
    ['enabled enable', NO_ENABLED_KEY_HINT],
  ],
  bgp: [
    ['myASN as local_as local_asn bgp_as', didYouMean('"asn"')],
    ['bgp_routerid', didYouMean('"router_id"')],
    ['neighbor neighbors neighbour neighbours bgp_peers', didYouMean('[[bgp.peer]]')],
    ['advertisement advertisements', didYouMean('[[bgp.advertise]]')],
    ['enabled enable bgp_enable', NO_ENABLED_KEY_HINT],
  ],
  'bgp.peer': [
    ['peerAddress bgp_peeraddress ip neighbor', didYouMean('"address"')],
    ['peerASN peer_as remote_as remote_asn bgp_peeras', didYouMean('"asn"')],
    ['myASN', 'set "asn" in [bgp], or "local_asn" for this peer alone'],
    ['peerPort', didYouMean('"port"')],
    ['sourceAddress update_source bgp_sourceip', didYouMean('"source"')],
    ['password passwordSecret bgp_peerpass', 'put the password in a file, and set "password_file"'],
    ['bfdProfile', didYouMean('bfd = true')],
    ['keepalive keepaliveTime', 'lbd derives the keepalive interval from "hold_time"'],
    ['ebgpMultiHop multihop', 'lbd needs no setting for a peer that is several hops away'],
    HOST_ALIASES,
  ],
  'bgp.advertise': [
    ['ipAddressPools', didYouMean('"pools"')],
    ['local_preference', didYouMean('"local_pref"')],
    ['as_path_prepend', didYouMean('"prepend"')],
    AGGREGATE_ALIASES,
    HOST_ALIASES,
  ],
  metrics: [
    [
      'port address bind enabled prometheus_server',
      'set "listen" to an IP address and a port, such as "0.0.0.0:7472"',
    ],
  ],
  log: [['log_level vip_loglevel', didYouMean('"level"')]],
};

/** Returns a hint for an unknown key, or undefined if the key is not a known alias. */
export function adviceForKey(table: string, key: string): string | undefined {
  const normalizedKey = foldKey(key);
  return KEY_ALIASES[table]?.find(([names]) =>
    names.split(' ').some((name) => foldKey(name) === normalizedKey),
  )?.[1];
}

/** For each valid enum value, the space-separated words that users may write instead. Used for "did you mean" hints. */
const VALUE_ALIASES: Readonly<Record<string, string>> = {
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

export function suggestChoice(text: string, choices: readonly string[]): string | undefined {
  return choices.find((choice) => VALUE_ALIASES[choice]?.split(' ').includes(foldKey(text)));
}
