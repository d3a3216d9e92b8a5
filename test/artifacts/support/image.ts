/** Builds and unpacks the image of the Helm chart. */

import { execFileSync } from 'node:child_process';
import { mkdirSync, readFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';

const ROOT = join(import.meta.dirname, '../../..');

export const IMAGE_TOOLS = ['skopeo', 'mksquashfs'] as const;

/** Cross-builds lbd. `make release` of another test may do the same, so one waits for the other. */
export function buildForArm64(): void {
  // With the lock of build/lbd, each `make` of another test would wait for this build.
  for (const script of ['scripts/build-native.mjs', 'scripts/build-sea.mjs'])
    execFileSync(
      'flock',
      ['.cache/binary-arm64.lock', 'nice', process.execPath, script, '--architecture', 'arm64'],
      { cwd: ROOT, stdio: ['ignore', 'ignore', 'pipe'] },
    );
}

/** Creates the directory `root` with the files of one platform. skopeo selects the platform and verifies the digests. */
export function unpackImage(archive: string, architecture: 'amd64' | 'arm64', root: string): void {
  mkdirSync(root, { recursive: true });
  const blobs = `${root}.blobs`;
  const copy = ['copy', '--quiet', `oci-archive:${archive}`, `dir:${blobs}`];
  execFileSync('skopeo', ['--override-arch', architecture, ...copy]);
  const { layers } = JSON.parse(readFileSync(join(blobs, 'manifest.json'), 'utf8')) as {
    readonly layers: readonly { readonly digest: string }[];
  };
  for (const { digest } of layers)
    execFileSync('tar', [
      '-xzpf',
      join(blobs, digest.replace('sha256:', '')),
      '-C',
      root,
      '--warning=no-timestamp',
    ]);
  rmSync(blobs, { recursive: true });
}
