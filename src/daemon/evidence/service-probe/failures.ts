/** What every host derives from the gossiped results of the checks. A result names the owner, so it ends when the VIP moves. Pure. */

import type { Ip } from '../../../lib/ip.ts';
import { LastResult } from '../../../lib/reuse/last-result.ts';
import { FactSet } from '../../../placement/facts/fact-set.ts';
import type { FeatureHost } from '../../controllers/feature.ts';
import { problem } from '../../messages/problems/problem.ts';
import type { PlannedVip } from '../../plan/vip-plan.ts';
import { labelledMetric, type Metric } from '../../status/metrics-text.ts';
import type { Problem } from '../../types.ts';

/** A Service that gets no answer at a VIP through the VIP's owner, but does through another host. */
export type Failure = { readonly service: string; readonly ip: Ip; readonly owner: string };

export function subjectOf({ service, ip, owner }: Failure): string {
  return `${service} at ${ip} on ${owner}`;
}

export function failureProblem({ service, ip, owner }: Failure): Problem {
  return problem('probe-failed', { service, address: ip, host: owner });
}

export class Failures {
  readonly #sources: Pick<FeatureHost, 'peers' | 'election'>;
  readonly #isReported = new LastResult<((subject: string) => boolean) | undefined>();

  constructor(sources: Pick<FeatureHost, 'peers' | 'election'>) {
    this.#sources = sources;
  }

  at(ip: Ip, service: string): Failure | undefined {
    const isReported = this.#reports();
    const owner = isReported && this.#sources.election()?.ownership.claims().get(ip)?.owner;
    return owner && isReported({ service, ip, owner }) ? { service, ip, owner } : undefined;
  }

  among(vips: readonly Pick<PlannedVip, 'ip' | 'services'>[]): readonly Failure[] {
    if (this.#reports() === undefined) return [];
    return vips.flatMap(({ ip, services }) => services.flatMap((service) => this.at(ip, service) ?? []));
  }

  /** Undefined if no host reports a failure. The report of a host that is down does not count, because nothing would end it. */
  #reports(): ((failure: Failure) => boolean) | undefined {
    const { running } = this.#sources.peers();
    const has = this.#isReported.of([running], () => {
      const sets = running.flatMap(({ facts }) => facts.failedProbes ?? []);
      return sets.length === 0 ? undefined : FactSet.union(sets);
    });
    return has && ((failure) => has(subjectOf(failure)));
  }
}

export function probeMetrics(
  counts: Readonly<Record<string, number>>,
  failures: readonly Failure[],
): readonly Metric[] {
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
      "Services' VIPs that do not answer probes through this owner, but do through another host. Absent if there are none.",
      'owner',
      Map.groupBy(failures, ({ owner }) => owner)
        .entries()
        .map(([owner, ofOwner]) => [owner, ofOwner.length] as const),
    ),
  ];
}
