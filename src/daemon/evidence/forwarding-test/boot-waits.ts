/**
 * Lists the conditions that a host waits for after a boot, before it ranks like the other hosts. Pure.
 *
 *   waits for                                 if                                           timeout
 *   kube-proxy's rules                        it runs, or ran before and nothing is proven
 *   the Node to be ready in this boot         there is no kube-proxy and nothing is proven
 *   one pod on another node, per family       a Cluster Service has such pods
 *   one NodePort of this host, per family     a Service has one, and ready endpoints       10 s after kube-proxy's rules
 *   one pod on each other node                                                             5 s
 *   Cilium's health port                      the host has Cilium                          30 s after a NodePort or kube-proxy's rules
 *   the API server                            lbd has not listed the endpoints             30 s
 *
 * Conditions that a healthy host may never meet have a timeout. It starts when all waits without a timeout have ended.
 *
 * One pod per family is enough, so a dead pod or one tenant's NetworkPolicy does not hold the host back. A host that reaches the limit
 * in `boot-phase.ts` gossips for a while that its test failed, so that hosts that are still booting do not hand their VIPs over to it.
 */

import type { ProxyRules } from '../../../kube/io/kube-proxy-metrics.ts';
import { BOTH_FAMILIES, FAMILY_NAMES, familyOf } from '../../../lib/ip.ts';
import type { ProbeTarget } from './probe-targets.ts';

/** Timeout for reaching a NodePort: a custom `nodePortAddresses` of kube-proxy may exclude the Node's InternalIP. */
const NODE_PORT_TIMEOUT_MS = 10_000;
/** How long to wait for a test connection to every node. Calico's routes arrive node by node, but some may stay unreachable. */
const ALL_NODES_TIMEOUT_MS = 5_000;
/** How long to wait for Cilium's health port, which may be disabled. A NodePort test would pass before Cilium has set up the NICs. */
const CILIUM_TIMEOUT_MS = 30_000;
/** Timeout for the API server to list the EndpointSlices. Equals the longest backoff between list attempts. */
const API_SERVER_TIMEOUT_MS = 30_000;

export type BootState = {
  /** Whether kube-proxy has written its rules; undefined until the first query has completed. */
  readonly proxyRules: ProxyRules | undefined;
  /** Whether kube-proxy has ever responded, in this run or an earlier one. */
  readonly hasProxy: boolean;
  /** Whether kubelet has reported the Node as ready in this boot. */
  readonly isNodeReady: boolean;
  /** The pods and NodePorts to test with a TCP connection; undefined until lbd has listed Services, EndpointSlices and Nodes. */
  readonly targets: readonly ProbeTarget[] | undefined;
  readonly reachedTargets: readonly ProbeTarget[];
};

export type BootWait = {
  /** What the booting host is waiting for, as status text, such as "its Node to become ready". */
  readonly text: string;
  /** The pods or ports to test with a TCP connection. A successful connection ends or shortens this wait. */
  readonly targets: readonly ProbeTarget[];
  readonly graceMs?: number | undefined;
};

/** The conditions that a booting host still waits for, in the order in which it meets them. Empty if it can forward traffic. */
export function waitsOf(bootState: BootState): readonly BootWait[] {
  const { proxyRules, targets, reachedTargets } = bootState;
  if (proxyRules === undefined || proxyRules === 'unwritten') return [KUBE_PROXY_WAIT];
  if (targets === undefined) return [...fallbackWaits(bootState), API_SERVER_WAIT];
  const isProxyProven = reachedTargets.some(({ kind }) => kind === 'node-port');
  const nodePortWaitMs = proxyRules === 'written' ? NODE_PORT_TIMEOUT_MS : undefined;
  const ciliumMs = isProxyProven || proxyRules === 'written' ? CILIUM_TIMEOUT_MS : undefined;
  const reachedNodes = new Set(reachedTargets.map(nodeKey));
  const unreached = targets.filter(
    (target) => target.kind !== 'node-port' && !reachedNodes.has(nodeKey(target)),
  );
  const ofKind = (kind: ProbeTarget['kind']) => unreached.filter((target) => target.kind === kind);
  return [
    ...oneOfEachFamily('pod', targets, reachedTargets, 'a pod on another node'),
    ...oneOfEachFamily('node-port', targets, reachedTargets, 'a NodePort of this host', nodePortWaitMs),
    ...(isProxyProven ? [] : fallbackWaits(bootState)),
    ...[
      {
        text: 'connections to pods on all other nodes',
        targets: ofKind('pod'),
        graceMs: ALL_NODES_TIMEOUT_MS,
      },
      { text: 'Cilium to attach its programs to the NICs', targets: ofKind('cilium'), graceMs: ciliumMs },
    ].filter((wait) => wait.targets.length > 0),
  ];
}

const KUBE_PROXY_WAIT: BootWait = { text: 'kube-proxy to write its rules', targets: [] };
const NODE_READY_WAIT: BootWait = { text: 'its Node to become ready', targets: [] };
const API_SERVER_WAIT: BootWait = {
  text: 'the API server to list the endpoints',
  targets: [],
  graceMs: API_SERVER_TIMEOUT_MS,
};

/** The boot conditions while no NodePort test has passed. They are kube-proxy's rules, or a ready Node if there is no kube-proxy. */
function fallbackWaits({ proxyRules, hasProxy, isNodeReady }: BootState): readonly BootWait[] {
  if (proxyRules === 'written') return [];
  if (hasProxy) return [KUBE_PROXY_WAIT];
  return isNodeReady ? [] : [NODE_READY_WAIT];
}

function oneOfEachFamily(
  kind: ProbeTarget['kind'],
  allTargets: readonly ProbeTarget[],
  reachedTargets: readonly ProbeTarget[],
  description: string,
  graceMs?: number,
): readonly BootWait[] {
  return BOTH_FAMILIES.flatMap((family) => {
    const matches = (target: ProbeTarget) => target.kind === kind && familyOf(target.ip) === family;
    const targets = allTargets.filter(matches);
    if (targets.length === 0 || reachedTargets.some(matches)) return [];
    return [{ text: `an ${FAMILY_NAMES[family]} connection to ${description}`, targets, graceMs }];
  });
}

function nodeKey({ kind, ip, node }: ProbeTarget): string {
  return `${kind} ${familyOf(ip)} ${node}`;
}
