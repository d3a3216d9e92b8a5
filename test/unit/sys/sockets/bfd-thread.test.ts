import assert from 'node:assert/strict';
import { test } from 'node:test';
import { AF_INET, SOCK_DGRAM } from '../../../../src/sys/constants.ts';
import { sockaddrInet } from '../../../../src/sys/sockets/sockaddr.ts';
import { RawSocket } from '../../../../src/sys/sockets/socket.ts';
import { native, receive } from '../support.ts';

test('the BFD thread sends a new packet once, and repeats it as soon as it gets an interval', async (t) => {
  const sender = new RawSocket(AF_INET, SOCK_DGRAM, 0, native);
  const receiver = new RawSocket(AF_INET, SOCK_DGRAM, 0, native);
  receiver.bind(sockaddrInet(Uint8Array.of(127, 0, 0, 1), 0));
  const handle = native.startBfd(
    () => undefined,
    (thrown) => assert.fail(String(thrown)),
  );
  t.after(() => {
    native.stopBfd(handle);
    sender.close();
    receiver.close();
  });
  /** The packets differ in their first byte only, so they belong to one session. */
  const send = async (
    first: number,
    everyMs: number,
    count: number,
  ): Promise<readonly (number | undefined)[]> => {
    const packet = new Uint8Array(24).fill(7).with(0, first);
    const times = { everyMs, detectMs: Number.POSITIVE_INFINITY, minTtl: 0 };
    const session = { packet, address: receiver.localAddress(), socket: sender.handle, ...times };
    native.setBfdSessions(handle, [], [session]);
    return (await receive(receiver, count)).map(({ bytes }) => bytes[0]);
  };
  assert.deepEqual(await send(1, Number.POSITIVE_INFINITY, 1), [1]);
  assert.deepEqual(await send(2, Number.POSITIVE_INFINITY, 1), [2]);
  // More may have arrived by the time that the test reads.
  assert.deepEqual((await send(2, 10, 3)).slice(0, 3), [2, 2, 2]);
});
