import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type DhcpReply, decodeDhcp, encodeDhcp } from '../../../../src/features/dhcp/dhcp-codec.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import type { Mac } from '../../../../src/lib/mac.ts';
import { fc, runs } from '../../fast-check.ts';
import * as frames from '../../iface/frame-vectors.ts';
import { bytes, hex } from '../../iface/frames.ts';
import { ANSWERS, CLIENT, SERVER } from './dhcp-vectors.ts';

const NIC = '02:00:00:00:00:02' as Mac;
const IDENTITY = { mac: CLIENT, hostName: 'lbd-shop-web' };
const IP = '10.77.0.150' as Ip;
const XID = 0x0102_0304;
/** In a frame of 20 bytes of IPv4 header: the BOOTP message, and where its options begin. */
const [BOOTP, OPTIONS] = [42, 282];

function decoded(frame: Uint8Array): DhcpReply {
  const result = decodeDhcp(frame);
  assert.ok(result.ok, JSON.stringify(result));
  return result.value;
}

type Answers = { readonly offer: string; readonly ack: string; readonly nak?: string };
const CAPTURED: readonly (readonly [string, Answers])[] = Object.entries(ANSWERS);

for (const [server, { offer, ack, nak }] of CAPTURED) {
  test(`decodeDhcp() decodes the replies of ${server}`, () => {
    const given = { client: CLIENT, server: SERVER, ip: IP, leaseMs: 3_600_000 };
    const texts = [offer, ack, ...(nak === undefined ? [] : [nak])];
    const answers = texts.map((text) => decoded(bytes(text)));
    const seen = answers.map(({ type, clientMac, server: from, ip, leaseMs }) => {
      return { type, client: clientMac, server: from, ip, leaseMs };
    });
    const refused = { type: 'nak', client: CLIENT, server: SERVER, ip: '0.0.0.0', leaseMs: 0 };
    const expected = [{ type: 'offer', ...given }, { type: 'ack', ...given }, refused];
    assert.deepEqual(seen, expected.slice(0, texts.length));
  });
}

test('encodeDhcp() has the NIC as the sender, and the Service as the client', () => {
  const frame = encodeDhcp(NIC, IDENTITY, { type: 'request', xid: XID, ip: IP, server: SERVER });
  const mac = CLIENT.replaceAll(':', '');
  assert.equal(hex(frame.subarray(0, 14)), 'ffffffffffff0200000000020800');
  // BOOTREQUEST over Ethernet, with the broadcast flag and no address.
  assert.equal(hex(frame.subarray(BOOTP, BOOTP + 34)), `0101060001020304000080${'00'.repeat(17)}${mac}`);
  const options = [
    '350103',
    `3d0701${mac}`,
    '32040a4d0096',
    `3604${hex(Uint8Array.from(SERVER.split('.'), Number))}`,
    `0c0c${hex(new TextEncoder().encode('lbd-shop-web'))}`,
    '370401033336',
    'ff',
  ].join('');
  assert.equal(hex(frame.subarray(OPTIONS)).replace(/(?:00)+$/, ''), options);
  assert.ok(frame.length >= BOOTP + 300);
});

test('encodeDhcp() gives a release its address in ciaddr, and a decline in option 50 (RFC 2131, table 5)', () => {
  const [release, decline] = (['release', 'decline'] as const).map((type) =>
    hex(encodeDhcp(NIC, IDENTITY, { type, xid: XID, ip: IP, server: SERVER })),
  );
  const ciaddr = [2 * (BOOTP + 12), 2 * (BOOTP + 16)] as const;
  assert.equal(release?.slice(...ciaddr), '0a4d0096');
  assert.doesNotMatch(release ?? '', /32040a4d0096/);
  assert.equal(decline?.slice(...ciaddr), '00000000');
  assert.match(decline ?? '', /32040a4d0096/);
});

test("decodeDhcp() rejects a frame that is not a server's reply, and says why", () => {
  const { ack } = ANSWERS.dnsmasq;
  const altered = (at: number, ...values: readonly number[]) => {
    const frame = bytes(ack);
    frame.set(values, at);
    return frame;
  };
  const withOptions = (...values: readonly number[]) => altered(OPTIONS, ...values, 255);
  const cases: readonly (readonly [string, Uint8Array])[] = [
    ['truncated', new Uint8Array(0)],
    ['truncated', bytes(ack).subarray(0, 200)],
    // A header of 16 bytes, and lengths of UDP that are too short and too long.
    ['truncated', altered(14, 0x44)],
    ['truncated', altered(38, 0, 7)],
    ['truncated', altered(38, 0xff, 0xff)],
    ['truncated', altered(38, 0, 100)],
    ['not-dhcp', bytes(frames.arpReply)],
    ['not-dhcp', altered(14, 0x65)],
    ['not-dhcp', altered(23, 6)],
    ['not-dhcp', altered(36, 0, 67)],
    ['not-dhcp', altered(BOOTP, 1)],
    ['not-dhcp', altered(OPTIONS - 4, 0)],
    ['not-dhcp', encodeDhcp(NIC, IDENTITY, { type: 'discover', xid: XID, ip: undefined, server: undefined })],
    ['fragment', altered(20, 0x20)],
    ['fragment', altered(20, 0, 1)],
    ['other-client', altered(BOOTP + 1, 32)],
    ['other-client', altered(BOOTP + 2, 16)],
    // Without a type, without a server, with an unknown type, with an option beyond the end.
    ['bad-option', withOptions()],
    ['bad-option', withOptions(53, 1, 5)],
    ['bad-option', withOptions(53, 1, 9, 54, 4, 10, 0, 0, 1)],
    ['bad-option', withOptions(53, 0, 54, 4, 10, 0, 0, 1)],
    ['bad-option', withOptions(53, 1, 5, 54, 3, 10, 0, 0)],
    ['bad-option', altered(OPTIONS, 200, 255, ...Array<number>(30).fill(200))],
    ['no-lease', withOptions(53, 1, 5, 54, 4, 10, 0, 0, 1)],
    ['no-lease', withOptions(53, 1, 5, 54, 4, 10, 0, 0, 1, 51, 4, 0, 0, 0, 0)],
    ['no-lease', altered(BOOTP + 16, 0, 0, 0, 0)],
  ];
  for (const [index, [code, frame]] of cases.entries()) {
    const result = decodeDhcp(frame);
    assert.equal(result.ok ? 'taken' : result.error.code, code, `case ${index}`);
  }
});

test('decodeDhcp() decodes permanent leases, and skips padding', () => {
  const frame = bytes(ANSWERS.dnsmasq.ack);
  frame.set([0, 0, 53, 1, 5, 0, 54, 4, 10, 0, 0, 1, 51, 4, 255, 255, 255, 255, 255], OPTIONS);
  assert.equal(decoded(frame).leaseMs, Number.POSITIVE_INFINITY);
});

test('decodeDhcp() never throws on a mutated reply', async () => {
  const samples = CAPTURED.flatMap(([, answers]) => Object.values(answers));
  const changes = fc.array(fc.tuple(fc.nat(400), fc.nat(255)), { maxLength: 6 });
  await fc.assert(
    fc.property(fc.nat(samples.length - 1), changes, fc.nat(600), (sample, drawn, length) => {
      const frame = bytes(samples[sample] ?? '').subarray(0, length);
      for (const [at, value] of drawn) if (at < frame.length) frame[at] = value;
      const result = decodeDhcp(frame);
      if (result.ok) assert.ok(result.value.leaseMs >= 0);
      else assert.ok(result.error.offset <= frame.length);
    }),
    { numRuns: runs(5_000) },
  );
});
