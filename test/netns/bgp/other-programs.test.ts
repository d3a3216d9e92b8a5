import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { connect, createServer } from 'node:net';
import { test } from 'node:test';
import { Connection } from '../../../src/bgp/io/connection.ts';
import { findOtherSession, otherConnections, udpPortHolder } from '../../../src/bgp/io/other-programs.ts';
import type { Ip } from '../../../src/lib/ip.ts';
import { AF_INET, SOCK_DGRAM, TCP_MD5SIG } from '../../../src/sys/constants.ts';
import { sockaddrInet } from '../../../src/sys/sockets/sockaddr.ts';
import { RawSocket } from '../../../src/sys/sockets/socket.ts';
import { waitFor } from '../../support/wait.ts';
import { enterOwnNamespace, ip, SKIP } from '../own-namespace.ts';

enterOwnNamespace(import.meta.filename);

const OPEN = Buffer.from(`${'ff'.repeat(16)}001d0104fc00005a0a00000100`, 'hex');
const KEEPALIVE = Buffer.from(`${'ff'.repeat(16)}001304`, 'hex');
const ADDRESSES = [
  ['127.0.0.11', '127.0.0.12', ''],
  ['fd77::11', 'fd77::12', ''],
  ['fe80::11', 'fe80::12', '%lo'],
] as [Ip, Ip, string][];

test('lbd does not name the user of a UDP port', { skip: SKIP }, (t) => {
  const socket = new RawSocket(AF_INET, SOCK_DGRAM);
  t.after(() => socket.close());
  socket.bind(sockaddrInet(new Uint8Array(4), 3784));
  assert.match(udpPortHolder(3784), /^another program .* 3784$/);
  assert.match(udpPortHolder(4784), /^another program .* 4784$/);
});

for (const [source, router, zone] of ADDRESSES)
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
      const find = (changes = {}) => findOtherSession({ ...addresses, port: 1_179, ...changes }, []);

      const program = spawn('cat', { stdio: ['pipe', ofHost, 'ignore'] });
      assert.deepEqual(
        otherConnections({ ...addresses, port: 1_179 }, []),
        [],
        'this process has the socket',
      );
      t.after(() => program.kill());
      await once(ofHost.destroy(), 'close');
      assert.equal(find(), undefined, 'a probe that sends nothing');
      for (const message of [OPEN, KEEPALIVE]) {
        program.stdin?.write(message);
        await once(ofRouter, 'data');
        assert.equal(find()?.isConfirmed, false, 'the router has not accepted the OPEN');
        await new Promise((resolve) => ofRouter.write(message, resolve));
      }
      await waitFor(() => find()?.isConfirmed, { describe: "the router's KEEPALIVE" });
      const all = { ...addresses, port: 1_179 };
      const inodes = otherConnections(all, []).map(({ inode }) => inode);
      assert.equal(
        findOtherSession(all, [], inodes),
        undefined,
        'an inherited socket that systemd still holds',
      );
      const session = find();
      assert.equal(session?.isOpen(), true);
      assert.equal(find({ source: '127.0.0.13' }), undefined);
      assert.equal(find({ scopeId: 7 }), undefined);

      ofRouter.end();
      await waitFor(() => !session.isOpen(), { describe: 'a half-closed session to count as free' });
      assert.equal(find(), undefined);
    });

for (const [port, isSession] of [
  [17_900, true],
  [6_443, false],
] as const)
  test(`the router's connection to port ${port} is ${isSession ? "OpenELB's" : 'no'} session`, {
    skip: SKIP,
  }, async (t) => {
    ip('link set lo up');
    const [source, router] = ['127.0.0.11', '127.0.0.12'] as [Ip, Ip];
    const script = `process.title = 'openelb-speaker';
      require('node:net').createServer((socket) => socket.pipe(socket)).listen(${port}, '${source}', () => console.log('listening'))`;
    const speaker = spawn(process.execPath, ['-e', script]);
    t.after(() => speaker.kill());
    await once(speaker.stdout, 'data');
    const ofRouter = connect({ host: source, port, localAddress: router });
    t.after(() => ofRouter.destroy());
    for (const message of [OPEN, KEEPALIVE]) {
      ofRouter.write(message);
      await once(ofRouter, 'data');
    }
    const session = findOtherSession({ source, router, scopeId: 0, port: 179 }, []);
    assert.equal(session?.program, isSession ? 'OpenELB' : undefined);
  });

test('a connection names a kernel without TCP MD5 as the reason why its password fails', {
  skip: SKIP,
}, async (t) => {
  t.mock.method(RawSocket.prototype, 'setOption', (_level: number, option: number) => {
    const fields = { code: 'ENOPROTOOPT', errno: -92, syscall: 'setsockopt', args: '' };
    if (option === TCP_MD5SIG) throw Object.assign(new Error('Protocol not available'), fields);
  });
  const target = { ip: '127.0.0.1' as Ip, port: 179, scopeId: 0, source: undefined, ttlSecurity: false };
  const reason = await new Promise<string>((onClosed) =>
    Connection.open(
      { ...target, password: Uint8Array.of(1) },
      { onConnected() {}, onData() {}, onDrained() {}, onClosed },
    ),
  );
  assert.match(reason, /this kernel lacks TCP MD5/);
});
