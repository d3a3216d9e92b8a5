import assert from 'node:assert/strict';
import { globSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { blank } from '../../../scripts/source-text.ts';

/** Labs must not quote lbd's sentences, because a reworded message would then need root and minutes to check. */

const ROOT = join(import.meta.dirname, '../../..');
const PHRASE_WORDS = 5;
const COMMENT = /^\s*(?:\/\/|\/?\*)/;
const COMMAND = /^(?:ip|route) /;
/** The code before the name of a test or the description of a wait. Neither is compared with lbd's output. */
const BEFORE_DESCRIPTION = /\b(?:(?:test|describe|eventually)\(|describe:)\s*['"`]$/;

const read = (file: string): string => readFileSync(join(ROOT, file), 'utf8');
const withoutPlaceholders = (source: string): string => source.replaceAll(/\$\{[^{}`\n]*\}/g, '0');

/** Every run of `PHRASE_WORDS` words. It skips placeholders, and names such as IPs, paths and keys. */
function phrasesOf(text: string): readonly string[] {
  const words =
    text.toLowerCase().match(/(?<=^|[ '`^(+*]|(?:^| )[/"])[a-z]+(?=\\?[.,:;)]?(?:$|[ '`$]|\/m?$|\\n))/g) ??
    [];
  return words.slice(PHRASE_WORDS - 1).map((_, index) => words.slice(index, index + PHRASE_WORDS).join(' '));
}

function messagePhrases(source: string): readonly string[] {
  const lines = withoutPlaceholders(source).split('\n');
  return lines.filter((line) => /['"`]/.test(line) && !COMMENT.test(line)).flatMap(phrasesOf);
}

/** Returns `line: phrase` for each string or regular expression that contains one of the phrases. */
function quotations(testSource: string, phrases: ReadonlySet<string>): readonly string[] {
  const source = withoutPlaceholders(testSource);
  return [...blank(source).matchAll(/ {10,}/g)].flatMap(({ 0: spaces, index }) => {
    const text = source.slice(index, index + spaces.length).trim();
    const phrase = phrasesOf(text).find((each) => phrases.has(each));
    const before = source.slice(0, index);
    if (phrase === undefined || COMMENT.test(text) || COMMAND.test(text) || BEFORE_DESCRIPTION.test(before))
      return [];
    return [`${before.split('\n').length}: ${phrase}`];
  });
}

test('a quoted message is found in strings and regular expressions, but not in comments and descriptions', () => {
  const phrases = new Set(messagePhrases(`fail(\`the link \${nic} has no carrier\`);`));
  const lines = [
    "assert.equal(text, 'the link eth0 has no carrier');",
    'await lbd.waitForLine(/^the link \\S+ has no carrier$/m);',
    `const expected = \`the link \${name} has no carrier: \`;`,
    '// Now the link has no carrier.',
    "test('the link has no carrier', () => waitFor(isDown, { describe: 'the link has no carrier' }));",
    'assert.match(text, /eth0 .*carrier/);',
  ];
  assert.deepEqual(
    quotations(lines.join('\n'), phrases),
    [1, 2, 3].map((line) => `${line}: the link has no carrier`),
  );
});

test("no test in test/netns quotes five words in a row from lbd's messages", () => {
  const files = (pattern: string) => globSync(pattern, { cwd: ROOT }).sort();
  const phrases = new Set(files('src/**/*.ts').map(read).flatMap(messagePhrases));
  // The wording of a released version cannot change.
  const labs = files('test/netns/**/*.test.ts').filter((file) => !read(file).includes('support/released.ts'));
  const found = labs.flatMap((file) =>
    quotations(read(file), phrases).map((quotation) => `${file}:${quotation}`),
  );
  const advice =
    'Assert a code, a JSON field or the thing that the message names, and test the sentence in test/unit.';
  assert.equal(found.length, 0, [advice, ...found].join('\n'));
});
