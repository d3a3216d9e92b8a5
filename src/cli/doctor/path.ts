/** `lbctl doctor SERVICE|ADDRESS`: traces one VIP from its Service to its pods. */

import { whyUnserved } from '../../daemon/messages/service-reason.ts';
import { checkFailure, checkSummary } from '../../daemon/status/check-status.ts';
import { unadvertisedText } from '../../daemon/status/unadvertised.ts';
import type { AddressExplanation, Explanation, ServiceTraffic, WireDocument } from '../../daemon/types.ts';
import { errorText, LbdError } from '../../lib/errors.ts';
import type { Ip } from '../../lib/ip.ts';
import { summarizeNames } from '../../lib/text/list-names.ts';
import { asStatusDocument, fetchExplanation, fetchStatus } from '../control-client.ts';
import { formatAge, plural } from '../render/text.ts';
import { diagnoseBlockedPorts } from './blocked-ports.ts';
import { ciliumDeviceFindings } from './cilium-device.ts';
import {
  type Diagnosis,
  type Finding,
  finding,
  mostUrgentFirst,
  ownNetworkProblems,
  toFinding,
} from './findings.ts';
import { connectOnce } from './reach.ts';
import { diagnoseTraffic, probeThroughHosts, testPorts } from './traffic.ts';
import { probeVips, replyFindings, type VipProbe } from './wire.ts';

const SERVICE_TITLES = ['Service', 'Owner', 'Wire', 'Endpoints', 'Traffic'] as const;
/** The section titles when doctor traces a static VIP (`[[address]]`), which has neither a Service nor endpoints. */
const STATIC_TITLES = ['Configuration', 'Owner', 'Wire', 'Health', 'Traffic'] as const;
const NO_VIP = 'there is no VIP to check';

type ExplainedService = Explanation['services'][number];

export async function tracePath(socket: string, subject: string): Promise<readonly Diagnosis[]> {
  let explanation: Explanation;
  try {
    explanation = await fetchExplanation(socket, subject);
  } catch (error) {
    if (!(error instanceof LbdError)) throw error;
    const isRefusal = error.code === 'control.request-refused';
    const remedy = isRefusal ? 'kubectl get services -A' : 'lbctl doctor';
    return withRemainingSkipped([sectionWith('Service', finding('error', errorText(error), remedy))], NO_VIP);
  }
  return [...(await traceExplained(socket, explanation)), ...diagnoseBlockedPorts(explanation.addresses)];
}

async function traceExplained(socket: string, explanation: Explanation): Promise<readonly Diagnosis[]> {
  const address = addressToTrace(explanation);
  const [first] = explanation.services;
  // The status lists static VIPs (`[[address]]`) among the Services. Their names have no namespace.
  if (address !== undefined && first !== undefined && !first.name.includes('/'))
    return traceStatic(socket, first, address, explanation);
  const service = diagnoseStatus(explanation, address);
  if (address === undefined || service.findings.some(isError)) return withRemainingSkipped([service], NO_VIP);
  const owner = diagnoseOwner(address, explanation);
  const endpoints = diagnoseEndpoints(explanation.services);
  // The VIP has no owner. Still show the endpoints: with externalTrafficPolicy Local, their absence may be the cause.
  if (owner.findings.some(isError) && (!hasLiveOwner(address) || endpoints.findings.some(isError)))
    return withRemainingSkipped([service, owner, endpoints], `${address.ip} has no owner`);
  const firstSections = [service, owner, await probe(socket, address), endpoints];
  if (endpoints.findings.some(isError)) return withRemainingSkipped(firstSections, 'no pod would answer');
  const vip = { ...address, services: explanation.services, proxy: explanation.proxy };
  const traffic = diagnoseTraffic(vip, await testPorts(vip, await probeThroughHosts(socket, vip)));
  const nic = explanation.proxy === 'cilium' && !isRouted(address) ? address.local?.interface : undefined;
  const deviceFindings = nic === undefined ? [] : await ciliumDeviceFindings(nic);
  return [...firstSections, { ...traffic, findings: [...traffic.findings, ...deviceFindings] }];
}

/** Picks the VIP to trace, preferring a broken one, so that a healthy IPv4 VIP does not hide a broken IPv6 VIP. */
export function addressToTrace({ addresses, services }: Explanation): AddressExplanation | undefined {
  const isUnserved = ({ ip }: AddressExplanation) =>
    services.every((each) => whyUnserved(each, ip) !== undefined);
  return addresses.find(isUnserved) ?? addresses.find(({ isUnadvertised }) => isUnadvertised) ?? addresses[0];
}

async function traceStatic(
  socket: string,
  staticVip: ExplainedService,
  address: AddressExplanation,
  explanation: Explanation,
): Promise<readonly Diagnosis[]> {
  const { ip } = address;
  const summary = `${ip} is the [[address]] "${staticVip.name}"`;
  const configSection = { title: 'Configuration', summary, findings: [] };
  const owner = diagnoseOwner(address, explanation);
  const check = diagnoseCheck(staticVip, explanation.host);
  if (owner.findings.some(isError))
    return withRemainingSkipped([configSection, owner, check], `${ip} has no owner`, STATIC_TITLES);
  const firstSections = [configSection, owner, await probe(socket, address), check];
  if (check.findings.some(isError))
    return withRemainingSkipped(firstSections, 'no server would answer', STATIC_TITLES);
  const title = 'Traffic';
  if (staticVip.check === undefined)
    return [...firstSections, { title, cause: 'without a health check, no port is known' }];
  const { port } = staticVip.check;
  const problem = (await connectOnce(ip, port))?.text;
  const text = `${ip} port ${port}: ${problem}: check that the server listens on the VIP, and check firewalls`;
  const findings = problem === undefined ? [] : [finding('error', text, `ss -ltn sport = :${port}`)];
  return [...firstSections, { title, summary: `TCP port ${port} of ${ip} accepts connections`, findings }];
}

/** Reports the hosts on which the health check of an [[address]] fails. It is an error if the check passes nowhere. */
function diagnoseCheck({ name, check }: ExplainedService, host: string) {
  const title = 'Health';
  if (check === undefined) return { title, summary: 'none is configured', findings: [] };
  const failure = checkFailure(check, host);
  const severity = check.passingOn.length === 0 ? 'error' : 'warning';
  if (failure !== undefined) return sectionWith(title, finding(severity, failure, `lbctl explain ${name}`));
  const summary = checkSummary(check);
  return { title, summary, findings: check.passingOn.length === 0 ? [finding('unseen', summary)] : [] };
}

async function probe(socket: string, address: AddressExplanation): Promise<Diagnosis> {
  if (address.ofHost !== undefined)
    return { title: 'Wire', summary: "not probed: it is a host's own address", findings: [] };
  const [probed] = isRouted(address) ? [] : await probeVips(socket, [address.ip]);
  const diagnosis = diagnoseReplies(address.ip, probed);
  const network = typeof probed?.result === 'object' ? probed.result.network : undefined;
  if (network === undefined) return diagnosis;
  const causes = await networkFindings(socket, network.name);
  return { ...diagnosis, findings: mostUrgentFirst([...causes, ...diagnosis.findings]) };
}

/** What the status says about this host's link to a VIP network. */
async function networkFindings(socket: string, network: string): Promise<readonly Finding[]> {
  try {
    const problems = ownNetworkProblems(asStatusDocument(await fetchStatus(socket)));
    return problems.filter(({ subjects }) => subjects?.network === network).map(toFinding);
  } catch (error) {
    if (!(error instanceof LbdError)) throw error;
    return [finding('unseen', `cannot read the state of ${network}: ${errorText(error)}`)];
  }
}

function sectionWith(title: string, ...findings: readonly Finding[]) {
  return { title, summary: '', findings };
}

function isError({ severity }: Finding): boolean {
  return severity === 'error';
}

/** Such an owner may fail to serve the VIP. The later sections then show which hosts would do better. */
function hasLiveOwner({ owner }: AddressExplanation): boolean {
  return owner?.state === 'mine' || owner?.state === 'theirs';
}

function isRouted({ local, owner }: AddressExplanation): boolean {
  return local?.kind === 'virtual' || (local === undefined && owner === undefined);
}

function withRemainingSkipped(
  diagnoses: readonly Diagnosis[],
  cause: string,
  titles: readonly string[] = SERVICE_TITLES,
): readonly Diagnosis[] {
  const skippedTitles = titles.filter((title) => !diagnoses.some((done) => done.title === title));
  return [...diagnoses, ...skippedTitles.map((title) => ({ title, cause }))];
}

/** Checks that a Service has the VIP in its status. */
export function diagnoseStatus({ services }: Explanation, address: AddressExplanation | undefined) {
  const title = 'Service';
  const [service] = services;
  if (service === undefined) {
    const text = `no Service uses ${address?.ip}${address?.obstacle === undefined ? '' : `: ${address.obstacle}`}`;
    return sectionWith(title, finding('error', text, 'kubectl get services -A'));
  }
  const { name, allocation, reason, addresses, state } = service;
  if (address === undefined || state === undefined || state === 'refused') {
    const stateText = state === undefined ? 'is not managed by lbd' : 'has no VIP';
    const text = `${name} ${stateText}: ${reason ?? allocation}`;
    return sectionWith(title, finding('error', text, `lbctl explain ${name}`));
  }
  if (address.isUnwritten === true)
    return sectionWith(
      title,
      finding('error', `${name} has no VIP yet: ${reason ?? allocation}`, 'lbctl status'),
    );
  const pool = address.pool === undefined ? 'not in any pool' : `from pool "${address.pool}"`;
  const ordinal = address.ip === addresses[0] ? 'the first' : 'one';
  const others = addresses.length > 1 ? `, ${ordinal} of ${addresses.length}` : '';
  return { title, summary: `${name} has the VIP ${address.ip}, ${pool}${others}`, findings: [] };
}

/** Checks that some host serves the VIP, according to the daemon's state of the Services that use it. */
export function diagnoseOwner(address: AddressExplanation, { host, gossips, services }: Explanation) {
  const title = 'Owner';
  const { ip, owner, local } = address;
  const reasons = services.map((service) => whyUnserved(service, ip));
  const why = reasons.includes(undefined) ? undefined : reasons[0];
  const findings = address.isUnadvertised ? [finding('warning', unadvertisedText([ip]), 'lbctl check')] : [];
  const healthyDiagnosis = (summary: string) => ({ title, summary, findings });
  if (why === undefined && address.ofHost?.name !== undefined)
    return healthyDiagnosis(`${address.ofHost.name}: it is the host's own address`);
  const hosts = isRouted(address) ? hostsText(address, host) : undefined;
  if (why !== undefined && services.every(({ isIdle }) => isIdle === true))
    return healthyDiagnosis(`routed, on ${hosts}; ${why}`);
  if (why !== undefined && services.every(({ isLeftToOthers }) => isLeftToOthers === true))
    return sectionWith(title, ...findings, finding('unseen', `cannot tell which host serves ${ip}: ${why}`));
  // True if another host serves this routed VIP. Doctor then reports no error if this host does not serve the VIP yet.
  const isServedElsewhere = hosts !== undefined && address.members.some(({ role }) => role === 'owner');
  if (why !== undefined && (!isServedElsewhere || local?.state === 'held'))
    return sectionWith(title, finding('error', why, `lbctl explain ${ip}`));
  if (isRouted(address)) return healthyDiagnosis(`routed, on ${hosts ?? 'other hosts'}`);
  if (!gossips || owner === undefined) return healthyDiagnosis(`${host}, without gossip`);
  const since = owner.sinceMs === undefined ? '' : `, for ${formatAge(owner.sinceMs)}`;
  return healthyDiagnosis(`${owner.owner}${since}`);
}

/** Returns a text that lists the hosts on which a routed VIP is configured; undefined if this host knows none. */
function hostsText({ local, members }: AddressExplanation, host: string): string | undefined {
  const others = members.filter(({ name, role }) => role !== 'ineligible' && name !== host);
  const locations = [
    ...(local?.state === 'held' ? [`${local.interface} of this host`] : []),
    ...(others.length === 0 ? [] : [summarizeNames(new Set(others.map(({ name }) => name)))]),
  ];
  return locations.join(' and on ') || undefined;
}

/** Reports who replied to the ARP or NDP probe. `probed` is undefined for a routed VIP, which is not probed. */
export function diagnoseReplies(ip: Ip, probed: VipProbe | undefined) {
  const title = 'Wire';
  if (probed === undefined) {
    const summary =
      "not probed: it is a routed VIP; if no client reaches it, check the router's import policy";
    return { title, summary, findings: [] };
  }
  const { result } = probed;
  if (typeof result === 'string')
    return sectionWith(title, finding('unseen', `cannot probe ${ip}: ${result}`));
  return { title, summary: repliesText(result), findings: replyFindings(result) };
}

function repliesText({ isHere, host, owner, answers, askFrom }: WireDocument): string {
  if (isHere) {
    const hint = askFrom === undefined ? '' : `; to probe ${host} itself, run this command on ${askFrom}`;
    return `no other machine answers${hint}`;
  }
  return `only ${answers.map(({ mac }) => mac).join(', ')} answers, a NIC of ${owner}`;
}

export function diagnoseEndpoints(services: Explanation['services']) {
  const title = 'Endpoints';
  const findings = services.flatMap(({ name, traffic, deadNodes }) => {
    if (traffic === undefined) return [finding('unseen', `lbd has not listed the endpoints of ${name} yet`)];
    const { ready, endpoints } = traffic;
    if (ready > 0) return staleEndpoints(name, traffic, deadNodes);
    const text =
      endpoints === 0
        ? `${name} has no endpoints: check that its selector matches pods`
        : `0 of ${endpoints} ready`;
    const [namespace = ''] = name.split('/');
    return [finding('error', text, `kubectl -n ${namespace} get pods,endpointslices`)];
  });
  const counts = services.flatMap(({ traffic }) => (traffic === undefined ? [] : [traffic]));
  const ready = counts.reduce((sum, each) => sum + each.ready, 0);
  const all = counts.reduce((sum, each) => sum + each.endpoints, 0);
  return { title, summary: ready === all ? `all ${all} ready` : `${ready} of ${all} ready`, findings };
}

/**
 * Reports ready endpoints on dead or unreachable nodes: Kubernetes keeps them ready for about a minute. Only lbd's probes prove that
 * a node is dead, because gossip may just be blocked.
 */
function staleEndpoints(
  name: string,
  { ready, unreachable = [] }: ServiceTraffic,
  deadNodes: ExplainedService['deadNodes'],
): readonly Finding[] {
  const dead = new Set(deadNodes?.nodes);
  const unconfirmed = unreachable.filter(({ node }) => !dead.has(node));
  const countOf = (nodes: typeof unreachable) => nodes.reduce((sum, each) => sum + each.ready, 0);
  const findings: Finding[] = [];
  const intro = `Kubernetes lists ${plural(ready, 'ready endpoint')} for ${name}, but`;
  if (dead.size > 0) {
    const isAllDead = countOf(unreachable) - countOf(unconfirmed) === ready;
    const consequence =
      deadNodes?.reason === undefined
        ? 'new connections through this host avoid those pods'
        : `connections still go there, because ${deadNodes.reason}`;
    const text = `${intro} ${summarizeNames(dead)} ${dead.size === 1 ? 'is' : 'are'} dead: ${consequence}`;
    findings.push(finding(isAllDead ? 'error' : 'warning', text, 'lbctl members'));
  }
  if (unconfirmed.length > 0) {
    const nodes = summarizeNames(new Set(unconfirmed.map(({ node }) => node)));
    const text = `${intro} gossip cannot reach ${nodes}, with ${countOf(unconfirmed)} of them: those pods may be down`;
    findings.push(finding('warning', text, 'lbctl members'));
  }
  return findings;
}
