import assert from 'node:assert/strict';
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { PROBLEM_KINDS } from '../../../src/daemon/messages/problems/problem-codes.ts';
import { LOG_EVENTS } from '../../../src/lib/log/log-events.ts';
import { MOVE_REASONS } from '../../../src/lib/text/move-reasons.ts';
import { ROOT, textOf } from './pages.ts';

const quotedIn = (text: string): readonly string[] => text.match(/(?<=`)[\w./-]+(?=`)/g) ?? [];

const PAGE = textOf('docs/design/ownership.md');
const MECHANISMS = [...PAGE.matchAll(/^\| (\d+) \|[^|]+\|[^|]+\|([^|]+)\| `([^`]+\.ts)` \|$/gm)].map(
  ([, row, logged = '', file = '']) => ({ row: Number(row), logged: quotedIn(logged), file }),
);

test('the ownership page has a row for each reason of a move', () => {
  const listed = new Set(MECHANISMS.flatMap(({ logged }) => logged));
  const missing = Object.keys(MOVE_REASONS).filter((reason) => !listed.has(reason));
  // These two say that this host does not know the mechanism.
  assert.deepEqual(missing, ['released', 'unknown']);
});

test('the rows of the ownership page name existing files, reasons, log events and problems', () => {
  const names = new Set([MOVE_REASONS, LOG_EVENTS, PROBLEM_KINDS].flatMap((table) => Object.keys(table)));
  for (const [index, { row, logged, file }] of MECHANISMS.entries()) {
    assert.equal(row, index + 1, 'expected consecutive rows');
    assert.ok(existsSync(join(ROOT, 'src', file)), `expected src/${file} to exist`);
    for (const name of logged) assert.ok(names.has(name), `expected lbd to log ${name}`);
  }
});

test('the troubleshooting page links to the ownership page', () => {
  assert.match(textOf('docs/troubleshooting.md'), /\]\(design\/ownership\.md/);
});
