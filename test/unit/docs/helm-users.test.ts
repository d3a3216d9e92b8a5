/** The manual also serves readers who installed with Helm and never log in to a node. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { helmSteps, manualCommands } from '../../support/quick-start.ts';
import { blocksOf, sectionOf, textOf, USER_PAGES } from './pages.ts';

/** These have separate sections for Helm, or are about one way to run lbd. */
const EXEMPT_PAGES = [
  'README.md',
  'docs/quick-start.md',
  'docs/packages.md',
  'docs/helm.md',
  'docs/migrating.md',
  'docs/monitoring.md',
];

for (const [step, link] of [
  [/\/etc\/lbd\.toml|lbctl reload|restart lbd\b/, 'helm.md#configure'],
  [/(?:password|token)_file/, 'helm.md#use-secrets'],
  [/lbctl keys/, 'helm.md#manage-the-gossip-key'],
  [/packages\.md#upgrade/, 'helm.md#upgrade-and-roll-back'],
] as const)
  test(`a page with ${step} sends Helm users to ${link}`, () => {
    const pages = USER_PAGES.filter(({ path, text }) => !EXEMPT_PAGES.includes(path) && step.test(text));
    assert.ok(pages.length > 0);
    assert.deepEqual(
      pages.filter(({ text }) => !text.includes(`](${link})`)).map(({ path }) => path),
      [],
    );
  });

test('helm.md#configure also says how to apply a change, so other pages need only that link', () => {
  const section = sectionOf('docs/helm.md', 'Configure');
  assert.match(section, /^### Apply a change$/m);
  assert.ok(blocksOf(section).some(({ text }) => text.startsWith('helm upgrade ')));
});

test('troubleshooting begins with kubectl commands that a lab runs', () => {
  const [first] = blocksOf(textOf('docs/troubleshooting.md'));
  assert.ok(first);
  const tested = [
    ...manualCommands('reference/status-config-map.md', 'Read the summary'),
    ...manualCommands('troubleshooting.md', 'EXTERNAL-IP stays pending'),
  ].flat();
  for (const command of first.text.trim().split('\n')) {
    assert.match(command, /^kubectl /);
    assert.ok(tested.includes(command), command);
  }
});

test("each distribution has a command that can replace the quick start's import", () => {
  const rows = [...textOf('docs/compatibility.md').matchAll(/^\| (\w+)[^|]*\| `(.* images import -)` \|$/gm)];
  assert.deepEqual(
    rows.map(([, name]) => name),
    ['kubeadm', 'k3s', 'RKE2', 'k0s', 'MicroK8s'],
  );
  assert.ok(helmSteps().some((command) => command.includes(` ${rows[0]?.[2]};`)));
});
