/**
 * Makes a signed repository for dnf and zypper with the given packages: `node scripts/build-dnf-repo.ts [--output DIRECTORY] [--key
 * FILE] RPM...`. The key is as for scripts/build-apt-repo.ts. With these files, a host installs lbd from it by `dnf install lbd`:
 *
 *   /etc/yum.repos.d/lbd.repo    baseurl=https://where.it/is  repo_gpgcheck=1  gpgkey=https://where.it/is/lbd.asc
 *
 * The list is signed, and so is the copy of each package that this key has not signed yet, such as one of an earlier release.
 */

import { execFileSync } from 'node:child_process';
import { copyFileSync, mkdirSync, rmSync, utimesSync } from 'node:fs';
import { basename, join } from 'node:path';
import { parseArgs } from 'node:util';
import { packageDate } from './debian/date.ts';
import { signRpms, withKey } from './packages/signing.ts';

const { values: options, positionals: packages } = parseArgs({
  options: {
    output: { type: 'string', default: 'build/dnf' },
    key: { type: 'string' },
  },
  allowPositionals: true,
});
if (packages.length === 0) throw new Error('build-dnf-repo: expected the packages as arguments, got none');
buildRepository(packages, options.output, options.key);
console.log(options.output);

function buildRepository(rpms: readonly string[], directory: string, key: string | undefined): void {
  rmSync(directory, { recursive: true, force: true });
  mkdirSync(directory, { recursive: true });
  const epoch = packageDate(process.env);
  const copyOf = (rpm: string): string => join(directory, basename(rpm));
  for (const rpm of rpms) copyFileSync(rpm, copyOf(rpm));
  signRpms(rpms.map(copyOf), key, epoch);
  // The list has the times of the files.
  for (const rpm of rpms) utimesSync(copyOf(rpm), epoch, epoch);
  execFileSync(
    'createrepo_c',
    [
      ...['--quiet', '--no-database', '--general-compress-type=gz', '--revision', String(epoch)],
      ...['--set-timestamp-to-revision', directory],
    ],
    { stdio: ['ignore', 'ignore', 'inherit'], env: { ...process.env, SOURCE_DATE_EPOCH: String(epoch) } },
  );
  const list = join(directory, 'repodata/repomd.xml');
  withKey(key, (gpg) => {
    gpg(['--detach-sign', '--armor', '--output', `${list}.asc`, list]);
    gpg(['--armor', '--export', '--output', join(directory, 'lbd.asc')]);
    // zypper looks for the key here.
    copyFileSync(join(directory, 'lbd.asc'), `${list}.key`);
  });
}
