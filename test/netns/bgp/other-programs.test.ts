import assert from 'node:assert/strict';
import { once } from 'node:events';
import { connect, createServer, type Socket } from 'node:net';
import { test } from 'node:test';
import { OtherSpeakers, type SessionEndpoints, udpPortHolder } from '../../../src/bgp/io/other-programs.ts';
import type { Ip } from '../../../src/lib/ip.ts';
import { instant } from '../../../src/lib/time.ts';
import { AF_INET, SOCK_DGRAM } from '../../../src/sys/constants.ts';
import { sockaddrInet } from '../../../src/sys/sockets/sockaddr.ts';
import { RawSocket } from '../../../src/sys/sockets/socket.ts';
import { enterOwnNamespace, ip, SKIP } from '../own-namespace.ts';

enterOwnNamespace(import.meta.filename);

const AT = instant(0);
const failure = () => ({
  at: AT,
  reason: 'refused',
  cause: undefined,
  routesKeptUntil: AT,
  prefixBackoffMs: 0,
});

test("lbd finds other programs' BGP sessions with its routers, with one query after each failed attempt", {
  skip: SKIP,
}, async (t) => {
  ip('link set lo up');
  const [source, router] = ['127.0.0.1' as Ip, '127.0.0.2' as Ip];
  const server = createServer().listen(179, router);
  t.after(() => server.close());
  await once(server, 'listening');
  const speakers = new OtherSpeakers();
  const since = (failed: ReturnType<typeof failure>, of: SessionEndpoints) =>
    speakers.conflictsFor(new Map([[failed, of]])).get(failed);
  const ends = { source, router, scopeId: 0, ownInode: undefined };
  const first = failure();
  assert.equal(since(first, ends), undefined);
  const accepted = once(server, 'connection');
  const session = connect({ host: router, port: 179, localAddress: source });
  const [peer] = (await accepted) as [Socket];
  t.after(() => [session, peer].map((socket) => socket.destroy()));
  assert.equal(since(first, ends), undefined);
  assert.match(since(failure(), ends) ?? '', new RegExp(`^user root .*${source} .*source`));
  assert.equal(since(failure(), { ...ends, source: '127.0.0.3' as Ip }), undefined);
  // The kernel goes through its sockets once for all of them.
  const others = ['127.0.0.4', '127.0.0.5', 'fd77::1'].map((other) => ({ ...ends, router: other as Ip }));
  const failures = new Map([...others, ends, ...others].map((each) => [failure(), each]));
  assert.deepEqual([...speakers.conflictsFor(failures).keys()], [[...failures.keys()][3]]);
});

test('lbd names the user of a UDP port', { skip: SKIP }, (t) => {
  const socket = new RawSocket(AF_INET, SOCK_DGRAM);
  t.after(() => socket.close());
  socket.bind(sockaddrInet(new Uint8Array(4), 3784));
  assert.match(udpPortHolder(3784), /^user root .* 3784$/);
  assert.match(udpPortHolder(4784), /^another program .* 4784$/);
});
