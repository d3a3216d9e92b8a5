import { readFileSync, statSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { ROOT } from './suites.ts';

const COMMENT_LINE = /^\s*(?:\/\/|\/?\*|# ).*/gm;
/** The name of a page, the folder of the pages, or `make`, whose targets put the pages into packages. */
const DOCS = /\.md\b|(?<!unit\/)\bdocs(?:['"`]|\/(?![\w-]+\.ts))|['"`]make['"`]/;
const PROGRAM_PATH = /[\w./-]+\.(?:ts|[cm]js|sh)\b/g;
/** It reads only the changelog's newest heading, which source-tree.ts counts as code. */
const VERSION_SCRIPT = 'scripts/version.ts';

type Scan = { readonly namesDocs: boolean; readonly programs: readonly string[] };

const scans = new Map<string, Scan>();

/**
 * Whether a test file may read the documentation: its code names a page, or so does the code of a module or script that it names,
 * however indirectly. A page that is named but never read costs only a needless run.
 */
export function readsDocs(testFile: string): boolean {
  const reached = new Set([testFile]);
  for (const file of reached) {
    const found = scans.get(file) ?? scan(file);
    scans.set(file, found);
    if (found.namesDocs) return true;
    for (const program of found.programs) reached.add(program);
  }
  return false;
}

function scan(file: string): Scan {
  const code = readFileSync(join(ROOT, file), 'utf8').replaceAll(COMMENT_LINE, '');
  const programs = (code.match(PROGRAM_PATH) ?? [])
    .flatMap((path) => [dirname(file), '.', 'scripts'].map((base) => join(base, path)))
    // lbd's messages name pages, but nothing in src reads one.
    .filter((path) => /^(?:test|scripts|bench|packaging)\//.test(path))
    .filter((path) => statSync(join(ROOT, path), { throwIfNoEntry: false })?.isFile());
  return { namesDocs: file !== VERSION_SCRIPT && DOCS.test(code), programs };
}
