import { execFileSync } from 'node:child_process';
import { join } from 'node:path';
import { releasedBinary, releasedTree } from '../../support/released.ts';

const QUICKLY = { deb: ['--compression', 'none', '--level', '0'], rpm: ['--payload', 'w.ufdio'] } as const;

/** The package of a release, built by that release's own scripts. Returns its path. `commit`: undefined for the latest release. */
export function releasedPackage(
  format: keyof typeof QUICKLY,
  commit: string | undefined,
  output: string,
): string {
  releasedBinary(commit);
  const script = join(releasedTree(commit), `scripts/build-${format}.ts`);
  return execFileSync(process.execPath, [script, '--output', output, ...QUICKLY[format]], {
    encoding: 'utf8',
    // The release's tree has no git history of its own.
    env: { ...process.env, SOURCE_DATE_EPOCH: '1790000000' },
    stdio: ['ignore', 'pipe', 'pipe'],
  }).trim();
}
