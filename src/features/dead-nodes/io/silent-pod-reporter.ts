import type { FeatureHost } from '../../../daemon/controllers/feature.ts';
import { problemList } from '../../../daemon/messages/problems/problem.ts';
import type { ServiceDetails } from '../../../daemon/status/explain.ts';
import type { Metric } from '../../../daemon/status/metrics-text.ts';
import type { Problem } from '../../../daemon/types.ts';
import type { Service } from '../../../kube/types.ts';
import { fairOrder, namespaceOf } from '../../../lib/fair-share.ts';
import {
  avoidedSilentPods,
  describeSilentPods,
  type SilentPodsByService,
  silentPodMetric,
  silentProblem,
  withNewPods,
} from '../silent-reports.ts';
import type { RedirectPlan } from '../types.ts';

type Options = Pick<FeatureHost, 'currentConfig' | 'services' | 'event' | 'logger'>;

/** Reports the silent pods that the kernel's rules avoid: as a problem, in an Event, `lbctl explain` and a metric. */
export class SilentPodReporter {
  readonly #options: Options;
  #avoided: SilentPodsByService = new Map();

  constructor(options: Options) {
    this.#options = options;
  }

  /** Takes the plan that is in effect. Returns true if it avoids a pod that the last one did not. */
  update(plan: RedirectPlan): boolean {
    const { logger, services, event, currentConfig } = this.#options;
    const before = this.#avoided;
    this.#avoided = avoidedSilentPods(plan);
    const changed = withNewPods(before, this.#avoided);
    if (changed.length > 0 || before.size !== this.#avoided.size) logger.problemsChanged();
    for (const key of changed) {
      const [service, pods = []] = [services().get(key), this.#avoided.get(key)];
      if (service === undefined) continue;
      const { namespace, name, uid } = service;
      const note = silentProblem(key, pods, currentConfig().host.name).text;
      event({
        service: { namespace, name, uid },
        type: 'Warning',
        reason: 'PodsAvoided',
        action: 'Announce',
        note,
      });
    }
    return changed.length > 0;
  }

  problems(): readonly Problem[] {
    const inTurn = fairOrder(this.#avoided, ([key]) => namespaceOf(key));
    return problemList(inTurn, ([key, pods]) =>
      silentProblem(key, pods, this.#options.currentConfig().host.name),
    );
  }

  explain({ key }: Service): ServiceDetails {
    const pods = this.#avoided.get(key);
    return pods === undefined ? {} : { silentPods: describeSilentPods(pods) };
  }

  metric(): Metric {
    return silentPodMetric(this.#avoided);
  }
}
