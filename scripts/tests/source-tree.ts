import { createHash } from 'node:crypto';
import { lstatSync, readFileSync, readlinkSync } from 'node:fs';
import { join } from 'node:path';
import { git } from '../git.ts';
import { ROOT } from './suites.ts';

/** Hashes of what the results of tests depend on. */
export type SourceTree = { readonly code: string; readonly docs: string };

/** The chart contains its README, so pages in packaging/ count as code. */
const DOCUMENTATION = /^(?:docs\/|[^/]+\.md$)/;
/** Environment variables that change what tests do. */
const SETTING = /^(?:LBD_|KUBE_|FUZZ_|ETCD$|SEED$|EQUAL_TO$)/;

/** Hashes all files that git does not ignore, as they are on disk, and the tests' settings. Undefined outside of a clone. */
export function hashSourceTree(): SourceTree | undefined {
  const listed = git(['ls-files', '-z', '--cached', '--others', '--exclude-standard']);
  if (!listed) return undefined;
  const [code, docs] = [createHash('sha256'), createHash('sha256')];
  const settings = Object.entries(process.env).filter(([name]) => SETTING.test(name));
  code.update(JSON.stringify(settings.sort()));
  for (const file of listed.split('\0').sort()) {
    const path = join(ROOT, file);
    const stats = lstatSync(path, { throwIfNoEntry: false });
    if (stats === undefined || stats.isDirectory()) continue;
    const content = stats.isSymbolicLink() ? readlinkSync(path) : readFileSync(path);
    const isExecutable = (stats.mode & 0o100) !== 0;
    const hash = DOCUMENTATION.test(file) ? docs : code;
    hash.update(`${file}\0${isExecutable}\0${content.length}\0`).update(content);
    // The newest heading decides the executable's version (scripts/version.ts).
    if (file === 'CHANGELOG.md') code.update(/^## .*/m.exec(content.toString())?.[0] ?? '');
  }
  return { code: code.digest('hex').slice(0, 16), docs: docs.digest('hex').slice(0, 16) };
}
