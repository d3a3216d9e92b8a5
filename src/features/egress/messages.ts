import { listNames } from '../../lib/text/list-names.ts';
import { VIP_NETWORK_TEXT } from '../common/vip-network-vips.ts';

/** Why a Service's pods do not use its egress IP. `{hosts}` is replaced by the hosts that cause it. */
const REASONS = {
  'no-gossip': 'this host has no [gossip], which hosts need to agree on source ports',
  'no-address': 'the Service has no VIP yet',
  'no-selector': 'the Service has no selector, so Kubernetes does not know its pods',
  'not-allowed': 'its namespace is not in [egress] namespaces',
  'foreign-pod':
    "an EndpointSlice names an IP that no running Pod of the Service's namespace has on this node",
  'pods-unknown': 'the API server has not listed the Pods of this node yet',
  'older-service': 'an older Service selects the same pods, and its VIP takes precedence',
  'host-network': 'a pod uses hostNetwork, so the egress IP would apply to the whole node',
  'not-routed': 'this host has no direct route to a pod',
  'unknown-range':
    'the pod network is unknown: the Nodes have no podCIDRs for it, so add it to [egress] inside',
  'vip-network': `${VIP_NETWORK_TEXT}, and an egress IP requires one on each host`,
  'other-subnet': 'this host is not in the subnet of the VIP',
  'other-nic':
    'the default route of this host does not use the NIC of the VIP, so only connections through that NIC use the egress IP',
  'no-common-subnet': 'this host shares no subnet with {hosts}, where replies may arrive',
  'other-uplink':
    'replies may arrive on a NIC with a default route, and this host shares no subnet with {hosts} there',
  'not-enabled': '{hosts} may become the owner of the VIP, but does not have [egress] enabled = true',
  'no-block':
    'other hosts hold all egress source ports. They release unused ones, and at most 60 hosts can run pods with an egress IP',
  'not-agreed': "{hosts} does not know this host's source ports yet",
  'service-port': "a port of a Service on this VIP is among this host's egress source ports",
  'no-owner': 'the VIP has no owner, so replies would not arrive',
  taken: 'another machine is using the VIP, so replies would go there',
  untried: 'this host has not yet verified that it receives replies through {hosts}',
  blocked:
    "replies through {hosts} do not arrive: the network drops packets with another host's address (docs/egress.md)",
  cilium: "Cilium bypasses lbd's rules with eBPF: use Cilium's egress gateway",
  'cilium-routes':
    "Cilium routes pod traffic with eBPF, even alongside kube-proxy, so it may bypass lbd's rules: use Cilium's egress gateway",
  calico: "Calico's eBPF dataplane bypasses lbd's rules",
  kernel: 'the kernel rejected the rules',
} as const;

export type EgressRefusalCode = keyof typeof REASONS;

export type EgressRefusal = { readonly why: EgressRefusalCode; readonly hosts?: readonly string[] };

const MAX_NAMED_HOSTS = 5;

export function egressReason({ why, hosts = [] }: EgressRefusal): string {
  return REASONS[why].replace('{hosts}', listNames(hosts, MAX_NAMED_HOSTS) || 'another host');
}
