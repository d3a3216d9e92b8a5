import assert from 'node:assert/strict';
import { createSocket } from 'node:dgram';
import { once } from 'node:events';
import { test } from 'node:test';
import { RawSocket } from '../../../../src/sys/sockets/socket.ts';
import { isOwnSocket, socketsOf } from '../../../../src/sys/sockets/socket-queries.ts';

/** The offset of `sdiag_protocol` in a request. */
const PROTOCOL_OFFSET = 17;
/** Reserved for experiments (RFC 3692), so no kernel has diagnostics for it. */
const UNKNOWN_PROTOCOL = 253;

test('socketsOf() lists UDP sockets when the kernel has no diagnostics for their protocol', async (t) => {
  const socket = createSocket('udp4').bind(0, '127.0.0.1');
  t.after(() => socket.close());
  await once(socket, 'listening');
  const { port } = socket.address();
  const { send } = RawSocket.prototype;
  t.mock.method(RawSocket.prototype, 'send', function (this: RawSocket, ...args: Parameters<typeof send>) {
    args[0][PROTOCOL_OFFSET] = UNKNOWN_PROTOCOL;
    return send.apply(this, args);
  });
  const list = (wanted: number | 'any') =>
    socketsOf({ protocol: 'udp', family: 'v4', port: wanted })
      .filter(isOwnSocket)
      .map(({ local, remote, uid }) => [local.ip, local.port, remote.port, uid]);
  const expected = [['127.0.0.1', port, 0, process.getuid?.()]];
  assert.deepEqual([list('any'), list(port), list(port - 1)], [expected, expected, []]);

  socket.connect(port, '127.0.0.1');
  await once(socket, 'connect');
  assert.equal(list(port)[0]?.[2], port, 'a client differs from a listener');
});
