import { type Pod, podItem, podOwners } from '../pods.ts';
import type { NodePods } from '../types.ts';
import { type ReflectorDependencies, ReflectorDriver } from './reflector-driver.ts';

/** A Pod has 5 to 20 KB, and a page is parsed in one event loop turn. */
const PODS_PER_PAGE = 20;

export type PodWatchOptions = ReflectorDependencies & {
  readonly node: string;
  /** Called when the result of `pods()` changes. */
  readonly onChange: () => void;
};

/** Watches one node's Pods only while egress IPs need them, because lbd otherwise lacks the permission. */
export class PodWatch {
  readonly #options: PodWatchOptions;
  #reflector: ReflectorDriver<Pod> | undefined;
  #pods: NodePods = 'unknown';

  constructor(options: PodWatchOptions) {
    this.#options = options;
  }

  /** Empty while the Pods are not needed. */
  get reflectors(): readonly ReflectorDriver<Pod>[] {
    return this.#reflector === undefined ? [] : [this.#reflector];
  }

  /** Once the Pods have been listed, no later failure returns them to `unknown` or `forbidden`. */
  pods(): NodePods {
    return this.#pods;
  }

  setNeeded(isNeeded: boolean): void {
    if (isNeeded === (this.#reflector !== undefined)) return;
    this.#reflector?.stop();
    this.#reflector = undefined;
    this.#pods = 'unknown';
    if (!isNeeded) return;
    const { onChange, node, ...common } = this.#options;
    const reflector = new ReflectorDriver<Pod>({
      ...common,
      config: {
        resource: 'pods',
        suspect: 'most',
        pageLimit: PODS_PER_PAGE,
        exclusiveKeysOf: ({ ips }) => ips,
      },
      path: '/api/v1/pods',
      query: `fieldSelector=${encodeURIComponent(`spec.nodeName=${node}`)}`,
      convert: podItem,
      cached: [],
      notify: () => {
        // Before its first list, a reflector notifies only on 401 and 403. Only a 403 means a missing permission.
        if (!reflector.synced && (this.#pods === 'forbidden' || !reflector.isForbidden)) return;
        this.#pods = reflector.synced ? podOwners(reflector.objects.values()) : 'forbidden';
        onChange();
      },
    });
    this.#reflector = reflector;
    reflector.start();
  }
}
