import assert from 'node:assert/strict';
import { Readable } from 'node:stream';
import { test } from 'node:test';
import { readJsonLines } from '../../../../../src/features/ebpf/io/json-lines.ts';
import { MAX_LINE_BYTES } from '../../../../../src/features/ebpf/protocol.ts';

const read = (...chunks: readonly Buffer[]) => Array.fromAsync(readJsonLines(Readable.from(chunks)));

test('readJsonLines() returns complete lines, wherever the chunks end', async () => {
  const bytes = Buffer.from('"ü"\n[1]\n{"cut');
  for (let at = 1; at < bytes.length; at++)
    assert.deepEqual(await read(bytes.subarray(0, at), bytes.subarray(at)), ['ü', [1]]);
});

test('readJsonLines() refuses a line past the limit', async () => {
  await assert.rejects(read(Buffer.alloc(MAX_LINE_BYTES), Buffer.alloc(1)), /expected a line of at most/);
});
