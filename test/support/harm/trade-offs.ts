import { type Case, type Role, TOPOLOGIES } from './matrix.ts';
import type { Finding } from './verdict.ts';

/** A loss with the defaults that the manual names. Keep each one narrow, because it hides every finding that it matches. */
export type TradeOff = {
  readonly name: string;
  /** The section that names it. The test of the documentation's links checks that the anchor exists. */
  readonly manual: string;
  readonly covers: (finding: Finding, tested: Case) => boolean;
};

/** For the roles whose preferred node is at one end of the cut: the other end. */
const ACROSS_THE_CUT: Partial<Record<Role, string>> = { owner: 'h2', neither: 'h1' };

/** The faults after which h1 stays alive, and gives VIPs up because it cannot serve them. */
const CANNOT_SERVE: readonly Case['fault'][] = [
  'pod-routes-lost',
  'tunnel-fails',
  'pod-bridge-fails',
  'pods-refuse',
  'forward-chain-blocked',
];

export const TRADE_OFFS: readonly TradeOff[] = [
  {
    name: 'UDP flows leave a silent node',
    manual: 'docs/high-availability.md#trade-offs',
    covers: ({ harm, traffic, pod }, tested) =>
      isSilent(tested) && traffic === 'udp' && harm === 'reset' && pod === 'h1',
  },
  {
    // Without the avoidance, kube-proxy may choose the silent pod, and the route may return before that pod gets the packet.
    name: 'a live pod resets a connection that the router moves off a silent node',
    manual: 'docs/high-availability.md#trade-offs',
    covers: ({ harm, service, traffic, pod }, { topology, fault }) =>
      topology === 'ring' &&
      fault === 'outage-10s' &&
      service === 'routed Cluster' &&
      traffic === 'tcp' &&
      harm === 'reset' &&
      pod === 'h1',
  },
  {
    name: "UDP flows to a failing node's own pod move with the VIP",
    manual: 'docs/high-availability.md#trade-offs',
    covers: ({ harm, role, traffic, pod }, { fault }) =>
      fault === 'pod-routes-lost' &&
      role === 'owner' &&
      traffic === 'udp' &&
      harm === 'reset' &&
      pod === 'h1',
  },
  {
    // The new owner reaches that pod from its own pod CIDR, to which the failing node has no route.
    name: "with Cilium, UDP flows to a failing node's own pod hang after the move",
    manual: 'docs/high-availability.md#trade-offs',
    covers: ({ harm, role, traffic, pod }, { topology, fault }) =>
      topology === 'cilium' &&
      fault === 'pod-routes-lost' &&
      role === 'owner' &&
      traffic === 'udp' &&
      harm === 'hanging' &&
      pod === 'h1',
  },
  {
    // The ring keeps only TCP connections.
    name: 'the router rehashes UDP flows when a failing node withdraws',
    manual: 'docs/high-availability.md#trade-offs',
    covers: ({ harm, service, traffic }, { topology, fault }) =>
      topology === 'ring' &&
      CANNOT_SERVE.includes(fault) &&
      (service === 'routed Cluster' || !cutsOnlyOtherNodes(fault)) &&
      traffic === 'udp' &&
      harm === 'reset',
  },
  {
    // Without forwarding, the pod resets these connections if they send anything between the hand-over and the shutdown.
    name: 'Cilium sends a forwarded connection to a dead pod',
    manual: 'docs/connections.md#with-cilium',
    covers: ({ harm, role, traffic, pod }, { topology, fault }) =>
      topology === 'cilium' &&
      fault === 'reboot' &&
      role === 'owner' &&
      traffic === 'tcp' &&
      harm === 'hanging' &&
      pod === 'h1',
  },
  {
    name: 'the preferred node has all connections',
    manual: 'docs/high-availability.md#trade-offs',
    covers: ({ harm, role, service }, tested) =>
      tested.topology === 'routed' &&
      (isSilent(tested) ||
        ['lbd-stops', 'node-deleted'].includes(tested.fault) ||
        (tested.fault === 'pod-routes-lost' && service === 'routed Cluster')) &&
      role === 'owner' &&
      harm === 'reset',
  },
  {
    name: 'standbys step in before a crashed lbd is back',
    manual: 'docs/high-availability.md#trade-offs',
    covers: ({ harm, role, traffic }, { topology, fault }) =>
      topology === 'routed' &&
      fault === 'lbd-crashes' &&
      role === 'owner' &&
      traffic === 'udp' &&
      harm === 'reset',
  },
  {
    name: 'the preferred node has all connections, and cannot serve them',
    manual: 'docs/high-availability.md#trade-offs',
    covers: ({ role, service }, { topology, fault }) =>
      topology === 'routed' &&
      role === 'owner' &&
      (fault === 'forward-chain-blocked' ||
        (['pod-bridge-fails', 'pods-refuse'].includes(fault) && service === 'routed Local')),
  },
  {
    name: 'the preferred node cannot reach a pod',
    manual: 'docs/high-availability.md#trade-offs',
    covers: ({ role, service, pod }, { topology, fault }) =>
      topology === 'routed' &&
      fault === 'cut' &&
      service === 'routed Cluster' &&
      role in ACROSS_THE_CUT &&
      (pod === undefined || pod === ACROSS_THE_CUT[role]),
  },
  {
    name: 'a broken tunnel separates the preferred node from a pod',
    manual: 'docs/high-availability.md#trade-offs',
    covers: ({ harm, role, service, pod }, { topology, fault }) =>
      topology === 'routed' &&
      fault === 'tunnel-fails' &&
      service === 'routed Cluster' &&
      harm === 'hanging' &&
      (role === 'owner') !== (pod === 'h1'),
  },
  {
    // Without the preference, some flows enter through h1, which never learns that its own pod is not ready.
    name: 'all traffic leaves the pods of a NotReady node',
    manual: 'docs/high-availability.md#trade-offs',
    covers: ({ harm, role, service, traffic, pod }, { topology, fault }) =>
      topology === 'routed' &&
      fault === 'api-lost' &&
      harm === 'reset' &&
      (service === 'routed Local' ? role === 'owner' : traffic === 'udp' && pod === 'h1'),
  },
];

/** Whether h1 can still serve a `Local` Service. */
function cutsOnlyOtherNodes(fault: Case['fault']): boolean {
  return fault === 'pod-routes-lost' || fault === 'tunnel-fails';
}

/** Whether the other nodes get no answer from h1 on the pods' network for longer than 0.7 s. */
function isSilent({ topology, fault }: Case): boolean {
  if (['cannot-send', 'cannot-receive', 'nic-fails'].includes(fault))
    return TOPOLOGIES[topology].vips[0] === 'lan';
  return ['outage-2s', 'outage-10s', 'pod-nic-fails', 'reboot', 'power-loss'].includes(fault);
}
