import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { UdpSockets } from '../../../../../src/election/io/transport/udp-sockets.ts';
import type { Ip } from '../../../../../src/lib/ip.ts';
import { SILENT_LOGGER } from '../../../../../src/lib/log/logger.ts';
import { AF_INET, SOCK_RAW } from '../../../../../src/sys/constants.ts';
import { sockaddrInet } from '../../../../../src/sys/sockets/sockaddr.ts';
import { RawSocket } from '../../../../../src/sys/sockets/socket.ts';
import { sleep } from '../../../../support/wait.ts';

const IPPROTO_UDP = 17;
const SKIP_RAW = process.getuid?.() === 0 ? false : 'needs root: it makes datagrams itself';
const PORT = 20_000 + (process.pid % 20_000);
const IP = '127.0.0.12' as Ip;

test('datagrams with a wrong checksum do not wake lbd, and close no socket', {
  skip: SKIP_RAW,
}, async (t) => {
  const opened: Ip[] = [];
  const sockets = new UdpSockets({
    port: PORT,
    pulseByte: 1,
    bind: [IP],
    logger: SILENT_LOGGER,
    onPacket: () => {},
    onSocketsChanged: () => opened.push(IP),
  });
  t.after(() => sockets.close());
  await sockets.start();
  const sender = new RawSocket(AF_INET, SOCK_RAW, IPPROTO_UDP);
  t.after(() => sender.close());
  // The kernel verifies up to 76 bytes at once.
  const datagram = Buffer.alloc(100);
  for (const [index, field] of [PORT, PORT, datagram.length, 0xbad].entries())
    datagram.writeUInt16BE(field, 2 * index);
  // More than the addon accepts from a broken descriptor, each with its own wake-up.
  for (let count = 0; count < 1_500; count++) {
    sender.send(datagram, sockaddrInet(Uint8Array.of(127, 0, 0, 12), 0));
    await nextTurn();
  }
  await sleep(250);
  assert.equal(opened.length, 1, 'the socket was closed and opened anew');
});
