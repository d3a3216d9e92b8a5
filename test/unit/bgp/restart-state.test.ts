import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { initialBfd } from '../../../src/bgp/bfd.ts';
import {
  formatRestartState,
  NO_RESTART_STATE,
  parseRestartState,
  type RestartState,
} from '../../../src/bgp/restart-state.ts';
import type { Route, RouteAttributes } from '../../../src/bgp/types.ts';
import { type Ip, ipFromNumber } from '../../../src/lib/ip.ts';
import { OWN, PLAIN } from './support.ts';

const COLOURED: RouteAttributes = {
  ...PLAIN,
  communities: [5],
  largeCommunities: [[1, 2, 3]],
  med: 0,
  bandwidth: 1e6,
};

function routes(count: number, attributes: RouteAttributes): readonly Route[] {
  return Array.from({ length: count }, (_, index) => ({
    prefix: { network: ipFromNumber('v4', 0xcb00_7100n + BigInt(index)), length: 32 },
    attributes,
  }));
}

function restartState(told: readonly Route[]): RestartState {
  const peer = {
    key: '10.0.0.1  179 ',
    own: OWN,
    peer: {
      asn: OWN.asn,
      routerId: '10.0.0.1' as Ip,
      holdTimeMs: 90_000,
      families: ['v4', 'v6'] as const,
      isFourByteAsn: true,
      hasExtendedNextHop: false,
      canRefresh: true,
      restartTimeMs: undefined,
    },
    upMs: 5,
    unfinished: Uint8Array.of(255, 0, 1),
    told,
  };
  const packet = {
    diagnostic: 0,
    status: 'up',
    isPoll: false,
    isFinal: false,
    detectMultiplier: 3,
    discriminator: 9,
    yourDiscriminator: 7,
    desiredTxMs: 300,
    requiredRxMs: 300,
  } as const;
  const state = initialBfd(7, 300);
  return {
    peers: [peer, { ...peer, key: 'another' }],
    bfd: [
      { key: 'a', port: 50_000, state },
      { key: 'b', port: 50_001, state: { ...state, status: 'up', peer: packet, isPolling: true } },
    ],
    routers: new Map([['eth0', 'fe80::1' as Ip]]),
    formerGateways: [{ ip: '10.0.0.1' as Ip, nic: 'eth0' }],
  };
}

describe('the saved state of BGP sessions', () => {
  test('is read as it was written', () => {
    const written = restartState([...routes(3, PLAIN), ...routes(2, COLOURED)]);
    const read = parseRestartState(formatRestartState(written));
    // JSON drops undefined fields.
    assert.deepEqual(JSON.parse(JSON.stringify(read)), JSON.parse(JSON.stringify(written)));
    assert.equal(read.peers[0]?.unfinished.length, 3);
  });

  test('is read without former gateways, which an older lbd does not write', () => {
    const { formerGateways, ...rest } = restartState(routes(1, PLAIN));
    const document = JSON.parse(formatRestartState({ ...rest, formerGateways }));
    const read = parseRestartState(JSON.stringify({ ...document, formerGateways: undefined }));
    assert.equal(read.peers.length, 2);
    assert.deepEqual(read.formerGateways, []);
  });

  test('has each route once, however many peers it was announced to', () => {
    const one = formatRestartState({
      ...restartState(routes(1_000, COLOURED)),
      peers: restartState(routes(1_000, COLOURED)).peers.slice(0, 1),
    });
    const two = formatRestartState(restartState(routes(1_000, COLOURED)));
    assert.ok(two.length - one.length < 1_000, `${one.length} and ${two.length}`);
  });

  test('is ignored when the file is truncated anywhere, or of another version', () => {
    const text = formatRestartState(restartState(routes(2, PLAIN)));
    for (let length = 0; length < text.length - 1; length += 7) {
      assert.deepEqual(parseRestartState(text.slice(0, length)), NO_RESTART_STATE);
    }
    assert.deepEqual(parseRestartState(text.replace('"format":1', '"format":2')), NO_RESTART_STATE);
    assert.deepEqual(parseRestartState(text.replace('"asn":64512', '"asn":"x"')), NO_RESTART_STATE);
    assert.deepEqual(
      parseRestartState(text.replaceAll('203.0.113.1/32', '203.0.113.1/99')),
      NO_RESTART_STATE,
    );
  });
});
