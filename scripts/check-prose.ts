/** The editorial rules of `make check`: no dates in the manual, and the vocabulary of the pages and the code. Also prints sizes. */

import { globSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { PAGES, type Page, ROOT, USER_PAGES } from '../test/unit/docs/pages.ts';
import { checkPage, totalsOf } from './prose/check-pages.ts';
import { avoidedInPage, avoidedInSource, avoidedInTestNames } from './prose/check-vocabulary.ts';

function filesOf(pattern: string): readonly Page[] {
  return globSync(pattern, { cwd: ROOT }).map((path) => ({
    path,
    text: readFileSync(join(ROOT, path), 'utf8'),
  }));
}

const findings = [
  ...PAGES.flatMap(checkPage),
  ...PAGES.flatMap(avoidedInPage),
  ...filesOf('{src,native}/**/*.{ts,c,h}').flatMap(avoidedInSource),
  ...filesOf('test/**/*.ts').flatMap(avoidedInTestNames),
];
console.log(`user pages: ${totalsOf(USER_PAGES)}; all documentation: ${totalsOf(PAGES)}`);
for (const finding of findings) console.error(finding);
if (findings.length > 0) process.exitCode = 1;
