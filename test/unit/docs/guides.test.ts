import assert from 'node:assert/strict';
import { test } from 'node:test';
import { sectionOf } from './pages.ts';

test("the steps for a node's new IP name the keys that can hold the old one, and the wait for connections", () => {
  const steps = sectionOf('docs/maintenance.md', "Change a node's IP");
  for (const key of ['allow', 'bind', 'listen', 'seeds', 'source'])
    assert.ok(steps.includes(`\`${key}\``), key);
  assert.match(steps, /\(#wait-for-open-connections\)/);
});
