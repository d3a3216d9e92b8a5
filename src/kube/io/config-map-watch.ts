import { configMapItem } from '../objects.ts';
import type { ConfigMap } from '../types.ts';
import { type ReflectorDependencies, ReflectorDriver } from './reflector-driver.ts';

export type ConfigMapWatchOptions = ReflectorDependencies & {
  /** The ConfigMap's `namespace/name`. */
  readonly name: string;
  readonly onChange: () => void;
};

/** The state of lbd's ConfigMap. `unread`: it has not been listed yet, and `why` is the last error. */
export type ConfigMapState =
  | { readonly kind: 'there'; readonly configMap: ConfigMap }
  | { readonly kind: 'missing' }
  | { readonly kind: 'unread'; readonly why: string | undefined };

/** Watches the ConfigMap with the cluster-wide configuration. */
export class ConfigMapWatch {
  readonly reflector: ReflectorDriver<ConfigMap>;

  constructor({ name, onChange, ...common }: ConfigMapWatchOptions) {
    const { collection, objectName } = configMapPath(name);
    this.reflector = new ReflectorDriver({
      ...common,
      config: { resource: 'configmaps', relistIfMissing: 'most' },
      path: collection,
      // Select the ConfigMap by name: an RBAC role that is limited to one object allows list and watch only with this selector.
      query: `fieldSelector=${encodeURIComponent(`metadata.name=${objectName}`)}`,
      convert: configMapItem,
      cached: [],
      notify: onChange,
    });
  }

  found(): ConfigMapState {
    if (!this.reflector.synced) return { kind: 'unread', why: this.reflector.status().error };
    const [configMap] = this.reflector.objects.values();
    return configMap === undefined ? { kind: 'missing' } : { kind: 'there', configMap };
  }
}

/** Splits `namespace/name` into the API path of the collection and the URL-encoded object name. */
export function configMapPath(name: string): { readonly collection: string; readonly objectName: string } {
  const [namespace = '', objectName = ''] = name.split('/').map(encodeURIComponent);
  return { collection: `/api/v1/namespaces/${namespace}/configmaps`, objectName };
}
