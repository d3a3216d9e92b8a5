/** What every host derives from the gossiped results of the checks. Pure. */

import type { FeatureHost } from '../../daemon/controllers/feature.ts';
import { problem } from '../../daemon/messages/problems/problem.ts';
import type { PlannedVip } from '../../daemon/plan/vip-plan.ts';
import { labelledMetric, type Metric } from '../../daemon/status/metrics-text.ts';
import type { ProbeFault } from '../../daemon/status/vip-location.ts';
import type { Problem } from '../../daemon/types.ts';
import type { Ip } from '../../lib/ip.ts';
import { LastResult } from '../../lib/reuse/last-result.ts';
import { FactSet } from '../../placement/facts/fact-set.ts';

/** A Service that gets no answer at a VIP through a host, but does through another one. Without `host`, it gets none through any. */
export type Failure = { readonly service: string; readonly ip: Ip; readonly host?: string };

export function subjectOf({ service, ip, host }: Failure): string {
  return host === undefined ? `${service} at ${ip}` : `${service} at ${ip} on ${host}`;
}

export function failureProblem({ service, ip: address, host }: Failure): Problem {
  return host === undefined
    ? problem('service-unanswered', { service, address })
    : problem('probe-failed', { service, address, host });
}

export class Failures {
  readonly #sources: Pick<FeatureHost, 'peers' | 'election'>;
  readonly #isReported = new LastResult<((subject: string) => boolean) | undefined>();

  constructor(sources: Pick<FeatureHost, 'peers' | 'election'>) {
    this.#sources = sources;
  }

  /** Through which hosts the Service fails, if that concerns its clients. */
  faultAt(ip: Ip, service: string): ProbeFault | undefined {
    const isReported = this.#reports();
    if (isReported?.({ service, ip })) return 'everywhere';
    const host = isReported && this.#ownerOf(ip);
    return host !== undefined && isReported?.({ service, ip, host }) ? 'owner' : undefined;
  }

  /** A host stays listed after the VIP has left it. */
  among(vips: readonly Pick<PlannedVip, 'ip' | 'services'>[]): readonly Failure[] {
    const isReported = this.#reports();
    if (isReported === undefined) return [];
    const reporters = this.#sources.peers().running.filter(({ facts }) => facts.failedProbes !== undefined);
    const places = [{}, ...reporters.map(({ name }) => ({ host: name }))];
    return vips.flatMap(({ ip, services }) =>
      services.flatMap((service) => places.map((place) => ({ service, ip, ...place })).filter(isReported)),
    );
  }

  #ownerOf(ip: Ip): string | undefined {
    return this.#sources.election()?.ownership.claims().get(ip)?.owner;
  }

  /** Undefined if no host reports a failure. The report of a host that is down does not count, because nothing would end it. */
  #reports(): ((failure: Failure) => boolean) | undefined {
    const { running } = this.#sources.peers();
    const has = this.#isReported.of([running], () => {
      const sets = running.flatMap(({ facts }) =>
        [facts.failedProbes ?? [], facts.unansweredServices ?? []].flat(),
      );
      return sets.length === 0 ? undefined : FactSet.union(sets);
    });
    return has && ((failure) => has(subjectOf(failure)));
  }
}

export function probeMetrics(
  counts: Readonly<Record<string, number>>,
  failures: readonly Failure[],
): readonly Metric[] {
  const byHost = Map.groupBy(failures, ({ host }) => host);
  return [
    labelledMetric(
      'counter',
      'lbd_service_probes_total',
      'TCP probes that this host sent through other hosts, by result: accepted, refused or silent.',
      'result',
      Object.entries(counts),
    ),
    labelledMetric(
      'gauge',
      'lbd_service_probe_failures',
      "Services' VIPs that do not answer probes through the host in `owner`, but do through another host. Absent if there are none.",
      'owner',
      [...byHost].flatMap(([host, ofHost]) => (host === undefined ? [] : [[host, ofHost.length] as const])),
    ),
    labelledMetric(
      'gauge',
      'lbd_service_unanswered',
      'VIPs of the Service in `name` at which clients get no answer through any host, although it has ready pods. Absent if there are none.',
      'name',
      Map.groupBy(byHost.get(undefined) ?? [], ({ service }) => service)
        .entries()
        .map(([service, vips]) => [service, vips.length] as const),
    ),
  ];
}
