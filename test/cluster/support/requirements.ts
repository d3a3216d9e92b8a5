import { spawnSync } from 'node:child_process';
import { existsSync, readFileSync } from 'node:fs';
import { totalmem } from 'node:os';
import { join } from 'node:path';
import { skipWithout } from '../../artifacts/support/built.ts';
import { INSTALLED } from '../../support/kubernetes-programs.ts';
import { cgroupObstacle } from './cgroups.ts';

/** The disks of the nodes are in memory. Three control plane nodes need the most. */
const MEMORY_GIB = 8;

/** Why this machine cannot run a real cluster, or false. */
export const SKIP: string | false = obstacle();

/** The same for the tests of the chart. */
export const SKIP_HELM: string | false =
  SKIP ||
  (!existsSync(join(INSTALLED, 'helm')) && 'needs Helm: make setup-kubernetes installs it with micromamba') ||
  skipWithout('skopeo', 'mksquashfs');

function obstacle(): string | false {
  if (process.getuid?.() !== 0) return 'needs root: it makes namespaces, cgroups and mounts';
  if (process.arch !== 'x64')
    return `has programs of Kubernetes for amd64 only, and this machine is ${process.arch}`;
  if (totalmem() < MEMORY_GIB * 2 ** 30) return `needs ${MEMORY_GIB} GiB of memory`;
  if (!['kubeadm', 'kubectl', 'traefik'].every((program) => existsSync(join(INSTALLED, program))))
    return 'needs Kubernetes and Traefik: make setup-kubernetes installs them with micromamba';
  // A node may not load modules.
  if (!/\boverlay$/m.test(readFileSync('/proc/filesystems', 'utf8')))
    return 'needs overlayfs: modprobe overlay';
  if (!existsSync('/proc/sys/net/bridge')) return 'needs netfilter on bridges: modprobe br_netfilter';
  const namespaces = ['--net', '--mount', '--pid', '--cgroup', '--fork'];
  const made = spawnSync('unshare', [...namespaces, 'mount', '-t', 'proc', 'proc', '/proc']);
  if (made.status !== 0) return `needs to make namespaces: ${String(made.error ?? made.stderr).trim()}`;
  return skipWithout('mmdebstrap', 'systemctl', 'bird') || cgroupObstacle();
}
