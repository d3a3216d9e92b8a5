import type { ProblemKinds } from './problem-kind.ts';

const LOAD_MODULES =
  'Load the kernel modules. `modprobe` reports any that are missing, and lbd retries within 30 s. If the message names a container, modules do not help: see [LXC](../compatibility.md#lxc).';

const CONNTRACK_SYSCTLS = 'sysctl net.netfilter.nf_conntrack_count net.netfilter.nf_conntrack_max';
const RAISE_CONNTRACK_MAX =
  "Look in `conntrack -L` for a pod or client that leaks connections. Otherwise raise the limit with `sysctl -w`, and also `conntrack.maxPerCore` in kube-proxy's configuration, because kube-proxy sets the limit when it starts.";

export const HOST_SYSTEM_PROBLEMS = {
  // Only alerts use this code. The text is what `lbctl` shows elsewhere in that case.
  'lbd-down': {
    severity: 'error',
    text: 'no socket {socket}: lbd is not running here, or listens elsewhere; see "systemctl status lbd"',
    remedy: 'systemctl status lbd',
    meaning:
      'lbd is not running on this host. Its VIPs fail over to other hosts once the kernel expires them.',
    action:
      '`systemctl status lbd` shows why lbd exited, and `lbctl check` shows what prevents it from starting. See also [lbd does not start](#lbd-does-not-start).',
  },
  // Only alerts use this code. The text is what `lbctl` shows elsewhere in that case.
  'settings-undone': {
    severity: 'warning',
    text: {
      address: '{address} was {change} on {nic} by {program}; lbd restored it',
      sysctl: 'another program set {sysctl} to {value}; lbd reset it to {former} ({count} times so far)',
    },
    remedy: 'lbctl check',
    meaning:
      'Another program keeps reverting addresses, routes or sysctls that lbd manages. lbd restores them each time, but clients may see brief interruptions.',
    action:
      '`lbctl events` names the program when the kernel reports it. If it is a network manager, `lbctl check` prints the commands to reconfigure it.',
  },
  sysctl: {
    severity: 'error',
    text: '{reason}',
    remedy: 'sysctl {key}',
    subjects: ['key'],
    groupBy: ['key'],
    meaning:
      'A sysctl on the NIC does not have the value that lbd requires. The host may answer ARP requests for VIPs that another host owns or, without `src_valid_mark`, drop requests for pods.',
    action: 'Set the sysctl manually, and find the program or sandbox that prevents lbd from setting it.',
  },
  'neighbours-full': {
    severity: 'warning',
    text: "the kernel's {family} neighbour table is full: this host cannot reach {count} of its neighbours; raise {sysctl} (now {value})",
    remedy: 'sysctl net.ipv4.neigh.default.gc_thresh3 net.ipv6.neigh.default.gc_thresh3',
    meaning:
      "The kernel's neighbour (ARP or NDP) table is full. The VIPs are up, but the host cannot reply to new clients.",
    action:
      'Double the sysctl named in the message with `sysctl -w`, and persist the value in `/etc/sysctl.d`.',
  },
  'conntrack-nearly-full': {
    severity: 'warning',
    text: "the kernel's conntrack table is nearly full; raise net.netfilter.nf_conntrack_max (now {max})",
    remedy: CONNTRACK_SYSCTLS,
    meaning:
      'The table has reached 80% of its limit. Once it is [full](#conntrack-full), this host drops new connections. The warning ends below 70%.',
    action: RAISE_CONNTRACK_MAX,
  },
  'conntrack-full': {
    severity: 'error',
    text: "the kernel's conntrack table is full, so this host drops new connections; raise net.netfilter.nf_conntrack_max (now {max})",
    remedy: CONNTRACK_SYSCTLS,
    meaning:
      'The host has been unable to open any new flow for 10 s, even over loopback. Open connections go on. It [gives its VIPs up](../high-availability.md#when-the-conntrack-table-is-full), unless a table was full within the last hour. If the count is far below the limit, a firewall drops all new outgoing flows instead.',
    action: `${RAISE_CONNTRACK_MAX} The error ends a minute later. Run \`lbctl rebalance\` to bring layer 2 VIPs back.`,
  },
  'sockets-not-stored': {
    severity: 'warning',
    text: 'systemd stored only {count} of {expected} sockets, so a restart of lbd interrupts its nftables rules: {cause}',
    remedy: 'systemctl show --property=NFileDescriptorStore,FileDescriptorStoreMax lbd',
    meaning:
      "lbd's nftables tables outlive a restart only if systemd holds their sockets. Without them, a restart or an upgrade can reset forwarded, active-active and egress connections, and briefly opens the ports that the port filter closes. VIPs stay up.",
    action:
      'A custom unit needs `FileDescriptorStoreMax=128`. The stock SELinux policy of RHEL, Rocky Linux and Fedora does not let systemd hold these sockets, so the problem is permanent there until you [add a rule](../compatibility.md#selinux). lbd retries every 5 minutes.',
  },
  'connections-not-kept': {
    severity: 'warning',
    text: 'connections are reset when a layer 2 VIP moves: the kernel rejected the rules that keep them ({reason})',
    remedy: 'modprobe --all nf_tables nft_ct nft_reject_ipv4 nft_reject_ipv6 nft_dup_ipv4 nft_dup_ipv6',
    meaning:
      'VIPs still move, but their clients have to reconnect. Preserving connections requires Linux 5.12 or later and nf_tables with `dup`, `ct` and `reject`.',
    action: `${LOAD_MODULES} To disable the feature, set \`[local] keep_connections = false\`.`,
  },
  'dead-nodes': {
    severity: 'warning',
    text: 'new connections still go to the pods of a dead node: the kernel rejected the rules ({reason})',
    remedy: 'modprobe --all nf_tables nft_ct nft_chain_nat nft_nat nft_masq nft_numgen',
    meaning:
      'Some connections fail until Kubernetes marks the dead node NotReady. Avoiding its pods requires Linux 5.12 or later and nf_tables with NAT and `numgen`.',
    action: `${LOAD_MODULES} To disable the feature, set \`[dead_nodes] enabled = false\`.`,
  },
  'dead-nodes-off': {
    severity: 'warning',
    text: {
      unlisted:
        'dead node avoidance is off on this host: lbd has not been able to list the endpoints and Nodes since it started',
      partly:
        'dead node avoidance is off on this host, except for Services that avoided {nodes} before the restart: lbd has not been able to list the endpoints and Nodes since then',
      outdated:
        'dead node avoidance is off on this host: lbd cannot watch the API server, and kube-proxy may have newer endpoints',
    },
    remedy: 'lbctl check',
    logsAfterS: 10,
    meaning:
      'lbd needs current endpoints to keep connections away from the pods of a dead node. Without them, kube-proxy sends those pods their share of new connections until Kubernetes marks the node NotReady, which needs a running API server. After a restart, lbd only knows the endpoints of the Services for which it was already avoiding a node. After a stop or a reboot, it knows none.',
    action:
      "Restore this host's access to the API server, and the warning clears. Until then, do not restart lbd on other nodes. To disable the feature, set `[dead_nodes] enabled = false`.",
  },
  'egress-rules-rejected': {
    severity: 'warning',
    text: 'egress IPs do not work on this host: the kernel rejected the rules ({reason})',
    remedy: 'modprobe --all nf_tables nft_ct nft_chain_nat nft_nat nft_dup_ipv4 nft_dup_ipv6',
    meaning: "Pods here use the node's IP, and replies to pods on other nodes may be lost.",
    action: LOAD_MODULES,
  },
  'mtu-not-relayed': {
    severity: 'warning',
    text: '{family} path MTU errors for routed VIPs are not relayed to other hosts: the kernel rejected the rules ({reason})',
    remedy: 'modprobe --all nf_tables nft_limit nft_dup_ipv4 nft_dup_ipv6',
    meaning: 'Large responses may hang for clients behind a link with a smaller MTU.',
    action: `${LOAD_MODULES} To disable the feature, set \`[virtual] relay_mtu_errors = false\`.`,
  },
  'routed-connections-not-kept': {
    severity: 'warning',
    text: 'connections to routed {family} VIPs may be reset when routes change: {reason}',
    remedy: 'lbctl doctor',
    meaning:
      'This host has `[virtual] keep_connections = true`, but the ring does not cover all hosts. A host is missing from it if it is in another subnet, has turned the ring off, or reports its own reason.',
    action:
      'Meet the [requirements](../bgp.md#keep-connections-when-routes-change) on each host. Without the key, lbd uses the ring where it works, and does not warn.',
  },
  'resets-not-delayed': {
    severity: 'warning',
    text: 'connections to routed VIPs may be reset when lbd restarts BGP sessions or takes them over: the kernel rejected the rules ({reason})',
    remedy: 'modprobe --all nf_tables nft_ct',
    meaning: 'While a session is replaced, routers briefly send packets to hosts that lack their connection.',
    action: LOAD_MODULES,
  },
  'api-bypass-rejected': {
    severity: 'warning',
    text: {
      rejected:
        'cannot bypass kube-proxy to reach the API server on this host: the kernel rejected the rules ({reason})',
      useless:
        'cannot bypass kube-proxy to reach the API server on this host: untracked connections to port {port} fail, too',
    },
    remedy: 'modprobe --all nf_tables nft_ct',
    meaning: "If a Service has captured the API server's port, lbd cannot revoke its VIP.",
    action: `If a Service uses the port, remove it with \`kubectl --server https://127.0.0.1:PORT --tls-server-name kubernetes\`. ${LOAD_MODULES}`,
  },
  'ebpf-unavailable': {
    severity: 'warning',
    text: 'the eBPF program is enabled, but unavailable: {reason}',
    remedy: 'lbctl doctor',
    meaning:
      'The configuration has `[ebpf] enabled = true`. VIPs work without the program. Where Cilium replaces kube-proxy, a move resets their connections, and the pods of a dead node get new connections until Kubernetes removes them.',
    action:
      'Meet the [requirements](../cilium.md#keep-connections-and-avoid-dead-nodes), or remove the key. lbd retries by itself, at first every 10 s.',
  },
  'ebpf-limited': {
    severity: 'warning',
    text: 'the eBPF program leaves some connections to Cilium: {reason}',
    remedy: 'lbctl explain SERVICE',
    meaning:
      'These connections are reset when their VIP moves to this host, and do not avoid dead nodes. Connections that this host already serves or forwards are not affected. Unanswered SYNs only pause dead node avoidance, which resumes by itself.',
    action:
      'Stay within the [limits](limits.md#ebpf-program), for example by spreading VIPs over more hosts. After too many connections, the warning lasts three hours, or until lbd is stopped and started. If SYNs stay unanswered, possible causes are the forward chain of the firewall, a network policy, or forged source IPs.',
  },
  'connections-blocked': {
    severity: 'warning',
    text: 'connections are reset when a VIP moves to this host: its firewall drops the packets that lbd forwards to other hosts on {nics}; accept "ct state untracked" in the output chain',
    remedy: 'nft insert rule inet filter output ct state untracked accept',
    meaning:
      "A VIP's new owner forwards packets of existing connections to the previous owner or, for an active-active VIP, to the host that has the connection. These packets pass through the output chain untracked. The firewall dropped a test packet, so lbd lets these connections be reset rather than hang.",
    action:
      'Add an accept rule to the chain that drops the packets, and to the saved firewall configuration. The command below is for the table `inet filter`. With iptables and ip6tables, use `-I OUTPUT -m conntrack --ctstate UNTRACKED -j ACCEPT`. For ufw, see the [firewall reference](../firewall.md). lbd detects the change within 30 s. Without `spread`, setting `[local] keep_connections = false` also clears the warning.',
  },
  'connections-no-next-hop': {
    severity: 'warning',
    text: {
      route: 'connections are reset when a VIP of {network} moves to this host: {reason}',
      rejected:
        'connections are reset when a VIP on a VIP network moves to this host: the kernel rejected a next hop ({reason})',
    },
    remedy: 'lbctl check',
    meaning:
      "A VIP's new owner forwards packets of existing connections to the previous owner, through the VIP's NIC. On this network the kernel has no direct route to that host, so lbd lets these connections be reset rather than hang.",
    action:
      'Enable IPv6 link-local addressing on the NIC. For IPv4, give all hosts an address in one subnet of that NIC. lbd retries a rejected next hop every 5 s. Setting `[local] keep_connections = false` also clears the warning.',
  },
  'ports-not-filtered': {
    severity: 'warning',
    text: {
      ports: 'service_ports_only is not in effect: the kernel rejected its rules ({reason})',
      networks:
        'the filter that hides the host on VIP networks is not in effect: the kernel rejected its rules ({reason})',
      arp: "ARP requests on VIP networks reveal this host's IP, and routers may ignore them: the kernel rejected the port filter's ARP rules ({reason})",
    },
    remedy: 'modprobe --all nf_tables nft_ct nft_fib_ipv4 nft_fib_ipv6',
    meaning:
      "The host's own ports may be reachable through VIPs, all its addresses through a NIC that has none, and a port that was just added to a Service may be blocked. The filter requires Linux 5.12 or later and nf_tables with `ct` and `fib`, and for VIP networks its `arp` family. If only the ARP rules are rejected, ports are still filtered, but replies cannot reach a router that ignores ARP requests from other subnets.",
    action: LOAD_MODULES,
  },
  'conntrack-strict': {
    severity: 'warning',
    text: 'connections hang when a layer 2 VIP moves: conntrack does not pick up connections that began on another host (nf_conntrack_tcp_loose is 0)',
    remedy: 'sysctl -w net.netfilter.nf_conntrack_tcp_loose=1',
    meaning:
      'When a VIP moves to this host, conntrack drops the packets of existing connections. Clients hang until they time out.',
    action: "Set the sysctl to 1, the kernel's default, and remove the override from `/etc/sysctl.d`.",
  },
  'not-spread': {
    severity: 'warning',
    text: 'active-active is not in effect, so each owner serves all connections: the kernel rejected the rules ({reason})',
    remedy:
      'modprobe --all nf_tables nft_hash nft_fwd_netdev nft_ct nft_reject_ipv4 nft_dup_ipv4 nft_dup_ipv6',
    meaning:
      "Active-active mode is not in effect, so each VIP's owner serves all connections. It requires Linux 5.12 or later and nf_tables with `hash`, `fwd` and `dup`.",
    action: LOAD_MODULES,
  },
  'kube-proxy': {
    severity: 'warning',
    text: 'kube-proxy on this host is not ready for {service}: its healthCheckNodePort {reason}',
    remedy: 'kubectl --namespace kube-system get pods --output wide',
    subjects: ['service'],
    mayFollowPause: true,
    meaning:
      'kube-proxy on this host may not be forwarding traffic to the Service, so this host serves its VIPs only if no other host can.',
    action: 'Check kube-proxy on this node, or the CNI that replaces it.',
  },
  'metrics-port': {
    severity: 'warning',
    text: '{reason}',
    remedy: 'ss -ltnp',
    meaning: 'Prometheus cannot scrape this host. VIPs are not affected.',
    action: 'Check that the port is free, and that the address in `[metrics] listen` belongs to this host.',
  },
  'state-unwritten': {
    severity: 'warning',
    text: { claims: 'lbd cannot save which host owns each VIP: {reason}', drain: '{reason}' },
    remedy: 'df /var/lib/lbd',
    meaning: 'lbd cannot write to its state directory. Traffic is not affected.',
    action: 'Free up disk space, or make the directory writable.',
  },
} as const satisfies ProblemKinds;
