import type { ProblemKinds } from './problem-kind.ts';

export const PROBE_PROBLEMS = {
  'probe-failed': {
    severity: 'warning',
    text: '{service} does not answer at {address} through its owner {host}, but does through another host; run "lbctl drain" on {host} to move its VIPs',
    remedy: 'ssh {host} lbctl drain',
    subjects: ['service', 'address', 'host'],
    groupBy: ['service', 'address'],
    scope: 'cluster',
    meaning:
      'For 40 s or more, no [probe](../troubleshooting.md#try-a-service-through-each-host) of a TCP port got an answer through the host that owns the VIP. Clients probably cannot connect. lbd does not move the VIP for this reason. The warning ends when the owner answers, or the VIP moves.',
    action:
      "Run `lbctl doctor NAMESPACE/NAME` to see which hosts work, and drain the owner. Then check its kube-proxy, which may have outdated rules although it calls itself healthy, its CNI, and its firewall's forward chain.",
  },
} as const satisfies ProblemKinds;
