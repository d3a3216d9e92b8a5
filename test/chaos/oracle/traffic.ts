/** What clients and neighbours see of a VIP. */

import type { Reply } from '../lab/agent.ts';
import { contains, familyOf, hostAt, podIp, SOURCE_RANGES } from '../plan/addresses.ts';
import type { Model } from '../plan/model.ts';
import { listOf } from '../plan/settings.ts';
import { survivesSilentFault } from './silent-faults.ts';
import { survivesSilentPods } from './silent-pods.ts';
import type { Complaint, Probes, Vip } from './types.ts';
import { forService, named } from './view.ts';

const CONNECTIONS = 3;
/** So many miss one of four hosts in 0.4 % of all looks. */
const SPREAD_CONNECTIONS = 24;
const SILENCE = { timeoutMs: 500 };
const CLOSED_PORT = 22;

type Finding = Promise<Complaint | false>;

export async function judgeTraffic(model: Model, vip: Vip, probes: Probes): Promise<readonly Complaint[]> {
  const findings = await Promise.all([
    judgeOwner(vip, probes),
    judgePortFilter(model, vip, probes),
    judgeOwnSource(model, vip, probes),
    ...vip.services.map((service) => judgeService(model, forService(vip, service), service, probes)),
  ]);
  return findings.filter((finding) => finding !== false);
}

/** Whether every connection from the client must succeed. */
export function mustAnswer(model: Model, wholeVip: Vip, service: string): boolean {
  const vip = forService(wholeVip, service);
  const isOn = (host: string) => model.host(host).state !== 'off';
  const backends = model.backends(service);
  // Dead node avoidance redirects only to ready pods.
  const hasPod = backends.every(isOn)
    ? backends.length > 0
    : model.pods(service).some(({ host, state }) => state === 'ready' && isOn(host));
  const isReachable = vip.allowed.length > 0 && (vip.pool !== 'routed' || vip.needsRoute);
  return (
    isReachable &&
    hasPod &&
    admitsClient(model, service) &&
    survivesForwardingFault(model, vip, service) &&
    survivesSilentFault(model, vip, service)
  );
}

/** The host through which a connection came. kube-proxy masquerades it, unless the policy is `Local`. */
export function entryOf({ server = '', peer = '' }: Reply): string {
  return hostAt(peer) ?? hostAt(server) ?? server;
}

function admitsClient(model: Model, service: string): boolean {
  return listOf(model.service(service).ranges ?? 'client').includes('client');
}

function survivesForwardingFault(model: Model, vip: Vip, service: string): boolean {
  const fault = model.faults.find(({ verb }) => verb === 'no-forward');
  if (fault === undefined) return true;
  const { target: broken, detail } = fault;
  const { policy, protocols, ranges } = model.service(service);
  const reachesPods = Boolean(policy) || survivesSilentPods(model, service, broken);
  const entersThere = vip.holders.includes(broken) || (vip.isSpread && vip.allowed.includes(broken));
  // The node still forwards, so it keeps its VIPs.
  if (detail === 'bridge' || detail === 'refuse') return policy ? !entersThere : reachesPods;
  if (detail === 'routes' && policy) return true;
  if (vip.allowed.every((host) => host === broken)) return false;
  if (detail === 'sysctl') return reachesPods;
  if (detail === 'proxy') return true;
  if (detail === 'chain') {
    // Only the Service probe finds this fault. Its exclusions.ts says where it has no verdict.
    const hasControl = !model.config.noKeep && (!policy || model.hosts.length > 2);
    const canBeProbed = protocols !== 'UDP' && vip.pool !== 'dmz' && (!ranges || ranges.includes('hosts'));
    return reachesPods && (!entersThere || (hasControl && canBeProbed));
  }
  // lbd notices lost routes only by TCP connections to ready pods.
  return protocols !== 'UDP' && model.pods(service).some(({ state }) => state === 'ready');
}

async function judgeOwner({ ip, pool, holders, isUnspecified }: Vip, probes: Probes): Finding {
  if (pool === 'routed') return false;
  const answering = await probes.answering(ip, pool);
  const text = `${ip} is on ${named(holders)}, and ${named(answering)} answers for it`;
  if (answering.length > 1) return { kind: 'duplicate-owners', text };
  return !isUnspecified && named(answering) !== named(holders) && { kind: 'neighbour', text };
}

/** A reset shows that the connection has reached the host itself. */
async function judgePortFilter(model: Model, vip: Vip, probes: Probes): Finding {
  const { ip, pool, services, allowed } = vip;
  const isStatic = services.length === 0;
  if (isStatic ? allowed.length === 0 : !services.some((name) => mustAnswer(model, vip, name))) return false;
  const isOpen = isStatic || (model.config.noFilter && pool !== 'dmz');
  const { error } = await probes.client({
    kind: 'connect',
    protocol: 'TCP',
    ip,
    port: CLOSED_PORT,
    ...(!isOpen && SILENCE),
  });
  return (
    (error === 'ECONNREFUSED') !== Boolean(isOpen) && {
      kind: 'filter',
      text: `port ${CLOSED_PORT} of ${ip}: ${error}`,
    }
  );
}

/** Source ranges that admit the hosts must also admit the owner's own connections. */
async function judgeOwnSource(
  model: Model,
  { ip, pool, services, holders: [host] }: Vip,
  probes: Probes,
): Finding {
  const admitsHosts = services.some((name) => listOf(model.service(name).ranges).includes('hosts'));
  if (!admitsHosts || host === undefined || pool === 'routed' || familyOf(ip) === 'v6') return false;
  const source = (await probes.sourceOfHost(host, ip)) ?? '';
  const isAdmitted = SOURCE_RANGES['hosts']?.some((range) => contains(range, source));
  return !isAdmitted && { kind: 'source', host, text: `${host} connects to its VIP ${ip} from ${source}` };
}

async function judgeService(model: Model, vip: Vip, service: string, probes: Probes): Finding {
  const { ip, holders, isSpread } = vip;
  const subject = `${service} at ${ip} on ${named(holders)}`;
  const calls = model.ports(service).map((port) => ({ kind: 'connect', ip, ...port }) as const);
  if (!admitsClient(model, service)) {
    const replies = await Promise.all(calls.map((call) => probes.client({ ...call, ...SILENCE })));
    return (
      replies.some(({ server }) => server) && { kind: 'source-ranges', text: `${subject} admits the client` }
    );
  }
  if (!mustAnswer(model, vip, service)) return false;
  // Active-active sends all UDP flows of one client to the same host.
  const spread = calls.filter(({ protocol }) => isSpread && protocol === 'TCP');
  // A few connections could miss the broken one of several next hops or pods.
  const count = model.isHealthy ? CONNECTIONS : SPREAD_CONNECTIONS;
  const all = calls.flatMap((call) => {
    const share = spread.includes(call) ? SPREAD_CONNECTIONS / spread.length : count / calls.length;
    return Array.from({ length: Math.ceil(share) }, () => call);
  });
  const replies = await Promise.all(all.map((call) => probes.client(call)));
  const failed = all.find((_, index) => replies[index]?.error !== undefined);
  if (failed !== undefined)
    return { kind: 'traffic', text: `${subject} does not answer over ${failed.protocol}` };
  const pods = model.pods(service).map(({ host }) => podIp(host, service, familyOf(ip)));
  if (replies.some(({ server = '' }) => !pods.includes(server)))
    return { kind: 'traffic', text: `${subject} reaches a wrong pod` };
  if (model.service(service).policy && replies.some(({ peer = '' }) => hostAt(peer) !== undefined))
    return { kind: 'client-ip', text: `${subject} does not see the client's IP` };
  const entries = new Set(replies.map(entryOf));
  const least = spread.length > 0 ? vip.required : [];
  const most = isSpread ? vip.allowed : holders;
  const isRight =
    model.scope === 'clients' || (entries.isSupersetOf(new Set(least)) && entries.isSubsetOf(new Set(most)));
  return (
    !isRight && {
      kind: 'spread',
      text: `${subject} is served by ${named([...entries])}, not ${named(least.length > 0 ? least : most)}`,
    }
  );
}
