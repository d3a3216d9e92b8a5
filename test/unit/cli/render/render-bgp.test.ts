import assert from 'node:assert/strict';
import { test } from 'node:test';
import { renderPeers, renderRoutes, routeText } from '../../../../src/cli/render/render-bgp.ts';
import type { BgpDocument, BgpPeerStatus, BgpRouteStatus } from '../../../../src/daemon/types.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { plainPaint } from '../../../../src/lib/text/table.ts';

function peer(change: Partial<BgpPeerStatus> & { readonly name: string }): BgpPeerStatus {
  return {
    address: '10.0.0.1' as Ip,
    asn: 64_513,
    state: 'established',
    sinceMs: 25_000,
    sessions: 1,
    advertised: { v4: 12, v6: 4 },
    reason: undefined,
    ...change,
  };
}

function route(prefix: string, change: Partial<BgpRouteStatus> = {}): BgpRouteStatus {
  const both = ['tor', 'core'].map((name) => ({
    name,
    advertised: true,
    attributes: ['64512:100'],
    reason: undefined,
  }));
  return {
    prefix,
    pool: 'public',
    services: ['default/api'],
    obstacle: undefined,
    note: undefined,
    peers: both,
    ...change,
  };
}

const withheld = {
  name: 'core',
  advertised: false,
  attributes: [],
  reason: 'in any words',
  withheldBy: '/etc/lbd.toml:31',
};
const [toTor] = route('').peers;
const DOCUMENT: BgpDocument = {
  version: 1,
  asn: 64_512,
  routerId: '10.0.0.9' as Ip,
  peers: [
    peer({ name: 'tor', bfd: { state: 'up', intervalMs: 300, problem: undefined } }),
    peer({
      name: 'core',
      address: '192.0.2.1' as Ip,
      asn: undefined,
      state: 'connecting',
      reason: 'connection refused',
    }),
  ],
  routes: [
    route('203.0.113.0/24', { services: ['a/a', 'a/b', 'a/c'], note: 'aggregate of pool public' }),
    route('203.0.113.9/32', { peers: toTor === undefined ? [] : [toTor, withheld] }),
    route('203.0.113.7/32', { obstacle: 'no endpoint is ready', peers: [] }),
  ],
};

test('lbctl bgp has a line for each router', () => {
  assert.equal(
    renderPeers(DOCUMENT, plainPaint),
    `PEER  ADDRESS    ASN    STATE        SINCE  ADVERTISED   BFD        REASON
tor   10.0.0.1   64513  established  25s    12 v4, 4 v6  up, 300ms
core  192.0.2.1  –      connecting   25s    –            –          connection refused
`,
  );
});

test('lbctl bgp routes lists the routers that have a route, and why others do not', () => {
  assert.equal(
    renderRoutes(DOCUMENT, plainPaint),
    `ROUTE           ADVERTISED TO  ATTRIBUTES  SERVICES     REASON
203.0.113.0/24  tor, core      64512:100   3 Services   aggregate of pool public
203.0.113.9/32  tor            64512:100   default/api  withheld from core: /etc/lbd.toml:31
203.0.113.7/32  –              –           default/api  no endpoint is ready
`,
  );
  assert.deepEqual(DOCUMENT.routes.map(routeText), [
    'advertised to tor, core',
    'advertised to tor; withheld from core: /etc/lbd.toml:31',
    'not advertised: no endpoint is ready',
  ]);
});
