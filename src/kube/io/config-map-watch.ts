import { configMapItem } from '../objects.ts';
import type { ConfigMap } from '../types.ts';
import { ReflectorShell, type ReflectorShellOptions } from './reflector-driver.ts';

export type ConfigMapWatchOptions = Pick<
  ReflectorShellOptions<ConfigMap>,
  'client' | 'logger' | 'random' | 'now' | 'recovered'
> & {
  /** `namespace/name` */
  readonly name: string;
  /** The result of `found()` may have changed. */
  readonly onChange: () => void;
};

/** What the API server says of the ConfigMap. `unread`: nothing yet, or not to this host; `why` is its last refusal. */
export type FoundConfigMap =
  | { readonly kind: 'there'; readonly configMap: ConfigMap }
  | { readonly kind: 'missing' }
  | { readonly kind: 'unread'; readonly why: string | undefined };

/** Watches the one ConfigMap that has the configuration of all hosts. */
export class ConfigMapWatch {
  readonly reflector: ReflectorShell<ConfigMap>;

  constructor({ name, onChange, ...common }: ConfigMapWatchOptions) {
    const { collection, own } = configMapPath(name);
    this.reflector = new ReflectorShell({
      ...common,
      config: { resource: 'configmaps', doubts: 'most' },
      path: collection,
      // With a role for this one object, the API server allows lists and watches of it only.
      query: `fieldSelector=${encodeURIComponent(`metadata.name=${own}`)}`,
      convert: configMapItem,
      cached: [],
      notify: onChange,
    });
  }

  found(): FoundConfigMap {
    if (!this.reflector.synced) return { kind: 'unread', why: this.reflector.status().error };
    const [configMap] = this.reflector.objects.values();
    return configMap === undefined ? { kind: 'missing' } : { kind: 'there', configMap };
  }
}

/** `own` is the name of the ConfigMap `namespace/name` in its collection. */
export function configMapPath(name: string): { readonly collection: string; readonly own: string } {
  const [namespace = '', own = ''] = name.split('/').map(encodeURIComponent);
  return { collection: `/api/v1/namespaces/${namespace}/configmaps`, own };
}
