import type { ProblemKinds } from './problem-kind.ts';

export const SERVICE_PROBLEMS = {
  'service-refused': {
    severity: 'warning',
    text: '{service} has no VIP: {reason}',
    remedy: 'lbctl explain {service}',
    subjects: ['service'],
    groupBy: ['service', 'address'],
    scope: 'cluster',
    meaning:
      'lbd cannot allocate a VIP, so `EXTERNAL-IP` stays `<pending>`. The pools are full, no pool matches the Service, or the requested IP is not available.',
    action: 'Fix the cause in the message, or add addresses to the pool. Other Services keep their VIPs.',
  },
  'service-unserved': {
    severity: 'warning',
    text: '{address} does not serve {service}: {reason}',
    remedy: 'lbctl explain {service}',
    subjects: ['address', 'service'],
    groupBy: ['service'],
    scope: 'cluster',
    logsAfterS: 3,
    meaning:
      'The Service shares its VIP with earlier Services whose endpoints are on other hosts. Alternatively, no host has an endpoint for the Service, and the VIP is announced only as an [egress IP](../egress.md). Or its endpoints have no `nodeName`.',
    action:
      'Turn on [active-active](../active-active.md#shared-vips), run pods of all Services that share the VIP on the same node, or give this Service its own VIP. For an egress IP, run a ready pod on a node that runs lbd. For endpoints without `nodeName`, see [traffic policies](../services.md#choose-a-traffic-policy).',
  },
  'networks-differ': {
    severity: 'warning',
    text: '{host} is in the IPv6 network {network}, and this host is not: it leaves the VIPs in that network as they are',
    remedy: 'ssh {host} ip -6 address',
    subjects: ['host'],
    logsAfterS: 10,
    meaning:
      "A pool follows a [dynamic IPv6 prefix](../home-lab.md), and the two hosts have different prefixes, so they may be on different links. This host does not renumber VIPs that use the other host's prefix.",
    action:
      'This is normal for a moment during a prefix change. If it persists, connect all hosts to the same IPv6 networks.',
  },
  'pool-skips': {
    severity: 'warning',
    text: 'pool "{pool}" skips {address}: {reason}',
    remedy: 'lbctl pools {pool}',
    subjects: ['pool', 'address'],
    groupBy: ['pool', 'address'],
    scope: 'cluster',
    meaning:
      'An address in the pool is used by another device or needed by the cluster, so lbd does not allocate it.',
    action:
      "Free the address, or add it to the pool's `exclude` list. If a Service is in front of that server, reserve the address for it in `[pool.reserve]`.",
  },
  'subnet-overlaps': {
    severity: 'error',
    text: 'the subnet {reason}: lbd allocates no VIPs there',
    remedy: 'lbctl check',
    subjects: ['network'],
    meaning:
      "An entry in a pool's `subnets` overlaps the network of the pods, the Services or a host. A host serves no VIPs in a subnet that overlaps the pods', the Services' or one of its own.",
    action: 'Correct `subnets`. A pool in a subnet of the hosts needs no `subnets`.',
  },
  // Only alerts use this code. The text is what `lbctl` shows elsewhere in that case.
  'pool-full': {
    severity: 'warning',
    text: '{pool}  {count} (full)',
    remedy: 'lbctl pools',
    meaning:
      'The pool has few or no free addresses. When it is full, new Services stay pending. Existing Services keep their VIPs.',
    action: 'Add addresses to the pool, or delete unused Services.',
  },
  'status-unwritten': {
    severity: 'error',
    text: 'the status of {service} is not written yet: {reason}',
    remedy: 'lbctl check',
    subjects: ['service'],
    scope: 'cluster',
    meaning:
      'lbd allocated a VIP, but the API server rejected the status update of the Service. lbd keeps retrying.',
    action:
      "The message includes the API server's response. If a permission is missing, it names the verb to grant.",
  },
  'status-overwritten': {
    severity: 'warning',
    text: 'another controller writes the status of {service}. {advice}',
    remedy: 'kubectl get pods --all-namespaces',
    subjects: ['service'],
    scope: 'cluster',
    meaning:
      "Another load balancer controller manages the same Services, and the two keep overwriting each other's status updates.",
    action:
      'Disable the other controller for these Services. On k3s, disable ServiceLB with `--disable=servicelb`.',
  },
  'node-lists-address': {
    severity: 'error',
    text: {
      kubelet: 'Node {host} lists {address} as its own address, but it is the VIP of {service}: {advice}',
      calico:
        'Calico uses {address} as the address of Node {host}, but it is a VIP: set {variable}=kubernetes-internal-ip in calico-node',
    },
    remedy: 'kubectl get nodes --output wide',
    subjects: ['address', 'host'],
    meaning: "kubelet or Calico picked a VIP as the node's IP.",
    action:
      "Restart kubelet on that node with the `--node-ip` shown in the message, or set Calico's autodetection method.",
  },
  'k3s-node-ip': {
    severity: 'warning',
    text: 'k3s on {host} cannot restart while {nic} has an IPv4 VIP, because it runs with --flannel-iface and without --node-ip: add "node-ip: {ips}" to /etc/rancher/k3s/config.yaml there, and restart k3s',
    remedy: 'kubectl get nodes --output wide',
    subjects: ['host'],
    meaning:
      "At each start, k3s takes the node's IP from the NIC in `--flannel-iface`, and exits if that NIC has a second IPv4 address.",
    action:
      'Run `lbctl setup` on that host, or [set the node IP](../compatibility.md#set-the-node-ip) and restart k3s.',
  },
  'address-of-host': {
    severity: 'warning',
    text: {
      service: '{service} cannot keep the VIP in its status: {reason}',
      limit: 'hosts have more addresses than lbd can track: make sure that no pool contains any of them',
    },
    remedy: 'lbctl pools',
    subjects: ['service'],
    meaning: "A Service or a pool includes a host's own IP. lbd never allocates these addresses.",
    action:
      'Remove host IPs from the pools. To free the IP of a decommissioned host, run `lbctl forget ADDRESS`.',
  },
  register: {
    severity: 'warning',
    text: {
      failed: 'New Services get no VIP from the pools with ipam = "{name}": {reason}',
      rejected: '{name} {reason}',
    },
    remedy: 'lbctl check',
    subjects: ['name'],
    meaning:
      "The external IPAM, such as NetBox, is unreachable or rejects lbd's requests. Existing Services keep their VIPs.",
    action:
      "Check that the external IPAM is running and that lbd's token has write permission. If NetBox requires a custom field, give the field a default value.",
  },
  'host-pool-cilium': {
    severity: 'warning',
    text: 'pool "{pool}" is disabled for new Services: by default, Cilium drops traffic to all other ports of a Service\'s IP, including SSH and the API server. Set defaultLBServiceIPAM=none in Cilium, then cilium_lb_ipam = "none" in the pool',
    remedy: 'kubectl --namespace kube-system get configmap cilium-config --output yaml',
    meaning:
      'With the default `defaultLBServiceIPAM: lbipam`, Cilium drops traffic to all other ports of a Service\'s IP. With `addresses = ["host"]`, that blocks the host\'s own ports. Existing Services keep their VIPs.',
    action:
      'Set `defaultLBServiceIPAM` to `none` in Cilium and restart its agent. Then add `cilium_lb_ipam = "none"` to the pool and reload lbd.',
  },
  dhcp: {
    severity: 'warning',
    text: {
      keeps: '{service} keeps {address}: {reason}',
      waits: '{service} is waiting for a VIP: {reason}',
      limit: '{service} has no lease for {address}: max_leases of pool "{pool}" is too low',
    },
    remedy: 'lbctl check',
    subjects: ['service', 'pool'],
    mayFollowPause: true,
    meaning:
      'The DHCP server is not responding or offers a different address, or the pool has reached `max_leases`. Existing Services keep their VIPs.',
    action:
      'Check that the server is running and has free addresses, and that the switch does not block DHCP. For a fixed VIP, create a reservation for the MAC address that `lbctl explain` shows.',
  },
} as const satisfies ProblemKinds;
