/** Tells operators and the other hosts about full verdicts and outages. An early verdict is no warning. */

import type { FeatureHost } from '../../../daemon/controllers/feature.ts';
import { isSameList } from '../../../lib/comparison.ts';
import { fairOrder, namespaceOf } from '../../../lib/fair-share.ts';
import { type OwnFacts, SETS } from '../../../placement/facts/facts.ts';
import type { Verdicts } from '../checks.ts';
import { type Failure, failureProblem, subjectOf } from '../failures.ts';
import type { ServicePortAt } from '../types.ts';

export type ReportsOptions = Pick<FeatureHost, 'config' | 'services' | 'gossipMeta' | 'event' | 'logger'>;

/** By their gossiped subject. */
type Reported = ReadonlyMap<string, ServicePortAt & Failure>;

export class Reports {
  readonly #options: ReportsOptions;
  #failures: Reported = new Map();
  #outages: Reported = new Map();

  constructor(options: ReportsOptions) {
    this.#options = options;
  }

  get facts(): OwnFacts {
    return { failedProbes: [...this.#failures.keys()], unansweredServices: [...this.#outages.keys()] };
  }

  update({ failing, outages }: Verdicts): void {
    const before = new Map([...this.#failures, ...this.#outages]);
    const host = this.#options.config.host.name;
    const failures = failing.flatMap((port) => (port.isEarly ? [] : { ...port, host }));
    this.#failures = thoseThatFit(failures, SETS.failedProbes.max);
    this.#outages = thoseThatFit(outages, SETS.unansweredServices.max);
    const now = new Map([...this.#failures, ...this.#outages]);
    if (isSameList([...before.keys()], [...now.keys()])) return;
    for (const [subject, failure] of now) if (!before.has(subject)) this.#announce(failure);
    this.#options.gossipMeta();
    this.#options.logger.problemsChanged();
  }

  #announce(failure: ServicePortAt & Failure): void {
    const { services, event } = this.#options;
    const { service: key, host } = failure;
    const service = services().get(key);
    if (service === undefined) return;
    const { namespace, name, uid } = service;
    event({
      service: { namespace, name, uid },
      type: 'Warning',
      reason: host === undefined ? 'Unanswered' : 'ProbeFailed',
      action: 'Announce',
      note: failureProblem(failure).text,
    });
  }
}

function thoseThatFit(failures: readonly (ServicePortAt & Failure)[], max: number): Reported {
  const ofServices = new Map(failures.map((failure) => [subjectOf(failure), failure]));
  return new Map(fairOrder(ofServices, ([, { service }]) => namespaceOf(service)).slice(0, max));
}
