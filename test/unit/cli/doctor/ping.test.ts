import assert from 'node:assert/strict';
import { test } from 'node:test';
import { echoRequest, isReply } from '../../../../src/cli/doctor/ping.ts';

test('echoRequest() has the checksum of RFC 1071', () => {
  assert.equal(Buffer.from(echoRequest('v4', 0x1234, 1, 2)).toString('hex'), '0800e5ca123400010000');
  assert.equal(Buffer.from(echoRequest('v6', 0x1234, 1, 2)).toString('hex'), '80000000123400010000');
});

test('isReply() recognizes the replies to this process behind the IP header', () => {
  const header = Buffer.from('45000024000000004001000000000000000000', 'hex');
  const packet = (type: number, identifier: number) =>
    Buffer.concat([
      header,
      Buffer.alloc(1),
      Buffer.from([type, 0, 0, 0, identifier >> 8, identifier & 255, 0, 1]),
    ]);
  assert.equal(isReply('v4', packet(0, 0x1234), 0x1234), true);
  assert.equal(isReply('v4', packet(0, 0x4321), 0x1234), false);
  assert.equal(isReply('v4', packet(8, 0x1234), 0x1234), false);
  assert.equal(isReply('v4', Buffer.from('0000000043210001', 'hex'), undefined), true);
  assert.equal(isReply('v6', Buffer.from('8100000012340001', 'hex'), 0x1234), true);
  assert.equal(isReply('v6', Buffer.from('8100', 'hex'), undefined), false);
});
