/**
 * Builds the archive for hosts without apt and dnf: `node scripts/build-tarball.ts [--version V] [--output DIRECTORY] [--level N]`.
 * Prints its path. It has install.sh, the scripts of the RPM package, and below root/ the files of the host.
 */

import { execFileSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { chmodSync, lstatSync, readFileSync, writeFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import { parseArgs } from 'node:util';
import { makeDirectories, putFiles } from './packages/file-tree.ts';
import { withHostNeeds } from './packages/host-needs.ts';
import { everythingIn, makePackage, REPRODUCIBLE_TAR } from './packages/pack.ts';
import { ARCHITECTURE_NAMES, builtProduct, PRODUCT_OPTIONS, type Product } from './packages/product.ts';

const SCRIPTS = [
  'packaging/tarball/install.sh',
  'packaging/rpm/post',
  'packaging/rpm/preun',
  'packaging/rpm/postun',
];

process.chdir(join(import.meta.dirname, '..'));
main();

function main(): void {
  const { values: options } = parseArgs({
    options: {
      ...PRODUCT_OPTIONS,
      level: { type: 'string', default: '9' },
    },
  });
  const product = builtProduct(options);
  const name = `lbd-${product.version}-linux-${ARCHITECTURE_NAMES[product.architecture].debian}`;
  const output = join(options.output, `${name}.tar.gz`);
  makePackage({
    output,
    epoch: product.epoch,
    parameters: [options.level],
    fill: (stage) => fill(join(stage, name), product, stage),
    pack: (stage, file) => {
      const gzip = `gzip -n -${Number(options.level)}`;
      execFileSync('tar', ['-c', '-f', file, '-I', gzip, ...REPRODUCIBLE_TAR, '-C', stage, name], {
        stdio: 'inherit',
      });
    },
  });
  console.log(output);
}

function fill(directory: string, product: Product, stage: string): void {
  makeDirectories(stage, join(basename(directory), 'root'));
  const root = join(directory, 'root');
  putFiles(root, product, 'other');
  for (const script of SCRIPTS) {
    const target = join(directory, basename(script));
    writeFileSync(target, withHostNeeds(readFileSync(script, 'utf8'), product.architecture));
    chmodSync(target, 0o755);
  }
  const sums = everythingIn(root)
    .filter((path) => !lstatSync(join(root, path)).isDirectory())
    .map(
      (path) =>
        `${createHash('sha256')
          .update(readFileSync(join(root, path)))
          .digest('hex')}  ${path}\n`,
    );
  writeFileSync(join(directory, 'files.sha256'), sums.join(''));
  chmodSync(join(directory, 'files.sha256'), 0o644);
}
