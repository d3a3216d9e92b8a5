import { lineAt, type Page, proseOf } from '../../test/unit/docs/pages.ts';
import { blank } from '../source-text.ts';
import { AVOIDED, RELEASED_NAMES } from './vocabulary.ts';

const PATTERNS = AVOIDED.map(([phrase, term]) => [new RegExp(phrase, 'gi'), term] as const);
const COMMENT_OR_STRING =
  /\/\*[\s\S]*?\*\/|\/\/.*|'(?:[^'\\\n]|\\.)*'|"(?:[^"\\\n]|\\.)*"|`(?:[^`\\]|\\.)*`/g;
const TEST_NAME = /(?<![.\w])(?:test|it|describe)\(\s*(['"`])((?:\\.|(?!\1).)*)/g;

function avoidedIn(text: string, where: (offset: number) => string): readonly string[] {
  return PATTERNS.flatMap(([pattern, term]) =>
    [...text.matchAll(pattern)].map(({ index, 0: found }) => `${where(index)}: "${found}": write "${term}"`),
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

export function avoidedInPage({ path, text }: Page): readonly string[] {
  return avoidedIn(
    blanked(proseOf(text), /`[^`]*`|\]\([^)]*\)/g),
    (offset) => `${path}:${lineAt(text, offset)}`,
  );
}

/** Checks messages, comments and identifiers. */
export function avoidedInSource({ path, text }: Page): readonly string[] {
  const inSentences = [...text.matchAll(COMMENT_OR_STRING)]
    .filter(([found]) => found.includes(' '))
    .flatMap(({ index, 0: found }) =>
      avoidedIn(unquoted(found).replaceAll(/\n *\* */g, ' '), () => `${path}:${lineAt(text, index)}`),
    );
  const names = [...new Set(blank(text).match(/[A-Za-z_]\w*/g)).difference(RELEASED_NAMES)];
  const words = names.join('\n').replaceAll(/(?<=[a-z\d])(?=[A-Z])|_/g, ' ');
  return [...inSentences, ...avoidedIn(words, (offset) => `${path}: ${names[lineAt(words, offset) - 1]}`)];
}

export function avoidedInTestNames({ path, text }: Page): readonly string[] {
  return [...text.matchAll(TEST_NAME)].flatMap(({ index, 2: name = '' }) =>
    avoidedIn(unquoted(name), () => `${path}:${lineAt(text, index)}`),
  );
}
