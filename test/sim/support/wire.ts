import { decodeMessage, encodeMessage } from '../../../src/election/wire/codec.ts';
import type { Message } from '../../../src/election/wire/message.ts';

/** The message as a host reads it from the network. Only those that may have a member's metadata are encoded. */
export function throughCodec(message: Message): Message {
  if (!('updates' in message || message.kind === 'state')) return message;
  const decoded = decodeMessage(encodeMessage(message));
  if (!decoded.ok) throw new Error(JSON.stringify(decoded));
  return decoded.value;
}
