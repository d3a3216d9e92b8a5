/**
 * Tries a VIP's ports. The daemon probes them through each eligible host. Where that shows nothing, or a fault of this host, doctor
 * connects to the VIP itself. After a failure it connects to the pods, to find the hop that fails.
 */

import type {
  AddressExplanation,
  Explanation,
  HostProbeResult,
  PodTarget,
  PortProbeResult,
  ProbeDocument,
} from '../../daemon/types.ts';
import { proxyName } from '../../features/common/ebpf-proxies.ts';
import { errorText, LbdError } from '../../lib/errors.ts';
import { FAMILY_NAMES, familyOf } from '../../lib/ip.ts';
import type { ConnectFailure } from '../../sys/sockets/port-probe.ts';
import { fetchProbes } from '../control-client.ts';
import { plural } from '../render/text.ts';
import { type Finding, finding, mostUrgentFirst } from './findings.ts';
import { failingHosts, hostRows, probedHosts, refusesOnlyProbes } from './host-comparison.ts';
import { connectOnce } from './reach.ts';

const MAX_PORTS_TESTED = 8;
/** A healthy network loses a packet now and then. */
const MAX_TOLERATED_LOSSES = 2;

type TestedService = Pick<Explanation['services'][number], 'name' | 'traffic'>;

export type TestedVip = Pick<AddressExplanation, 'ip'> &
  Partial<Pick<AddressExplanation, 'local' | 'sharing'>> & {
    readonly services: readonly TestedService[];
    readonly proxy?: Explanation['proxy'];
  };

export type PortTest = {
  readonly service: string;
  readonly port: number;
  readonly probes: PortProbeResult;
  /** The result of the probes through this host, if any were sent. */
  readonly own: HostProbeResult | undefined;
  /** Why this host's own connection failed. Undefined if it succeeded or was not needed. */
  readonly failure: ConnectFailure | undefined;
  /** Undefined if the pods were not tested. */
  readonly pods?: readonly (PodTarget & { readonly failure: ConnectFailure | undefined })[];
};

/** Resolves with the daemon's results, or with why it sent no probes. */
export async function probeThroughHosts(socket: string, { ip, services }: TestedVip) {
  try {
    return await fetchProbes(socket, ip, services.length === 1 ? services[0]?.name : undefined);
  } catch (error) {
    if (!(error instanceof LbdError)) throw error;
    return errorText(error);
  }
}

export function testPorts(
  tested: TestedVip,
  probed: ProbeDocument | string,
  connect = connectOnce,
): Promise<readonly PortTest[]> {
  const { ip: vip, services } = tested;
  const isOwn = ({ host }: HostProbeResult) => typeof probed === 'object' && host === probed.host;
  const ports = services.flatMap(({ name, traffic }) =>
    (traffic?.ports ?? []).flatMap(({ protocol, port }) =>
      protocol === 'TCP' ? { service: name, port, targets: traffic?.pods } : [],
    ),
  );
  const tests = ports.slice(0, MAX_PORTS_TESTED).map(async ({ service, port, targets }) => {
    const probes = resultOf(probed, service, port);
    const own = probedHosts(probes).find(isOwn);
    const isInDoubt = own?.answered === 0 || untestedReceivers(tested, probes).some(isOwn);
    const isServed = refusesOnlyProbes(probes) || (isAnswered(probes) && !isInDoubt);
    const test = { service, port, probes, own, failure: isServed ? undefined : await connect(vip, port) };
    if (targets === undefined || (test.failure === undefined && !hasLosses(probes))) return test;
    const pods = targets
      .filter(({ servicePort, ip }) => servicePort === port && familyOf(ip) === familyOf(vip))
      .map(async (pod) => ({ ...pod, failure: await connect(pod.ip, pod.port) }));
    return { ...test, pods: await Promise.all(pods) };
  });
  return Promise.all(tests);
}

function resultOf(probed: ProbeDocument | string, service: string, port: number): PortProbeResult {
  if (typeof probed === 'string') return { service, port, hosts: [], skipped: probed };
  const found = probed.ports.find((each) => each.service === service && each.port === port);
  return found ?? { service, port, hosts: [], skipped: 'the VIP has too many ports' };
}

/** The hosts that get the VIP's traffic, but got no probes. Answers through other hosts say nothing about them. */
function untestedReceivers(vip: TestedVip, { hosts }: PortProbeResult): readonly HostProbeResult[] {
  return hosts.filter((host) => host.sent === 0 && getsTraffic(vip, host));
}

export function isAnswered({ hosts }: PortProbeResult): boolean {
  return hosts.some(({ answered }) => answered > 0);
}

function losesTooMany({ sent, answered }: HostProbeResult): boolean {
  return sent - answered > MAX_TOLERATED_LOSSES;
}

function hasLosses(probes: PortProbeResult): boolean {
  return probes.hosts.some(losesTooMany) && !refusesOnlyProbes(probes);
}

/** Whether each host that gets the VIP's clients has answered its probes. */
function servesClients(vip: TestedVip, { hosts }: PortProbeResult): boolean {
  const serving = hosts.filter((host) => getsTraffic(vip, host));
  return serving.length > 0 && serving.every((host) => host.sent > 0 && !losesTooMany(host));
}

/** Reports whether the VIP's ports answer, and through which hosts. */
export function diagnoseTraffic(vip: TestedVip, tests: readonly PortTest[]) {
  const title = 'Traffic';
  if (tests.length === 0)
    return { title, summary: 'no TCP port to test; a UDP server need not answer a probe', findings: [] };
  const findings = tests.flatMap((test) => hostFinding(vip, test) ?? failingHop(vip, test) ?? []);
  const rows = [...new Set(tests.flatMap(({ port, probes }) => hostRows(probes, `port ${port}`)))];
  const probes = tests.map((test) => ({ ip: vip.ip, ...test.probes }));
  return { title, summary: summaryOf(vip, tests), findings: mostUrgentFirst(findings), rows, probes };
}

function summaryOf(vip: TestedVip, tests: readonly PortTest[]): string {
  const { ip, proxy } = vip;
  const ports = `${plural(tests.length, 'TCP port')} of ${ip} ${tests.length === 1 ? 'accepts' : 'accept'} connections`;
  if (tests.every(({ probes }) => probedHosts(probes).length > 0)) {
    const untested = namesOf(tests.flatMap(({ probes }) => untestedReceivers(vip, probes)));
    return untested === '' ? ports : `${ports}; not tested through ${untested}, where clients arrive`;
  }
  // Say which components the connection test covered. An eBPF proxy translates in connect(2), so its NIC programs and SNAT are untested.
  const testedScope =
    proxy === undefined
      ? 'kube-proxy and pods, not the network'
      : `the pods, not the network or how ${proxyName(proxy)} forwards traffic from outside`;
  return `${ports}; from a node, this tests ${testedScope}`;
}

/** What the probes show that this host's own connection does not. It is an error unless all clients are served. */
export function hostFinding(vip: TestedVip, test: PortTest): Finding | undefined {
  const { service, port, probes, failure } = test;
  const subject = `${vip.ip} port ${port}`;
  const isLocal = vip.services.find(({ name }) => name === service)?.traffic?.isLocal === true;
  const severity = servesClients(vip, probes) ? 'warning' : 'error';
  const failing = failingHosts(probes);
  if (failing.length > 0) {
    const serving = failing.filter((host) => getsTraffic(vip, host));
    const suspects = `kube-proxy, ${isLocal ? "the Service's pods" : 'the CNI'} and the firewall's forward chain`;
    const advice =
      serving.length > 0 ? '' : ', and whether the network drops replies that are not from the owner';
    const text = `${subject} fails through ${namesOf(failing)}, but not through other hosts: check ${suspects} there${advice}`;
    const drained = serving.length === 1 ? serving[0]?.host : undefined;
    return finding(severity, text, drained && `ssh ${drained} lbctl drain`);
  }
  if (failure !== undefined || !hasLosses(probes)) return undefined;
  if (isAnswered(probes)) {
    const { cause, remedy } = test.pods?.some((pod) => pod.failure)
      ? causeOf(vip, test)
      : { cause: 'check for dead or overloaded pods', remedy: describeCommand(service) };
    return finding(severity, `${subject} loses probes, through no host in particular: ${cause}`, remedy);
  }
  const text = `${subject} accepts this host's own connection, but answers no probe through ${namesOf(probedHosts(probes))}`;
  return isLocal && probes.hosts.every(({ clients }) => clients !== 'failing')
    ? finding('unseen', `${text}: a NetworkPolicy may admit only clients, so test from outside`)
    : finding('error', `${text}: check the firewall's forward chain there`);
}

function getsTraffic({ local, sharing }: TestedVip, { host, isOwner }: HostProbeResult): boolean {
  if (sharing === undefined) return isOwner || local?.kind === 'virtual';
  return sharing.hosts.some(({ name, share }) => name === host && share > 0);
}

function namesOf(hosts: readonly HostProbeResult[]): string {
  return [...new Set(hosts.map(({ host }) => host))].join(', ');
}

/** Why this host's failed connection says nothing about those of clients. Undefined if probes or the pods confirm the failure. */
export function whyInconclusive(vip: TestedVip, { service, probes, pods }: PortTest): string | undefined {
  if (probedHosts(probes).length > 0 || pods?.some(({ failure }) => failure?.isRefused)) return undefined;
  const traffic = vip.services.find(({ name }) => name === service)?.traffic;
  if (traffic?.hasSourceRanges) return 'loadBalancerSourceRanges may exclude this host';
  // Such a host passes the frames of clients on to nodes. Its own connections reach those only through NodePorts.
  const isNonNodeOwner =
    traffic?.pods === undefined && vip.sharing !== undefined && vip.local?.state === 'held';
  return isNonNodeOwner ? 'this host is not a node' : undefined;
}

/** Names the hop at which this host's connection failed; undefined if it did not. */
export function failingHop(vip: TestedVip, test: PortTest): Finding | undefined {
  if (test.failure === undefined) return undefined;
  const failed = `${vip.ip} port ${test.port}: ${test.failure.text}`;
  const doubt = whyInconclusive(vip, test);
  if (doubt !== undefined) return finding('unseen', `${failed}: ${doubt}, so test from outside`);
  const { cause, remedy } = causeOf(vip, test);
  return finding('error', `${failed}: ${cause}`, remedy);
}

function causeOf(vip: TestedVip, { service, pods }: PortTest) {
  const proxy = proxyName(vip.proxy);
  const blame = (cause: string, remedy = describeCommand(service)) => ({ cause, remedy });
  if (pods === undefined)
    return blame(
      `this host cannot test the pods; check ${proxy} and firewalls, and the Service's targetPort`,
    );
  const pod = pods.find((each) => each.failure?.isRefused) ?? pods.find((each) => each.failure) ?? pods[0];
  if (pod === undefined)
    return blame(
      `no ready ${FAMILY_NAMES[familyOf(vip.ip)]} endpoint has this port; a targetPort that is a name must match a port of the pod`,
    );
  const subject = pod.node === undefined ? `the endpoint ${pod.ip}` : `the pod ${pod.ip} on ${pod.node}`;
  if (pod.failure === undefined)
    return blame(`${subject} accepts connections, so check ${proxy} and firewalls`, 'lbctl doctor');
  if (!pod.failure.isRefused)
    return blame(
      `this host cannot reach port ${pod.port} of ${subject} either (${pod.failure.text}); check NetworkPolicies and the CNI`,
      `kubectl -n ${service.split('/')[0]} get networkpolicies`,
    );
  const advice = pods.some((each) => each.failure === undefined)
    ? 'other pods accept them, so check that pod, and NetworkPolicies'
    : "check that it listens on the Service's targetPort, and not only on localhost";
  return blame(`${subject} refuses connections to port ${pod.port}; ${advice}`);
}

function describeCommand(service: string): string {
  const [namespace, name] = service.split('/');
  return `kubectl -n ${namespace} describe service ${name}`;
}
