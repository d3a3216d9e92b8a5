import { NETWORK_PROBLEM_KINDS } from './network-problem-codes.ts';
import type { ProblemKind } from './problem-kind.ts';
import { ROUTER_PROBLEM_KINDS } from './router-problem-codes.ts';

/**
 * Every kind of problem in `lbctl status` and the alerts, by code. docs/reference/problems.md is generated from this table. Codes are
 * stable, because programs and links use them. `{name}` is a placeholder; `problem()` fills in those of the remedy.
 */

export const PROBLEM_KINDS = {
  'nic-down': {
    severity: 'error',
    topic: 'NICs',
    lines: ['{nic} is down: this host cannot serve VIPs in {subnet}'],
    meaning:
      'The NIC is administratively down. With `[gossip]`, its VIPs have failed over to other hosts. Fix this first: it usually causes the other problems on this host.',
    action:
      "Bring the NIC up, and check the network manager's journal for what disabled it. The kernel removed the NIC's IPv6 addresses and default route. If they do not return, run `networkctl reconfigure NIC`, or `ifdown NIC; ifup NIC` with ifupdown.",
    remedy: 'ip link set {nic} up',
  },
  'nic-without-carrier': {
    severity: 'error',
    topic: 'NICs',
    lines: ['{nic} has no carrier: this host cannot serve VIPs in {subnet}'],
    meaning:
      'The NIC is up but has no link. With `[gossip]`, its VIPs have failed over to other hosts. Fix this first: it usually causes the other problems on this host.',
    action: 'Check the cable, the transceiver and the switch port.',
    remedy: 'ip -statistics link show {nic}',
  },
  'nic-without-address': {
    severity: 'error',
    topic: 'NICs',
    lines: [
      '{nic} lost its IP address {address}: this host cannot serve VIPs in {subnet}',
      '{nic} has no IP address: this host cannot serve VIPs on it',
    ],
    meaning:
      'lbd announces a layer 2 VIP only on a NIC where the host has its own IP in the same subnet. A network manager removed that IP, or its DHCP lease expired.',
    action:
      'Restore the address. If it comes from DHCP, renew the lease instead with `networkctl renew NIC`. If you removed it on purpose, run `lbctl reload`.',
    remedy: 'ip address add {address} dev {nic}',
  },
  'default-route-lost': {
    severity: 'error',
    topic: 'NICs',
    lines: [
      '{nic} lost its default route via {gateway}: this host cannot reply to clients behind that router',
    ],
    meaning:
      'The kernel removes the default route when a NIC goes down, and does not restore it when the NIC comes back up. No network manager restored it within 10 s. Routed VIPs do not work on this host either.',
    action:
      'Add the route again, or reconfigure the NIC with `networkctl reconfigure NIC` (`ifdown NIC; ifup NIC` with ifupdown). If you removed the route on purpose, run `lbctl reload`.',
    remedy: 'ip route add default via {gateway} dev {nic}',
  },

  'member-dead': {
    severity: 'warning',
    topic: 'Hosts',
    lines: ['{host} is dead: {reason}', '{host} is dead'],
    meaning:
      'The host no longer responds to gossip, or lbd has exited there. Its VIPs fail over to other hosts. If a failover is delayed, `lbctl status` shows the reason next to the VIP.',
    action:
      "Check the host's power, NIC and switch port, then the lbd service. By default, VIPs do not move back when the host returns. If it will not return, delete its Node and run `lbctl forget HOST`.",
    remedy: 'ssh {host} systemctl status lbd',
  },
  'host-unreachable': {
    severity: 'warning',
    topic: 'Hosts',
    lines: [
      '{host} does not answer probes for {address} on {nic}: {effect}',
      "{host} does not answer this host's probes for {address}, but no second witness confirms that: the VIP stays there",
    ],
    meaning:
      'ARP or NDP probes from this host get no reply, although another machine on the same NIC replies. The other host is down, its port in that network has failed, or only the path between these two hosts has. If the host is also listed as dead, suspected or not serving its VIPs, only `--verbose`, JSON and metrics have this problem.',
    action:
      'Compare `lbctl status` on a third host. If only this host reports it, look for protected switch ports or a broken link between switches.',
    remedy: 'ping -c 3 {address}',
  },
  'member-suspected': {
    severity: 'warning',
    topic: 'Hosts',
    lines: ['{host} is suspected: {reason}', '{host} is suspected'],
    meaning: 'The host is not responding. Within seconds it either recovers or is declared dead.',
    action: 'Wait a few seconds. If the host keeps flapping, check for packet loss and CPU starvation.',
    remedy: 'lbctl members',
  },
  'member-silent': {
    severity: 'warning',
    topic: 'Hosts',
    lines: ['{host} is not serving its VIPs: {reason}'],
    meaning: 'The host is still a member, but is not serving its VIPs. They fail over to other hosts.',
    action: 'Run `lbctl status` on that host to see the cause.',
    remedy: 'ssh {host} lbctl status',
  },
  'udp-blocked': {
    severity: 'warning',
    topic: 'Hosts',
    lines: ['{host} is reachable over TCP only: UDP port {port} is blocked between it and this host'],
    meaning: 'A firewall allows gossip over TCP but drops UDP. Failover is slower until the port is open.',
    action: 'Open the gossip port for UDP and TCP on both hosts, on every subnet that has layer 2 VIPs.',
    remedy: 'nft list ruleset',
  },
  isolated: {
    severity: 'error',
    topic: 'Hosts',
    lines: ['isolated on {subnet}: {reason}'],
    meaning:
      'This host cannot reach any other host or a gateway on the subnet. Depending on `[gossip] isolation`, it releases its VIPs there so that they can fail over.',
    action:
      'Check the NIC, cable, switch port and VLAN. In a cluster of two hosts, also check the gateway. If the message includes "since lbd started", gossip has never worked on this subnet: the gossip port is blocked, often for only one IP family, or the host is on the wrong VLAN.',
    remedy: 'lbctl members',
  },
  'subnet-unheard': {
    severity: 'warning',
    topic: 'Hosts',
    lines: ['this host has not reached another host on {subnet} yet: {consequence}'],
    meaning:
      'This is normal for a few seconds after lbd starts. The host announces no VIPs on the subnet until it gets a response there.',
    action:
      'If it persists, check that the gossip port is open on the subnet and that the host is on the right VLAN.',
    remedy: 'lbctl members',
  },
  'host-paused': {
    severity: 'warning',
    topic: 'Hosts',
    lines: [
      'this host just started, or was paused or isolated: waiting until a neighbour on {subnet} confirms which VIPs it owns',
      'this host was paused for {time} ms recently, and is missing replies from other hosts',
    ],
    meaning:
      'This host was briefly paused (by a VM snapshot, live migration or CPU starvation) or isolated. Its VIPs may have failed over, so it confirms ownership with a neighbour before it renews them. For 10 s after a long pause, this problem replaces network problems that the pause would explain.',
    action:
      "This usually clears by itself. If it recurs, exclude the host from live migration or give it more CPU. If it persists, check with `ip route get` that traffic to the other hosts uses the subnet's NIC and not a VPN.",
    remedy: 'lbctl members',
  },
  'host-booting': {
    severity: 'warning',
    topic: 'Hosts',
    lines: ['this host has booted and cannot forward traffic yet: waiting for {connection}'],
    meaning:
      'Test connections through the CNI or the Service proxy fail, which is normal while they start. For up to two minutes, this host gets only VIPs that no other host can serve. See [Boot](../internals/moves.md#boot).',
    action: "If it persists, check the CNI's and kube-proxy's pods on this node.",
    remedy: 'kubectl get pods --all-namespaces --output wide',
  },
  'host-slow': {
    severity: 'warning',
    topic: 'Hosts',
    lines: ['this host responds too slowly: it waits longer before it declares another host dead'],
    meaning: 'lbd is short of CPU time on this host, or packets to this host are being lost.',
    action: 'Check the CPU load. The metric `lbd_event_loop_lag_max_seconds` shows when the delays began.',
    remedy: 'top',
  },
  'name-conflict': {
    severity: 'error',
    topic: 'Hosts',
    lines: ['several hosts have the name {host}: {addresses}; give each its own host.name'],
    meaning: 'Two machines use the same name in gossip, usually because one was cloned from the other.',
    action:
      'Give each machine a unique hostname, or set `[host] name` in `/etc/lbd.toml`. Then restart lbd on the renamed host.',
    remedy: 'hostnamectl hostname',
  },
  'sender-refused': {
    severity: 'warning',
    topic: 'Hosts',
    lines: ['lbd ignores {sender}: it {reason}'],
    meaning: "This host rejects another host's gossip. Both hosts may announce the same VIPs.",
    action:
      'The message names the mismatch: the gossip key, `label`, `allow` or the lbd version. For a key, copy `/etc/lbd/gossip.keys` from a healthy host and run `lbctl reload`. After a change to `[gossip]`, restart lbd.',
    remedy: 'lbctl keys list',
  },
  'key-refused': {
    severity: 'warning',
    topic: 'Hosts',
    lines: ['{host} refuses this host\'s key: compare "lbctl keys list" on both hosts'],
    meaning:
      'This host encrypts gossip with a key that the other host does not have, so each considers the other dead. Usually, `lbctl keys use` was run here before the new key was installed on every host.',
    action:
      "Copy this host's key file to the other hosts and reload lbd on them. See [Rotate the gossip key](../maintenance.md#rotate-the-gossip-key).",
    remedy: 'lbctl keys list',
  },
  'gossip-missing': {
    severity: 'error',
    topic: 'Hosts',
    lines: [
      '{host} also runs lbd for this cluster, and this host has no [gossip]: both announce the same VIPs; configure [gossip] on every host',
    ],
    meaning:
      'Without gossip, every host announces every layer 2 VIP. Client traffic flaps between the duplicate owners.',
    action:
      'Configure `[gossip]` with the same keys on every host, then restart lbd. See [High availability](../high-availability.md).',
    remedy: 'lbctl config show',
  },
  'allocator-unknown': {
    severity: 'warning',
    topic: 'Hosts',
    lines: [
      'the allocator {host} is not a gossip member: until it joins, it announces the same VIPs as these hosts; {advice}',
    ],
    meaning:
      'The host that holds the allocator Lease is not a gossip member of this cluster, so VIPs can have duplicate owners.',
    action:
      'Compare `[gossip]` on both hosts. On the allocator the table is missing, or has different keys or a different label.',
    remedy: 'ssh {host} lbctl config show',
  },
  'subnet-not-served': {
    severity: 'warning',
    topic: 'Hosts',
    lines: ['this host announces no VIPs in {subnet}: {reason}'],
    meaning:
      'lbd does not gossip on this subnet, so other hosts could not detect a failure of this host there. Other hosts serve the VIPs on this subnet.',
    action: 'To serve VIPs there, add the subnet to `[gossip] bind`. Otherwise, no action is needed.',
    remedy: 'lbctl config show',
  },
  'spread-blocked': {
    severity: 'warning',
    topic: 'Hosts',
    lines: ['{host} gets no share of the traffic of {addresses}: the network drops its replies to clients'],
    meaning:
      "With an active-active VIP, each host replies directly to clients, using a VIP that another host owns as the source IP. A switch or firewall drops this host's replies as spoofed. The other hosts serve all connections.",
    action:
      "Relax anti-spoofing on the host's switch port: see [Layer 2](../layer2.md). Host firewalls must also allow TCP port 7946 from the pool addresses. lbd retries every 30 s.",
    remedy: 'lbctl explain {address}',
  },
  egress: {
    severity: 'warning',
    topic: 'Hosts',
    lines: ['pods of {service} on this host {problem}'],
    meaning:
      'Pods on this host are not using their egress IP, or are running out of source ports for new connections.',
    action: 'See [Egress IP](../egress.md) for the requirements and the connection limits.',
    remedy: 'lbctl explain {service}',
  },
  'egress-unverified': {
    severity: 'warning',
    topic: 'Hosts',
    lines: ['lbd has no permission to list Pods, so egress trusts EndpointSlices'],
    meaning:
      "Egress IPs work, but anyone who can write EndpointSlices can apply their egress IP to pods in other namespaces and reset those pods' connections.",
    action:
      'Grant lbd permission to list Pods: see [Egress IP](../egress.md). The change takes effect within a minute.',
    remedy: 'kubectl apply -f /usr/share/lbd/kubernetes/rbac-egress.yaml',
  },
  drained: {
    severity: 'warning',
    topic: 'Hosts',
    lines: ['this host is drained: until "lbctl undrain" it serves only VIPs that no other host can take'],
    meaning: 'The host was drained with `lbctl drain`. It stays drained across restarts and reboots.',
    action: 'Undrain the host when maintenance is complete.',
    remedy: 'lbctl undrain',
  },

  'address-unowned': {
    severity: 'error',
    topic: 'VIPs',
    lines: ['{address} has no owner: {reason}'],
    meaning:
      'The VIP does not answer, because no host is eligible to serve it or no traffic can reach the eligible hosts. If the VIP has an owner and still does not answer, see [address-silent](#address-silent).',
    action:
      "The message lists why hosts are not eligible, for example an excluded Node, no local endpoint or no NIC on the subnet. If no node has a usable endpoint, check the Service's pods with `kubectl -n NAMESPACE get pods,endpointslices`. If a host has no BGP session or no `kube-lb0`, run `lbctl status` on that host.",
    remedy: 'lbctl explain {address}',
  },
  'address-silent': {
    severity: 'error',
    topic: 'VIPs',
    lines: ['{address} does not answer: {reason}'],
    meaning:
      'The owner is alive, but the ARP or NDP probes of two hosts get no reply from the VIP. If only one host can probe, its report counts unless its gateway is silent too. The VIP fails over to a standby. If it does not answer there either, lbd waits a minute before the next failover, and doubles the wait each time, up to an hour.',
    action:
      "If the failover fixed it, read the previous owner's log and check that host for ARP filters, VPN routes and programs that remove addresses. Otherwise, check ARP inspection and anti-spoofing rules on the switch or hypervisor.",
    remedy: 'lbctl explain {address}',
  },
  'address-was-silent': {
    severity: 'warning',
    topic: 'VIPs',
    lines: ['this host ranks last for an hour, because VIPs did not answer here: {addresses}'],
    meaning:
      'These VIPs failed over because they did not answer on this host. A drain or a failover gives them back only if no other host can take them. If none of its VIPs in a subnet answered, that applies to the whole subnet.',
    action:
      'Check this host for ARP filters and VPN routes, and its port for anti-spoofing rules. Then end the wait with the command below.',
    remedy: 'lbctl rebalance',
  },
  'address-moving': {
    severity: 'warning',
    topic: 'VIPs',
    lines: ['{address} has no owner now: {reason}'],
    meaning: 'A failover is in progress: the owner is gone, and the standby is about to announce the VIP.',
    action:
      'Wait: this usually takes less than a second. If the previous owner still answers for the VIP, its kernel keeps serving traffic, at most until the address lifetime expires. If another device such as a switch has answered, the message shows how long lbd will wait.',
    remedy: 'lbctl explain {address}',
  },
  'address-without-subnet': {
    severity: 'warning',
    topic: 'VIPs',
    lines: ['no host announces {address}: no host has a NIC that is up in its subnet'],
    meaning: "No host has a usable NIC on the VIP's subnet. The NIC is missing, down or not selected.",
    action:
      'Bring the NIC up, add it to `[local] interfaces`, or change the pool to a subnet that the hosts are on.',
    remedy: 'lbctl explain {address}',
  },
  'address-conflict': {
    severity: 'error',
    topic: 'VIPs',
    lines: ['{address}: conflict: {machine} answers for it', '{address}: conflict: {machine} claims it too'],
    meaning:
      'Another machine is using the VIP (a duplicate IP address). Unless the message names a host, that machine is not a member of this cluster.',
    action:
      "Find the MAC address from the message in `ip neighbour` or in the switch's MAC table, and remove the IP from that machine. If it belongs to another cluster with an overlapping pool, separate the pools, then request a different VIP for one of the two Services with `lbd.io/addresses`. If it is a node with kube-proxy in IPVS mode, start lbd there, or set `ipvs.strictARP: true`.",
    remedy: 'lbctl explain {address}',
  },
  'address-disputed': {
    severity: 'warning',
    topic: 'VIPs',
    lines: ['{address}: {machine} answers for it too, for {time}'],
    meaning:
      'The VIP has duplicate owners: two lbd hosts have answered for it for longer than a planned hand-over takes.',
    action:
      'Run `lbctl status` on the other host to find out why it does not receive gossip from the new owner.',
    remedy: 'lbctl explain {address}',
  },
  'address-failed': {
    severity: 'error',
    topic: 'VIPs',
    lines: ['{address}: failed: {reason}'],
    meaning: 'The kernel refused to add the VIP. lbd keeps retrying.',
    action:
      "The message includes the kernel's error. Check whether another program manages the addresses on the NIC.",
    remedy: 'lbctl explain {address}',
  },
  'address-not-here': {
    severity: 'warning',
    topic: 'VIPs',
    lines: ['{address} is not announced here: {reason}'],
    meaning: 'The VIP should be on this host, but lbd cannot add it.',
    action:
      'The message names the missing NIC or the current user of the address. If another program, such as Antrea, copied the VIP to a NIC on this host, remove the copy with `ip addr flush dev NIC to ADDRESS`. lbd then adds the VIP again.',
    remedy: 'lbctl explain {address}',
  },
  'virtual-link': {
    severity: 'error',
    topic: 'VIPs',
    lines: ['routed VIPs: {reason}'],
    meaning: 'lbd cannot create `kube-lb0`, the interface for routed VIPs.',
    action: 'Run the command in the message, usually `modprobe`.',
    remedy: 'ip -details link show type dummy',
  },
  'virtual-name': {
    severity: 'warning',
    topic: 'VIPs',
    lines: ['routed VIPs: {warning}'],
    meaning: 'The name of the interface for routed VIPs can mislead Calico on this host.',
    action: 'Apply one of the two fixes in the message. Each changes one key in `/etc/lbd.toml`.',
    remedy: 'lbctl config show',
  },

  'address-certificate': {
    severity: 'warning',
    topic: 'VIPs',
    lines: [
      '{name}: the certificate at {check} on this host is not valid for {address}',
      '{name}: the certificate at {check} on this host expires in {time}',
      '{name}: the certificate at {check} on this host has expired',
    ],
    meaning:
      'Clients that connect to this `[[address]]` reject a certificate that has expired or does not include the VIP. lbd still serves the VIP.',
    action: 'Issue a new certificate. For a kubeadm API server, `lbctl check` prints the commands.',
    remedy: 'lbctl check',
  },
  'check-fails': {
    severity: 'warning',
    topic: 'VIPs',
    lines: [
      '{name}: health check {check} fails on this host: {reason}',
      '{name}: health check {check} does not pass on {hosts}',
    ],
    meaning:
      'The health check of an `[[address]]` fails on some hosts, or they lack the table. Its VIP cannot fail over to them.',
    action:
      'Fix the server on those hosts: `lbctl status` there shows why the check fails. If they are not meant to run it, such as workers for the control plane VIP, list only the right hosts in `hosts` of the `[[address]]`.',
    remedy: 'lbctl explain {name}',
  },
  'check-fails-everywhere': {
    severity: 'error',
    topic: 'VIPs',
    lines: ['{name} has no healthy server: health check {check} fails on this host: {reason}'],
    meaning:
      'The health check of an `[[address]]` fails on every host that runs it. A host that has the VIP keeps it, but clients probably get no answer.',
    action: 'Fix the server on any of the hosts. The VIP moves to the first host where the check passes.',
    remedy: 'lbctl explain {name}',
  },
  'check-weak': {
    severity: 'warning',
    topic: 'VIPs',
    lines: ['{name}: the health check {check} cannot detect an unhealthy server on this host: {reason}'],
    meaning:
      "The server returns 401 and does not accept lbd's credentials. The health check passes, but proves only that the server is running, so the VIP can stay on an API server that is not ready.",
    action:
      'For an API server, run `lbctl kubeconfig` to create a kubeconfig that verifies the server and has valid credentials. For other servers, check a path that needs no credentials, or use a `tcp://` check.',
    remedy: 'lbctl check',
  },
  'service-refused': {
    severity: 'warning',
    topic: 'Services and pools',
    lines: ['{service} has no VIP: {reason}'],
    meaning:
      'lbd cannot allocate a VIP, so `EXTERNAL-IP` stays `<pending>`. The pools are full, no pool matches the Service, or the requested IP is not available.',
    action: 'Fix the cause in the message, or add addresses to the pool. Other Services keep their VIPs.',
    remedy: 'lbctl explain {service}',
  },
  'service-unserved': {
    severity: 'warning',
    topic: 'Services and pools',
    lines: ['{address} does not serve {service}: {reason}'],
    meaning:
      'The Service shares its VIP with older Services whose endpoints are on other hosts. Alternatively, no host has an endpoint for the Service, and the VIP is announced only as an [egress IP](../egress.md). Or its endpoints have no `nodeName`.',
    action:
      'Run pods of all Services that share the VIP on the same node, or give this Service its own VIP. For an egress IP, run a ready pod on a node that runs lbd. For endpoints without `nodeName`, see [traffic policies](../services.md#choose-a-traffic-policy).',
    remedy: 'lbctl explain {service}',
  },
  'networks-differ': {
    severity: 'warning',
    topic: 'Services and pools',
    lines: [
      '{host} is in the IPv6 network {network}, and this host is not: it leaves the VIPs in that network as they are',
    ],
    meaning:
      "A pool follows a [dynamic IPv6 prefix](../home-lab.md), and the two hosts have different prefixes, so they may be on different links. This host does not renumber VIPs that use the other host's prefix.",
    action:
      'This is normal for a moment during a prefix change. If it persists, connect all hosts to the same IPv6 networks.',
    remedy: 'ssh {host} ip -6 address',
  },
  'pool-skips': {
    severity: 'warning',
    topic: 'Services and pools',
    lines: ['pool "{pool}" skips {address}: {reason}'],
    meaning:
      'An address in the pool is used by another device or needed by the cluster, so lbd does not allocate it.',
    action: "Free the address, or add it to the pool's `exclude` list.",
    remedy: 'lbctl pools {pool}',
  },
  'pool-suspended': {
    severity: 'warning',
    topic: 'Services and pools',
    lines: ['pool "{pool}" is suspended for new Services: {reason}'],
    meaning:
      "A member runs lbd 0.2 or older, which takes every VIP outside the hosts' subnets for a routed one. So lbd allocates no such VIP from a layer 2 pool. Services keep their VIPs, and other pools work.",
    action: 'Upgrade that host, or run `lbctl forget HOST` if it is gone. Allocation then resumes.',
    remedy: 'lbctl members',
  },
  'subnet-overlaps': {
    severity: 'error',
    topic: 'Services and pools',
    lines: ['the subnet {network} {reason}: lbd allocates no VIPs there'],
    meaning:
      "An entry in a pool's `subnets` overlaps the network of the pods, the Services or a host. A host serves no VIPs in a subnet that overlaps the pods', the Services' or one of its own.",
    action: 'Correct `subnets`. A pool in a subnet of the hosts needs no `subnets`.',
    remedy: 'lbctl check',
  },
  'pool-full': {
    severity: 'warning',
    topic: 'Services and pools',
    lines: ['{pool}  {count} (full)'],
    meaning:
      'The pool has few or no free addresses. When it is full, new Services stay pending. Existing Services keep their VIPs.',
    action: 'Add addresses to the pool, or delete unused Services.',
    remedy: 'lbctl pools',
  },
  'status-unwritten': {
    severity: 'error',
    topic: 'Services and pools',
    lines: ['the status of {service} is not written yet: {reason}'],
    meaning:
      'lbd allocated a VIP, but the API server rejected the status update of the Service. lbd keeps retrying.',
    action:
      "The message includes the API server's response. If a permission is missing, it names the verb to grant.",
    remedy: 'lbctl check',
  },
  'status-overwritten': {
    severity: 'warning',
    topic: 'Services and pools',
    lines: ['another controller writes the status of {service}. {advice}'],
    meaning:
      "Another load balancer controller manages the same Services, and the two keep overwriting each other's status updates.",
    action:
      'Disable the other controller for these Services. On k3s, disable ServiceLB with `--disable=servicelb`.',
    remedy: 'kubectl get pods --all-namespaces',
  },
  'node-lists-address': {
    severity: 'error',
    topic: 'Services and pools',
    lines: [
      'Node {node} lists {address} as its own address, but it is the VIP of {service}: {advice}',
      'Calico uses {address} as the address of Node {node}, but it is a VIP: {advice}',
    ],
    meaning: "kubelet or Calico picked a VIP as the node's IP.",
    action:
      "Restart kubelet on that node with the `--node-ip` shown in the message, or set Calico's autodetection method.",
    remedy: 'kubectl get nodes --output wide',
  },
  'address-of-host': {
    severity: 'warning',
    topic: 'Services and pools',
    lines: [
      '{service} cannot keep the VIP in its status: {reason}',
      'hosts have more addresses than lbd can track: make sure that no pool contains any of them',
    ],
    meaning: "A Service or a pool includes a host's own IP. lbd never allocates these addresses.",
    action:
      'Remove host IPs from the pools. To free the IP of a decommissioned host, run `lbctl forget ADDRESS`.',
    remedy: 'lbctl pools',
  },
  register: {
    severity: 'warning',
    topic: 'Services and pools',
    lines: [
      'New Services get no VIP from the pools with ipam = "{register}": {reason}',
      '{register} refuses a record of {address}: {reason}',
      '{register} refuses a record for {service}: {reason}',
      '{register} refuses to delete its record {id} of {address}: {reason}',
    ],
    meaning:
      "The external IPAM, such as NetBox, is unreachable or rejects lbd's requests. Existing Services keep their VIPs.",
    action:
      "Check that the external IPAM is running and that lbd's token has write permission. If NetBox requires a custom field, give the field a default value.",
    remedy: 'lbctl check',
  },
  'host-pool-cilium': {
    severity: 'warning',
    topic: 'Services and pools',
    lines: ['pool "{pool}" is disabled for new Services: {reason}'],
    meaning:
      'With the default `defaultLBServiceIPAM: lbipam`, Cilium drops traffic to all other ports of a Service\'s IP. With `addresses = ["host"]`, that blocks the host\'s own ports. Existing Services keep their VIPs.',
    action:
      'Set `defaultLBServiceIPAM` to `none` in Cilium and restart its agent. Then add `cilium_lb_ipam = "none"` to the pool and reload lbd.',
    remedy: 'kubectl --namespace kube-system get configmap cilium-config --output yaml',
  },
  dhcp: {
    severity: 'warning',
    topic: 'Services and pools',
    lines: [
      '{service} keeps {address}: no DHCP server responds on {nic}',
      '{service} keeps {address}: the DHCP server refuses to lease {address}',
      '{service} is waiting for a VIP: {reason}',
      '{service} has no lease for {address}: max_leases of pool "{pool}" is too low',
    ],
    meaning:
      'The DHCP server is not responding or offers a different address, or the pool has reached `max_leases`. Existing Services keep their VIPs.',
    action:
      'Check that the server is running and has free addresses, and that the switch does not block DHCP. For a fixed VIP, create a reservation for the MAC address that `lbctl explain` shows.',
    remedy: 'lbctl check',
  },

  'api-unreachable': {
    severity: 'error',
    topic: 'Kubernetes',
    lines: ['Kubernetes API: {reason}'],
    meaning:
      'This host cannot reach the API server. Existing VIPs stay up and failover still works, but new Services stay pending.',
    action:
      'Check that the API server is running, and that this host can reach the server address in the kubeconfig.',
    remedy: 'lbctl check',
  },
  'api-refuses': {
    severity: 'error',
    topic: 'Kubernetes',
    lines: ['Kubernetes API: {reason}'],
    meaning: "The API server is reachable but rejects lbd's requests with 401, 403 or 429.",
    action:
      'For 401 Unauthorized, create a new kubeconfig with `lbctl kubeconfig`. For 403 Forbidden, grant the verb named in the message. 429 Too Many Requests means that the API server is overloaded.',
    remedy: 'lbctl check',
  },
  'services-unknown': {
    severity: 'warning',
    topic: 'Kubernetes',
    lines: ['lbd is waiting for the API server to list the Services and Nodes'],
    meaning: 'lbd started more than 2 s ago and is still waiting for the initial list of Services and Nodes.',
    action:
      'Wait: this takes a few seconds in a large cluster. If the API server does not respond, lbd reports an error.',
    remedy: 'lbctl status --watch',
  },
  'services-cached': {
    severity: 'warning',
    topic: 'Kubernetes',
    lines: ['the API server has not responded since lbd started: serving the last known Services'],
    meaning: 'lbd started while the API server was unreachable, and is serving VIPs from its cache.',
    action: 'Restore access to the API server. lbd recovers automatically.',
    remedy: 'lbctl check',
  },
  'objects-missing': {
    severity: 'warning',
    topic: 'Kubernetes',
    lines: [
      '{count} of {known} {resource} disappeared at once: lbd keeps them until a second list confirms it',
    ],
    meaning:
      'The API server suddenly returned far fewer objects, as it does after an etcd restore. lbd keeps them until a second list confirms the deletion.',
    action: 'If you did not delete these objects, check the API server and etcd immediately.',
    remedy: 'kubectl get services --all-namespaces',
  },
  'token-expired': {
    severity: 'error',
    topic: 'Kubernetes',
    lines: [
      'the token of the ServiceAccount {account} has expired: create a new kubeconfig with "lbctl kubeconfig"',
    ],
    meaning: 'lbd can no longer authenticate to the API server. Existing VIPs stay up.',
    action: 'Create a new kubeconfig. lbd picks it up without a restart.',
    remedy: 'lbctl kubeconfig',
  },
  'token-expiring': {
    severity: 'error',
    topic: 'Kubernetes',
    lines: ['the token of the ServiceAccount {account} expires in {time} and cannot be renewed: {reason}'],
    meaning: 'lbd cannot renew its ServiceAccount token, which expires soon.',
    action: 'Fix the cause in the message, or create a new kubeconfig.',
    remedy: 'lbctl kubeconfig',
  },
  'token-not-renewed': {
    severity: 'warning',
    topic: 'Kubernetes',
    lines: ['the token of the ServiceAccount {account} expires in {time} and cannot be renewed: {reason}'],
    meaning:
      'lbd failed to renew its ServiceAccount token and keeps retrying. The token is not about to expire yet.',
    action:
      'Fix the cause in the message. Usually the ServiceAccount lacks permission to create its own tokens.',
    remedy: 'lbctl check',
  },
  'certificate-expiring': {
    severity: 'warning',
    topic: 'Kubernetes',
    lines: [
      'the client certificate of the kubeconfig expires in {time}',
      'the client certificate of the kubeconfig has expired',
    ],
    meaning:
      "The kubeconfig's client certificate has expired or expires soon. lbd cannot renew certificates.",
    action:
      'Create a new kubeconfig with `lbctl kubeconfig`, which uses a token that lbd renews automatically. lbd picks it up without a restart.',
    remedy: 'lbctl kubeconfig',
  },
  'lease-failed': {
    severity: 'error',
    topic: 'Kubernetes',
    lines: ['allocator: {reason}'],
    meaning: 'This host cannot read or update the Lease that elects the allocator.',
    action:
      'If the message names a missing permission, grant it. Allocation continues as long as another host is the allocator.',
    remedy: 'lbctl check',
  },
  'allocator-missing': {
    severity: 'warning',
    topic: 'Kubernetes',
    lines: ['allocator    none: new Services get no VIP'],
    meaning:
      'No host holds the allocator Lease, so new Services stay pending. Existing Services keep their VIPs.',
    action:
      'This is normal for a few seconds after lbd starts. If it persists, check that at least one host can reach the API server.',
    remedy: 'kubectl --namespace kube-system get lease lbd-allocator',
  },
  'unwritten-elsewhere': {
    severity: 'warning',
    topic: 'Kubernetes',
    lines: ['cannot create events: {reason}', 'cannot write {file}: {reason}'],
    meaning:
      'lbd cannot create Events, or cannot write its Service cache to the state directory. Traffic is not affected. Without the cache, a host that boots while the API server is unreachable cannot serve the VIPs of Services.',
    action: 'Grant the verb named in the message, or free up disk space for the state directory.',
    remedy: 'df /var/lib/lbd',
  },
  'node-problem': {
    severity: 'warning',
    topic: 'Kubernetes',
    lines: [
      'the cluster has no Node "{node}", so this host serves no Service with externalTrafficPolicy Local: {advice}',
      'the Node {node} was deleted: restart kubelet there, or remove lbd from this host',
      'the Node {node} {reason}; meanwhile this host leaves its VIPs to hosts with a healthy Node',
    ],
    meaning: 'The Node for this host is missing or unhealthy.',
    action:
      'Set `[host] node` to the name that `kubectl get nodes` shows. If the Node was deleted, restart kubelet. If the host is not meant to be a node, no action is needed.',
    remedy: 'kubectl get nodes --output wide',
  },
  'node-selector': {
    severity: 'warning',
    topic: 'Kubernetes',
    lines: [
      'no node matches {selector}: {effect}',
      'the labels of Nodes are not known yet, so no node matches {selector}: {effect}',
      '{service} cannot choose nodes for {address}: {other} had the VIP first',
    ],
    meaning: 'A node selector matches no nodes, or a node selector annotation has no effect.',
    action:
      'Label a node or fix the selector, and check that lbd has permission to list Nodes. When Services share a VIP, only those in the namespace that had it first can select nodes.',
    remedy: 'kubectl get nodes --show-labels',
  },

  'reload-refused': {
    severity: 'error',
    topic: 'Configuration',
    lines: ['the last reload was refused: {file}:{line}: {reason}'],
    meaning:
      'The configuration on disk is invalid. lbd keeps running with the previous configuration, but would fail to start after a restart.',
    action: 'Fix the error, run `lbctl check`, and then `lbctl reload`.',
    remedy: 'lbctl check',
  },
  'config-warning': {
    severity: 'warning',
    topic: 'Configuration',
    lines: ['{file}:{line}: {key}: {reason}', '{reason}'],
    meaning: 'The configuration is valid, but a setting has no effect or may not do what you expect.',
    action: 'Review the setting named in the message.',
    remedy: 'lbctl check',
  },
  'config-map-refused': {
    severity: 'error',
    topic: 'Configuration',
    lines: ['the ConfigMap was refused, so lbd continues with {what}: ConfigMap {name}:{line}: {reason}'],
    meaning:
      "The ConfigMap is invalid or conflicts with this host's configuration files. lbd keeps running with the previous configuration.",
    action:
      'Fix the ConfigMap, or the file and line named in the message. With Helm, fix the values or run `helm rollback`. Validate changes before you apply them with `lbctl config check -f FILE`.',
    remedy: 'kubectl --namespace {namespace} edit configmap {name}',
  },
  'config-map-rolled-back': {
    severity: 'error',
    topic: 'Configuration',
    lines: [
      "revision {revision} of the ConfigMap was rolled back, and lbd uses {what}: it changed {address}, the VIP in this host's kubeconfig, and the API server was then unreachable for 10 s. To retire {address}, first point the kubeconfig of every host elsewhere",
    ],
    meaning:
      'lbd reads the ConfigMap through this VIP, so it would not have been able to read a fix. It skips the whole revision, even after a restart.',
    action:
      'Fix the `[[address]]` or the NIC settings in the ConfigMap. If the outage had another cause, make any edit, such as adding a comment, and lbd tries again. lbd also applies the revision once its kubeconfig points to a different server.',
    remedy: 'kubectl --namespace {namespace} edit configmap {name}',
  },
  'config-map-unconfirmed': {
    severity: 'warning',
    topic: 'Configuration',
    lines: [
      "revision {revision} of the ConfigMap removes {address}, the VIP in this host's kubeconfig: lbd rolls it back if the API server is unreachable for 10 s. To retire {address}, first point the kubeconfig of every host elsewhere",
      "revision {revision} of the ConfigMap changes {address}, the VIP in this host's kubeconfig, and is not confirmed to work: lbd rolls it back if the API server is unreachable for 10 s",
    ],
    meaning:
      'The revision is applied, but the control plane VIP may be lost at the next failover. Either the revision removes the VIP, its health check fails on every host, a host on the previous revision can still serve it, or a change to `[virtual]` is waiting for a restart.',
    action:
      "Run `lbctl explain ADDRESS` to see where the health check fails, and `lbctl members` to see each host's revision. Then fix the ConfigMap.",
    remedy: 'kubectl --namespace {namespace} edit configmap {name}',
  },
  'config-map-missing': {
    severity: 'warning',
    topic: 'Configuration',
    lines: ['ConfigMap {name} does not exist: lbd continues with {what}'],
    meaning:
      'The ConfigMap named by `config_map` was never created or has been deleted. lbd keeps its current configuration, even after a restart.',
    action:
      'Create the ConfigMap, or remove `config_map` from the configuration on every host and restart lbd.',
    remedy: 'kubectl --namespace {namespace} get configmaps',
  },
  'config-map-unread': {
    severity: 'warning',
    topic: 'Configuration',
    lines: ['cannot read ConfigMap {name}, so lbd continues with {what}: {reason}'],
    meaning:
      'lbd does not have permission to read the ConfigMap named by `config_map`. This is typical of hosts that were set up before the ConfigMap was introduced.',
    action: 'Grant read access to this ConfigMap. lbd retries within 30 s.',
    remedy:
      'kubectl --namespace {namespace} create role lbd-config --verb=get,list,watch --resource=configmaps --resource-name={name} && kubectl --namespace {namespace} create rolebinding lbd-config --role=lbd-config --user={user}',
  },
  'restart-needed': {
    severity: 'warning',
    topic: 'Configuration',
    lines: [
      '[{table}] changed on disk: it takes effect when lbd is restarted',
      '[{table}] changed in the ConfigMap: it takes effect when lbd is restarted',
    ],
    meaning: 'Changes to this table cannot be applied by a reload.',
    action: 'Restart lbd when convenient. VIPs stay on the host during the restart.',
    remedy: 'systemctl restart lbd',
  },
  'config-differs': {
    severity: 'warning',
    topic: 'Configuration',
    lines: ['{host} has a different configuration: {difference}'],
    meaning:
      "Pools or other cluster-wide settings differ between hosts. Until they match, the allocator is a host that has the majority's configuration.",
    action:
      "Compare both hosts' files with the command below, and also those in `/etc/lbd.d`. Copy the correct files to every host and reload lbd.",
    remedy: 'ssh {host} cat /etc/lbd.toml | diff /etc/lbd.toml -',
  },
  'spread-differs': {
    severity: 'warning',
    topic: 'Configuration',
    lines: [
      '{host} prevents active-active for {addresses}: it has different settings for spread or excluded Nodes, or runs an older lbd',
    ],
    meaning:
      "Active-active mode requires matching settings on every host in the subnet. Until then, each VIP's owner serves all connections. This includes `spread` in a `[[pool]]`. For an `[[address]]`, only its own `spread` matters.",
    action:
      "During a rolling upgrade or configuration change, wait for it to finish. Otherwise, compare both hosts' files.",
    remedy: 'ssh {host} cat /etc/lbd.toml | diff /etc/lbd.toml -',
  },
  'keys-refused': {
    severity: 'error',
    topic: 'Configuration',
    lines: ['the last reload kept the old gossip keys: {reason}'],
    meaning:
      'The gossip key file on disk is not usable. lbd keeps the previous keys, but would fail to start after a restart.',
    action: 'Check that the file is owned by `root:lbd`, has mode 0640, and contains at least one key.',
    remedy: 'lbctl keys list',
  },

  ...NETWORK_PROBLEM_KINDS,
  ...ROUTER_PROBLEM_KINDS,

  'lbd-down': {
    severity: 'error',
    topic: 'Host system',
    lines: ['no socket {socket}: lbd is not running here, or listens elsewhere; see "systemctl status lbd"'],
    meaning:
      'lbd is not running on this host. Its VIPs fail over to other hosts once the kernel expires them.',
    action:
      '`systemctl status lbd` shows why lbd exited, and `lbctl check` shows what prevents it from starting. See also [lbd does not start](#lbd-does-not-start).',
    remedy: 'systemctl status lbd',
  },
  'settings-undone': {
    severity: 'warning',
    topic: 'Host system',
    lines: [
      '{address} was {change} on {nic} by {program}; lbd restored it',
      'another program set {sysctl} to {value}; lbd reset it to {former} ({count} times so far)',
    ],
    meaning:
      'Another program keeps reverting addresses, routes or sysctls that lbd manages. lbd restores them each time, but clients may see brief interruptions.',
    action:
      '`lbctl events` names the program when the kernel reports it. If it is a network manager, `lbctl check` prints the commands to reconfigure it.',
    remedy: 'lbctl check',
  },
  sysctl: {
    severity: 'error',
    topic: 'Host system',
    lines: [
      '{sysctl} is effectively {value}, expected {expected}: lbd does not change it because [arp] enforce_sysctls = false',
      'cannot write {value} to {file}: {reason}',
    ],
    meaning:
      'A sysctl on the NIC does not have the value that lbd requires. The host may answer ARP requests for VIPs that another host owns or, without `src_valid_mark`, drop requests for pods.',
    action: 'Set the sysctl manually, and find the program or sandbox that prevents lbd from setting it.',
    remedy: 'sysctl {key}',
  },
  'neighbours-full': {
    severity: 'warning',
    topic: 'Host system',
    lines: [
      "the kernel's {family} neighbour table is full: this host cannot reach {count} of its neighbours; raise {sysctl} (now {value})",
    ],
    meaning:
      "The kernel's neighbour (ARP or NDP) table is full. The VIPs are up, but the host cannot reply to new clients.",
    action:
      'Double the sysctl named in the message with `sysctl -w`, and persist the value in `/etc/sysctl.d`.',
    remedy: 'sysctl net.ipv4.neigh.default.gc_thresh3 net.ipv6.neigh.default.gc_thresh3',
  },
  'sockets-not-stored': {
    severity: 'warning',
    topic: 'Host system',
    lines: [
      'systemd stored only {count} of {expected} sockets, so a restart of lbd interrupts its nftables rules: {cause}',
    ],
    meaning:
      "lbd's nftables tables outlive a restart only if systemd holds their sockets. Without them, a restart or an upgrade can reset forwarded, active-active and egress connections, and briefly opens ports that `service_ports_only` closes. VIPs stay up.",
    action:
      'A custom unit needs `FileDescriptorStoreMax=128`. With SELinux, look for denials of `netlink_netfilter_socket` with `ausearch -m avc -c systemd`, and allow them with `audit2allow`. lbd retries every 5 minutes.',
    remedy: 'systemctl show --property=NFileDescriptorStore,FileDescriptorStoreMax lbd',
  },
  'connections-not-kept': {
    severity: 'warning',
    topic: 'Host system',
    lines: [
      'connections are reset when a layer 2 VIP moves: the kernel rejected the rules that keep them ({reason})',
    ],
    meaning:
      'VIPs still move, but their clients have to reconnect. Preserving connections requires Linux 5.12 or later and nf_tables with `dup`, `ct` and `reject`.',
    action:
      'Load the kernel modules. `modprobe` reports any that are missing, and lbd retries every minute. To disable the feature, set `[local] keep_connections = false`.',
    remedy: 'modprobe --all nf_tables nft_ct nft_reject_ipv4 nft_reject_ipv6 nft_dup_ipv4 nft_dup_ipv6',
  },
  'dead-nodes': {
    severity: 'warning',
    topic: 'Host system',
    lines: ['new connections still go to the pods of a dead node: the kernel rejected the rules ({reason})'],
    meaning:
      'Some connections fail until Kubernetes marks the dead node NotReady. Avoiding its pods requires Linux 5.12 or later and nf_tables with NAT and `numgen`.',
    action:
      'Load the kernel modules. `modprobe` reports any that are missing, and lbd retries every 5 s. To disable the feature, set `[dead_nodes] enabled = false`.',
    remedy: 'modprobe --all nf_tables nft_ct nft_chain_nat nft_nat nft_masq nft_numgen',
  },
  'connections-blocked': {
    severity: 'warning',
    topic: 'Host system',
    lines: [
      'connections are reset when a VIP moves to this host: its firewall drops the packets that lbd forwards to other hosts on {nics}; accept "ct state untracked" in the output chain',
    ],
    meaning:
      "A VIP's new owner forwards packets of existing connections to the previous owner or, for an active-active VIP, to the host that has the connection. These packets pass through the output chain untracked. The firewall dropped a test packet, so lbd lets these connections be reset rather than hang.",
    action:
      'Add an accept rule to the chain that drops the packets, and to the saved firewall configuration. The command below is for the table `inet filter`. With iptables and ip6tables, use `-I OUTPUT -m conntrack --ctstate UNTRACKED -j ACCEPT`. For ufw, see the [firewall reference](firewall.md). lbd detects the change within 30 s. Without `spread`, setting `[local] keep_connections = false` also clears the warning.',
    remedy: 'nft insert rule inet filter output ct state untracked accept',
  },
  'connections-no-next-hop': {
    severity: 'warning',
    topic: 'Host system',
    lines: [
      'connections are reset when a VIP of {network} moves to this host: {nic} has no IPv6 link-local address',
      'connections are reset when a VIP of {network} moves to this host: {nic} has a default route, and some hosts share no IPv4 subnet with this host there',
      'connections are reset when a VIP on a VIP network moves to this host: the kernel rejected a next hop ({error})',
    ],
    meaning:
      "A VIP's new owner forwards packets of existing connections to the previous owner, through the VIP's NIC. On this network the kernel has no direct route to that host, so lbd lets these connections be reset rather than hang.",
    action:
      'Enable IPv6 link-local addressing on the NIC. For IPv4, give all hosts an address in one subnet of that NIC. lbd retries a rejected next hop every 5 s. Setting `[local] keep_connections = false` also clears the warning.',
    remedy: 'lbctl check',
  },
  'port-filter-stale': {
    severity: 'warning',
    // After an API server error, `lbctl doctor` hides most warnings. It still shows those with this topic.
    topic: 'Configuration',
    lines: [
      'the service_ports_only filter is stale: it drops ports that were added since lbd last read the Services',
      'the port filter of VIP networks is stale: it drops ports that were added since lbd last read the Services',
    ],
    meaning:
      "This host cannot read Services from the API server, so it filters by their last known ports. A port that was added since is dropped here, even if kube-proxy serves it. The host's own ports and NodePorts stay closed. The [firewall reference](firewall.md#without-the-api-server) has the limits.",
    action:
      "Restore lbd's access to the API server. If a new port is needed sooner, run `lbctl drain` to move the VIPs to other hosts, or set `service_ports_only = false` on this host.",
    remedy: 'lbctl check',
  },
  'ports-not-filtered': {
    severity: 'warning',
    topic: 'Host system',
    lines: [
      'service_ports_only is not in effect: the kernel rejected its rules ({reason})',
      'the filter that hides the host on VIP networks is not in effect: the kernel rejected its rules ({reason})',
    ],
    meaning:
      "The host's own ports may be reachable through VIPs, all its addresses through a NIC that has none, and a port that was just added to a Service may be blocked. The filter requires Linux 5.12 or later and nf_tables with `ct` and `fib`, and for VIP networks its `arp` family.",
    action: 'Load the kernel modules. `modprobe` reports any that are missing, and lbd retries every 5 s.',
    remedy: 'modprobe --all nf_tables nft_ct nft_fib_ipv4 nft_fib_ipv6',
  },
  'conntrack-strict': {
    severity: 'warning',
    topic: 'Host system',
    lines: [
      'connections hang when a layer 2 VIP moves: conntrack does not pick up connections that began on another host (nf_conntrack_tcp_loose is 0)',
    ],
    meaning:
      'When a VIP moves to this host, conntrack drops the packets of existing connections. Clients hang until they time out.',
    action: "Set the sysctl to 1, the kernel's default, and remove the override from `/etc/sysctl.d`.",
    remedy: 'sysctl -w net.netfilter.nf_conntrack_tcp_loose=1',
  },
  'not-spread': {
    severity: 'warning',
    topic: 'Host system',
    lines: [
      'active-active is not in effect, so each owner serves all connections: the kernel rejected the rules ({reason})',
    ],
    meaning:
      "Active-active mode is not in effect, so each VIP's owner serves all connections. It requires Linux 5.12 or later and nf_tables with `hash`, `fwd` and `dup`.",
    action: 'Load the kernel modules. `modprobe` reports any that are missing, and lbd retries every minute.',
    remedy:
      'modprobe --all nf_tables nft_hash nft_fwd_netdev nft_ct nft_reject_ipv4 nft_dup_ipv4 nft_dup_ipv6',
  },
  'kube-proxy': {
    severity: 'warning',
    topic: 'Host system',
    lines: ['kube-proxy on this host is not ready for {service}: its healthCheckNodePort {reason}'],
    meaning:
      'kube-proxy on this host is not forwarding traffic to the Service, so other hosts serve its VIPs.',
    action: 'Check kube-proxy on this node, or the CNI that replaces it.',
    remedy: 'kubectl --namespace kube-system get pods --output wide',
  },
  'metrics-port': {
    severity: 'warning',
    topic: 'Host system',
    lines: ['cannot listen on {address} port {port} for Prometheus: {reason}'],
    meaning: 'Prometheus cannot scrape this host. VIPs are not affected.',
    action: 'Check that the port is free, and that the address in `[metrics] listen` belongs to this host.',
    remedy: 'ss -ltnp',
  },
  'state-unwritten': {
    severity: 'warning',
    topic: 'Host system',
    lines: [
      'claims and epochs would not survive a restart: {reason}',
      'the drain would not survive a restart: {reason}',
      'a restart would drain this host again: {reason}',
    ],
    meaning: 'lbd cannot write to its state directory. Traffic is not affected.',
    action: 'Free up disk space, or make the directory writable.',
    remedy: 'df /var/lib/lbd',
  },
} as const satisfies Readonly<Record<string, ProblemKind>>;

export type ProblemCode = keyof typeof PROBLEM_KINDS;
