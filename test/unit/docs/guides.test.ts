import assert from 'node:assert/strict';
import { test } from 'node:test';
import { textOf } from './pages.ts';

/** About ten minutes of reading. Words are counted as `wc -w` does. */
const MAX_WORDS = 2_000;

for (const guide of ['high-availability', 'maintenance', 'compatibility', 'layer2', 'bgp'])
  test(`docs/${guide}.md can be read in under ten minutes`, () => {
    const words = textOf(`docs/${guide}.md`).match(/\S+/g)?.length ?? 0;
    assert.ok(words < MAX_WORDS, `${words} words: move trade-offs and rare cases to docs/reference`);
  });
