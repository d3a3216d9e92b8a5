/** Connects to a VIP's ports. If one fails, connects to its pods, to find the hop that fails. */

import { proxyName } from '../../daemon/features/common/ebpf-proxies.ts';
import type { Explanation, PodTarget } from '../../daemon/types.ts';
import { FAMILY_NAMES, familyOf, type Ip } from '../../lib/ip.ts';
import { plural } from '../render/text.ts';
import { type Finding, finding } from './findings.ts';
import { type ConnectFailure, tryConnect } from './reach.ts';

const MAX_PORTS_TESTED = 8;

export type PortTest = {
  readonly service: string;
  readonly port: number;
  readonly failure: ConnectFailure | undefined;
  /** Undefined if the pods were not tested. */
  readonly pods?: readonly (PodTarget & { readonly failure: ConnectFailure | undefined })[];
};

export function testPorts(
  vip: Ip,
  services: readonly Pick<Explanation['services'][number], 'name' | 'traffic'>[],
  connect = tryConnect,
): Promise<readonly PortTest[]> {
  const ports = services.flatMap(({ name, traffic }) =>
    (traffic?.ports ?? []).flatMap(({ protocol, port }) =>
      protocol === 'TCP' ? { service: name, port, targets: traffic?.pods } : [],
    ),
  );
  const tests = ports.slice(0, MAX_PORTS_TESTED).map(async ({ service, port, targets }) => {
    const failure = await connect(vip, port);
    if (failure === undefined || targets === undefined) return { service, port, failure };
    const pods = targets
      .filter(({ servicePort, ip }) => servicePort === port && familyOf(ip) === familyOf(vip))
      .map(async (pod) => ({ ...pod, failure: await connect(pod.ip, pod.port) }));
    return { service, port, failure, pods: await Promise.all(pods) };
  });
  return Promise.all(tests);
}

/** Reports whether the VIP's ports accept connections. On a node, these connections go through the local proxy, not the network. */
export function diagnoseTraffic(vip: Ip, tests: readonly PortTest[], proxy?: Explanation['proxy']) {
  const title = 'Traffic';
  const name = proxyName(proxy);
  if (tests.length === 0) return { title, summary: 'no TCP port to test', findings: [] };
  const findings = tests.flatMap((test) => failingHop(vip, test, name) ?? []);
  const ports = `${plural(tests.length, 'TCP port')} of ${vip} ${tests.length === 1 ? 'accepts' : 'accept'} connections`;
  // Say which components the connection test covered. An eBPF proxy translates in connect(2), so its NIC programs and SNAT are untested.
  const testedScope =
    proxy === undefined
      ? 'kube-proxy and pods, not the network'
      : `the pods, not the network or how ${name} forwards traffic from outside`;
  return { title, summary: `${ports}; from a node, this tests ${testedScope}`, findings };
}

/** Names the hop at which a connection failed; undefined if it succeeded. */
export function failingHop(
  vip: Ip,
  { service, port, failure, pods }: PortTest,
  proxy: string,
): Finding | undefined {
  if (failure === undefined) return undefined;
  const [namespace, name] = service.split('/');
  const kubectl = `kubectl -n ${namespace}`;
  const blame = (cause: string, remedy = `${kubectl} describe service ${name}`) =>
    finding('error', `${vip} port ${port}: ${failure.text}: ${cause}`, remedy);
  if (pods === undefined)
    return blame(
      `this host cannot test the pods; check ${proxy} and firewalls, and the Service's targetPort`,
    );
  const pod = pods.find((each) => each.failure?.isRefused) ?? pods.find((each) => each.failure) ?? pods[0];
  if (pod === undefined)
    return blame(
      `no ready ${FAMILY_NAMES[familyOf(vip)]} endpoint has this port; a targetPort that is a name must match a port of the pod`,
    );
  const subject = pod.node === undefined ? `the endpoint ${pod.ip}` : `the pod ${pod.ip} on ${pod.node}`;
  if (pod.failure === undefined)
    return blame(
      `${subject} accepts connections, so check ${proxy} and firewalls, and any loadBalancerSourceRanges`,
      'lbctl doctor',
    );
  if (!pod.failure.isRefused)
    return blame(
      `this host cannot reach port ${pod.port} of ${subject} either (${pod.failure.text}); check NetworkPolicies and the CNI`,
      `${kubectl} get networkpolicies`,
    );
  const advice = pods.some((each) => each.failure === undefined)
    ? 'other pods accept them, so check that pod, and NetworkPolicies'
    : "check that it listens on the Service's targetPort, and not only on localhost";
  return blame(`${subject} refuses connections to port ${pod.port}; ${advice}`);
}
