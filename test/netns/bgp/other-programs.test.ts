import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { connect, createServer, type Socket } from 'node:net';
import { test } from 'node:test';
import {
  findOtherSession,
  OtherSpeakers,
  type SessionEndpoints,
  udpPortHolder,
} from '../../../src/bgp/io/other-programs.ts';
import type { Ip } from '../../../src/lib/ip.ts';
import { instant } from '../../../src/lib/time.ts';
import { AF_INET, SOCK_DGRAM } from '../../../src/sys/constants.ts';
import { sockaddrInet } from '../../../src/sys/sockets/sockaddr.ts';
import { RawSocket } from '../../../src/sys/sockets/socket.ts';
import { waitFor } from '../../support/wait.ts';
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

for (const [source, router, zone] of [
  ['127.0.0.11', '127.0.0.12', ''],
  ['fd77::11', 'fd77::12', ''],
  ['fe80::11', 'fe80::12', '%lo'],
] as [Ip, Ip, string][])
  for (const opener of ['host', 'router'])
    test(`lbd follows another program's session with ${router} that the ${opener} opened`, {
      skip: SKIP,
    }, async (t) => {
      ip('link set lo up');
      for (const address of [source, router]) ip(`addr replace ${address} dev lo`);
      const [from, to, port] = opener === 'host' ? [source, router, 1_179] : [router, source, 179];
      const server = createServer().listen(port, to + zone);
      t.after(() => server.close());
      const accepted = once(server, 'connection');
      await once(server, 'listening');
      const outgoing = connect({ host: to + zone, port, localAddress: from + zone });
      const [[incoming]] = await Promise.all([accepted, once(outgoing, 'connect')]);
      const [ofHost, ofRouter] = opener === 'host' ? [outgoing, incoming] : [incoming, outgoing];
      t.after(() => [ofHost, ofRouter].map((socket) => socket.destroy()));
      const addresses = { source, router, scopeId: zone === '' ? 0 : 1 };
      const find = (changes = {}) => findOtherSession({ ...addresses, ...changes }, 1_179);
      assert.equal(find(), undefined, 'the socket belongs to this process');

      const program = spawn('sleep', ['infinity'], { stdio: [ofHost, 'ignore', 'ignore'] });
      t.after(() => program.kill());
      await once(ofHost.destroy(), 'close');
      const session = find();
      assert.equal(session?.isOpen(), true);
      assert.equal(find({ source: '127.0.0.13' }), undefined);
      assert.equal(find({ scopeId: 7 }), undefined);

      ofRouter.end();
      await waitFor(() => !session.isOpen(), { describe: 'a half-closed session to count as free' });
      assert.equal(find(), undefined);
    });
