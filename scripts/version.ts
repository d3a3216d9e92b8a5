import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { packageDate } from './debian/date.ts';
import { git } from './git.ts';

const ROOT = join(import.meta.dirname, '..');

/**
 * The version of this tree, for the executable and the packages. While the newest section of CHANGELOG.md says `unreleased`, it has
 * the time of the commit in UTC, and the commit: `0.2.0~20261222001500.gf07af1c`. dpkg and rpm order such versions by time, after
 * all released ones and before 0.2.0. Throws when package.json has another version than that section.
 */
export function treeVersion(env: NodeJS.ProcessEnv = process.env): string {
  const { version } = JSON.parse(readFileSync(join(ROOT, 'package.json'), 'utf8')) as { version: string };
  return versionOf(version, readFileSync(join(ROOT, 'CHANGELOG.md'), 'utf8'), () => commitOf(env));
}

/**
 * The version of the chart and the tag of the image, where `~` is not allowed: `0.2.0~20261222001500.gf07af1c` becomes the pre-release
 * `0.2.0-20261222001500.gf07af1c`, which Helm orders as dpkg orders the original. Throws unless the result is both SemVer and a valid tag.
 */
export function semanticVersion(version: string): string {
  const mapped = version.replace('~', '-');
  if (!/^\d+\.\d+\.\d+(-[\dA-Za-z-]+(\.[\dA-Za-z-]+)*)?$/.test(mapped))
    throw new Error(`expected a version such as 1.2.3 or 1.2.3~rc1, got "${version}"`);
  return mapped;
}

export type Commit = { readonly hash: string; readonly epoch: number };

export function versionOf(
  packageVersion: string,
  changelog: string,
  commit: () => Commit | undefined,
): string {
  const [, newest = '', state = ''] = /^## ([^\s,]+), (.*)$/m.exec(changelog) ?? [];
  if (newest !== packageVersion)
    throw new Error(
      `package.json has version ${packageVersion}, and CHANGELOG.md begins with "${newest}": make them equal`,
    );
  if (state !== 'unreleased') return newest;
  const built = commit();
  if (built === undefined) return `${newest}~0`;
  const time = new Date(built.epoch * 1_000).toISOString().replaceAll(/\D/g, '').slice(0, 14);
  return `${newest}~${time}.g${built.hash.slice(0, 7)}`;
}

/** From $LBD_COMMIT and $SOURCE_DATE_EPOCH, else from git; undefined without either. */
function commitOf(env: NodeJS.ProcessEnv): Commit | undefined {
  const hash = env['LBD_COMMIT'] ?? git(['rev-parse', 'HEAD']) ?? '';
  return /^[0-9a-f]{7,}$/.test(hash) ? { hash, epoch: packageDate(env) } : undefined;
}
