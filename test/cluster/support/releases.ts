import { execFileSync } from 'node:child_process';
import { cpSync, globSync, mkdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { semanticVersion, treeVersion } from '../../../scripts/version.ts';
import { releasedBinary, releasedTree } from '../../support/released.ts';

/** The image and the chart of this tree, and of other versions. They stay in build/test, because building them takes a minute. */

export type Release = {
  /** What its lbd reports. */
  readonly version: string;
  /** The image's tag and the chart's version. */
  readonly tag: string;
  /** The paths of the two archives. */
  readonly image: string;
  readonly chart: string;
};

const ROOT = join(import.meta.dirname, '../../..');
const OUTPUT = join(ROOT, 'build/test/releases');
const SOURCES =
  'LICENSE README.md SECURITY.md build/native docs etc native package-lock.json packaging scripts src';

/** Packs build/lbd, which `make test-all` has built. */
export function currentRelease(): Release {
  return packed(ROOT, treeVersion());
}

/** Packs the released version with its own scripts. */
export function previousRelease(): Release {
  releasedBinary();
  const tree = releasedTree();
  return packed(tree, JSON.parse(readFileSync(join(tree, 'package.json'), 'utf8')).version);
}

/** Builds a copy of this tree as the next patch version, so that an upgrade has another executable to install. */
export function nextRelease(): Release {
  const manifest = JSON.parse(readFileSync(join(ROOT, 'package.json'), 'utf8'));
  const version = manifest.version.replace(/\d+$/, (patch: string) => Number(patch) + 1);
  const tree = join(directoryOfTree(), 'next');
  for (const path of SOURCES.split(' ')) {
    rmSync(join(tree, path), { recursive: true, force: true });
    cpSync(join(ROOT, path), join(tree, path), { recursive: true, verbatimSymlinks: true });
  }
  for (const shared of ['node_modules', '.cache']) {
    rmSync(join(tree, shared), { force: true });
    symlinkSync(join(ROOT, shared), join(tree, shared));
  }
  writeFileSync(join(tree, 'package.json'), JSON.stringify({ ...manifest, version }));
  const changes = readFileSync(join(ROOT, 'CHANGELOG.md'), 'utf8');
  writeFileSync(join(tree, 'CHANGELOG.md'), changes.replace(/^## .*$/m, `## ${version}, 2030-01-01`));
  run(tree, 'build-sea.mjs');
  return packed(tree, version);
}

function packed(tree: string, version: string): Release {
  const output = ['--output', directoryOfTree()];
  return {
    version,
    tag: semanticVersion(version),
    image: run(tree, 'build-image.ts', '--quick', ...output),
    chart: run(tree, 'build-chart.ts', ...output),
  };
}

/** The directory for this commit. Those of other commits are removed. */
function directoryOfTree(): string {
  const directory = join(OUTPUT, semanticVersion(treeVersion()));
  for (const other of globSync(join(OUTPUT, '*')))
    if (other !== directory) rmSync(other, { recursive: true });
  mkdirSync(directory, { recursive: true });
  return directory;
}

function run(tree: string, script: string, ...args: readonly string[]): string {
  const options = { cwd: tree, encoding: 'utf8', stdio: 'pipe' } as const;
  return execFileSync(process.execPath, [join('scripts', script), ...args], options).trim();
}
