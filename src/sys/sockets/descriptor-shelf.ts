/**
 * A shelf is a unix socket that is connected to itself. Descriptors in a message on its queue stay open for as long as the socket does.
 * So one entry in systemd's store keeps a changing set of descriptors alive, and its holder never has to open them.
 */

import { closeSync } from 'node:fs';
import { ByteWriter } from '../../lib/bytes.ts';
import { AF_UNIX, MSG_PEEK, SOCK_DGRAM } from '../constants.ts';
import { loadNative } from '../native.ts';
import { RawSocket } from './socket.ts';

const MAX_TEXT_BYTES = 65_536;

export type DescriptorMessage = { readonly text: string; readonly fds: readonly number[] };

export function createShelf(): number {
  const socket = new RawSocket(AF_UNIX, SOCK_DGRAM);
  // Without a name, the kernel chooses one (autobind, unix(7)). Once the socket is connected, only its peer may send to it.
  socket.bind(new ByteWriter(2).u16Host(AF_UNIX).finish());
  socket.connect(socket.localAddress());
  const shelf = socket.release();
  // Discard whatever another process sent between the two calls.
  while (discardMessage(shelf));
  return shelf;
}

/** Returns copies of the descriptors, and leaves them on the shelf. Undefined if it is empty. */
export function readShelf(shelf: number): DescriptorMessage | undefined {
  const message = receiveDescriptors(shelf, MAX_TEXT_BYTES, MSG_PEEK);
  return message && { ...message, text: message.text.slice(message.text.indexOf('\n') + 1) };
}

/** Replaces the contents. The new ones go on the shelf before the old ones leave it, so a crash in between closes nothing. */
export function writeShelf(shelf: number, { text, fds }: DescriptorMessage): void {
  // The first line tells this message from older ones.
  const stamp = `${process.hrtime.bigint()}\n`;
  loadNative().sendDescriptorsOnFd(
    shelf,
    Buffer.from(stamp + text),
    new Uint8Array(Int32Array.from(fds).buffer),
  );
  for (;;) {
    const first = receiveDescriptors(shelf, stamp.length, MSG_PEEK);
    for (const fd of first?.fds ?? []) closeSync(fd);
    if (first === undefined || first.text === stamp) return;
    discardMessage(shelf);
  }
}

/** Reads up to `maxBytes` of text from a unix socket, with the descriptors that came with it. Undefined if nothing is queued. */
export function receiveDescriptors(
  socket: number,
  maxBytes: number,
  flags = 0,
): DescriptorMessage | undefined {
  const buffer = Buffer.alloc(maxBytes + 1);
  const fds = loadNative().receiveDescriptorsOnFd(socket, buffer.subarray(0, maxBytes), flags);
  return (
    fds && {
      text: buffer.toString('utf8', 0, buffer.indexOf(0)),
      fds: [...new Int32Array(Uint8Array.from(fds).buffer)],
    }
  );
}

function discardMessage(shelf: number): boolean {
  const message = receiveDescriptors(shelf, 1);
  for (const fd of message?.fds ?? []) closeSync(fd);
  return message !== undefined;
}
