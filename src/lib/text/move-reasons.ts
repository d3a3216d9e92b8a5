import type { NodeFault } from './node-faults.ts';

/**
 * Why a layer 2 VIP moved. The keys are released values of `why` in logs, JSON and metrics. Each text follows the previous owner's
 * name, and is in the past tense because Events and `lbctl explain` show it long after the move.
 */
export const MOVE_REASONS = {
  silent: 'was unreachable',
  'process-gone': 'no longer ran lbd',
  restarting: 'shut lbd down without a hand-over, and did not rejoin in time',
  isolated: 'was isolated',
  'refuses-key': "rejected this host's gossip key",
  refused: 'was rejected by this host',
  left: 'stopped lbd',
  died: 'was dead',
  'no-answer': 'did not answer ARP or NDP probes',
  'no-subnet': "lost its link to the VIP's subnet",
  'not-listed': 'was not in the "hosts" list of the [[address]]',
  excluded: 'was excluded from load balancing',
  'not-selected': 'did not match the node selector',
  'no-endpoint': 'had no ready endpoint (externalTrafficPolicy: Local)',
  'not-ready': "failed kube-proxy's health check (healthCheckNodePort)",
  drained: 'was drained',
  cordoned: 'was cordoned',
  yielding: 'ranked lower because of the state of its Node',
  'check-fails': 'failed the health check',
  'check-late': 'did not pass the health check in time',
  booting: 'had booted and could not forward traffic yet',
  'not-forwarding': 'may have been unable to forward traffic',
  'not-preferred': 'was less preferred',
  rebalance: 'ranked lower in a rebalance',
  // The next four reasons are reported only by the VIP's previous owner, because other hosts cannot know them.
  'kernel-refused': 'could not add the VIP: its kernel rejected it',
  unconfirmed: 'could not add the VIP again: no neighbour in the subnet confirmed it as the owner',
  requested: 'was asked for a hand-over',
  superseded: 'lost contact with the new owner, for example in a pause or a partition',
  // Other hosts use the next two generic reasons when they do not know why the previous owner released the VIP.
  released: 'released the VIP; its own log has the cause',
  unknown: 'may have logged the cause; this host does not know it',
} as const;

export type MoveReason = keyof typeof MOVE_REASONS;

/** The texts that replace that of `yielding` if the Node's fault is known. They name the effect, because the cause may well last. */
export const NODE_FAULT_REASONS: Readonly<Record<NodeFault, string>> = {
  deleted: 'ranked lower because its Node was deleted',
  'not-ready': 'ranked lower because its Node was not ready',
  'out-of-service': 'was taken out of service by the Node taint node.kubernetes.io/out-of-service',
  labelled: 'was excluded by the Node label node.kubernetes.io/exclude-from-external-load-balancers',
  'no-network': 'ranked lower because its Node was without a network when lbd last reached the API server',
};

/** The texts that replace that of `not-forwarding` if the cause is known. The keys are the values of `forwardingFault` in logs and JSON. */
export const FORWARDING_FAULT_REASONS = {
  'probe-failed': 'did not pass Service probes on, although another host did',
  'conntrack-full': 'had a full conntrack table',
  'no-pods': 'could not reach pods on other nodes',
  'no-proxy': 'lacked current rules of kube-proxy or its replacement',
  'no-ip-forwarding': 'could not forward, because a sysctl turned IP forwarding off',
  'had-no-pods': 'had repeatedly failed to reach pods on other nodes',
  'had-no-proxy': 'had repeatedly failed the forwarding test of its own Service proxy',
  'no-network': 'ranked lower because of the Node condition NetworkUnavailable',
  'non-node': 'was not a Kubernetes node and had no kube-proxy',
} as const;

export type ForwardingFault = keyof typeof FORWARDING_FAULT_REASONS;

type MoveCause = {
  readonly from: string;
  readonly why: string;
  readonly nodeFault?: string;
  readonly forwardingFault?: string;
};

/** Describes why a VIP left host `from`, as in `h1 was drained`. An unknown reason, from a newer daemon, is returned unchanged. */
export function moveReasonText({ from, why, nodeFault = '', forwardingFault = '' }: MoveCause): string {
  if (Object.hasOwn(FORWARDING_FAULT_REASONS, forwardingFault))
    return `${from} ${FORWARDING_FAULT_REASONS[forwardingFault as ForwardingFault]}`;
  if (Object.hasOwn(NODE_FAULT_REASONS, nodeFault))
    return `${from} ${NODE_FAULT_REASONS[nodeFault as NodeFault]}`;
  return Object.hasOwn(MOVE_REASONS, why) ? `${from} ${MOVE_REASONS[why as MoveReason]}` : why;
}
