import assert from 'node:assert/strict';
import { it } from 'node:test';
import type { Ip } from '../../../src/lib/ip.ts';
import {
  copyKey,
  DUMP_ALL_ENTRIES,
  decodeEntry,
  deleteEntry,
  dumpEntriesBy,
  hasSeenReply,
  isTcpEstablished,
  tupleIp,
  tuplePort,
  tupleProtocol,
} from '../../../src/nft/conntrack-codec.ts';
import { encodeRequest } from '../../../src/nft/message.ts';

const bytes = (...hex: string[]) => Uint8Array.from(Buffer.from(hex.join(''), 'hex'));

// Entries that `conntrack -I` created, as Linux 7.3 dumped them on a little-endian machine. The same kernel accepted the delete requests.
const TCP_DNAT = bytes(
  '340001801400018008000100c0000207080002000a0000c81c0002800500010006000000060002009c40000006000300',
  '005000003400028014000180080001000af4010208000200c00002071c0002800500010006000000060002001f900000',
  '060003009c400000080003000000000e080008000000000008000c0061a85ee508000b00000000010800070000000257',
  '300004802c000180050001000300000005000200000000000500030000000000060004000a000000060005000a000000',
  '1c001880080001000000000008000200000000000800030000000000',
);
const DELETE_TCP_DNAT = bytes(
  '5000000002010500010000000000000002000000340001801400018008000100c0000207080002000a0000c81c000280',
  '0500010006000000060002009c400000060003000050000008000c0061a85ee5',
);
const UDP_SNAT = bytes(
  '4c0001802c00018014000300fd0000000000000000000000000000021400040020010db8000000000000000000000053',
  '1c0002800500010011000000060002001388000006000300003500004c0002802c0001801400030020010db800000000',
  '00000000000000531400040020010db80000000000000000000002001c00028005000100110000000600020000350000',
  '06000300ee4800000800030000000008080008000000000008000c007845983908000b00000000010800070000000257',
  '1c001880080001000000000008000200000000000800030000000000',
);
const DELETE_UDP_SNAT = bytes(
  '680000000201050001000000000000000a0000004c0001802c00018014000300fd000000000000000000000000000002',
  '1400040020010db80000000000000000000000531c000280050001001100000006000200138800000600030000350000',
  '08000c0078459839',
);

function decode(attributes: Uint8Array) {
  const entry = decodeEntry({ kind: 'object', sequence: 1, type: 0x100, attributes });
  if (entry === undefined) return undefined;
  const endpoints = (tuple: Uint8Array) =>
    (['source', 'destination'] as const).map((end) => `${tupleIp(tuple, end)} ${tuplePort(tuple, end)}`);
  return {
    fields: {
      protocol: tupleProtocol(entry.original),
      original: endpoints(entry.original),
      reply: endpoints(entry.reply),
      hasSeenReply: hasSeenReply(entry),
      isTcpEstablished: isTcpEstablished(entry),
    },
    key: copyKey(entry),
  };
}

it('decodes an established IPv4 TCP connection with DNAT', () => {
  assert.deepEqual(decode(TCP_DNAT)?.fields, {
    protocol: 6,
    original: ['192.0.2.7 40000', '10.0.0.200 80'],
    reply: ['10.244.1.2 8080', '192.0.2.7 40000'],
    hasSeenReply: true,
    isTcpEstablished: true,
  });
});

it('decodes an unreplied IPv6 UDP flow with SNAT', () => {
  assert.deepEqual(decode(UDP_SNAT)?.fields, {
    protocol: 17,
    original: ['fd00::2 5000', '2001:db8::53 53'],
    reply: ['2001:db8::53 53', '2001:db8::200 61000'],
    hasSeenReply: false,
    isTcpEstablished: false,
  });
});

it('does not decode an acknowledgement as an entry', () => {
  assert.equal(decodeEntry({ kind: 'answer', sequence: 1, errno: 0 }), undefined);
});

it('a truncated entry has either the right tuples and key, or none', () => {
  for (const attributes of [TCP_DNAT, UDP_SNAT]) {
    const whole = decode(attributes);
    const tuplesBytes = 2 * (attributes[0] ?? 0);
    for (let length = 0; length < attributes.length; length += 1) {
      const truncated = decode(attributes.subarray(0, length));
      assert.equal(truncated === undefined, length < tuplesBytes, `${length} bytes`);
      if (truncated === undefined) continue;
      assert.deepEqual(truncated.fields.original, whole?.fields.original);
      assert.deepEqual(truncated.fields.reply, whole?.fields.reply);
      if (truncated.key !== undefined) assert.deepEqual(truncated.key, whole?.key);
    }
  }
});

it('does not throw when any byte of an entry is corrupt', () => {
  for (const attributes of [TCP_DNAT, UDP_SNAT])
    for (const index of attributes.keys())
      for (const value of [0, 5, 0xff]) assert.doesNotThrow(() => decode(attributes.with(index, value)));
});

it('encodes a delete request after the receive buffer has been overwritten', () => {
  for (const [family, attributes, request] of [
    ['v4', TCP_DNAT, DELETE_TCP_DNAT],
    ['v6', UDP_SNAT, DELETE_UDP_SNAT],
  ] as const) {
    const buffer = attributes.slice();
    const key = decode(buffer)?.key;
    buffer.fill(0);
    assert.deepEqual(key && encodeRequest(deleteEntry(family, key), 1), request);
  }
});

it('encodes dump requests with and without a filter', () => {
  assert.deepEqual(encodeRequest(DUMP_ALL_ENTRIES, 1), bytes('1400000001010103010000000000000000000000'));
  assert.deepEqual(
    encodeRequest(dumpEntriesBy('original-source', '10.244.1.2' as Ip), 1),
    bytes('3000000001010103010000000000000002000000100001800c000180080001000af401020c0019800800010001000000'),
  );
  assert.deepEqual(
    encodeRequest(dumpEntriesBy('reply-destination', '2001:db8::200' as Ip), 1),
    bytes(
      '3c0000000101010301000000000000000a0000001c000280180001801400040020010db8000000000000000000000200',
      '0c0019800800020002000000',
    ),
  );
});
