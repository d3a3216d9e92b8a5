/**
 * Makes all that a release page needs: `node scripts/release.ts --key FILE [--registry-prefix PREFIX] [--output DIRECTORY] [--trial]`,
 * from a tree whose CHANGELOG.md gives the version its date. Prints the directory, by default build/release:
 *
 *   0.2.0/       each package for each processor, the list of what is in them (CycloneDX), the Helm chart with its image, and
 *                SHA256SUMS with its signature
 *   apt/ dnf/    signed repositories with the packages of all versions that are there
 *   lbd.gpg      the public signing key
 *   FINGERPRINT  its fingerprint. It also goes to standard error, for the release announcement, where users compare it
 *
 * The same commit gives the same bytes, signatures aside. --trial takes the tree as it is, packs with little effort, and replaces build/trial.
 */

import { spawn } from 'node:child_process';
import { createHash } from 'node:crypto';
import { once } from 'node:events';
import {
  existsSync,
  globSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { join } from 'node:path';
import { parseArgs } from 'node:util';
import { packageDate } from './debian/date.ts';
import { git } from './git.ts';
import { QUICK_ARGUMENTS } from './packages/pack.ts';
import { builtProduct } from './packages/product.ts';
import { releaseDirectory, releaseObstacle } from './packages/release-obstacle.ts';
import { softwareList } from './packages/sbom.ts';
import { fingerprintOf, signRpms, withKey } from './packages/signing.ts';
import { treeVersion } from './version.ts';

const ROOT = join(import.meta.dirname, '..');
const ARCHITECTURES = ['x64', 'arm64'];

process.chdir(ROOT);
await main();

async function main(): Promise<void> {
  const { values: options } = parseArgs({
    options: {
      key: { type: 'string' },
      output: { type: 'string' },
      'registry-prefix': { type: 'string' },
      trial: { type: 'boolean', default: false },
    },
  });
  const version = treeVersion();
  const output = options.output ?? releaseDirectory(options.trial);
  const directory = join(output, version);
  const commit = process.env['LBD_COMMIT'] ?? git(['rev-parse', 'HEAD']);
  if (!options.trial) {
    const obstacle =
      options.key === undefined
        ? 'a release is signed: make release KEY=FILE, with an armoured secret key of OpenPGP (RSA) without a passphrase'
        : releaseObstacle({
            version,
            commit,
            changes: git(['status', '--porcelain']) ?? '',
            releasedCommit: commitIn(directory),
          });
    if (obstacle !== undefined) {
      console.error(`release: ${obstacle}`);
      process.exit(1);
    }
  }
  // Each commit has its own version, so trials would pile up.
  if (output === releaseDirectory(true)) rmSync(output, { recursive: true, force: true });
  // A failed run leaves this directory. The dot keeps it out of the repositories, and the next run of any version removes it.
  const unfinished = join(output, '.unfinished');
  rmSync(unfinished, { recursive: true, force: true });
  mkdirSync(unfinished, { recursive: true });
  // The chart comes first, so that an invalid prefix fails before the long builds.
  const prefix = options['registry-prefix'];
  await run('build-chart.ts', '--output', unfinished, ...(prefix ? ['--registry-prefix', prefix] : []));
  for (const architecture of ARCHITECTURES)
    for (const script of ['build-native.mjs', 'build-sea.mjs'])
      await run(script, '--architecture', architecture);
  // Each packer has one thread, and little memory beside the files.
  const packed = ARCHITECTURES.flatMap((architecture) =>
    Object.entries(QUICK_ARGUMENTS).map(([script, littleEffort]) => {
      const effort = options.trial ? littleEffort : [];
      return run(script, '--architecture', architecture, '--output', unfinished, ...effort);
    }),
  );
  await Promise.all(packed);
  const rpms = globSync('*.rpm', { cwd: unfinished }).map((name) => join(unfinished, name));
  signRpms(rpms, options.key, packageDate(process.env));
  const platforms = ARCHITECTURES.flatMap((architecture) => ['--architecture', architecture]);
  await run('build-image.ts', ...platforms, '--output', unfinished, ...(options.trial ? ['--quick'] : []));
  for (const stamp of globSync('.*.stamp', { cwd: unfinished })) rmSync(join(unfinished, stamp));
  const product = builtProduct({ architecture: process.arch });
  writeFileSync(join(unfinished, `lbd-${version}.cdx.json`), softwareList(ROOT, product));
  writeFileSync(join(unfinished, 'COMMIT'), `${commit}\n`);
  writeFileSync(join(unfinished, 'SHA256SUMS'), sumsOf(unfinished));
  const fingerprint = withKey(options.key, (gpg) => {
    const fingerprint = fingerprintOf(gpg);
    const sums = join(unfinished, 'SHA256SUMS');
    gpg(['--detach-sign', '--armor', '--output', `${sums}.asc`, sums]);
    gpg(['--export', '--output', join(output, 'lbd.gpg')]);
    return fingerprint;
  });
  writeFileSync(join(output, 'FINGERPRINT'), `${fingerprint}\n`);
  rmSync(directory, { recursive: true, force: true });
  renameSync(unfinished, directory);
  const key = options.key === undefined ? [] : ['--key', options.key];
  for (const [name, kind] of [
    ['apt', 'deb'],
    ['dnf', 'rpm'],
  ] as const) {
    const packages = globSync(`*/*.${kind}`, { cwd: output })
      .filter((path) => !path.startsWith('apt/') && !path.startsWith('dnf/'))
      .sort();
    const paths = packages.map((path) => join(output, path));
    await run(`build-${name}-repo.ts`, '--output', join(output, name), ...key, ...paths);
  }
  console.error(`release: put the signing key's fingerprint into the release announcement: ${fingerprint}`);
  console.log(output);
}

async function run(script: string, ...args: readonly string[]): Promise<void> {
  const child = spawn(process.execPath, [join('scripts', script), ...args], {
    stdio: ['ignore', 'ignore', 'inherit'],
  });
  const [status] = await once(child, 'exit');
  if (status !== 0) throw new Error(`release: scripts/${script} ${args.join(' ')} failed`);
}

function commitIn(directory: string): string | undefined {
  const file = join(directory, 'COMMIT');
  return existsSync(file) ? readFileSync(file, 'utf8').trim() : undefined;
}

/** As sha256sum prints it. */
function sumsOf(directory: string): string {
  return readdirSync(directory)
    .sort()
    .map(
      (name) =>
        `${createHash('sha256')
          .update(readFileSync(join(directory, name)))
          .digest('hex')}  ${name}\n`,
    )
    .join('');
}
