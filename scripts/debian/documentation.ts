import { globSync, readFileSync } from 'node:fs';
import { dirname, join, normalize, relative } from 'node:path';

/** The documentation in the package, so that a host has it at hand without a network. */

export type PackagedPage = {
  /** Relative to /usr/share/doc/lbd. */
  readonly path: string;
  /** Markdown, or the bytes of an image. */
  readonly content: string | Buffer;
};

const PAGES = ['README.md', 'SECURITY.md', 'CONTRIBUTING.md', 'docs/**/*.md', 'docs/images/*'];

/** Where the package has the other files to which pages link, relative to /usr/share/doc/lbd. */
const ELSEWHERE: Readonly<Record<string, string>> = {
  'etc/lbd.toml.example': '/usr/share/lbd/lbd.toml',
  'packaging/examples/README.md': 'examples/README.md',
  LICENSE: 'copyright',
};

/** These folders of packaging/ are in /usr/share/lbd. */
const SHARED = /^packaging\/(?=(?:grafana|kubernetes|prometheus)\/)/;

/** @param root the root of the source tree */
export function packagedPages(root: string): readonly PackagedPage[] {
  const sources = globSync(PAGES, { cwd: root }).sort();
  return sources.map((source) => {
    const path = placeOf(source);
    if (!source.endsWith('.md')) return { path, content: readFileSync(join(root, source)) };
    const content = readFileSync(join(root, source), 'utf8').replaceAll(
      /\[((?:[^[\]]|\[[^[\]]*\])*)\]\((?!\w+:|#)([^)\s#]+)(#[^)\s]*)?\)/g,
      (_link, label: string, target: string, anchor = '') => {
        const file = normalize(join(dirname(source), target));
        const isPackaged = sources.includes(file) || file.endsWith('/');
        const place = isPackaged ? placeOf(file) : (ELSEWHERE[file] ?? sharedPlaceOf(file));
        // What the package does not have is named without a link.
        if (place === undefined) return label;
        return `[${label}](${place.startsWith('/') ? place : from(path, place)}${anchor})`;
      },
    );
    return { path, content };
  });
}

/** The pages of docs/ are beside the README, so their index needs another name. */
function placeOf(source: string): string {
  return source === 'docs/README.md' ? 'index.md' : source.replace(/^docs\//, '');
}

function sharedPlaceOf(source: string): string | undefined {
  return SHARED.test(source) ? source.replace(SHARED, '/usr/share/lbd/') : undefined;
}

function from(page: string, file: string): string {
  return `${relative(dirname(page), file)}${file.endsWith('/') ? '/' : ''}`;
}
