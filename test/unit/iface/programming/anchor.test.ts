import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { VipRequest } from '../../../../src/iface/layer2/layer2-types.ts';
import {
  ANCHOR_IP,
  anchorsFor,
  hasExpectedPeer,
  loneAnchors,
  unusedAnchorRemovals,
} from '../../../../src/iface/programming/anchor.ts';
import { type AddressRequest, type IfIndex, LBD_PROTOCOL } from '../../../../src/iface/types.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { ETH0, ETH1, kernelAddress } from '../../../support/fake-host.ts';
import { configOf, DMZ_POOL, hostViewOf, TWO_NICS } from '../../../support/network-host.ts';

const X = '192.0.2.10' as Ip;
const Y = '192.0.2.11' as Ip;

function program(overrides: Partial<VipRequest> = {}): VipRequest {
  return { op: 'add', ip: X, ifIndex: ETH0, prefixLength: 32, lifetimeMs: 30_000, ...overrides };
}

function summary(request: AddressRequest): readonly unknown[] {
  const { kind, ifIndex, ip, peer } = request;
  return [kind, ifIndex, ip, peer, ...(request.kind === 'delete' ? [] : [request.validSeconds])];
}

test('anchorsFor() requests one anchor on each NIC, which outlives its VIPs', () => {
  const programs = [
    program(),
    program({ ip: Y, op: 'renew', lifetimeMs: 60_000 }),
    program({ ifIndex: ETH1, lifetimeMs: 0 }),
  ];
  assert.deepEqual(anchorsFor(programs).map(summary), [
    ['replace', ETH0, ANCHOR_IP, undefined, 120],
    ['replace', ETH1, ANCHOR_IP, undefined, Number.POSITIVE_INFINITY],
  ]);
});

test('anchorsFor() requests no anchor for removals, v6 addresses and addresses with the prefix of the subnet', () => {
  const programs = [
    program({ op: 'remove' }),
    program({ ip: '2001:db8::1' as Ip, prefixLength: 128 }),
    program({ prefixLength: 24 }),
  ];
  assert.deepEqual(anchorsFor(programs), []);
});

test('anchorsFor() deprecates a cover with global scope, so that Avahi does not publish it', () => {
  const host = hostViewOf(configOf(DMZ_POOL), TWO_NICS);
  const [cover] = anchorsFor([program({ ip: '203.0.113.2' as Ip, ifIndex: ETH1, prefixLength: 31 })], host);
  assert.ok(cover?.kind === 'replace');
  assert.deepEqual([cover.scope, cover.preferredSeconds, cover.validSeconds], [0, 0, 60]);
});

test("anchorsFor() labels anchors and covers, and never shortens the NIC's name", () => {
  const host = hostViewOf(configOf(DMZ_POOL), TWO_NICS);
  const labels = (name: string) =>
    anchorsFor([program({ ip: '203.0.113.2' as Ip, ifIndex: ETH1 })], {
      ...host,
      nics: host.nics.map((nic) => ({ ...nic, name })),
    }).map((request) => (request.kind === 'delete' ? null : request.label));
  for (const [name, label] of [
    ['eth1', 'eth1:lbd'],
    ['enp0s31f6.5', 'enp0s31f6.5:lbd'],
    ['enp0s31f6.100', 'enp0s31f6.100:l'],
    ['enp0s31f6.1000', 'enp0s31f6.1000:'],
    ['enx001122334455', undefined],
    ['büro-netzwerk', undefined],
  ] as const)
    assert.deepEqual(labels(name), [label, label], name);
});

test('loneAnchors() returns the anchor and covers of a NIC only if it has no other IPv4 address', () => {
  const anchor = kernelAddress(ETH0, ANCHOR_IP, 32, LBD_PROTOCOL, 60);
  const anchors = [anchor, { ...anchor, peer: X }];
  const others = [
    kernelAddress(ETH0, '2001:db8::1' as Ip, 64, undefined, 30),
    kernelAddress(ETH1, Y, 24, undefined, 30),
  ];
  assert.deepEqual(loneAnchors(ETH0, [...anchors, ...others]), anchors);
  assert.deepEqual(loneAnchors(ETH0, [...anchors, kernelAddress(ETH0, X, 32, LBD_PROTOCOL, 30)]), []);
});

test('unusedAnchorRemovals() removes the anchor with its last VIP', () => {
  const beside = (ifIndex: IfIndex, ip: Ip) => ({
    ...kernelAddress(ifIndex, ip, 32, LBD_PROTOCOL, 30),
    peer: ANCHOR_IP,
  });
  const addresses = [beside(ETH0, X), beside(ETH0, Y), beside(ETH1, X)];
  const removal = (ip: Ip) => program({ op: 'remove', ip });
  assert.deepEqual(unusedAnchorRemovals([removal(X)], addresses), []);
  assert.deepEqual(unusedAnchorRemovals([removal(X), removal(Y)], addresses).map(summary), [
    ['delete', ETH0, ANCHOR_IP, undefined],
  ]);
  assert.deepEqual(unusedAnchorRemovals([program({ op: 'renew' })], []), []);
});

test('hasExpectedPeer() is true only for addresses in the form that lbd gives to layer 2 VIPs', () => {
  const address = kernelAddress(ETH0, X, 32, undefined, 30);
  assert.equal(hasExpectedPeer({ ...address, peer: ANCHOR_IP }), true);
  assert.equal(hasExpectedPeer(address), false);
  assert.equal(hasExpectedPeer({ ...address, peer: Y }), false);
  assert.equal(hasExpectedPeer({ ...address, ip: ANCHOR_IP }), false);
  assert.equal(hasExpectedPeer({ ...address, prefixLength: 24 }), true);
});
