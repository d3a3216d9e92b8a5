import assert from 'node:assert/strict';
import { existsSync, globSync, readFileSync } from 'node:fs';
import { dirname, join, normalize } from 'node:path';
import { describe, test } from 'node:test';
import { lineAt, PAGES, proseOf, ROOT } from './pages.ts';

/** The anchor of each heading, as on GitHub. */
function anchorsOf(markdown: string): readonly string[] {
  return [...proseOf(markdown).matchAll(/^#+ (.*)$/gm)].map(([, heading = '']) =>
    heading
      .toLowerCase()
      .replaceAll(/[^\p{L}\p{N} _-]/gu, '')
      .replaceAll(' ', '-'),
  );
}

/** The target of each link within the project. */
function linksOf(path: string, text: string): readonly { file: string; anchor: string; where: string }[] {
  const written = [
    ...proseOf(text).matchAll(/\]\((?!\w+:)([^)\s]+)\)/g),
    ...proseOf(text).matchAll(/^\[[^\]]+\]: (?!\w+:)(\S+)$/gm),
  ];
  return written.map(({ index, 1: target = '' }) => {
    const [file = '', anchor = ''] = target.split('#');
    const from = file === '' ? path : normalize(join(dirname(path), file));
    return { file: from, anchor, where: `${path}:${lineAt(text, index)}: ${target}` };
  });
}

/** A sentence that marks its links as optional reading. */
const BACKGROUND = /For\s+background\b.*?\.\s/gs;
/** The indexes list every page, and the map of the code is for contributors. */
const MAY_CITE_DESIGN = ['docs/README.md', 'docs/architecture.md'];

describe('the documentation', () => {
  test('has only links that lead to a file and a heading', () => {
    const broken = PAGES.flatMap(({ path, text }) => linksOf(path, text)).filter(({ file, anchor }) => {
      if (!existsSync(join(ROOT, file))) return true;
      return anchor !== '' && !anchorsOf(readFileSync(join(ROOT, file), 'utf8')).includes(anchor);
    });
    assert.deepEqual(
      broken.map(({ where }) => where),
      [],
    );
  });

  test('has one title on each page, no level left out, and no heading twice', () => {
    for (const { path, text } of PAGES) {
      const levels = [...proseOf(text).matchAll(/^(#+) /gm)].map(([, marks = '']) => marks.length);
      assert.equal(levels[0], 1, `${path}: begins with its title`);
      assert.equal(levels.filter((level) => level === 1).length, 1, `${path}: has one title`);
      for (const [index, level] of levels.entries())
        assert.ok(level <= (levels[index - 1] ?? 0) + 1, `${path}: heading ${index + 1} leaves out a level`);
      // Each release in the changelog has the same subsections.
      const anchors = anchorsOf(path === 'CHANGELOG.md' ? text.replaceAll(/^### .*/gm, '') : text);
      const twice = anchors.filter((anchor, index) => anchors.indexOf(anchor) !== index);
      assert.deepEqual(twice, [], `${path}: a link to this heading leads to the first one only`);
    }
  });

  test('can be read whole by following links from the README', () => {
    const found = new Set(['README.md']);
    for (const page of found) {
      const text = PAGES.find(({ path }) => path === page)?.text ?? '';
      for (const { file } of linksOf(page, text)) found.add(file);
    }
    assert.deepEqual(
      PAGES.map(({ path }) => path).filter((path) => path.startsWith('docs/') && !found.has(path)),
      [],
    );
  });

  test('sends operators to a design page only for background', () => {
    const manual = PAGES.filter(
      ({ path }) => /^docs\/(?:reference\/)?[^/]+$/.test(path) && !MAY_CITE_DESIGN.includes(path),
    );
    const needed = manual
      .flatMap(({ path, text }) =>
        linksOf(
          path,
          text.replaceAll(BACKGROUND, (sentence) => sentence.replaceAll('](', '  ')),
        ),
      )
      .filter(({ file }) => file.startsWith('docs/design/'));
    assert.deepEqual(
      needed.map(({ where }) => where),
      [],
    );
  });

  test('has every page and heading that the program, its package and its tests name', () => {
    const sources = globSync(
      [
        '{src,scripts,packaging,etc,test,bench,native}/**/*.{ts,mjs,c,h,sh,html,service,yaml,yml,json,example}',
        'Makefile',
      ],
      { cwd: ROOT },
    );
    const missing = sources.flatMap((path) => {
      const named = readFileSync(join(ROOT, path), 'utf8').matchAll(
        // The package has the pages of docs/ in /usr/share/doc/lbd, beside the README.
        /(?:\/usr\/share\/doc\/lbd|\bdocs)\/([\w./-]+\.md)(?:#([\w-]+))?/g,
      );
      return [...named]
        .filter(([, name = '', anchor]) => {
          const page = PAGES.find((each) => each.path === `docs/${name}` || each.path === name);
          return page === undefined || (anchor !== undefined && !anchorsOf(page.text).includes(anchor));
        })
        .map(([page]) => `${path}: ${page}`);
    });
    assert.deepEqual(missing, []);
  });
});
