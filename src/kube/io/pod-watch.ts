import { type Pod, podItem, podOwners } from '../pods.ts';
import type { NodePods } from '../types.ts';
import { type ReflectorDependencies, ReflectorDriver } from './reflector-driver.ts';

/** A small first page for listing Pods, because one has 5 to 20 KB and parsing a page blocks the event loop. */
const PODS_PER_PAGE = 20;

export type PodWatchOptions = ReflectorDependencies & {
  readonly node: string;
  readonly onChange: () => void;
};

/** Watches one node's Pods, but only while egress IPs need them. Without egress IPs, lbd has no permission to read Pods. */
export class PodWatch {
  readonly #options: PodWatchOptions;
  #reflector: ReflectorDriver<Pod> | undefined;
  #pods: NodePods = 'unknown';

  constructor(options: PodWatchOptions) {
    this.#options = options;
  }

  /** The Pod reflector, or none while no egress IP needs the Pods. */
  get reflectors(): readonly ReflectorDriver<Pod>[] {
    return this.#reflector === undefined ? [] : [this.#reflector];
  }

  /** Returns the namespace of each pod IP on this node. Once the Pods have been listed, later failures keep the last result. */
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
        relistIfMissing: 'most',
        pageLimit: PODS_PER_PAGE,
        ownedIpsOf: ({ ips }) => ips,
      },
      path: '/api/v1/pods',
      query: `fieldSelector=${encodeURIComponent(`spec.nodeName=${node}`)}`,
      convert: podItem,
      cached: [],
      notify: () => {
        // A notification before the first list means that the list was denied. Ignore 401s, and report a missing permission (403) only once.
        if (!reflector.synced && (this.#pods === 'forbidden' || !reflector.isForbidden)) return;
        this.#pods = reflector.synced ? podOwners(reflector.objects.values()) : 'forbidden';
        onChange();
      },
    });
    this.#reflector = reflector;
    reflector.start();
  }
}
