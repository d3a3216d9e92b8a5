/** A pattern that starts anew at each line or character of these texts needs about 10^12 steps, so its test does not finish. */

import assert from 'node:assert/strict';
import { globSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { parseDocuments } from '../../../../src/cli/import/read.ts';
import { splitPools } from '../../../../src/cli/setup/config-edits.ts';
import { parseConfig } from '../../../../src/config/parse.ts';
import { HOST_FILES } from '../../../../src/daemon/state/protected-addresses/host-files.ts';
import { unsupportedAnnotations } from '../../../../src/lib/compat.ts';
import { errorText } from '../../../../src/lib/errors.ts';

const COUNT = 1_000_000;
const [LINES, SPACES] = ['\n'.repeat(COUNT), ' '.repeat(COUNT)];

test('parseDocuments() reports a syntax error after many empty lines or braces', () => {
  for (const before of [LINES, `{}${LINES}`, `# ${'{{'.repeat(COUNT)}\n`]) {
    const documents = parseDocuments(`${before}a: b: c\n`);
    assert.match(documents.ok ? '' : documents.error, /^line \d+, column \d+: [^;]+$/);
  }
});

test("the readers of the host's files skip long runs of white space", () => {
  for (const read of new Set(HOST_FILES.map((file) => file.read)))
    for (const text of [LINES, SPACES, '\r'.repeat(COUNT)]) assert.deepEqual(read(`${text}x`, '/file'), []);
});

test('a long run of spaces in a line of TOML or in an error is kept', () => {
  assert.match(splitPools(`${SPACES}[[pool]]\naddresses = ["192.0.2.1"]\n`)?.pools ?? '', /addresses/);
  assert.equal(errorText(new Error(`a${SPACES}b \n c`)), `a${SPACES}b c`);
});

test("a long run of spaces in another load balancer's annotation is skipped", () => {
  const name = 'kube-vip.io/serviceInterface';
  assert.equal(unsupportedAnnotations({ [name]: `${SPACES}false` }), undefined);
  assert.match(unsupportedAnnotations({ [name]: `${SPACES}eth1` }) ?? '', /^lbd ignores/);
});

test('parseConfig() refuses a long value of colons', () => {
  const text = `[log]\nlevel = "${':'.repeat(COUNT)}"\n`;
  assert.equal(parseConfig(text, 'lbd.toml', { hostName: 'edge-1' }).ok, false);
});

test('no multiline pattern in src skips white space from the start of a line across line breaks', () => {
  const source = join(import.meta.dirname, '../../../../src');
  const pattern = /\/\^(?:\(\?:[^/\n]*\|)?\\s[*+].*\/[a-z]*m[a-z]*[.,;)]/;
  const files = globSync(`${source}/**/*.ts`);
  assert.notEqual(files.length, 0);
  assert.deepEqual(
    files.filter((file) => pattern.test(readFileSync(file, 'utf8'))),
    [],
  );
});
