/** Finds the ports that this host has to check, by comparing lists with those of the last call. An unchanged item costs a comparison. */

import type { Claim } from '../../../election/types.ts';
import type { EndpointSlice, Service, ServiceKey } from '../../../kube/types.ts';
import type { Ip } from '../../../lib/ip.ts';
import { changesBetween } from '../../../lib/reuse/list-changes.ts';
import { eachInSteps, type Steps } from '../../../lib/steps.ts';
import type { PlannedVip } from '../../plan/vip-plan.ts';
import { statusAddresses } from '../../status/status.ts';
import { probedPortsOf } from './targets.ts';
import type { ProbedVip, ServicePortAt } from './types.ts';

export type Lists = {
  readonly services: readonly Service[];
  readonly slices: readonly EndpointSlice[];
  readonly planned: readonly Pick<PlannedVip, 'ip'>[];
  readonly claims: readonly Claim[];
};

export type ChangedPortsOptions = {
  readonly vipAt: (ip: Ip) => ProbedVip | undefined;
  readonly serviceOf: (key: ServiceKey) => Service | undefined;
  readonly request: (port: ServicePortAt) => void;
};

export class ChangedPorts {
  readonly #options: ChangedPortsOptions;
  #last: Lists = { services: [], slices: [], planned: [], claims: [] };

  constructor(options: ChangedPortsOptions) {
    this.#options = options;
  }

  /** Requests the checks. The first call requests all that are this host's, because a previous process may have left some unfinished. */
  *update(lists: Lists): Steps<void> {
    const last = this.#last;
    this.#last = lists;
    const { vipAt, serviceOf } = this.#options;
    const isOwn = (vip: ProbedVip | undefined): vip is ProbedVip => vip?.isServedHere === true;

    const vips = new Set(changesBetween(last.planned, lists.planned).added.map(({ ip }) => ip));
    yield;
    for (const { ip } of changesBetween(last.claims, lists.claims).added) vips.add(ip);
    yield;
    for (const ip of vips) {
      const vip = vipAt(ip);
      if (isOwn(vip)) for (const key of vip.services) this.#request(serviceOf(key as ServiceKey), vip);
      yield;
    }
    for (const key of yield* changedServices(last, lists)) {
      const service = serviceOf(key);
      for (const vip of service ? statusAddresses(service).map(vipAt) : [])
        if (isOwn(vip)) this.#request(service, vip);
      yield;
    }
  }

  #request(service: Service | undefined, { ip }: ProbedVip): void {
    if (service === undefined) return;
    for (const port of probedPortsOf(service, ip)) this.#options.request(port);
  }
}

/** The Services for which kube-proxy has to write other rules. */
function* changedServices(last: Lists, lists: Lists): Steps<ReadonlySet<ServiceKey>> {
  const slices = changesBetween(last.slices, lists.slices);
  const keys = new Set([...slices.removed, ...slices.added].flatMap(({ service }) => service ?? []));
  yield;
  const { added, removed } = changesBetween(last.services, lists.services);
  const previous = new Map(removed.map((service) => [service.key, service]));
  const rulesOf = (each?: Service) =>
    JSON.stringify([each?.ports, each?.externalTrafficPolicy, each?.sourceRanges]);
  yield* eachInSteps(added, (service) => {
    if (rulesOf(previous.get(service.key)) !== rulesOf(service)) keys.add(service.key);
  });
  return keys;
}
