import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  colourPaint,
  dispensable,
  plainPaint,
  renderColumns,
  renderTable,
  wrap,
} from '../../../../src/lib/text/table.ts';
import { fc } from '../../fast-check.ts';

test('renderTable() aligns columns and leaves no space at the end of a line', () => {
  const lines = renderTable(
    ['NAME', 'STATE', 'REASON'],
    [
      ['a-long-name', 'ok', ''],
      ['b', { text: 'refused', style: 'red' }, 'full'],
    ],
    plainPaint,
  );
  assert.deepEqual(lines, [
    'NAME         STATE    REASON', //
    'a-long-name  ok',
    'b            refused  full',
  ]);
});

test('renderTable() ignores colour codes when it aligns columns', () => {
  const lines = renderTable(['A', 'B'], [[{ text: 'x', style: 'red' }, 'y']], colourPaint);
  assert.deepEqual(lines, ['\u001b[1mA\u001b[22m  \u001b[1mB\u001b[22m', '\u001b[31mx\u001b[39m  y']);
});

test('renderColumns() replaces line breaks and escapes control characters in cells', () => {
  assert.deepEqual(renderColumns([['a\nb', '\u001b[2J']], plainPaint), ['a b  \\u{1b}[2J']);
  assert.deepEqual(renderColumns([], plainPaint), []);
  assert.deepEqual(renderColumns([['', '']], plainPaint), ['']);
});

const HEADER = ['NAME', 'ADDRESS', dispensable('EPOCH'), dispensable('HEIR'), 'REASON'];
const ROWS = [
  ['default/web', '192.0.2.10', '3', 'edge-2', 'no host is eligible now: edge-1 is drained'],
  ['default/dns', '192.0.2.11', '1', 'edge-1', ''],
];

test('renderTable() changes nothing where the terminal is wide enough', () => {
  assert.deepEqual(renderTable(HEADER, ROWS, plainPaint, 200), renderTable(HEADER, ROWS, plainPaint));
});

test('renderTable() leaves out dispensable columns first, then wraps the last one', () => {
  assert.deepEqual(renderTable(HEADER, ROWS, plainPaint, 64), [
    'NAME         ADDRESS     EPOCH  REASON',
    'default/web  192.0.2.10  3      no host is eligible now: edge-1',
    '                                is drained',
    'default/dns  192.0.2.11  1',
  ]);
  assert.deepEqual(renderTable(HEADER, ROWS, plainPaint, 56), [
    'NAME         ADDRESS     REASON',
    'default/web  192.0.2.10  no host is eligible now: edge-1',
    '                         is drained',
    'default/dns  192.0.2.11',
  ]);
});

test('renderTable() puts the last column below the row where nothing else helps', () => {
  assert.deepEqual(renderTable(HEADER, ROWS, plainPaint, 40), [
    'NAME         ADDRESS',
    '    REASON',
    'default/web  192.0.2.10',
    '    no host is eligible now: edge-1 is',
    '    drained',
    'default/dns  192.0.2.11',
  ]);
});

test('wrap() breaks between words, and a word that is too long by itself', () => {
  assert.deepEqual(wrap('ab cd abcdefghij k', 4), ['ab', 'cd', 'abcd', 'efgh', 'ij k']);
  assert.deepEqual(wrap('', 4), ['']);
  assert.deepEqual(wrap('abcd', 0), ['a', 'b', 'c', 'd']);
});

test('no line of a table is longer than the terminal is wide, as far as its cells are not', async () => {
  const text = fc.string({ maxLength: 60 });
  const row = fc.tuple(fc.string({ maxLength: 8 }), fc.string({ maxLength: 8 }), text, text, text);
  await fc.assert(
    fc.property(fc.array(row, { maxLength: 5 }), fc.integer({ min: 24, max: 120 }), (rows, width) => {
      for (const line of renderTable(HEADER, rows, plainPaint, width))
        assert.ok([...line].length <= width, line);
    }),
  );
});
