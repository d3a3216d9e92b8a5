import type { Config } from '../../config/types.ts';
import type { Peers } from '../../election/peers.ts';
import type { KubeCluster } from '../../kube/io/cluster.ts';
import type { ServiceKey } from '../../kube/types.ts';
import { runAllSteps } from '../../lib/steps.ts';
import { DeadlineTimer } from '../../sys/deadline-timer.ts';
import { problem, problemList, truncateProblems } from '../messages/problems/problem.ts';
import { strictHostOf } from '../plan/node-choices.ts';
import type { VipPlan } from '../plan/vip-plan.ts';
import { DelayedWithdrawals } from '../state/delayed-withdrawals.ts';
import {
  overruledServices,
  selectorsIgnoredFor,
  unmatchedPreferences,
  unmatchedSelectors,
} from '../status/selector-problems.ts';
import type { Problem } from '../types.ts';
import type { Controller } from './controller.ts';

export type SelectorOptions = {
  readonly config: () => Config;
  readonly cluster: Pick<KubeCluster, 'nodeLabels' | 'services'>;
  readonly peers: () => Peers;
  /** Triggers a reconciliation: to withdraw a VIP whose node selector no longer matches this host, or because other selectors apply. */
  readonly onChange: () => void;
};

/** Withdraws VIPs with a delay after a Node's labels change. Also reports node selectors that have no effect or match no node. */
export class SelectorController implements Controller {
  readonly delayedWithdrawals = new DelayedWithdrawals();
  readonly #options: SelectorOptions;
  readonly #withdrawalTimer: DeadlineTimer;
  #plan: VipPlan | undefined;
  #hadStrictHost = false;

  constructor(options: SelectorOptions) {
    this.#options = options;
    this.#withdrawalTimer = new DeadlineTimer(options.onChange);
  }

  apply(plan: VipPlan): void {
    this.#plan = plan;
    this.#hadStrictHost ||= strictHostOf(this.#options.peers()) !== undefined;
    this.#withdrawalTimer.set(this.delayedWithdrawals.finish());
  }

  /** Selectors with stray commas apply once the last host with 0.5 is gone, which may change nothing else. */
  membersChanged(): void {
    const hasStrictHost = strictHostOf(this.#options.peers()) !== undefined;
    if (hasStrictHost !== this.#hadStrictHost) this.#options.onChange();
    this.#hadStrictHost = hasStrictHost;
  }

  problems(): readonly Problem[] {
    const { config, cluster, peers } = this.#options;
    const shared = this.#plan?.addresses.filter(({ services }) => services.length > 1) ?? [];
    const overruled = shared.flatMap(({ ip, services }) =>
      overruledServices(
        ip,
        services.flatMap((key) => cluster.services().get(key as ServiceKey) ?? []),
      ),
    );
    const strictHost = strictHostOf(peers());
    const ignored = strictHost
      ? [...cluster.services().values()].flatMap((service) => selectorsIgnoredFor(strictHost.name, service))
      : [];
    const preferences = this.#plan ? runAllSteps(unmatchedPreferences(this.#plan, cluster.services())) : [];
    return [
      ...truncateProblems(unmatchedSelectors(config(), cluster.nodeLabels())),
      ...problemList(preferences, ({ service, args }) =>
        problem('node-selector', { ...args, service: service.key }),
      ),
      ...problemList([...overruled, ...ignored], (args) => problem('node-selector', args)),
    ];
  }

  close(): void {
    this.#withdrawalTimer.close();
  }
}
