/**
 * Every 5 s, MicroK8s compares the host's IPs with those in the API server's certificate. After a change, it reissues the certificate
 * and kills all containers (`apiservice-kicker` in its source).
 */

import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { readOrEmpty } from '../../sys/files/read-or-empty.ts';
import { isPathTaken, type Workaround } from './workaround.ts';

const DATA = '/var/snap/microk8s/current';

/** Undefined if MicroK8s is not installed, or ignores the host's IPs already. `root` replaces `/` in tests. */
export function microk8sWorkaround(root = '/'): Workaround | undefined {
  const locks = join(root, DATA, 'var/lock');
  const path = join(locks, 'no-cert-reissue');
  if (!existsSync(locks) || isPathTaken(path) || existsSync(join(locks, 'clustered.lock'))) return undefined;
  // MicroK8s finds these flags in comments too.
  if (/--(?:advertise|bind)-address/.test(readOrEmpty(join(root, DATA, 'args/kube-apiserver'))))
    return undefined;
  return {
    path,
    body: '# MicroK8s would restart all pods whenever a VIP is added to this host or removed.\n',
    explanation:
      'MicroK8s restarts all pods whenever a VIP is added or removed. A lock file prevents that. ' +
      'If this host\'s own IP changes later, run "microk8s refresh-certs --cert server.crt".',
  };
}
