import assert from 'node:assert/strict';
import { test } from 'node:test';
import { sectionOf, textOf } from './pages.ts';

/** About ten minutes of reading. Words are counted as `wc -w` does. */
const MAX_WORDS = 2_000;

for (const guide of ['high-availability', 'maintenance', 'compatibility', 'layer2', 'bgp'])
  test(`docs/${guide}.md can be read in under ten minutes`, () => {
    const words = textOf(`docs/${guide}.md`).match(/\S+/g)?.length ?? 0;
    assert.ok(words < MAX_WORDS, `${words} words: move trade-offs and rare cases to docs/reference`);
  });

test("the steps for a node's new IP name the keys that can hold the old one, and the wait for connections", () => {
  const steps = sectionOf('docs/maintenance.md', "Change a node's IP");
  for (const key of ['allow', 'bind', 'listen', 'seeds', 'source'])
    assert.ok(steps.includes(`\`${key}\``), key);
  assert.match(steps, /\(#wait-for-open-connections\)/);
});
