import assert from 'node:assert/strict';
import { globSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { blank, commentsOf } from '../../../scripts/source-text.ts';
import { lineAt, PAGES, proseOf, ROOT } from './pages.ts';
import {
  type Avoided,
  IN_COMMENTS,
  IN_CONSTANTS,
  IN_IDENTIFIERS,
  IN_TEXT,
  isFixedName,
} from './vocabulary.ts';

const filesOf = (pattern: string) =>
  globSync(pattern, { cwd: ROOT }).map((path) => ({ path, source: readFileSync(join(ROOT, path), 'utf8') }));

const SOURCES = filesOf('{src,native}/**/*.{ts,c,h}');

function avoidedIn(avoided: Avoided, text: string, where: (offset: number) => string): readonly string[] {
  return avoided.flatMap(([phrase, term]) =>
    [...text.matchAll(new RegExp(phrase, 'gim'))].map(
      ({ index, 0: found }) => `${where(index)}: "${found}": write "${term}"`,
    ),
  );
}

/** Replaces what matches by spaces, so that lines keep their numbers. */
function blanked(text: string, pattern: RegExp): string {
  return text.replaceAll(pattern, (found) => found.replaceAll(/[^\n]/g, ' '));
}

/** Without quoted names, which may be released ones. */
function unquoted(text: string): string {
  return blanked(text, /\$\{[^}]*\}?|\{\w+\}|`[\w.-]+`/g);
}

test("the documentation uses the field's terms", () => {
  const found = PAGES.flatMap(({ path, text }) =>
    avoidedIn(
      IN_TEXT,
      blanked(proseOf(text), /`[^`]*`|\]\([^)]*\)/g),
      (offset) => `${path}:${lineAt(text, offset)}`,
    ),
  );
  assert.deepEqual(found, []);
});

test("the program's messages use the field's terms", () => {
  const commentOrString =
    /\/\*[\s\S]*?\*\/|\/\/.*|'(?:[^'\\\n]|\\.)*'|"(?:[^"\\\n]|\\.)*"|`(?:[^`\\]|\\.)*`/g;
  const found = SOURCES.flatMap(({ path, source }) =>
    [...source.matchAll(commentOrString)]
      .filter(([text]) => !text.startsWith('/') && text.includes(' '))
      .flatMap(({ index, 0: text }) =>
        avoidedIn(IN_TEXT, unquoted(text), () => `${path}:${lineAt(source, index)}`),
      ),
  );
  assert.deepEqual(found, []);
});

test("comments use the field's terms", () => {
  const found = SOURCES.flatMap(({ path, source }) =>
    commentsOf(source).flatMap(({ text, offset }) => {
      const oneLine = unquoted(text).replaceAll(/\n *\* */g, ' ');
      return avoidedIn(IN_COMMENTS, oneLine, () => `${path}:${lineAt(source, offset)}`);
    }),
  );
  assert.deepEqual(found, []);
});

test("identifiers use the field's terms", () => {
  const found = SOURCES.flatMap(({ path, source }) => {
    const names = [...new Set(blank(source).match(/[A-Za-z_]\w*/g))].filter(
      (name) => !isFixedName(name, path),
    );
    const words = names.join('\n').replaceAll(/(?<=[a-z\d])(?=[A-Z])|_/g, ' ');
    const constants = names.filter((name) => name === name.toUpperCase()).join('\n');
    return [
      ...avoidedIn(IN_IDENTIFIERS, words, (offset) => `${path}: ${names[lineAt(words, offset) - 1]}`),
      ...avoidedIn(IN_CONSTANTS, constants, () => path),
    ];
  });
  assert.deepEqual(found, []);
});

test("test names use the field's terms", () => {
  const found = filesOf('test/**/*.ts').flatMap(({ path, source }) =>
    [...source.matchAll(/(?<![.\w])(?:test|it|describe)\(\s*(['"`])((?:\\.|(?!\1).)*)/g)].flatMap(
      ({ index, 2: name = '' }) =>
        avoidedIn(IN_COMMENTS, unquoted(name), () => `${path}:${lineAt(source, index)}`),
    ),
  );
  assert.deepEqual(found, []);
});
