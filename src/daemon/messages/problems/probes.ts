import type { ProblemKinds } from './problem-kind.ts';

export const PROBE_PROBLEMS = {
  'probe-failed': {
    severity: 'warning',
    text: '{service} does not answer at {address} through {host}, but does through another host',
    remedy: 'lbctl doctor {service}',
    subjects: ['service', 'address', 'host'],
    groupBy: ['service', 'address'],
    scope: 'cluster',
    meaning:
      'For 10 s or more, neither a client nor a [probe](../troubleshooting.md#try-a-service-through-each-host) of a TCP port got an answer through this host. So the VIP leaves it if another host can serve the VIP. The warning ends when the host answers again.',
    action:
      "Run `lbctl doctor NAMESPACE/NAME` to see which hosts work. On the broken one, check the firewall's forward chain, the CNI, and kube-proxy, which may have outdated rules although it calls itself healthy. A NetworkPolicy that refuses this node has the same effect.",
  },
  'service-unanswered': {
    severity: 'error',
    text: '{service} has ready pods, but clients get no answer at {address}, and neither do probes through any host',
    remedy: 'lbctl doctor {service}',
    subjects: ['service', 'address'],
    groupBy: ['service', 'address'],
    scope: 'cluster',
    meaning:
      'A TCP port that has answered before has left clients and [probes](../troubleshooting.md#try-a-service-through-each-host) unanswered for 10 s or more. A move would not help, so the VIP stays. The error ends at the first answer, or 30 s after the last attempt of a client.',
    action:
      "If only this Service fails, check its pods, their `targetPort` and NetworkPolicies. If many do, check the CNI and the forward chain of the pods' nodes.",
  },
  'pods-avoided': {
    severity: 'warning',
    text: 'new connections to {service} through {host} avoid {pods}< on {node}>: ready, but accepting none on port {ports}',
    remedy: 'lbctl explain {service}',
    subjects: ['service', 'host'],
    groupBy: ['service', 'pods', 'ports'],
    meaning:
      "These pods have left a client's SYN and a test connection of this host unanswered, or refused them, while another pod answers. So lbd [sends new connections to the others](../high-availability.md#pods-that-do-not-answer), and the Service has less capacity. The warning ends when a test succeeds.",
    action:
      "If the message names a node, and other Services do too, check that node's CNI, tunnel and forward chain. If only this host warns, check its own path to that node. Otherwise check the pods, whose readiness probe misses the fault, and their NetworkPolicies.",
  },
  'clients-not-observed': {
    severity: 'warning',
    text: 'this host cannot notice clients that get no answer: the kernel rejected the rules ({reason})',
    remedy: 'modprobe --all nf_tables nft_ct nft_chain_nat nft_fib_ipv4 nft_fib_ipv6',
    meaning:
      'Ready pods that accept no connection keep their share of new ones, and a VIP stays on this host although only probes could show that it does not work here.',
    action: 'Load the modules that the remedy names. lbd needs Linux 5.12 or later.',
  },
} as const satisfies ProblemKinds;
