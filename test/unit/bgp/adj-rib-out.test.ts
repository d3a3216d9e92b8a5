import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { AdjRibOut, type SessionContext } from '../../../src/bgp/adj-rib-out.ts';
import type { Asn, Route, RouteAttributes, Session } from '../../../src/bgp/types.ts';
import { formatPrefix, type Ip, ipFromNumber, prefixOf } from '../../../src/lib/ip.ts';
import { BgpReceiver } from '../../support/bgp/bgp-receiver.ts';
import { fc } from '../fast-check.ts';
import { PLAIN } from './support.ts';

const SESSION: Session = {
  localAsn: 64_512 as Asn,
  peerAsn: 64_513 as Asn,
  families: ['v4', 'v6'],
  isFourByteAsn: true,
  hasExtendedNextHop: false,
  holdTimeMs: 9_000,
};
const LINK: SessionContext = {
  session: SESSION,
  nextHops: { v4: '10.0.0.2' as Ip, v6: '2001:db8::2' as Ip },
};
const COLOURED: RouteAttributes = { ...PLAIN, communities: [0xfc00_0064], med: 5 };

function route(family: 'v4' | 'v6', number: number, attributes = PLAIN): Route {
  const network =
    family === 'v4'
      ? ipFromNumber('v4', 0xcb00_7100n + BigInt(number))
      : ipFromNumber('v6', (0x2001_0db8_0005n << 80n) + BigInt(number));
  return { prefix: { network, length: family === 'v4' ? 32 : 128 }, attributes };
}

function table(...routes: readonly Route[]): ReadonlyMap<string, Route> {
  return new Map(routes.map((each) => [formatPrefix(each.prefix), each]));
}

function want(adjRibOut: AdjRibOut, routes: ReadonlyMap<string, Route>): void {
  adjRibOut.setDesired(routes, ({ attributes }) => attributes);
}

/** Lets the router read everything; returns the number of messages. */
function flush(adjRibOut: AdjRibOut, router: BgpReceiver): number {
  let count = 0;
  for (let message = adjRibOut.next(); message !== undefined; message = adjRibOut.next(), count++)
    router.receive(message);
  return count;
}

describe('AdjRibOut', () => {
  test('sends all routes and then End-of-RIB to a new session, also when there are no routes', () => {
    const [adjRibOut, router] = [new AdjRibOut(), new BgpReceiver()];
    want(adjRibOut, table(route('v4', 1), route('v6', 1)));
    assert.equal(adjRibOut.next(), undefined);
    adjRibOut.begin(LINK);
    assert.equal(flush(adjRibOut, router), 4);
    assert.deepEqual([...router.routes.keys()], ['203.0.113.1/32', '2001:db8:5::1/128']);
    assert.deepEqual(router.endsOfRib, ['v4', 'v6']);
    assert.equal(router.routes.get('2001:db8:5::1/128')?.nextHop, '2001:db8::2');
    const empty = new AdjRibOut();
    empty.begin(LINK);
    assert.equal(flush(empty, new BgpReceiver()), 2);
  });

  test('sends a route that changes while the peer does not read only once, in its last state', () => {
    const [adjRibOut, router] = [new AdjRibOut(), new BgpReceiver()];
    adjRibOut.begin(LINK);
    flush(adjRibOut, router);
    for (const attributes of [PLAIN, COLOURED, PLAIN, COLOURED])
      want(adjRibOut, table(route('v4', 1, attributes)));
    assert.equal(flush(adjRibOut, router), 1);
    assert.equal(router.routes.get('203.0.113.1/32')?.attributes.get(8), 'fc000064');
    want(adjRibOut, table());
    want(adjRibOut, table(route('v4', 1, COLOURED)));
    assert.equal(flush(adjRibOut, router), 0);
  });

  test('withdraws IPv4 prefixes of every length', () => {
    const [adjRibOut, router] = [new AdjRibOut(), new BgpReceiver()];
    const prefixes = Array.from({ length: 33 }, (_, length) => prefixOf('203.0.113.255' as Ip, length));
    want(adjRibOut, table(route('v4', 1), ...prefixes.map((prefix) => ({ prefix, attributes: PLAIN }))));
    adjRibOut.begin(LINK);
    flush(adjRibOut, router);
    assert.equal(router.routes.size, 34);
    want(adjRibOut, table(route('v4', 1)));
    flush(adjRibOut, router);
    assert.deepEqual([...router.routes.keys()], ['203.0.113.1/32']);
  });

  test('resumes a session after a restart without sending anything', () => {
    const adjRibOut = new AdjRibOut();
    want(adjRibOut, table(route('v4', 1), route('v4', 2, COLOURED)));
    adjRibOut.resume(LINK, [route('v4', 2, { ...COLOURED }), route('v4', 1)]);
    assert.equal(adjRibOut.next(), undefined);
    assert.deepEqual(adjRibOut.counts, { v4: 2, v6: 0 });
  });

  test('sends End-of-RIB in a resumed session in which no routes were advertised before the restart', () => {
    const [adjRibOut, router] = [new AdjRibOut(), new BgpReceiver()];
    adjRibOut.resume(LINK, []);
    want(adjRibOut, table(route('v4', 1)));
    flush(adjRibOut, router);
    assert.deepEqual([router.routes.size, router.endsOfRib], [1, LINK.session.families]);
  });

  test('fills each message with as many routes as fit', () => {
    const [adjRibOut, router] = [new AdjRibOut(), new BgpReceiver()];
    adjRibOut.begin(LINK);
    flush(adjRibOut, router);
    want(adjRibOut, table(...Array.from({ length: 10_000 }, (_, index) => route('v4', index))));
    // A route has 5 bytes. A message has 4,096, minus 23 and the attributes.
    assert.equal(flush(adjRibOut, router), Math.ceil((10_000 * 5) / (4_096 - 23 - 20)));
    want(adjRibOut, table());
    assert.equal(flush(adjRibOut, router), Math.ceil((10_000 * 5) / (4_096 - 30)));
  });

  test('tracks the advertised routes after each message, even when new desired routes interrupt a withdrawal', () => {
    const [adjRibOut, router] = [new AdjRibOut(), new BgpReceiver()];
    adjRibOut.begin(LINK);
    const all = table(...Array.from({ length: 2_000 }, (_, index) => route('v4', index)));
    want(adjRibOut, all);
    flush(adjRibOut, router);
    want(adjRibOut, table());
    router.receive(adjRibOut.next() ?? assert.fail('no withdrawal'));
    const left = [...adjRibOut.routes()].map(({ prefix }) => formatPrefix(prefix));
    assert.deepEqual(left, [...router.routes.keys()]);
    assert.ok(left.length > 0 && left.length < all.size);
    router.receive(adjRibOut.next() ?? assert.fail('no withdrawal'));
    want(adjRibOut, all);
    flush(adjRibOut, router);
    assert.equal(router.routes.size, all.size);
    assert.deepEqual(adjRibOut.counts, { v4: all.size, v6: 0 });
  });

  test('sends no routes of a family that the peer does not accept, or for which the host has no address', () => {
    const [adjRibOut, router] = [new AdjRibOut(), new BgpReceiver()];
    want(adjRibOut, table(route('v4', 1), route('v6', 1)));
    adjRibOut.begin({ session: { ...SESSION, families: ['v6'] }, nextHops: LINK.nextHops });
    flush(adjRibOut, router);
    assert.deepEqual([...router.routes.keys()], ['2001:db8:5::1/128']);
    adjRibOut.setNextHops({ v4: undefined, v6: undefined });
    flush(adjRibOut, router);
    assert.equal(router.routes.size, 0);
  });

  test('sends IPv4 routes with an IPv6 next hop', () => {
    const [adjRibOut, router] = [new AdjRibOut(), new BgpReceiver()];
    want(adjRibOut, table(route('v4', 1)));
    const nextHop = 'fe80::1' as Ip;
    adjRibOut.begin({
      session: { ...SESSION, hasExtendedNextHop: true },
      nextHops: { v4: nextHop, v6: nextHop },
    });
    flush(adjRibOut, router);
    assert.equal(router.routes.get('203.0.113.1/32')?.nextHop, nextHop);
  });

  test('the peer ends up with the wanted routes after any changes, and never gets more routes than it accepts', async () => {
    const change = fc.record({
      wanted: fc.uniqueArray(fc.integer({ min: 0, max: 11 }), { maxLength: 6 }),
      coloured: fc.integer({ min: 0, max: 11 }),
      messages: fc.integer({ min: 0, max: 3 }),
      isNewSession: fc.boolean(),
      nextHop: fc.constantFrom('10.0.0.2', '10.0.0.3'),
    });
    await fc.assert(
      fc.property(fc.array(change, { maxLength: 20 }), (changes) => {
        const adjRibOut = new AdjRibOut(6);
        let router = new BgpReceiver();
        let wanted: ReadonlyMap<string, Route> = new Map();
        let nextHops = LINK.nextHops;
        adjRibOut.begin(LINK);
        for (const each of changes) {
          const routes = each.wanted.map((number) =>
            route(number % 2 === 0 ? 'v4' : 'v6', number, number === each.coloured ? COLOURED : PLAIN),
          );
          wanted = table(...routes);
          want(adjRibOut, wanted);
          nextHops = { ...nextHops, v4: each.nextHop as Ip };
          if (each.isNewSession) {
            router = new BgpReceiver();
            adjRibOut.begin({ session: SESSION, nextHops });
          } else adjRibOut.setNextHops(nextHops);
          for (let count = 0; count < each.messages; count++) {
            const message = adjRibOut.next();
            if (message !== undefined) router.receive(message);
            const v6 = [...router.routes.keys()].filter((key) => key.includes(':')).length;
            assert.ok(v6 <= 6 && router.routes.size - v6 <= 6);
          }
        }
        flush(adjRibOut, router);
        assert.deepEqual([...router.routes.keys()].sort(), [...wanted.keys()].sort());
        for (const [key, { attributes, prefix }] of wanted) {
          const found = router.routes.get(key);
          assert.equal(found?.attributes.has(8), attributes === COLOURED);
          const family = prefix.network.includes(':') ? 'v6' : 'v4';
          assert.equal(found?.nextHop, nextHops[family]);
        }
        assert.deepEqual([...adjRibOut.routes()].length, wanted.size);
      }),
    );
  });
});
