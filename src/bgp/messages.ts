/** BGP message framing (RFC 4271 4.1, 6.1): a marker, the length and the type. open.ts, update.ts and notification.ts decode the bodies. */

import { assert } from '../lib/assert.ts';
import { ByteWriter } from '../lib/bytes.ts';
import { fail, ok, type Result } from '../lib/result.ts';
import {
  BAD_MESSAGE_LENGTH,
  BAD_MESSAGE_TYPE,
  CONNECTION_NOT_SYNCHRONIZED,
  HEADER_BYTES,
  KEEPALIVE,
  MARKER_BYTES,
  MAX_MESSAGE_BYTES,
  MESSAGE_HEADER_ERROR,
  NOTIFICATION,
  OPEN,
  ROUTE_REFRESH,
  UPDATE,
} from './constants.ts';
import type { BgpError } from './types.ts';

export type MessageType = 'open' | 'update' | 'notification' | 'keepalive' | 'route-refresh';

/** A BGP message whose body is not decoded yet. `body` is a view of the receive buffer, so copy it before retaining it. */
export type RawMessage = { readonly type: MessageType; readonly body: Uint8Array };

type MessageTypeSpec = {
  readonly type: MessageType;
  readonly code: number;
  readonly minBytes: number;
  readonly maxBytes: number;
};

/** Valid message lengths, including the header (RFC 4271 6.1). ROUTE-REFRESH is checked further when it is decoded (RFC 7313 5). */
const MESSAGE_TYPES: readonly MessageTypeSpec[] = [
  { type: 'open', code: OPEN, minBytes: 29, maxBytes: MAX_MESSAGE_BYTES },
  { type: 'update', code: UPDATE, minBytes: 23, maxBytes: MAX_MESSAGE_BYTES },
  { type: 'notification', code: NOTIFICATION, minBytes: 21, maxBytes: MAX_MESSAGE_BYTES },
  { type: 'keepalive', code: KEEPALIVE, minBytes: HEADER_BYTES, maxBytes: HEADER_BYTES },
  { type: 'route-refresh', code: ROUTE_REFRESH, minBytes: HEADER_BYTES, maxBytes: MAX_MESSAGE_BYTES },
];
const SPEC_BY_CODE = new Map(MESSAGE_TYPES.map((spec) => [spec.code, spec]));
const CODE_BY_TYPE = new Map(MESSAGE_TYPES.map((spec) => [spec.type, spec.code]));

export function messageCode(type: MessageType): number {
  return CODE_BY_TYPE.get(type) ?? 0;
}

/** Returns a writer positioned after the header. `finishMessage()` fills in the length. */
export function startMessage(type: MessageType, capacity = 128): ByteWriter {
  const out = new ByteWriter(capacity);
  out.bytes(MARKER).u16(0).u8(messageCode(type));
  return out;
}

/** Fills in the header's length and returns the message. Asserts that it is not too long: callers must limit what they write. */
export function finishMessage(out: ByteWriter): Uint8Array {
  assert(out.length <= MAX_MESSAGE_BYTES, `a BGP message of ${out.length} bytes`);
  return out.patchU16(MARKER_BYTES, out.length).finish();
}

const MARKER = new Uint8Array(MARKER_BYTES).fill(0xff);

export const KEEPALIVE_MESSAGE: Uint8Array = finishMessage(startMessage('keepalive', HEADER_BYTES));

/** Splits a byte stream into BGP messages. Buffers at most one incomplete message, so memory is bounded whatever the peer sends. */
export class MessageStream {
  readonly #partialMessage = new Uint8Array(MAX_MESSAGE_BYTES);
  #partialLength = 0;

  /** The bytes received so far of an incomplete message. lbd saves them when it restarts, so that the next process can continue. */
  get unfinished(): Uint8Array {
    return this.#partialMessage.slice(0, this.#partialLength);
  }

  /** Adds received bytes and passes each complete message to `onMessage`, which returns false to stop. Returns any framing error. */
  push(bytes: Uint8Array, onMessage: (message: RawMessage) => boolean): BgpError | undefined {
    let at = 0;
    while (at < bytes.length) {
      if (this.#partialLength === 0) {
        const parsed = messageAt(bytes, at);
        if (!parsed.ok) return parsed.error;
        if (parsed.value !== undefined) {
          at += HEADER_BYTES + parsed.value.body.length;
          if (!onMessage(parsed.value)) return undefined;
          continue;
        }
      }
      const neededBytes = this.#partialLength < HEADER_BYTES ? HEADER_BYTES : this.#declaredLength();
      const copiedBytes = Math.min(neededBytes - this.#partialLength, bytes.length - at);
      this.#partialMessage.set(bytes.subarray(at, at + copiedBytes), this.#partialLength);
      this.#partialLength += copiedBytes;
      at += copiedBytes;
      const message = messageAt(this.#partialMessage.subarray(0, this.#partialLength), 0);
      if (!message.ok) return message.error;
      if (message.value === undefined) continue;
      this.#partialLength = 0;
      if (!onMessage({ type: message.value.type, body: message.value.body.slice() })) return undefined;
    }
    return undefined;
  }

  #declaredLength(): number {
    return ((this.#partialMessage[MARKER_BYTES] ?? 0) << 8) | (this.#partialMessage[MARKER_BYTES + 1] ?? 0);
  }
}

/** The message that begins at `offset`; undefined when it is incomplete. */
function messageAt(bytes: Uint8Array, offset: number): Result<RawMessage | undefined, BgpError> {
  if (bytes.length - offset < HEADER_BYTES) return ok(undefined);
  for (let index = 0; index < MARKER_BYTES; index++) {
    if (bytes[offset + index] !== 0xff) {
      return fail(headerError(CONNECTION_NOT_SYNCHRONIZED, [], 'a header without the BGP marker'));
    }
  }
  const high = bytes[offset + MARKER_BYTES] ?? 0;
  const low = bytes[offset + MARKER_BYTES + 1] ?? 0;
  const length = (high << 8) | low;
  const code = bytes[offset + MARKER_BYTES + 2] ?? 0;
  if (length < HEADER_BYTES || length > MAX_MESSAGE_BYTES) {
    return fail(headerError(BAD_MESSAGE_LENGTH, [high, low], `a message of ${length} bytes`));
  }
  const spec = SPEC_BY_CODE.get(code);
  if (spec === undefined) return fail(headerError(BAD_MESSAGE_TYPE, [code], `a message of type ${code}`));
  if (length < spec.minBytes || length > spec.maxBytes) {
    const detail = `${spec.type} of ${length} bytes`;
    return fail(headerError(BAD_MESSAGE_LENGTH, [high, low], detail));
  }
  if (bytes.length - offset < length) return ok(undefined);
  return ok({ type: spec.type, body: bytes.subarray(offset + HEADER_BYTES, offset + length) });
}

function headerError(subcode: number, data: readonly number[], detail: string): BgpError {
  return { code: MESSAGE_HEADER_ERROR, subcode, data: Uint8Array.from(data), detail };
}
