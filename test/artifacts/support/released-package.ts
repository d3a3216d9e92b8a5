import { execFileSync } from 'node:child_process';
import { join } from 'node:path';
import { releasedBinary, releasedTree } from '../../support/released.ts';

const QUICKLY = { deb: ['--compression', 'none', '--level', '0'], rpm: ['--payload', 'w.ufdio'] } as const;

/** The package of the last release, built by that release's own scripts. Returns its path. */
export function releasedPackage(format: keyof typeof QUICKLY, output: string): string {
  releasedBinary();
  const script = join(releasedTree(), `scripts/build-${format}.ts`);
  return execFileSync(process.execPath, [script, '--output', output, ...QUICKLY[format]], {
    encoding: 'utf8',
    // The release's tree has no git history of its own.
    env: { ...process.env, SOURCE_DATE_EPOCH: '1790000000' },
    stdio: ['ignore', 'pipe', 'pipe'],
  }).trim();
}
