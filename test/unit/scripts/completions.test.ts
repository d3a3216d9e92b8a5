import assert from 'node:assert/strict';
import { mkdirSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { programs } from '../../../scripts/debian/commands.ts';
import { bashCompletion, zshCompletion } from '../../../scripts/debian/completions.ts';
import { skipWithout } from '../../artifacts/support/built.ts';
import { completed, type Shell } from '../../artifacts/support/shells.ts';
import { IS_TEST_ALL } from '../../support/level.ts';
import { temporaryDirectory } from '../cli/support/fake-daemon.ts';

const LBCTL = `#!/bin/sh
case "$2" in pools) echo public ;; namespaces) echo shop ;; *) printf '%s\\n' fd77::200 203.0.113.10 ;; esac
`;

/** Asserts what the shell offers at the end of each line. */
function assertOffers(
  t: TestContext,
  shell: Shell,
  expected: Readonly<Record<string, readonly string[]>>,
): void {
  const tree = temporaryDirectory(t);
  const put = (path: string, text: string): void => {
    mkdirSync(dirname(join(tree, path)), { recursive: true });
    writeFileSync(join(tree, path), text);
  };
  for (const program of Object.values(programs())) {
    put(`usr/share/bash-completion/completions/${program.name}`, bashCompletion(program));
    put(`usr/share/zsh/vendor-completions/_${program.name}`, zshCompletion(program));
  }
  put('work/file.toml', '');
  const lines = Object.keys(expected);
  const offered = completed(shell, tree, join(tree, 'work'), lines, LBCTL);
  assert.deepEqual(
    Object.fromEntries(lines.map((line, index) => [line, [...new Set(offered[index])]])),
    expected,
  );
}

test('bash completes an IPv6 address with the part after the last colon typed', (t) => {
  assertOffers(t, 'bash', {
    'lbctl explain fd': ['fd77::200'],
    'lbctl explain fd77:': [':200'],
    'lbctl explain fd77::2': ['200'],
  });
});

for (const shell of IS_TEST_ALL ? (['bash', 'zsh'] as const) : (['bash'] as const)) {
  const options = { skip: skipWithout(shell) };

  test(`${shell} completes the value of an option after "=" as after a space`, options, (t) => {
    assertOffers(t, shell, {
      'lbctl reassign --pool p': ['public'],
      'lbctl reassign --pool=': ['public'],
      'lbctl reassign --pool=p': ['public'],
      'lbctl doctor --config=fi': ['file.toml'],
      'lbctl --socket=x reassign --pool=p': ['public'],
    });
  });

  test(`${shell} completes an option after one whose value may be left out`, options, (t) => {
    assertOffers(t, shell, {
      'lbctl status --watch --js': ['--json'],
      'lbctl config show --file fi': ['file.toml'],
    });
  });

  test(`${shell} completes the output format and a namespace`, options, (t) => {
    assertOffers(t, shell, {
      'lbctl status -o ': ['json'],
      'lbctl explain -n ': ['shop'],
      'lbctl rel': ['reload'],
    });
  });

  test(`${shell} completes a command after "help"`, options, (t) => {
    assertOffers(t, shell, { 'lbctl help expl': ['explain'], 'lbctl config help ch': ['check'] });
  });
}
