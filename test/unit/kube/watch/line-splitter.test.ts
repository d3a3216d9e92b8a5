import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { LINE_TOO_LONG, LineSplitter } from '../../../../src/kube/watch/line-splitter.ts';
import { fc } from '../../fast-check.ts';

describe('LineSplitter', () => {
  it('returns the same lines however the stream is split, also inside a UTF-8 sequence', async () => {
    const line = fc.string({ unit: 'grapheme', minLength: 1 }).filter((text) => !/[\n\uFEFF]/.test(text));
    await fc.assert(
      fc.property(
        fc.array(line),
        fc.iterator(fc.integer({ min: 1, max: 7 }), { minLength: Infinity }),
        (lines, sizes) => {
          const bytes = new TextEncoder().encode(lines.map((text) => `${text}\n`).join(''));
          const splitter = new LineSplitter(10_000);
          const seen: string[] = [];
          for (let at = 0; at < bytes.length;) {
            const size = sizes.next().value ?? 1;
            const got = splitter.push(bytes.subarray(at, at + size));
            assert.ok(got !== LINE_TOO_LONG);
            seen.push(...got);
            at += size;
          }
          assert.deepEqual(seen, lines);
        },
      ),
    );
  });

  it('refuses a line over its limit, whether complete or in pieces', () => {
    assert.equal(new LineSplitter(4).push(new TextEncoder().encode('12345\n')), LINE_TOO_LONG);
    const splitter = new LineSplitter(4);
    assert.deepEqual(splitter.push(new TextEncoder().encode('123')), []);
    assert.equal(splitter.push(new TextEncoder().encode('45')), LINE_TOO_LONG);
    assert.deepEqual(new LineSplitter(4).push(new TextEncoder().encode('1234\n\n5\n')), ['1234', '5']);
  });
});
