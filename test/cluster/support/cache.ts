import { execFileSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { copyFileSync, existsSync, globSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { INSTALLED } from '../../support/kubernetes-programs.ts';
import { buildImages } from './images.ts';

/** What all real clusters share: the file system of a node and the container images. It is built once, in .cache/cluster. */

const CACHE = join(import.meta.dirname, '../../../.cache/cluster');
const BUILD_SYSTEMS = join(import.meta.dirname, 'build-systems.sh');

export type Cache = {
  /** The file system that all nodes start with. */
  readonly root: string;
  /** The directory that the lab's registry serves. */
  readonly images: string;
  /** For example `v1.34.3`. */
  readonly version: string;
};

/** Builds what is missing or outdated, which takes a few minutes the first time. */
export function filledCache(): Cache {
  const version = execFileSync(join(INSTALLED, 'kubeadm'), ['version', '-o', 'short'], {
    encoding: 'utf8',
  }).trim();
  const systems = cached('systems', [version, readFileSync(BUILD_SYSTEMS)], (directory) => {
    // mmdebstrap mounts /dev and /proc. In a namespace of its own, an interruption cannot leave them mounted.
    execFileSync('unshare', ['--mount', BUILD_SYSTEMS, directory], { stdio: 'inherit' });
    for (const program of ['kubeadm', 'kubelet', 'kubectl'])
      copyFileSync(join(INSTALLED, program), join(directory, 'root/usr/bin', program));
  });
  const recipe = readFileSync(join(import.meta.dirname, 'images.ts'));
  const traefik = execFileSync(join(INSTALLED, 'traefik'), ['version']);
  const images = cached('images', [systems, recipe, traefik], (directory) =>
    buildImages(directory, join(systems, 'base.tar')),
  );
  return { root: join(systems, 'root'), images, version };
}

/** The directory for these inputs. Building it removes those for other inputs. */
function cached(
  name: string,
  inputs: readonly (string | Buffer)[],
  build: (directory: string) => void,
): string {
  const hash = inputs.reduce((sum, input) => sum.update(input), createHash('sha256')).digest('hex');
  const directory = join(CACHE, `${name}-${hash.slice(0, 12)}`);
  const done = join(directory, 'done');
  if (existsSync(done)) return directory;
  for (const stale of globSync(join(CACHE, `${name}-*`))) rmSync(stale, { recursive: true });
  mkdirSync(directory, { recursive: true });
  build(directory);
  writeFileSync(done, '');
  return directory;
}
