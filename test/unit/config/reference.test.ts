import assert from 'node:assert/strict';
import { test } from 'node:test';
import { configurationPage } from '../../../scripts/reference/configuration.ts';

test('configurationPage() shows the type and the default of a key, also a derived default and a required key', () => {
  const page = configurationPage();
  for (const start of [
    '| `port` | integer | `7946` | The UDP and TCP port',
    "| `node` | string | `host.name` in lower case | The name of this host's Node object in Kubernetes. |",
    '| `addresses` | list (up to 1000) | required |',
    '| `bfd` | string or boolean | BFD is disabled |',
  ])
    assert.ok(page.includes(`\n${start}`), start);
  assert.match(page, /\[external-ipam\.md\]\(\.\.\/external-ipam\.md\)/);
  assert.doesNotMatch(page, /\| +\||undefined/);
});
