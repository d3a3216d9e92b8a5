import type { ProblemKinds } from './problem-kind.ts';

export const VIP_PROBLEMS = {
  'address-unowned': {
    severity: 'error',
    text: '{address} has no owner: {reason}',
    remedy: 'lbctl explain {address}',
    subjects: ['address'],
    groupBy: ['address'],
    scope: 'cluster',
    logsAfterS: 3,
    meaning:
      'The VIP does not answer, because no host is eligible to serve it or no traffic can reach the eligible hosts. If the VIP has an owner and still does not answer, see [address-silent](#address-silent).',
    action:
      "The message lists why hosts are not eligible, for example an excluded Node, no local endpoint or no NIC on the subnet. If no node has a usable endpoint, check the Service's pods with `kubectl -n NAMESPACE get pods,endpointslices`. If a host has no BGP session or no `kube-lb0`, run `lbctl status` on that host.",
  },
  'address-without-pods': {
    severity: 'warning',
    text: '{address} has no owner: {reason}',
    remedy: 'lbctl explain {address}',
    subjects: ['address'],
    groupBy: ['address'],
    scope: 'cluster',
    logsAfterS: 60,
    meaning:
      'The Service has `externalTrafficPolicy: Local` and no pods, so no host serves its VIP. If it has pods that are not ready, the problem is [address-unowned](#address-unowned).',
    action:
      "Nothing, if you have scaled the pods to zero. Otherwise check the Service's selector with `kubectl -n NAMESPACE get pods,endpointslices`.",
  },
  'address-silent': {
    severity: 'error',
    text: '{address} does not answer: {reason}',
    remedy: 'lbctl explain {address}',
    subjects: ['address'],
    groupBy: ['address'],
    scope: 'cluster',
    meaning:
      'The owner is alive, but the ARP or NDP probes of two hosts get no reply from the VIP. If only one host can probe, its report counts unless its gateway is silent too. The VIP fails over to a standby. If it does not answer there either, lbd waits a minute before the next failover, and doubles the wait each time, up to an hour.',
    action:
      "If the failover fixed it, read the previous owner's log and check that host for ARP filters, VPN routes and programs that remove addresses. Otherwise, check ARP inspection and anti-spoofing rules on the switch or hypervisor.",
  },
  'address-not-forwarded': {
    severity: 'error',
    text: '{address} is {reason}',
    remedy: 'lbctl explain {address}',
    subjects: ['address'],
    groupBy: ['address'],
    scope: 'cluster',
    meaning:
      'A host that receives traffic for the VIP fails the forwarding test or the probes of its Services, so connections may fail. The VIP moves within seconds if another eligible host works.',
    action:
      'Run `lbctl status` on that host, and see [host-not-forwarding](#host-not-forwarding), [conntrack-full](#conntrack-full) or [probe-failed](#probe-failed).',
  },
  'address-was-silent': {
    severity: 'warning',
    text: 'this host ranks last for an hour, because VIPs did not answer here: {addresses}< and {count} more>',
    remedy: 'lbctl rebalance',
    meaning:
      'These VIPs failed over because they did not answer on this host. A drain or a failover gives them back only if no other host can take them. If none of its VIPs in a subnet answered, that applies to the whole subnet.',
    action:
      'Check this host for ARP filters and VPN routes, and its port for anti-spoofing rules. Then end the wait with the command below.',
  },
  'address-moving': {
    severity: 'warning',
    text: '{address}: its owner is not confirmed: {reason}',
    remedy: 'lbctl explain {address}',
    subjects: ['address'],
    groupBy: ['address'],
    scope: 'cluster',
    logsAfterS: 10,
    meaning: 'A failover is in progress, or lbd is starting on this host or on the owner.',
    action:
      'Wait: this usually takes less than a second. If the previous owner still answers for the VIP, its kernel keeps serving traffic, at most until the address lifetime expires. If another device such as a switch has answered, the message shows how long lbd will wait.',
  },
  'address-without-subnet': {
    severity: 'warning',
    text: 'no host announces {address}: {reason}',
    remedy: 'lbctl explain {address}',
    subjects: ['address'],
    groupBy: ['address'],
    scope: 'cluster',
    logsAfterS: 3,
    meaning: "No host has a usable NIC on the VIP's subnet. The NIC is missing, down or not selected.",
    action:
      'Bring the NIC up, add it to `[local] interfaces`, or change the pool to a subnet that the hosts are on.',
  },
  'address-conflict': {
    severity: 'error',
    text: '{address}: conflict: {reason}< (a NIC of {host})>',
    remedy: 'lbctl explain {address}',
    subjects: ['address'],
    groupBy: ['address'],
    logsAfterS: 3,
    meaning:
      'Another machine is using the VIP (a duplicate IP address). Unless the message names a host, that machine is not a member of this cluster.',
    action:
      "Find the MAC address from the message in `ip neighbour` or in the switch's MAC table, and remove the IP from that machine. If it belongs to another cluster with an overlapping pool, separate the pools, then request a different VIP for one of the two Services with `lbd.io/addresses`. If it is a node with kube-proxy in IPVS mode, start lbd there, or set `ipvs.strictARP: true`.",
  },
  'address-disputed': {
    severity: 'warning',
    text: '{address}: {reason}< (a NIC of {host})>',
    remedy: 'lbctl explain {address}',
    subjects: ['address'],
    groupBy: ['address'],
    meaning:
      'The VIP has duplicate owners: two lbd hosts have answered for it for longer than a planned hand-over takes.',
    action:
      'Run `lbctl status` on the other host to find out why it does not receive gossip from the new owner. If lbd there does not hold the VIP, another program answers, such as an [old load balancer](../migrating.md).',
  },
  'address-served-twice': {
    severity: 'warning',
    text: '{address}: another program {place} answers for it too, probably {name}',
    remedy: 'lbctl explain {address}',
    subjects: ['address'],
    groupBy: ['address'],
    scope: 'cluster',
    meaning:
      'Two MAC addresses answer for the VIP. lbd or the old load balancer has moved it to another node since lbd adopted it, and neither follows the other.',
    action:
      'Finish the [switch](../migrating.md), or finish going back. If the old load balancer is gone, look for proxy ARP on that host.',
  },
  'address-not-adopted': {
    severity: 'warning',
    text: '{address}: lbd has waited for over an hour, because {name} or another program {place} answers for it',
    remedy: 'lbctl explain {address}',
    subjects: ['address'],
    groupBy: ['address'],
    scope: 'cluster',
    meaning:
      'With `compat`, lbd assumes that the old load balancer serves the VIP. It may be a duplicate IP address instead.',
    action:
      'Finish the [switch](../migrating.md). If the old load balancer is gone, see [address-conflict](#address-conflict).',
  },
  'address-failed': {
    severity: 'error',
    text: '{address}: failed: {reason}',
    remedy: 'lbctl explain {address}',
    subjects: ['address'],
    groupBy: ['address'],
    meaning: 'The kernel refused to add the VIP. lbd keeps retrying.',
    action:
      "The message includes the kernel's error. Check whether another program manages the addresses on the NIC.",
  },
  'address-not-here': {
    severity: 'warning',
    text: '{address} is not announced here: {reason}',
    remedy: 'lbctl explain {address}',
    subjects: ['address'],
    groupBy: ['address'],
    logsAfterS: 3,
    meaning: 'The VIP should be on this host, but lbd cannot add it.',
    action:
      'The message names the missing NIC or the current user of the address. If another program, such as Antrea, copied the VIP to a NIC on this host, remove the copy with `ip addr flush dev NIC to ADDRESS`. lbd then adds the VIP again.',
  },
  'virtual-link': {
    severity: 'error',
    text: 'routed VIPs: {reason}',
    remedy: 'ip -details link show type dummy',
    meaning: 'lbd cannot create `kube-lb0`, the interface for routed VIPs.',
    action: 'Run the command in the message, usually `modprobe`.',
  },
  'virtual-name': {
    severity: 'warning',
    text: 'routed VIPs: {reason}',
    remedy: 'lbctl config show',
    meaning: 'The name of the interface for routed VIPs can mislead Calico on this host.',
    action: 'Apply one of the two fixes in the message. Each changes one key in `/etc/lbd.toml`.',
  },
  'address-certificate': {
    severity: 'warning',
    text: {
      mismatch: '{name}: the certificate at {check} on this host is not valid for {addresses}',
      expiry: '{name}: the certificate at {check} on this host {reason}',
    },
    remedy: 'lbctl check',
    meaning:
      'Clients that connect to this `[[address]]` reject a certificate that has expired or does not include the VIP. lbd still serves the VIP.',
    action: 'Issue a new certificate. For a kubeadm API server, `lbctl check` prints the commands.',
  },
  'check-fails': {
    severity: 'warning',
    text: '{name}: {reason}',
    remedy: 'lbctl explain {name}',
    subjects: ['name'],
    groupBy: ['name'],
    scope: 'varies',
    logsAfterS: 10,
    mayFollowPause: true,
    meaning:
      'The health check of an `[[address]]` fails on some hosts, or they lack the table. Its VIP cannot fail over to them.',
    action:
      'Fix the server on those hosts: `lbctl status` there shows why the check fails. If they are not meant to run it, such as workers for the control plane VIP, list only the right hosts in `hosts` of the `[[address]]`.',
  },
  'check-fails-everywhere': {
    severity: 'error',
    text: '{name} has no healthy server: {reason}',
    remedy: 'lbctl explain {name}',
    subjects: ['name'],
    groupBy: ['name'],
    scope: 'varies',
    logsAfterS: 10,
    mayFollowPause: true,
    meaning:
      'The health check of an `[[address]]` fails on every host that runs it. A host that has the VIP keeps it, but clients probably get no answer.',
    action: 'Fix the server on any of the hosts. The VIP moves to the first host where the check passes.',
  },
  'check-weak': {
    severity: 'warning',
    text: '{name}: the health check {check} cannot detect an unhealthy server on this host: {reason}',
    remedy: 'lbctl check',
    subjects: ['name'],
    meaning:
      "The server returns 401 and does not accept lbd's credentials. The health check passes, but proves only that the server is running, so the VIP can stay on an API server that is not ready.",
    action:
      'For an API server, run `lbctl kubeconfig` to create a kubeconfig that verifies the server and has valid credentials. For other servers, check a path that needs no credentials, or use a `tcp://` check.',
  },
} as const satisfies ProblemKinds;
