/** What every host derives from the gossiped results of the checks. Pure. */

import type { Peer } from '../../../election/peers.ts';
import type { Ip } from '../../../lib/ip.ts';
import { LastResult } from '../../../lib/reuse/last-result.ts';
import { FactSet } from '../../../placement/facts/fact-set.ts';
import type { FeatureHost } from '../../controllers/feature.ts';
import { problem } from '../../messages/problems/problem.ts';
import type { PlannedVip } from '../../plan/vip-plan.ts';
import { labelledMetric, type Metric } from '../../status/metrics-text.ts';
import type { Problem } from '../../types.ts';

/** A Service that gets no answer at a VIP through a host, but does through another one. */
export type Failure = { readonly service: string; readonly ip: Ip; readonly host: string };

export function subjectOf({ service, ip, host }: Failure): string {
  return `${service} at ${ip} on ${host}`;
}

export function failureProblem({ service, ip, host }: Failure): Problem {
  return problem('probe-failed', { service, address: ip, host });
}

export class Failures {
  readonly #sources: Pick<FeatureHost, 'peers' | 'election'>;
  readonly #isReported = new LastResult<((subject: string) => boolean) | undefined>();

  constructor(sources: Pick<FeatureHost, 'peers' | 'election'>) {
    this.#sources = sources;
  }

  /** Whether the Service fails through the owner of its VIP. */
  failsOnOwner(ip: Ip, service: string): boolean {
    const isReported = this.#reports();
    const host = isReported && this.#ownerOf(ip);
    return host !== undefined && isReported?.({ service, ip, host }) === true;
  }

  /** A host stays listed after the VIP has left it. */
  among(vips: readonly Pick<PlannedVip, 'ip' | 'services'>[]): readonly Failure[] {
    const isReported = this.#reports();
    if (isReported === undefined) return [];
    const reporters = this.#sources
      .peers()
      .running.filter(hasReports)
      .map(({ name }) => name);
    return vips.flatMap(({ ip, services }) =>
      services.flatMap((service) => reporters.map((host) => ({ service, ip, host })).filter(isReported)),
    );
  }

  #ownerOf(ip: Ip): string | undefined {
    return this.#sources.election()?.ownership.claims().get(ip)?.owner;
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

function hasReports({ facts }: Peer): boolean {
  return facts.failedProbes !== undefined;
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
      "Services' VIPs that do not answer probes through the host in `owner`, but do through another host. Absent if there are none.",
      'owner',
      Map.groupBy(failures, ({ host }) => host)
        .entries()
        .map(([host, ofHost]) => [host, ofHost.length] as const),
    ),
  ];
}
