/**
 * Builds the image for systemd-sysext, for hosts with a read-only /usr such as Flatcar: `node scripts/build-sysext.ts [--version V]
 * [--output DIRECTORY] [--compression xz|lz4]`. Prints its path. On the host its name must be lbd.raw. The same tree gives the
 * same bytes.
 */

import { execFileSync } from 'node:child_process';
import { chmodSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { parseArgs } from 'node:util';
import { crossLibraries } from './packages/cross.ts';
import { debianLibrary } from './packages/debian-library.ts';
import { makeDirectories, putFiles } from './packages/file-tree.ts';
import { makePackage } from './packages/pack.ts';
import { ARCHITECTURE_NAMES, builtProduct, PRODUCT_OPTIONS, type Product } from './packages/product.ts';

process.chdir(join(import.meta.dirname, '..'));
main();

function main(): void {
  const { values: options } = parseArgs({
    options: { ...PRODUCT_OPTIONS, compression: { type: 'string', default: 'xz' } },
  });
  const product = builtProduct(options);
  const { systemd } = ARCHITECTURE_NAMES[product.architecture];
  const output = join(options.output, `lbd-${product.version}-${systemd}.raw`);
  makePackage({
    output,
    epoch: product.epoch,
    parameters: [options.compression],
    fill: (stage) => fill(stage, product),
    pack: (stage, file) => {
      const same = ['-all-root', '-noappend', '-no-xattrs', '-mkfs-time', String(product.epoch)];
      execFileSync(
        'mksquashfs',
        [stage, file, '-quiet', '-no-progress', '-comp', options.compression, ...same],
        {
          stdio: ['ignore', 'ignore', 'inherit'],
          // mksquashfs refuses this variable beside -mkfs-time.
          env: { ...process.env, SOURCE_DATE_EPOCH: undefined },
        },
      );
    },
  });
  console.log(output);
}

function fill(stage: string, product: Product): void {
  // Small systems lack this library. The loader looks in one of these directories, whatever the distribution.
  const link = join(crossLibraries(product.architecture), 'libatomic.so.1');
  const libraries = [debianLibrary(link, 'usr/lib64/libatomic.so.1')];
  putFiles(stage, { ...product, libraries }, 'other');
  symlinkSync('../lib64/libatomic.so.1', join(stage, 'usr/lib/libatomic.so.1'));
  // An extension has only /usr.
  rmSync(join(stage, 'etc'), { recursive: true });
  const put = (path: string, lines: readonly string[]): void => {
    makeDirectories(stage, join(path, '..'));
    writeFileSync(join(stage, path), lines.map((line) => `${line}\n`).join(''));
    chmodSync(join(stage, path), 0o644);
  };
  put('usr/lib/extension-release.d/extension-release.lbd', [
    'ID=_any',
    `ARCHITECTURE=${ARCHITECTURE_NAMES[product.architecture].systemd}`,
    // systemd that knows it reloads its units after merging; on others, the examples do.
    'EXTENSION_RELOAD_MANAGER=1',
  ]);
  // Targets take no links from an extension that is merged after the boot has begun.
  put('usr/lib/systemd/system/multi-user.target.d/lbd.conf', ['[Unit]', 'Upholds=lbd.service']);
}
