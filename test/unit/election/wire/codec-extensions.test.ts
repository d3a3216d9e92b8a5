import assert from 'node:assert/strict';
import { test } from 'node:test';
import { PACKET_OVERHEAD_BYTES } from '../../../../src/election/io/crypto/sealer.ts';
import type { MemberMeta, MemberName } from '../../../../src/election/types.ts';
import { decodeMessage, encodeMessage, updateBytes } from '../../../../src/election/wire/codec.ts';
import { MAX_COUNTER, MAX_NAME_BYTES } from '../../../../src/election/wire/codec-fields.ts';
import { encodeMeta } from '../../../../src/election/wire/codec-meta.ts';
import {
  type Gossip,
  MAX_EXTENSIONS,
  MAX_META_BYTES,
  MAX_PACKET_BYTES,
  MAX_UPDATES_BYTES,
  type MemberUpdate,
} from '../../../../src/election/wire/message.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { decodeMeta, metaWith, withoutExtensions } from '../../../support/gossip-meta.ts';

const NAME = 'a'.repeat(MAX_NAME_BYTES) as MemberName;
const PLAIN = withoutExtensions(metaWith({ endpoint: { ip: '2001:db8::1' as Ip, port: 7946 } }));
/** The flags, the weight, the digest and the lifetime end a plain meta. */
const FLAGS_FROM_END = 1 + 2 + 4 + 4;
/** The count, the type and a length of two bytes leave this much for the value of a single field. */
const LONGEST_VALUE = MAX_META_BYTES - encodeMeta(PLAIN).length - 4;

function alive(meta: MemberMeta): MemberUpdate {
  return {
    kind: 'member',
    name: NAME,
    incarnation: 1,
    state: 'alive',
    meta,
    by: undefined,
    failure: undefined,
  };
}

function gossip(meta: MemberMeta): Gossip {
  return { kind: 'gossip', from: NAME, updates: [alive(meta)] };
}

/** A message with `PLAIN`, these flags, and `hex` after the lifetime. */
function withTail(hex: string, flags = 0x08): Buffer {
  const plain = Buffer.from(encodeMessage(gossip(PLAIN)));
  plain[plain.length - FLAGS_FROM_END] = flags;
  return Buffer.concat([plain, Buffer.from(hex, 'hex')]);
}

function emptyFields(count: number): string {
  return Buffer.from([count, ...Array.from({ length: count }, (_, type) => [type, 0]).flat()]).toString(
    'hex',
  );
}

/** `length` is at least 128, so its varint has two bytes. */
function oneField(length: number): string {
  return Buffer.from([1, 7, 0x80 | (length % 128), length >> 7]).toString('hex') + 'ab'.repeat(length);
}

function codeOf(bytes: Uint8Array): string {
  const decoded = decodeMessage(bytes);
  return decoded.ok ? 'accepted' : decoded.error.code;
}

test('unknown extension fields are forwarded and counted, and do not share memory with the packet', () => {
  const tail = '02' + '0700' + 'ff02cafe';
  const packet = withTail(tail);
  const decoded = decodeMessage(packet);
  packet.fill(0);
  assert.ok(decoded.ok && decoded.value.kind === 'gossip');
  assert.deepEqual(Buffer.from(encodeMessage(decoded.value)), withTail(tail));
  assert.deepEqual(decoded.value.updates.map(updateBytes), [updateBytes(alive(PLAIN)) + tail.length / 2]);
});

test('decodeMessage() refuses a message that ends anywhere in the extension fields as truncated', () => {
  const tail = `03${'0100'}${'0201ff'}${'038001'}${'ab'.repeat(128)}`;
  assert.equal(codeOf(withTail(tail)), 'accepted');
  for (let digits = 0; digits < tail.length; digits += 2)
    assert.equal(codeOf(withTail(tail.slice(0, digits))), 'truncated', `after ${digits / 2} bytes`);
});

test('decodeMessage() accepts extension fields up to the limits, and refuses others with a reason', () => {
  const cases: readonly (readonly [string, Uint8Array, string])[] = [
    ['the most fields', withTail(emptyFields(MAX_EXTENSIONS)), 'accepted'],
    ['one field more', withTail(emptyFields(MAX_EXTENSIONS + 1)), 'limit'],
    ['the flag without a field', withTail(emptyFields(0)), 'limit'],
    ['the largest metadata', withTail(oneField(LONGEST_VALUE)), 'accepted'],
    ['one byte more', withTail(oneField(LONGEST_VALUE + 1)), 'limit'],
    ['a length of 4 GB', withTail('01' + '07' + 'ffffffff0f'), 'limit'],
    ['a length in a longer form', withTail('01' + '07' + '8000'), 'value'],
    ['a repeated type', withTail('02' + '0700' + '0700'), 'value'],
    ['descending types', withTail('02' + '0700' + '0600'), 'value'],
    ['fields without the flag', withTail(emptyFields(1), 0), 'trailing'],
    ['the next flag', withTail('', 0x10), 'value'],
  ];
  for (const [what, bytes, code] of cases) assert.equal(codeOf(bytes), code, what);
});

test('the largest update with extension fields fits the largest kind of packet', () => {
  const meta = decodeMeta(withTail(oneField(LONGEST_VALUE)).subarray(-MAX_META_BYTES));
  assert.equal(encodeMeta(meta).length, MAX_META_BYTES);
  const failure = { why: 'silent', silentMs: 1, lifetimeLeftMs: 1 } as const;
  const update: MemberUpdate = {
    ...alive(meta),
    incarnation: MAX_COUNTER,
    state: 'suspect',
    by: NAME,
    failure,
  };
  assert.ok(updateBytes(update) <= MAX_UPDATES_BYTES);
  const request = { from: NAME, seq: MAX_COUNTER, target: NAME, targetEndpoint: PLAIN.endpoint };
  const { length } = encodeMessage({ kind: 'ping-request', ...request, updates: [update] });
  assert.ok(length + PACKET_OVERHEAD_BYTES <= MAX_PACKET_BYTES, `${length} bytes`);
});

test('decodeMessage() never throws on a changed byte in the extension fields, and forwards what it accepts unchanged', () => {
  const tail = `03${'0100'}${'0201ff'}${'0303000100'}`;
  const start = withTail('').length;
  for (let at = start; at < start + tail.length / 2; at++)
    for (let byte = 0; byte <= 255; byte++) {
      const packet = withTail(tail).fill(byte, at, at + 1);
      const decoded = decodeMessage(packet);
      if (decoded.ok) assert.deepEqual(Buffer.from(encodeMessage(decoded.value)), packet);
    }
});
