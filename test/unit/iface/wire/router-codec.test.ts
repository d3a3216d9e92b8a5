import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  decodeRouterMessage,
  encodeRouterAdvertisement,
  encodeRouterSolicitation,
  type RouterMessage,
} from '../../../../src/iface/wire/router-codec.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import type { Mac } from '../../../../src/lib/mac.ts';
import { fc, runs } from '../../fast-check.ts';
import * as vectors from '../frame-vectors.ts';
import { bytes, hex, withChecksum } from '../frames.ts';

const MAC = '02:00:00:00:00:02' as Mac;
const IP = 'fe80::ff:fe00:2' as Ip;
/** In a frame without VLAN: the source address, the ICMPv6 header, and where the options of each message begin. */
const [HOP_LIMIT, SOURCE, CODE] = [21, 22, 55];
const [ADVERTISEMENT_OPTIONS, SOLICITATION_OPTIONS] = [70, 62];

function decoded(frame: Uint8Array): RouterMessage {
  const result = decodeRouterMessage(frame);
  assert.ok(result.ok, JSON.stringify(result));
  return result.value;
}

/** A vector with bytes replaced and the checksum made right again. */
function altered(vector: string, at: number, ...values: readonly number[]): Uint8Array {
  const frame = bytes(vector);
  frame.set(values, at);
  return withChecksum(frame);
}

test('decodeRouterMessage() reads the advertisements of FRR and BIRD', () => {
  assert.deepEqual(decoded(bytes(vectors.frrAdvertisement)), {
    type: 'router-advertisement',
    ethernetSource: '02:1b:d0:00:00:0d',
    ethernetDestination: '33:33:00:00:00:01',
    sourceIp: 'fe80::1b:d0ff:fe00:d',
    destinationIp: 'ff02::1',
    linkLayer: '02:1b:d0:00:00:0d',
    lifetimeS: 30,
    isLbd: false,
  });
  const { linkLayer, ...bird } = decoded(bytes(vectors.birdAdvertisement));
  assert.equal(linkLayer, undefined);
  assert.deepEqual(bird, {
    type: 'router-advertisement',
    ethernetSource: '02:1b:d0:00:00:0c',
    ethernetDestination: '33:33:00:00:00:01',
    sourceIp: 'fe80::1b:d0ff:fe00:c',
    destinationIp: 'ff02::1',
    lifetimeS: 0,
    isLbd: false,
  });
});

test('encodeRouterSolicitation() writes the bytes that Linux writes', () => {
  assert.equal(hex(encodeRouterSolicitation(MAC, IP)), vectors.routerSolicitation);
  assert.equal(decoded(bytes(vectors.routerSolicitation)).type, 'router-solicitation');
});

test('encodeRouterAdvertisement() offers no default router and no prefix', () => {
  const frame = encodeRouterAdvertisement(MAC, IP);
  assert.deepEqual(decoded(frame), {
    type: 'router-advertisement',
    ethernetSource: MAC,
    ethernetDestination: '33:33:00:00:00:01',
    sourceIp: IP,
    destinationIp: 'ff02::1',
    linkLayer: MAC,
    lifetimeS: 0,
    isLbd: true,
  });
  // Hop limit, flags, lifetime and both timers: none is set. The options: 1, the own MAC; and 253, the mark.
  assert.equal(hex(frame.subarray(58)), ['00'.repeat(12), '0101020000000002', 'fd016c6264000000'].join(''));
});

test('decodeRouterMessage() refuses what RFC 4861 6.1 refuses, and says why', () => {
  const flipped = bytes(vectors.frrAdvertisement);
  flipped[60] = 9;
  const { frrAdvertisement: frr, birdAdvertisement: bird, routerSolicitation: linux } = vectors;
  const cases: readonly (readonly [string, Uint8Array])[] = [
    ['truncated', new Uint8Array(0)],
    ['truncated', bytes(frr).subarray(0, 80)],
    // The IPv6 payload ends before the ICMPv6 message does.
    ['truncated', altered(bird, 18, 0, 15)],
    ['truncated', altered(linux, 18, 0, 7)],
    // Without an ICMPv6 message there is no type either.
    ['not-neighbor-discovery', altered(bird, 18, 0, 0)],
    ['not-ipv6', bytes(vectors.arpReply)],
    ['not-ipv6', altered(frr, 14, 0x40)],
    // A fragment header, or any other, in front of ICMPv6 (RFC 6980).
    ['not-neighbor-discovery', altered(frr, 20, 44)],
    ['not-neighbor-discovery', bytes(vectors.nsRequest)],
    // A redirect.
    ['not-neighbor-discovery', altered(frr, 54, 137)],
    ['bad-hop-limit', altered(frr, HOP_LIMIT, 254)],
    ['bad-hop-limit', altered(linux, HOP_LIMIT, 64)],
    ['bad-checksum', flipped],
    ['bad-code', altered(frr, CODE, 1)],
    ['bad-code', altered(linux, CODE, 255)],
    // From a global address, the unspecified one, a group, and just beyond fe80::/10.
    ['bad-source', altered(frr, SOURCE, 0x20, 1)],
    ['bad-source', altered(frr, SOURCE, ...new Uint8Array(16))],
    ['bad-source', altered(frr, SOURCE, 0xff, 2)],
    ['bad-source', altered(frr, SOURCE, 0xfe, 0xc0)],
    // Options without a length, beyond the end, or of another length than their type has; a MAC that no station has.
    ['bad-option', altered(frr, ADVERTISEMENT_OPTIONS + 1, 0)],
    ['bad-option', altered(frr, ADVERTISEMENT_OPTIONS + 1, 6)],
    ['bad-option', altered(frr, ADVERTISEMENT_OPTIONS + 1, 255)],
    ['bad-option', altered(frr, ADVERTISEMENT_OPTIONS, 1)],
    ['bad-option', altered(frr, frr.length / 2 - 6, 3)],
    ['bad-option', altered(linux, SOLICITATION_OPTIONS + 1, 0)],
    ['bad-option', altered(linux, SOLICITATION_OPTIONS + 1, 2)],
    // From no address, and yet with a link-layer address.
    ['bad-option', altered(linux, SOURCE, ...new Uint8Array(16))],
  ];
  for (const [index, [code, frame]] of cases.entries()) {
    const result = decodeRouterMessage(frame);
    assert.equal(result.ok ? 'taken' : result.error.code, code, `case ${index}`);
  }
});

test('decodeRouterMessage() skips options that it does not know', () => {
  const unknown = altered(vectors.frrAdvertisement, ADVERTISEMENT_OPTIONS, 200);
  assert.equal(decoded(unknown).linkLayer, '02:1b:d0:00:00:0d');
  const otherExperiment = encodeRouterAdvertisement(MAC, IP);
  otherExperiment.set([0x58], otherExperiment.length - 6);
  const message = decoded(withChecksum(otherExperiment));
  assert.ok(message.type === 'router-advertisement' && !message.isLbd);
});

test('decodeRouterMessage() never throws on a mutated vector', async () => {
  const samples = Object.values(vectors);
  const changes = fc.array(fc.tuple(fc.nat(110), fc.nat(255)), { maxLength: 6 });
  await fc.assert(
    fc.property(fc.nat(samples.length - 1), changes, fc.nat(110), (sample, drawn, length) => {
      const frame = bytes(samples[sample] ?? '').subarray(0, length);
      for (const [at, value] of drawn) if (at < frame.length) frame[at] = value;
      const result = decodeRouterMessage(frame);
      if (!result.ok) assert.ok(result.error.offset <= frame.length);
      // With the checksum repaired the options are reached as well.
      if (frame.length > 60) decodeRouterMessage(withChecksum(frame));
    }),
    { numRuns: runs(5_000) },
  );
});
