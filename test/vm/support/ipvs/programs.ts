import { execFile } from 'node:child_process';
import { existsSync } from 'node:fs';
import { mkdtemp, rename, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { promisify } from 'node:util';
import { kubernetesProgram } from '../../../support/kubernetes-programs.ts';
import { imageOf } from '../image.ts';
import type { Machine } from '../machine.ts';
import type { MachineLab } from '../machine-lab.ts';

/** Installs kube-proxy and the programs that it runs into a running machine. The image lacks them, because no other test needs them. */

const PORT = 8001;
const SERVED = '/run/lab/tmp/ipvs';
/** What the image lacks of the packages. ipset needs /etc/protocols to parse `tcp`. */
const FILES =
  'etc/protocols usr/sbin/ipset usr/sbin/xtables-nft-multi usr/lib/*/xtables usr/lib/*/libipset.*';

export async function installPrograms({ lab }: MachineLab, machine: Machine): Promise<void> {
  const server = lab.host('server');
  const own = ['ipvs-node', 'ipvs-pod'].map((name) => join(import.meta.dirname, name));
  await server.run(['mkdir', '-p', SERVED]);
  await server.run(['cp', await debianPrograms(), ...own, SERVED]);
  await server.run(['cp', kubernetesProgram('kube-proxy'), `${SERVED}/kube-proxy`]);
  await server.spawn(['busybox', 'httpd', '-f', '-p', String(PORT), '-h', SERVED]);
  await machine.run(
    `set -e -o pipefail
    cd /usr/local/sbin
    curl -sSf --retry 5 --retry-connrefused --remote-name-all 'http://lab-server:${PORT}/{ipvs-node,ipvs-pod,kube-proxy,ipvs-programs.tar}'
    chmod +x ipvs-node ipvs-pod kube-proxy
    tar -xf ipvs-programs.tar -C /
    for name in ip{,6}tables{,-save,-restore}; do ln -s /usr/sbin/xtables-nft-multi $name; done`,
  );
}

/** An archive with bookworm's ipset and iptables, kept beside the image. */
async function debianPrograms(): Promise<string> {
  const archive = join(dirname((await imageOf('bookworm')).disk), 'ipvs-programs.tar');
  if (existsSync(archive)) return archive;
  const [root, unfinished] = [await mkdtemp(join(tmpdir(), 'lbd-ipvs-')), `${archive}.${process.pid}`];
  const script = `mmdebstrap --quiet --variant=extract --aptopt='Acquire::Retries "3"' --include=ipset,iptables,netbase bookworm "$1" &&
    cd "$1" && tar -cf "$2" ${FILES}`;
  try {
    await promisify(execFile)('bash', ['-c', script, 'bash', root, unfinished]);
    await rename(unfinished, archive);
  } finally {
    await rm(root, { recursive: true });
  }
  return archive;
}
