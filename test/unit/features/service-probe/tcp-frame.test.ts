import assert from 'node:assert/strict';
import { test } from 'node:test';
import { encodeFrame } from '../../../../src/features/common/tcp-frame.ts';
import { decodeReply } from '../../../../src/features/service-probe/reply-frame.ts';
import { internetChecksum } from '../../../../src/lib/checksum.ts';
import { ACK, RST, SYN } from '../../../../src/nft/fields.ts';
import { ip } from '../../ipam/fixtures.ts';
import { macOf } from './probing-hosts.ts';

for (const [family, vip, source] of [
  ['v4', '10.0.0.200', '10.0.0.2'],
  ['v6', 'fd00::200', 'fd00::2'],
] as const) {
  const from = { ip: ip(vip), port: 80 };
  const frameWith = (flags: number) =>
    encodeFrame(macOf('h1'), macOf('h2'), { from, to: { ip: ip(source), port: 40_000 }, flags });

  test(`decodeReply() reads only a whole SYN-ACK or reset over IP${family}`, () => {
    const value = { ethernetSource: macOf('h1'), from, toPort: 40_000, acknowledged: 0 };
    const synAck = frameWith(SYN | ACK);
    assert.deepEqual(decodeReply(family, synAck), { ok: true, value: { ...value, kind: 'accepted' } });
    assert.deepEqual(decodeReply(family, frameWith(RST | ACK)), {
      ok: true,
      value: { ...value, kind: 'refused' },
    });
    for (const flags of [SYN, ACK, RST]) assert.equal(decodeReply(family, frameWith(flags)).ok, false);
    const flagsEnd = synAck.length - 6;
    for (let length = 0; length < flagsEnd; length++)
      assert.equal(decodeReply(family, synAck.subarray(0, length)).ok, false, `${length}`);
  });

  if (family === 'v4')
    test('encodeFrame() fills in the checksum of the IPv4 header', () => {
      assert.equal(internetChecksum(frameWith(SYN).subarray(14, 34)), 0);
    });
}
