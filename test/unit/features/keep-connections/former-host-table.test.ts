import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  changeElements,
  hostMap,
  type MapElement,
} from '../../../../src/features/keep-connections/former-host-table.ts';
import type { IfIndex } from '../../../../src/iface/types.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { elementsOfDump } from '../../../../src/nft/dumps.ts';
import { decodeMessages, encodeBatch, type NetfilterRequest } from '../../../../src/nft/message.ts';
import { fc } from '../../fast-check.ts';

/** What Linux 6.18 answered to a dump of a map with one element, and then the end of the dump. The key is edited to today's layout. */
const DUMPED = Uint8Array.fromHex(
  [
    '940000000c0a020002000000b16c00000a000002080001006c6264000e000200',
    '6c6173742d686f737400000068000300640001001c0001001800010003ca9a3b',
    'fd0000000000000000000000000000011800020014000100fd00000000000000',
    '00000000000000022c0007000c000100636f756e746572001c0002000c000100',
    '00000000000001a40c0002000000000000000007',
  ].join(''),
);
const DONE = Uint8Array.fromHex('140000000300020002000000b16c000000000000');
const ELEMENT: MapElement = {
  map: 'last-host',
  ip: 'fd00::1' as Ip,
  ifIndex: 3 as IfIndex,
  host: 'fd00::2' as Ip,
};

test('map elements are decoded with their packet counts', () => {
  const messages = decodeMessages(Uint8Array.of(...DUMPED, ...DONE)) ?? [];
  assert.deepEqual(
    messages.flatMap((message) => elementsOfDump(hostMap('v6', 'last-host'), message)),
    [{ key: [ELEMENT.ifIndex, ELEMENT.ip], value: ELEMENT.host, isEnd: false, packets: 7, ageMs: 0 }],
  );
  assert.deepEqual(messages.at(-1), { kind: 'answer', sequence: 2, errno: 0 });
});

test('the decoder never throws, whatever the bytes', async () => {
  const sample = Uint8Array.of(...DUMPED, ...DONE);
  const changes = fc.array(fc.tuple(fc.nat(sample.length - 1), fc.nat(255)), { maxLength: 8 });
  await fc.assert(
    fc.property(changes, fc.nat(sample.length), (changed, length) => {
      const bytes = sample.slice(0, length);
      for (const [at, value] of changed) if (at < length) bytes[at] = value;
      for (const message of decodeMessages(bytes) ?? []) elementsOfDump(hostMap('v6', 'last-host'), message);
    }),
  );
});

/** The messages as `nft` itself sent them for such a change, read with strace, but with today's table name and key. */
test('an element is added and deleted as nft does it', () => {
  const element: MapElement = {
    map: 'last-host',
    ip: '10.9.1.1' as Ip,
    ifIndex: 3 as IfIndex,
    host: '10.9.0.11' as Ip,
  };
  const key = '10000180' + '0c000100' + '03ca9a3b' + '0a090101';
  const data = '0c000280' + '08000100' + '0a09000b';
  const head = '02000000' + '09000100' + '6c62642000000000' + '0e000200' + '6c6173742d686f73740000' + '00';
  const elementOf = (body: string) => {
    const inside = `${lengthOf(body)}0180${body}`;
    return `${lengthOf(inside)}0380${inside}`;
  };
  const message = (requests: Iterable<NetfilterRequest>) => {
    const [, change] = encodeBatch(requests, 2);
    return change?.subarray(16).toHex();
  };
  assert.equal(message(changeElements('v4', [], [element])), head + elementOf(key + data));
  assert.equal(message(changeElements('v4', [element], [])), head + elementOf(key));
});

/** The length field of an attribute with these bytes. */
function lengthOf(hex: string): string {
  return new Uint8Array(Uint16Array.of(hex.length / 2 + 4).buffer).toHex();
}

test('thousands of elements are split across messages, because an attribute holds at most 64 KiB', () => {
  const elements = Array.from({ length: 1_200 }, (_, index) => ({
    ...ELEMENT,
    ip: `fd00::1:${index.toString(16)}` as Ip,
  }));
  const [, ...parts] = encodeBatch(changeElements('v6', [], elements), 2);
  assert.equal(parts.length, 3 + 1);
  for (const part of parts) assert.ok(part.length <= 65_536);
});
