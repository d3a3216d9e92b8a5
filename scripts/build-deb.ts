/**
 * Builds the Debian package: `node scripts/build-deb.ts [--version V] [--output DIRECTORY] [--compression xz|zstd|gzip
 * [--level N]]`, from build/lbd. Prints the path of the package.
 *
 * The same tree gives the same bytes: files are dated as scripts/debian/date.ts says, and owned by root. If the content is the
 * same as in the last build, nothing is packed.
 */

import { execFileSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { chmodSync, lstatSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { parseArgs } from 'node:util';
import { putFiles } from './packages/file-tree.ts';
import { withHostNeeds } from './packages/host-needs.ts';
import { everythingIn, makePackage } from './packages/pack.ts';
import { ARCHITECTURE_NAMES, builtProduct, PRODUCT_OPTIONS, type Product } from './packages/product.ts';

const ROOT = join(import.meta.dirname, '..');
const MAINTAINER_SCRIPTS = ['preinst', 'postinst', 'prerm', 'postrm'];

process.chdir(ROOT);
main();

function main(): void {
  const { values: options } = parseArgs({
    options: {
      ...PRODUCT_OPTIONS,
      // xz is Debian's default, and every archive tool reads it. zstd is a tenth larger and faster to unpack.
      compression: { type: 'string', default: 'xz' },
      level: { type: 'string', default: '6' },
    },
  });
  const product = builtProduct(options);
  const { version, epoch } = product;
  const architecture = ARCHITECTURE_NAMES[product.architecture].debian;
  const output = join(options.output, `lbd_${version}_${architecture}.deb`);
  makePackage({
    output,
    epoch,
    parameters: [options.compression, options.level],
    fill: (stage) => {
      putFiles(stage, product, 'debian');
      putControl(stage, product);
    },
    pack: (stage, file) => {
      const compression = ['--uniform-compression', `-Z${options.compression}`, `-z${options.level}`];
      execFileSync('dpkg-deb', ['--root-owner-group', ...compression, '--build', stage, file], {
        stdio: ['ignore', 'ignore', 'inherit'],
        env: { ...process.env, SOURCE_DATE_EPOCH: String(epoch) },
      });
    },
  });
  console.log(output);
}

/** Writes what dpkg is told. */
function putControl(stage: string, { version, architecture }: Product): void {
  const files = everythingIn(stage).filter((path) => lstatSync(join(stage, path)).isFile());
  const directory = join(stage, 'DEBIAN');
  mkdirSync(directory);
  chmodSync(directory, 0o755);
  const put = (name: string, content: string, mode = 0o644): void => {
    writeFileSync(join(directory, name), content);
    chmodSync(join(directory, name), mode);
  };
  const control = withHostNeeds(readFileSync('packaging/deb/control', 'utf8'), architecture)
    .replace('@VERSION@', version)
    .replace('@ARCHITECTURE@', ARCHITECTURE_NAMES[architecture].debian)
    .replace('@INSTALLED_SIZE@', String(installedKibibytes(stage, files)));
  put('control', control);
  const sums = files.map(
    (path) =>
      `${createHash('md5')
        .update(readFileSync(join(stage, path)))
        .digest('hex')}  ${path}\n`,
  );
  put('md5sums', sums.join(''));
  for (const script of MAINTAINER_SCRIPTS) {
    put(script, readFileSync(join('packaging/deb', script), 'utf8'), 0o755);
  }
}

/** Counts like dpkg-gencontrol: each file rounded up to 1 KiB, and 1 KiB for each other entry. */
function installedKibibytes(stage: string, files: readonly string[]): number {
  const others = everythingIn(stage).length - files.length;
  return files.reduce((sum, path) => sum + Math.ceil(lstatSync(join(stage, path)).size / 1024), others);
}
