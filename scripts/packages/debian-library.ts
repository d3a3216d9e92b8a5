import { execFileSync, spawnSync } from 'node:child_process';
import { realpathSync } from 'node:fs';

/** A library of GCC or glibc from Debian that a package or the image brings along. */
export type DebianLibrary = {
  /** The file on this machine. */
  readonly file: string;
  /** Its place on the host, without the first slash. */
  readonly path: string;
  /** The Debian package that it is from. */
  readonly name: string;
  readonly version: string;
  /** Where its source text is, which the GPL asks to name. */
  readonly source: string;
  readonly project: keyof typeof LICENSES;
};

/** The license as SPDX and debian/copyright name it, its file in /usr/share/common-licenses, and what the package's copyright file adds. */
const LICENSES = {
  gcc: {
    spdx: 'GPL-3.0-or-later WITH GCC-exception-3.1',
    debian: 'GPL-3+ with GCC-Runtime-Library exception',
    text: 'GPL-3',
    addition: 'the exception is',
  },
  glibc: {
    spdx: 'LGPL-2.1-or-later',
    debian: 'LGPL-2.1+',
    text: 'LGPL-2.1',
    addition: 'the notices of other authors are',
  },
} as const;

export function debianLibrary(link: string, path: string): DebianLibrary {
  const file = realpathSync(link);
  const name = packageOf(file);
  const project = name.startsWith('libc6') ? 'glibc' : 'gcc';
  // Libraries for another processor are built by a package that uses the source of GCC or glibc, and names it in Built-Using.
  const format = `\${Version}\\n\${Built-Using}, \${source:Package} (= \${source:Version})`;
  const [version = '', sources = ''] = execFileSync(
    'dpkg-query',
    ['--show', `--showformat=${format}`, name],
    {
      encoding: 'utf8',
    },
  ).split('\n');
  const [, source, sourceVersion] = new RegExp(`\\b(${project}\\S*) \\(= (\\S+)\\)`).exec(sources) ?? [];
  if (source === undefined) throw new Error(`expected ${name} to be built from ${project}, got ${sources}`);
  const url = `https://snapshot.debian.org/package/${source}/${sourceVersion}/`;
  return { file, path, name, version, source: url, project };
}

/** The entries in a CycloneDX list: one for each Debian package. */
export function libraryComponents(libraries: readonly DebianLibrary[]) {
  const packages = new Map(libraries.map((library) => [library.name, library]));
  return [...packages.values()].map(({ name, version, project }) => ({
    type: 'library',
    'bom-ref': name,
    name,
    version,
    licenses: [{ expression: LICENSES[project].spdx }],
    purl: `pkg:deb/debian/${name}@${encodeURIComponent(version)}`,
  }));
}

/** The texts that `libraryStanza()` refers to: from this machine, and their places on the host. */
export function libraryLicenses({
  name,
  project,
}: DebianLibrary): readonly (readonly [from: string, path: string])[] {
  const { text } = LICENSES[project];
  return [
    [`/usr/share/common-licenses/${text}`, `usr/share/licenses/lbd/${text}`],
    [`/usr/share/doc/${name}/copyright`, `usr/share/licenses/lbd/${name}`],
  ];
}

/** The entry in debian/copyright. */
export function libraryStanza(library: DebianLibrary): string {
  const { path, name, version, source, project } = library;
  const { debian, addition } = LICENSES[project];
  const texts = libraryLicenses(library).map(([, text]) => `/${text}`);
  return `Files: ${path}
Copyright: Free Software Foundation, Inc.
License: ${debian}
 The license is ${texts.join(`, and ${addition} in `)}.
Comment: ${name} ${version}, unchanged from Debian. Its source is at
 ${source}`;
}

function packageOf(file: string): string {
  // Debian 12 lists some files of /usr/lib under /lib. dpkg-query fails for the spelling that it does not know.
  const { stdout } = spawnSync('dpkg-query', ['--search', file, file.replace(/^\/usr/, '')], {
    encoding: 'utf8',
  });
  const [, name] = /^([^\s:]+):/m.exec(stdout ?? '') ?? [];
  if (name === undefined) throw new Error(`no Debian package contains ${file}`);
  return name;
}
