import { labelsByName } from '../label-copy.ts';
import { namespaceItem } from '../objects.ts';
import type { Namespace, NamespaceLabels } from '../types.ts';
import { type ReflectorDependencies, ReflectorDriver } from './reflector-driver.ts';

export type NamespaceWatchOptions = ReflectorDependencies & {
  readonly onChange: () => void;
};

/** Watches namespace labels only while a pool needs them, because lbd may lack the permission. */
export class NamespaceWatch {
  readonly #options: NamespaceWatchOptions;
  #reflector: ReflectorDriver<Namespace> | undefined;
  #labels: NamespaceLabels | undefined;

  constructor(options: NamespaceWatchOptions) {
    this.#options = options;
  }

  /** The Namespace reflector, or none while no pool needs namespace labels. */
  get reflectors(): readonly ReflectorDriver<Namespace>[] {
    return this.#reflector === undefined ? [] : [this.#reflector];
  }

  /** Returns each namespace's labels, or undefined until they are listed. The same objects are returned while the labels are unchanged. */
  labels(): NamespaceLabels | undefined {
    return this.#labels;
  }

  setNeeded(isNeeded: boolean): void {
    if (isNeeded === (this.#reflector !== undefined)) return;
    this.#reflector?.stop();
    this.#reflector = undefined;
    this.#labels = undefined;
    if (!isNeeded) return;
    const { onChange: _, ...common } = this.#options;
    this.#reflector = new ReflectorDriver({
      ...common,
      config: { resource: 'namespaces', relistIfMissing: 'most' },
      path: '/api/v1/namespaces',
      convert: namespaceItem,
      cached: [],
      notify: () => this.#updateLabels(),
    });
    this.#reflector.start();
  }

  #updateLabels(): void {
    const reflector = this.#reflector;
    if (reflector?.synced !== true) return;
    const after = labelsByName(reflector.objects.values(), this.#labels);
    if (after === this.#labels) return;
    this.#labels = after;
    this.#options.onChange();
  }
}
