/** The files of the installer's image: the release in /release, and what lbd needs to run in a container. There is no shell. */

import { execFileSync } from 'node:child_process';
import { chmodSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { basename, dirname, join } from 'node:path';
import { copyrightFile } from '../debian/copyright.ts';
import { crossLibraries, crossTool } from './cross.ts';
import { type DebianLibrary, debianLibrary, libraryLicenses } from './debian-library.ts';
import { librariesOf } from './elf.ts';
import { makeDirectories } from './file-tree.ts';
import { LOADERS, withHostNeeds } from './host-needs.ts';
import type { Architecture, Product } from './product.ts';
import { softwareList } from './sbom.ts';

const ROOT = join(import.meta.dirname, '../..');

export type ReleaseFiles = { readonly tarball: string; readonly sysext: string };

/** Fills the empty directory `root`. */
export function putImageFiles(root: string, product: Product, { tarball, sysext }: ReleaseFiles): void {
  const { architecture, sourceMap } = product;
  const put = (path: string, content: string | Uint8Array, mode = 0o644): void => {
    makeDirectories(root, dirname(path));
    writeFileSync(join(root, path), content);
    chmodSync(join(root, path), mode);
  };
  for (const directory of ['release', 'usr/bin', 'tmp']) makeDirectories(root, directory);
  chmodSync(join(root, 'tmp'), 0o1777);

  const release = join(root, 'release');
  execFileSync('tar', ['-xzpf', tarball, '--no-same-owner', '--strip-components=1', '-C', release]);
  put('release/lbd.raw', readFileSync(sysext));
  const script = readFileSync(join(ROOT, 'packaging/image/host.sh'), 'utf8');
  put('release/host.sh', withHostNeeds(script, architecture), 0o755);
  put('release/lib/libatomic.so.1', readFileSync(join(crossLibraries(architecture), 'libatomic.so.1')));

  const onHost = join(root, 'usr/bin/on-host');
  compileOnHost(architecture, onHost);
  symlinkSync('/release/root/usr/bin/lbd', join(root, 'usr/bin/lbd'));
  for (const name of ['lbctl', 'pause']) symlinkSync('on-host', join(root, 'usr/bin', name));

  // Both of these sources are built into glibc since 2.34. The container runtime adds resolv.conf and hosts.
  put('etc/nsswitch.conf', 'hosts: files dns\n');
  put('etc/passwd', 'root:x:0:0::/:/sbin/nologin\n');
  put('etc/group', 'root:x:0:\n');

  const libraries = neededLibraries(architecture, [product.executable, onHost]);
  for (const library of libraries) {
    put(library.path, readFileSync(library.file), 0o755);
    for (const [from, path] of libraryLicenses(library)) put(path, readFileSync(from));
  }
  const apacheText = '/release/root/usr/share/licenses/lbd/LICENSE';
  put(
    'usr/share/doc/lbd/copyright',
    copyrightFile({ root: ROOT, sourceMap, architecture, apacheText, libraries }),
  );
  put('usr/share/doc/lbd/lbd.cdx.json', softwareList(ROOT, { ...product, libraries }));
}

export function compileOnHost(architecture: Architecture, output: string): void {
  const flags = [
    ...['-std=gnu11', '-O2', '-s', '-Wall', '-Wextra', '-Werror', '-Wshadow', '-Wvla'],
    ...['-D_FORTIFY_SOURCE=2', '-fstack-protector-strong', '-fPIE', '-pie'],
    '-Wl,-z,relro,-z,now,-z,noexecstack,--build-id=none',
  ];
  const source = join(ROOT, 'packaging/image/on-host.c');
  execFileSync(crossTool(architecture, 'gcc') ?? 'cc', [...flags, '-o', output, source], {
    stdio: 'inherit',
  });
  chmodSync(output, 0o755);
}

/** The loader, and all libraries that the programs link to, directly or not. */
function neededLibraries(architecture: Architecture, programs: readonly string[]): readonly DebianLibrary[] {
  const loader = LOADERS[architecture];
  const fileOf = (name: string): string => join(crossLibraries(architecture), name);
  const linkedBy = (file: string): readonly string[] => [...librariesOf(readFileSync(file)).keys()];
  const names = new Set([basename(loader), ...programs.flatMap(linkedBy)]);
  // The loop also visits the names that it adds.
  for (const name of names) for (const linked of linkedBy(fileOf(name))) names.add(linked);
  return [...names]
    .sort()
    .map((name) =>
      debianLibrary(fileOf(name), name === basename(loader) ? loader.slice(1) : `usr/lib/${name}`),
    );
}
