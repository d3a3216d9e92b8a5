import { proxyName } from '../../daemon/features/forwarding/ebpf-proxies.ts';
import type { AddressExplanation, Explanation, WireDocument } from '../../daemon/types.ts';
import { someOf } from '../../daemon/words/endpoint-words.ts';
import { whySilent } from '../../daemon/words/service-reason.ts';
import { errorText, LbdError } from '../../lib/errors.ts';
import type { Ip } from '../../lib/ip.ts';
import { fetchExplanation } from '../control-client.ts';
import { formatAge, plural } from '../render/text.ts';
import { type Diagnosis, type Finding, finding } from './findings.ts';
import { connectOnce } from './reach.ts';
import { type Asked, askWire, strangers } from './wire.ts';

/** Follows one address from its Service to its pods: `lbctl doctor SERVICE|ADDRESS`. */

const TITLES = ['Service', 'Owner', 'Wire', 'Endpoints', 'Traffic'] as const;
const PORTS_TRIED_MAX = 8;

type Tried = { readonly port: number; readonly problem: string | undefined };

export async function followPath(socket: string, subject: string): Promise<readonly Diagnosis[]> {
  let explanation: Explanation;
  try {
    explanation = await fetchExplanation(socket, subject);
  } catch (error) {
    if (!(error instanceof LbdError)) throw error;
    const isRefusal = error.code === 'control.request-refused';
    const found = finding('error', errorText(error), isRefusal ? 'kubectl get services -A' : 'lbctl doctor');
    return withRest([{ title: 'Service', summary: '', findings: [found] }], 'there is nothing to follow');
  }
  const [address] = explanation.addresses;
  const service = diagnoseStatus(explanation, address);
  if (address === undefined || explanation.services.length === 0 || service.findings.some(isError))
    return withRest([service], 'no host serves an address of it');
  const owner = diagnoseOwner(address, explanation);
  const endpoints = diagnoseEndpoints(explanation.services);
  // With externalTrafficPolicy: Local, missing endpoints are why no host may have the address.
  if (owner.findings.some(isError)) return withRest([service, owner, endpoints], `nobody has ${address.ip}`);
  const [asked] = isVirtual(address) ? [] : await askWire(socket, [address.ip]);
  const wire = diagnoseAnswer(address.ip, asked);
  const begin = [service, owner, wire, endpoints];
  if (endpoints.findings.some(isError)) return withRest(begin, 'no pod would answer');
  const tried = await tryPorts(address.ip, explanation.services);
  return [...begin, diagnoseTraffic(address.ip, tried, explanation.proxy)];
}

function isError({ severity }: Finding): boolean {
  return severity === 'error';
}

function isVirtual({ local, owner }: AddressExplanation): boolean {
  return local?.kind === 'virtual' || (local === undefined && owner === undefined);
}

function withRest(diagnoses: readonly Diagnosis[], cause: string): readonly Diagnosis[] {
  const rest = TITLES.filter((title) => !diagnoses.some((done) => done.title === title));
  return [...diagnoses, ...rest.map((title) => ({ title, cause }))];
}

/** Whether a Service has the address in its status. */
export function diagnoseStatus({ services }: Explanation, address: AddressExplanation | undefined) {
  const title = 'Service';
  const [service] = services;
  if (service === undefined) {
    const text = `no Service has ${address?.ip}`;
    return { title, summary: '', findings: [finding('error', text, 'kubectl get services -A')] };
  }
  const { name, allocation, reason, addresses, state } = service;
  if (address === undefined || state === undefined || state === 'refused') {
    const text = `${name} has no address: ${reason ?? allocation}`;
    return { title, summary: '', findings: [finding('error', text, `lbctl explain ${name}`)] };
  }
  if (address.isUnwritten === true)
    return { title, summary: '', findings: [finding('error', `${name}: ${allocation}`, 'lbctl status')] };
  const pool = address.pool === undefined ? 'of no pool' : `of pool "${address.pool}"`;
  const others = addresses.length > 1 ? `, the first of ${addresses.length}` : '';
  return { title, summary: `the status of ${name} says ${address.ip}, ${pool}${others}`, findings: [] };
}

/** Whether a host has it, as the daemon decided for the state of the Service. */
export function diagnoseOwner(address: AddressExplanation, { host, gossips, services }: Explanation) {
  const title = 'Owner';
  const { ip, owner, local } = address;
  const whys = services.map((service) => whySilent(service, ip));
  const why = whys.includes(undefined) ? undefined : whys[0];
  const well = (summary: string) => ({ title, summary, findings: [] });
  const hosts = isVirtual(address) ? hostsOf(address, host) : undefined;
  if (why !== undefined && services.every(({ isIdle }) => isIdle === true))
    return well(`virtual, on ${hosts}; ${why}`);
  if (why !== undefined && services.every(({ isLeftToOthers }) => isLeftToOthers === true))
    return { title, summary: '', findings: [finding('unseen', `which host has ${ip}: ${why}`)] };
  // A host that cannot tell yet knows others that serve a virtual address.
  const isElsewhere = hosts !== undefined && address.members.some(({ role }) => role === 'owner');
  if (why !== undefined && (!isElsewhere || local?.state === 'held'))
    return { title, summary: '', findings: [finding('error', why, `lbctl explain ${ip}`)] };
  if (isVirtual(address)) return well(`virtual, on ${hosts ?? 'other hosts'}`);
  if (!gossips || owner === undefined) return well(`${host}, which works alone`);
  const since = owner.sinceMs === undefined ? '' : `, for ${formatAge(owner.sinceMs)}`;
  return well(`${owner.owner}, epoch ${owner.epoch}${since}`);
}

/** The hosts that have a virtual address; undefined when this host knows none. */
function hostsOf({ local, members }: AddressExplanation, host: string): string | undefined {
  if (local?.state === 'held') return `${local.interface} of this host and others`;
  const others = members.filter(({ name, role }) => role !== 'ineligible' && name !== host);
  return others.length === 0 ? undefined : someOf(new Set(others.map(({ name }) => name)));
}

/** `asked` is undefined for an address for which nobody answers ARP. */
export function diagnoseAnswer(ip: Ip, asked: Asked | undefined): Diagnosis {
  const title = 'Wire';
  if (asked === undefined) return { title, summary: 'reached by a route, not by ARP', findings: [] };
  const { heard } = asked;
  if (typeof heard === 'string')
    return { title, summary: '', findings: [finding('unseen', `who answers for ${ip}: ${heard}`)] };
  return { title, summary: answerText(heard), findings: strangers(heard) };
}

function answerText({ isHere, host, owner, answers, askFrom }: WireDocument): string {
  if (isHere) {
    const hint = askFrom === undefined ? '' : `; whether ${host} does, ask on ${askFrom}`;
    return `nobody else answers${hint}`;
  }
  return `${answers.map(({ mac }) => mac).join(', ')} answers, a NIC of ${owner}; nobody else does`;
}

/** Whether there are pods to send traffic to. */
export function diagnoseEndpoints(services: Explanation['services']) {
  const title = 'Endpoints';
  const findings = services.flatMap(({ name, traffic }) => {
    if (traffic === undefined)
      return [finding('unseen', `the endpoints of ${name}: lbd does not know them yet`)];
    const { ready, endpoints } = traffic;
    if (ready > 0) return [];
    // An address of [[address]].
    if (!name.includes('/'))
      return [finding('error', 'its check fails on every host', `lbctl explain ${name}`)];
    const text =
      endpoints === 0 ? `${name} has none: does its selector match pods?` : `none of ${endpoints} is ready`;
    const [namespace = ''] = name.split('/');
    return [finding('error', text, `kubectl -n ${namespace} get pods,endpointslices`)];
  });
  const counts = services.flatMap(({ traffic }) => (traffic === undefined ? [] : [traffic]));
  const ready = counts.reduce((sum, each) => sum + each.ready, 0);
  const all = counts.reduce((sum, each) => sum + each.endpoints, 0);
  return { title, summary: ready === all ? `all ${all} ready` : `${ready} of ${all} ready`, findings };
}

function tryPorts(ip: Ip, services: Explanation['services']): Promise<readonly Tried[]> {
  const ports = services.flatMap(({ traffic }) =>
    (traffic?.ports ?? []).flatMap(({ protocol, port }) => (protocol === 'TCP' ? [port] : [])),
  );
  const tried = [...new Set(ports)].slice(0, PORTS_TRIED_MAX);
  return Promise.all(tried.map(async (port) => ({ port, problem: await connectOnce(ip, port) })));
}

/** Whether connections are accepted. kube-proxy or its replacement on this host handles them before they would reach the network. */
export function diagnoseTraffic(ip: Ip, tried: readonly Tried[], proxy?: Explanation['proxy']): Diagnosis {
  const title = 'Traffic';
  const name = proxyName(proxy);
  if (tried.length === 0) return { title, summary: 'no TCP port to try', findings: [] };
  const findings = tried.flatMap(({ port, problem }) =>
    problem === undefined
      ? []
      : [finding('error', `${ip} port ${port}: ${problem}: look at ${name} and firewalls`, 'lbctl doctor')],
  );
  const ports = `${plural(tried.length, 'TCP port')} of ${ip} ${tried.length === 1 ? 'accepts' : 'accept'} connections`;
  // These translate a local connection in connect(2), so it passes neither their programs on the NIC nor their SNAT.
  const proof =
    proxy === undefined
      ? 'kube-proxy and pods, not the network'
      : `the pods, not the network or how ${name} forwards traffic from outside`;
  return { title, summary: `${ports}; from a node, that proves ${proof}`, findings };
}
