import assert from 'node:assert/strict';
import { test } from 'node:test';
import { counterOfRule } from '../../../src/nft/dumps.ts';
import { fc } from '../fast-check.ts';

/** The two rules of the chain `to-10.0.0.2`, as Linux 6.18 lists them: the one for new connections, and that for all packets. */
const FIRST_PACKETS = Uint8Array.fromHex(
  [
    '080001006c62640010000200746f2d31302e302e302e32000c00030000000000000000132c0104002400010009000100',
    '6d6574610000000014000200080002000000001008000100000000012c00010008000100636d70002000020008000100',
    '0000000108000200000000000c0003000500010006000000340001000c0001007061796c6f6164002400020008000100',
    '000000010800020000000002080003000000000d08000400000000014c0001000c00010062697477697365003c000200',
    '08000100000000010800020000000001080003000000000108000600000000000c00040005000100120000000c000500',
    '05000100000000002c00010008000100636d700020000200080001000000000108000200000000000c00030005000100',
    '020000002c0001000c000100636f756e746572001c0002000c00010000000000000001a40c0002000000000000000007',
    '1600070000106e657720636f6e6e656374696f6e73000000',
  ].join(''),
);
const ALL_PACKETS = Uint8Array.fromHex(
  [
    '080001006c62640010000200746f2d31302e302e302e32000c00030000000000000000140c0006000000000000000013',
    'b00004002c0001000c000100636f756e746572001c0002000c00010000000001000000ff0c0002000000000000000021',
    '2c0001000e000100696d6d6564696174650000001800020008000100000000010c00020008000100010000002c000100',
    '0e000100696d6d6564696174650000001800020008000100000000020c000200080001000a0000022800010008000100',
    '667764001c000200080001000000000108000200000000020800030000000002',
  ].join(''),
);

function passed(attributes: Uint8Array) {
  return counterOfRule({ kind: 'object', sequence: 1, type: 0, attributes });
}

test('counterOfRule() reads a counter, and whether a match precedes it', () => {
  assert.deepEqual(passed(FIRST_PACKETS), {
    chain: 'to-10.0.0.2',
    packets: 7,
    bytes: 420,
    isConditional: true,
  });
  assert.deepEqual(passed(ALL_PACKETS), {
    chain: 'to-10.0.0.2',
    packets: 33,
    bytes: 2 ** 32 + 255,
    isConditional: false,
  });
  assert.equal(passed(new Uint8Array(0)), undefined);
});

test('counterOfRule() never throws, whatever the bytes', async () => {
  const at = fc.integer({ min: 0, max: ALL_PACKETS.length - 1 });
  await fc.assert(
    fc.property(at, fc.integer({ min: 0, max: 255 }), at, (index, value, end) => {
      passed(ALL_PACKETS.with(index, value).subarray(0, end));
    }),
  );
});
