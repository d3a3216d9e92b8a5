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
      'For 10 s or more, no [probe](../troubleshooting.md#try-a-service-through-each-host) of a TCP port got an answer through this host. So the VIP leaves it if another host can serve the VIP. The warning ends when the host answers again.',
    action:
      "Run `lbctl doctor NAMESPACE/NAME` to see which hosts work. On the broken one, check the firewall's forward chain, the CNI, and kube-proxy, which may have outdated rules although it calls itself healthy. A NetworkPolicy that refuses this node has the same effect.",
  },
} as const satisfies ProblemKinds;
