import { existsSync } from 'node:fs';
import { join } from 'node:path';

/** Real programs of Kubernetes. `make setup-kubernetes` installs them, where it can. */

const CACHE = join(import.meta.dirname, '../../.cache');
export const INSTALLED = join(CACHE, 'kubernetes/bin');

/** The minor versions of Kubernetes 1 that `scripts/setup.sh` installs. Tests use the newest unless they name another. */
export const MINORS = [21, 25, 30, 34] as const;
export type Minor = (typeof MINORS)[number];
export const NEWEST_MINOR: Minor = 34;

/** Variables that name another program in place of the newest. */
const VARIABLES: Partial<Record<KubernetesProgram, string>> = {
  'kube-apiserver': 'KUBE_APISERVER',
  etcd: 'ETCD',
  'kube-proxy': 'KUBE_PROXY',
};

export type KubernetesProgram =
  'kubectl' | 'kube-apiserver' | 'kube-controller-manager' | 'kube-proxy' | 'etcd' | 'traefik' | 'actionlint';

export function kubernetesProgram(name: KubernetesProgram, minor: Minor = NEWEST_MINOR): string {
  if (minor !== NEWEST_MINOR && name.startsWith('kube-'))
    return join(CACHE, `kubernetes-1.${minor}/bin`, name);
  return process.env[VARIABLES[name] ?? ''] || join(INSTALLED, name);
}

/** Why tests cannot use these programs, or false when they can. */
export function missingPrograms(...names: readonly KubernetesProgram[]): string | false {
  return missingProgramsOf(NEWEST_MINOR, ...names);
}

/** The same for one version of Kubernetes. */
export function missingProgramsOf(minor: Minor, ...names: readonly KubernetesProgram[]): string | false {
  const missing = names.filter((name) => !existsSync(kubernetesProgram(name, minor)));
  if (missing.length === 0) return false;
  return `needs ${missing.join(', ')}: make setup-kubernetes installs them with micromamba`;
}
