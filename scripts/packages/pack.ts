import { createHash } from 'node:crypto';
import {
  chmodSync,
  existsSync,
  globSync,
  lstatSync,
  lutimesSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  readlinkSync,
  renameSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { basename, dirname, join } from 'node:path';

/** Each script that packs the executable, with its arguments for little compression effort. */
export const QUICK_ARGUMENTS = {
  'build-deb.ts': ['--compression', 'zstd', '--level', '1'],
  'build-rpm.ts': ['--payload', 'w1.zstdio'],
  'build-tarball.ts': ['--level', '1'],
  'build-sysext.ts': ['--compression', 'lz4'],
} as const;

/** The options with which tar's output does not depend on the user or the file system. */
export const REPRODUCIBLE_TAR = [
  '--sort=name',
  '--owner=0',
  '--group=0',
  '--numeric-owner',
  '--format=ustar',
];

export type Packing = {
  readonly output: string;
  /** The date of every file in the package, in seconds since 1970. */
  readonly epoch: number;
  /** What changes the package besides its files, such as the compression. */
  readonly parameters: readonly string[];
  /** Puts the package's files into an empty directory. */
  readonly fill: (stage: string) => void;
  /** Makes a package of that directory. */
  readonly pack: (stage: string, file: string) => void;
};

/**
 * Makes the package `output`, unless the last build made it of the same files. The same tree gives the same bytes, as far as the tool
 * that packs it keeps the dates.
 */
export function makePackage({ output, epoch, parameters, fill, pack }: Packing): void {
  const stage = mkdtempSync(join(tmpdir(), 'lbd-package-'));
  try {
    chmodSync(stage, 0o755);
    fill(stage);
    for (const path of ['', ...everythingIn(stage)]) lutimesSync(join(stage, path), epoch, epoch);
    const stamp = digest(stage, [epoch, ...parameters].join(' '));
    const stampFile = join(dirname(output), `.${basename(output)}.stamp`);
    if (existsSync(output) && existsSync(stampFile) && readFileSync(stampFile, 'utf8') === stamp) return;
    mkdirSync(dirname(output), { recursive: true });
    rmSync(stampFile, { force: true });
    // A name per process, because parallel tests build the same package.
    const unfinished = `${output}.${process.pid}`;
    pack(stage, unfinished);
    renameSync(unfinished, output);
    writeFileSync(stampFile, stamp);
    process.stderr.write(`${output}: ${(lstatSync(output).size / 1e6).toFixed(1)} MB\n`);
  } finally {
    rmSync(stage, { recursive: true });
  }
}

export function everythingIn(stage: string): readonly string[] {
  return globSync('**', { cwd: stage })
    .filter((path) => path !== '' && path !== '.')
    .sort();
}

function digest(stage: string, parameters: string): string {
  const hash = createHash('sha256').update(parameters);
  for (const path of everythingIn(stage)) {
    const status = lstatSync(join(stage, path));
    hash.update(`\0${path}\0${status.mode}\0`);
    if (status.isFile()) hash.update(readFileSync(join(stage, path)));
    if (status.isSymbolicLink()) hash.update(readlinkSync(join(stage, path)));
  }
  return hash.digest('hex');
}
