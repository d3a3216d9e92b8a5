import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import { test } from 'node:test';
import { PAGES, ROOT, textOf } from './pages.ts';

const read = (path: string) => readFileSync(join(ROOT, path), 'utf8');

test('the index of the ADRs has each one with its number and title', () => {
  const row = /^(\d+)\. \[(.*)\]\((.*)\)$/gm;
  const listed = Array.from(textOf('docs/adr/README.md').matchAll(row), ([, number, title, file]) => [
    file,
    `# ${number}. ${title}`,
  ]);
  const records = PAGES.filter(({ path }) => /^docs\/adr\/\d/.test(path));
  assert.deepEqual(
    listed,
    records.map(({ path, text }) => [basename(path), text.split('\n')[0]]),
  );
});

test('the commands that run one test name a test that exists', () => {
  const text = textOf('CONTRIBUTING.md') + textOf('docs/design/testing.md');
  const commands = [...text.matchAll(/--test-name-pattern='(.*)' (\S+)/g)];
  assert.ok(commands.length > 0);
  for (const [, name = '', path = ''] of commands) assert.ok(read(path).includes(name), `${path}: ${name}`);
});
