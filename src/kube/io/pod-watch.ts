import { type Pod, podItem, podOwners } from '../pods.ts';
import type { NodePods } from '../types.ts';
import { ReflectorShell, type ReflectorShellOptions } from './reflector-driver.ts';

/** Pods have 5 to 20 KB, and one turn of the event loop parses a page. */
const PODS_PER_PAGE = 20;

export type PodWatchOptions = Pick<
  ReflectorShellOptions<Pod>,
  'client' | 'logger' | 'random' | 'now' | 'recovered'
> & {
  readonly node: string;
  /** The result of `pods()` changed. */
  readonly onChange: () => void;
};

/** Watches the Pods of one node, only while they are needed: lbd has the permission only for egress. */
export class PodWatch {
  readonly #options: PodWatchOptions;
  #reflector: ReflectorShell<Pod> | undefined;
  #pods: NodePods = 'unknown';

  constructor(options: PodWatchOptions) {
    this.#options = options;
  }

  /** None while the Pods are not needed. */
  get reflectors(): readonly ReflectorShell<Pod>[] {
    return this.#reflector === undefined ? [] : [this.#reflector];
  }

  /** Once they were listed, no failure makes them unknown or forbidden again. */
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
    const reflector = new ReflectorShell<Pod>({
      ...common,
      config: { resource: 'pods', doubts: 'most', pageLimit: PODS_PER_PAGE, holdingsOf: ({ ips }) => ips },
      path: '/api/v1/pods',
      query: `fieldSelector=${encodeURIComponent(`spec.nodeName=${node}`)}`,
      convert: podItem,
      cached: [],
      notify: () => {
        // Before its first list, a reflector notifies only of refusals.
        // A 401 says nothing about the permission.
        if (!reflector.synced && (this.#pods === 'forbidden' || !reflector.isForbidden)) return;
        this.#pods = reflector.synced ? podOwners(reflector.objects.values()) : 'forbidden';
        onChange();
      },
    });
    this.#reflector = reflector;
    reflector.start();
  }
}
