import assert from 'node:assert/strict';
import { test } from 'node:test';
import manifest from '../../../package.json' with { type: 'json' };
import { PAGES } from './pages.ts';

test('the ADR on dependencies has one row for each package that lbd ships', () => {
  const text = PAGES.find(({ path }) => path === 'docs/adr/0022-dependencies.md')?.text ?? '';
  assert.deepEqual(text.match(/(?<=^\| `)[^`]+(?=` \|)/gm), Object.keys(manifest.dependencies));
});
