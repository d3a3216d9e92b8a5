/**
 * Builds the RPM package with Debian's `rpm`: `node scripts/build-rpm.ts [--version V] [--output DIRECTORY] [--payload FLAGS]`, from
 * build/lbd. Prints the path of the package. The same tree gives the same bytes.
 */

import { execFileSync } from 'node:child_process';
import { lstatSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';

import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { parseArgs } from 'node:util';
import { librariesOf } from './packages/elf.ts';
import { putFiles } from './packages/file-tree.ts';
import { withHostNeeds } from './packages/host-needs.ts';
import { everythingIn, makePackage } from './packages/pack.ts';
import { ARCHITECTURE_NAMES, builtProduct, PRODUCT_OPTIONS, type Product } from './packages/product.ts';

const SCRIPTS = ['post', 'preun', 'postun'] as const;

/** As distributions of RPM packages ask: their presets say whether a new service starts by itself. Most say no. */
const PRESET = '[ "$1" != 1 ] || systemctl --no-reload preset lbd.service || true\n';

process.chdir(join(import.meta.dirname, '..'));
main();

function main(): void {
  const { values: options } = parseArgs({
    options: {
      ...PRODUCT_OPTIONS,
      // The level and the program, as %_binary_payload: xz as for the .deb. Every rpm of a supported distribution reads it.
      payload: { type: 'string', default: 'w6.xzdio' },
    },
  });
  const product = builtProduct(options);
  const machine = ARCHITECTURE_NAMES[product.architecture].rpm;
  const output = join(options.output, `lbd-${product.version}-1.${machine}.rpm`);
  makePackage({
    output,
    epoch: product.epoch,
    parameters: [options.payload, specOf(product, [])],
    fill: (stage) => putFiles(stage, product, 'other'),
    pack: (stage, file) => {
      const work = mkdtempSync(join(tmpdir(), 'lbd-rpmbuild-'));
      try {
        const spec = join(work, 'lbd.spec');
        writeFileSync(spec, specOf(product, filesOf(stage)));
        const definitions = {
          _topdir: work,
          _tmppath: work,
          _rpmdir: work,
          stage,
          _binary_payload: options.payload,
        };
        execFileSync(
          'rpmbuild',
          [
            ...['-bb', '--quiet', '--target', `${machine}-linux`, '--define', '_build_name_fmt lbd.rpm'],
            ...Object.entries(definitions).flatMap(([name, value]) => ['--define', `${name} ${value}`]),
            spec,
          ],
          {
            stdio: ['ignore', 'ignore', 'inherit'],
            env: { ...process.env, HOME: work, SOURCE_DATE_EPOCH: String(product.epoch) },
          },
        );
        execFileSync('cp', [join(work, 'lbd.rpm'), file]);
      } finally {
        rmSync(work, { recursive: true, force: true });
      }
    },
  });
  console.log(output);
}

function specOf(product: Product, files: readonly string[]): string {
  const template = readFileSync('packaging/rpm/lbd.spec', 'utf8')
    .replace('@VERSION@', product.version)
    .replace(
      '@REQUIRES@',
      requirementsOf(product)
        .map((name) => `Requires: ${name}`)
        .join('\n'),
    )
    .replace('@FILES@', files.join('\n'));
  const scripts = SCRIPTS.map(
    (name) => `%${name}\n${readFileSync(`packaging/rpm/${name}`, 'utf8')}${name === 'post' ? PRESET : ''}`,
  );
  return [withHostNeeds(template, product.architecture), ...scripts].join('\n');
}

/** What rpm's own tools find in an executable, and the glibc that the addon inside it needs. */
function requirementsOf({ executable }: Product): readonly string[] {
  const libraries = [...librariesOf(readFileSync(executable))];
  const versions = libraries.flatMap(([library, versions]) =>
    versions.map((version) => `${library}(${version})(64bit)`),
  );
  return [
    ...libraries.map(([library]) => `${library}()(64bit)`),
    ...versions,
    'libc.so.6(GLIBC_@GLIBC@)(64bit)',
  ];
}

/** The lines of %files: what the package owns. Directories of others, such as /usr/bin, are not in it. */
function filesOf(stage: string): readonly string[] {
  const paths = everythingIn(stage).filter(
    (path) => !lstatSync(join(stage, path)).isDirectory() || /(^|\/)lbd(\/|$)/.test(path),
  );
  return [
    '%defattr(-,root,root,-)',
    ...paths.map((path) => {
      const isDirectory = lstatSync(join(stage, path)).isDirectory();
      const kind = isDirectory ? '%dir ' : path.startsWith('etc/') ? '%config(noreplace) ' : '';
      return `${kind}/${path}`;
    }),
    // Made by tmpfiles.d, with the group lbd, which is not there when rpm unpacks.
    '%ghost %dir %attr(2750,root,root) %verify(not mode user group) /etc/lbd',
  ];
}
