/** Handles `GET /v1/probe`, for `lbctl doctor`: probes the TCP ports of a VIP through each eligible host. */

import type { FeatureHost } from '../../../daemon/controllers/feature.ts';
import { ControlRefusal } from '../../../daemon/messages/control-refusal.ts';
import { type HostProbeResult, type ProbeDocument, STATUS_VERSION } from '../../../daemon/types.ts';
import type { Peer } from '../../../election/peers.ts';
import type { ServiceKey } from '../../../kube/types.ts';
import type { Ip } from '../../../lib/ip.ts';
import { fail } from '../../../lib/result.ts';
import { whyNoVerdict } from '../exclusions.ts';
import { MAX_PORTS, probedPortsOf, type Targets } from '../targets.ts';
import type { Outcome, ProbedVip, ServicePortAt } from '../types.ts';
import { type HostProbes, MAX_SERIES } from './host-probes.ts';
import type { Witness } from './witness.ts';

export const MAX_HOSTS = 32;
/** The probes of one request are shared between its ports and hosts, but each gets enough to tell none from all. */
const PROBES_PER_REQUEST = 256;
const MIN_SERIES = 8;

export type SurveyOptions = Pick<FeatureHost, 'services' | 'peers' | 'election' | 'config'> & {
  readonly targets: Pick<Targets, 'vipAt' | 'targetOf' | 'eligibleHosts'>;
  readonly probes: Pick<HostProbes, 'through'>;
  readonly witness: Pick<Witness, 'ask'>;
};

/** Probes the ports of all Services on the VIP, or of only one. Rejects with `ControlRefusal` if none can be probed. */
export async function survey(
  options: SurveyOptions,
  ip: Ip,
  only: string | undefined,
): Promise<ProbeDocument> {
  const { targets, probes, witness, services, peers, election, config } = options;
  if (election() === undefined) throw new ControlRefusal(409, 'without [gossip], lbd knows no other host');
  const vip = targets.vipAt(ip);
  if (vip === undefined) throw new ControlRefusal(404, `${ip} is not a layer 2 or routed VIP`);
  const ports = vip.services
    .filter((key) => key === (only ?? key))
    .flatMap((key) => services().get(key as ServiceKey) ?? [])
    .flatMap((service) => probedPortsOf(service, ip))
    .slice(0, MAX_PORTS);
  const hosts = targets.eligibleHosts(vip).slice(0, MAX_HOSTS);
  const share = Math.floor(PROBES_PER_REQUEST / (ports.length * hosts.length));
  const count = Math.min(MAX_SERIES, Math.max(MIN_SERIES, share));
  const probePort = async (at: ServicePortAt) => {
    const { service, port } = at;
    const target = targets.targetOf(at);
    if (!target.ok) return { service, port, skipped: target.error, hosts: [] };
    const results = hosts.map(async (host) => {
      const result = resultOf(host, vip, await probes.through(host, target.value, count), peers().all);
      const hasLostAll = result.sent > 0 && result.answered + result.refused === 0;
      const hasClients = result.isOwner || vip.kind !== 'layer2';
      const clients = hasLostAll && hasClients ? await witness.ask(host, at) : undefined;
      if (clients !== undefined) return { ...result, clients };
      const excuse = hasLostAll ? whyNoVerdict(host, target.value) : undefined;
      return excuse === undefined ? result : resultOf(host, vip, fail(excuse), peers().all);
    });
    return { service, port, hosts: await Promise.all(results) };
  };
  return {
    version: STATUS_VERSION,
    host: config.host.name,
    ip,
    ports: await Promise.all(ports.map(probePort)),
  };
}

function resultOf({ name }: Peer, vip: ProbedVip, outcome: Outcome, all: readonly Peer[]): HostProbeResult {
  const isOwner = name === vip.owner;
  const unknown = (skipped: string) => ({ host: name, isOwner, sent: 0, answered: 0, refused: 0, skipped });
  if (!outcome.ok) return unknown(outcome.error);
  const { sent, answered, foreign, foreignMac, refused } = outcome.value;
  if (isOwner || foreign === 0) return { host: name, isOwner, sent, answered: answered + foreign, refused };
  const answering = all.find(({ addresses }) => addresses.some(({ mac }) => mac === foreignMac));
  if (answering === undefined || answering.name === name)
    return unknown(`the answers come from ${foreignMac}, and lbd cannot tell which host sent them`);
  return { host: name, isOwner, sent, answered, refused, passedTo: answering.name };
}
