import { existsSync } from 'node:fs';
import { join } from 'node:path';

/** Real programs of Kubernetes. `make setup-kubernetes` installs them, where it can. */

export const INSTALLED = join(import.meta.dirname, '../../.cache/kubernetes/bin');

/** Variables that name another program. */
const VARIABLES = { 'kube-apiserver': 'KUBE_APISERVER', etcd: 'ETCD', 'kube-proxy': 'KUBE_PROXY' } as const;

export type KubernetesProgram = keyof typeof VARIABLES;

export function kubernetesProgram(name: KubernetesProgram): string {
  return process.env[VARIABLES[name]] || join(INSTALLED, name);
}

/** Why tests cannot use these programs, or false when they can. */
export function missingPrograms(...names: readonly KubernetesProgram[]): string | false {
  const missing = names.filter((name) => !existsSync(kubernetesProgram(name)));
  if (missing.length === 0) return false;
  return `needs ${missing.join(', ')}: make setup-kubernetes installs them with micromamba`;
}
