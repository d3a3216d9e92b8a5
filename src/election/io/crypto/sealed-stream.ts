/**
 * Encrypted messages over TCP. Each side first sends a preamble with a fresh session ID. Every record authenticates both IDs, so it
 * cannot be replayed on another connection, and a valid record proves that the peer is live. A record is a 4-byte length, then
 * encrypted: a flag for whether the message continues in the next record, and a part of the message. Records are numbered from 1.
 */

import { randomBytes } from 'node:crypto';
import { assert } from '../../../lib/assert.ts';
import { MAX_STATE_BYTES } from '../../wire/message.ts';
import {
  type Envelope,
  HEADER_BYTES,
  nonceFor,
  type RejectReason,
  SESSION_BYTES,
  SESSION_OFFSET,
} from './envelope.ts';

/** The largest encrypted record on a TCP connection. It limits how much an unauthenticated peer can make this host buffer. */
export const MAX_RECORD_BYTES = 65_536;
const LENGTH_BYTES = 4;
const LAST_RECORD = 0;
const MORE_RECORDS = 1;

export type StreamFailure = RejectReason | 'length';

export class SealedStream {
  readonly #envelope: Envelope;
  readonly #session = randomBytes(SESSION_BYTES);
  #peerSession: Buffer | undefined;
  #sentRecords = 0;
  #receivedRecords = 0;
  #peerKeyIndex = 0;
  #input: Buffer[] = [];
  #inputBytes = 0;
  /** The length of the record being received, once its length field has arrived. */
  #nextRecordBytes: number | undefined;
  #parts: Buffer[] = [];
  #messageBytes = 0;

  constructor(envelope: Envelope) {
    this.#envelope = envelope;
  }

  /** The preamble that each side sends first on a TCP connection: a packet header with this side's session ID. */
  preamble(): Buffer {
    const header = Buffer.alloc(HEADER_BYTES);
    this.#envelope.writeHeader(header, 'stream', this.#session, 0);
    this.#envelope.writeChecksum(header);
    return header;
  }

  /** Whether the peer's preamble, with its session ID, has arrived. No message can be encrypted before that. */
  get isOpen(): boolean {
    return this.#peerSession !== undefined;
  }

  /** Whether the peer encrypts with this host's first key, which proves that the peer has that key. */
  get sharesKey(): boolean {
    return this.isOpen && this.#peerKeyIndex === 0;
  }

  /** Encrypts a message into one or more length-prefixed records. `isOpen` must be true. */
  seal(message: Uint8Array): Buffer {
    assert(this.#peerSession !== undefined, 'a record before the preamble of the peer');
    const additionalData = additionalDataFor(this.#session, this.#peerSession);
    const out: Uint8Array[] = [];
    const maxPartBytes = MAX_RECORD_BYTES - 1 - this.#envelope.tagBytes;
    for (let at = 0; at === 0 || at < message.length; at += maxPartBytes) {
      const part = message.subarray(at, at + maxPartBytes);
      const flag = Buffer.of(at + maxPartBytes < message.length ? MORE_RECORDS : LAST_RECORD);
      const nonce = nonceFor(this.#session, ++this.#sentRecords);
      const sealed = this.#envelope.encrypt(nonce, additionalData, [flag, part]);
      const length = Buffer.allocUnsafe(LENGTH_BYTES);
      length.writeUInt32BE(
        sealed.reduce((sum, piece) => sum + piece.length, 0),
        0,
      );
      out.push(length, ...sealed);
    }
    return Buffer.concat(out);
  }

  /** Consumes received data. Returns the completed messages, or the reason to close the connection. Never throws. */
  push(data: Buffer): readonly Uint8Array[] | StreamFailure {
    this.#input.push(data);
    this.#inputBytes += data.length;
    if (this.#peerSession === undefined) {
      const refusal = this.#readPreamble();
      if (refusal !== undefined) return refusal;
    }
    const messages: Uint8Array[] = [];
    while (this.#peerSession !== undefined) {
      const record = this.#nextRecord();
      if (record === undefined) return messages;
      if (typeof record === 'string') return record;
      const message = this.#openRecord(record, this.#peerSession);
      if (typeof message === 'string') return message;
      if (message !== undefined) messages.push(message);
    }
    return messages;
  }

  #readPreamble(): RejectReason | undefined {
    if (this.#inputBytes < HEADER_BYTES) return undefined;
    const preamble = this.#takeInput(HEADER_BYTES);
    const header = this.#envelope.readHeader(preamble);
    if (typeof header === 'string') return header;
    if (header.kind !== 'stream') return 'version';
    const key = this.#envelope.keyIndexOf(preamble);
    if (key === undefined) return 'forged';
    const session = preamble.subarray(SESSION_OFFSET, SESSION_OFFSET + SESSION_BYTES);
    if (session.equals(this.#session)) return 'own';
    this.#peerKeyIndex = key;
    this.#peerSession = session;
    return undefined;
  }

  /** Removes the next encrypted record from the receive buffer; undefined until all of it has arrived. */
  #nextRecord(): Buffer | StreamFailure | undefined {
    if (this.#nextRecordBytes === undefined) {
      if (this.#inputBytes < LENGTH_BYTES) return undefined;
      const length = this.#takeInput(LENGTH_BYTES).readUInt32BE(0);
      if (length > MAX_RECORD_BYTES || length < 1 + this.#envelope.tagBytes) return 'length';
      this.#nextRecordBytes = length;
    }
    if (this.#inputBytes < this.#nextRecordBytes) return undefined;
    const record = this.#takeInput(this.#nextRecordBytes);
    this.#nextRecordBytes = undefined;
    return record;
  }

  #openRecord(record: Buffer, peerSession: Buffer): Uint8Array | StreamFailure | undefined {
    const plain = this.#decrypt(record, peerSession);
    if (plain === undefined) return 'forged';
    const flag = plain[0];
    if (flag !== LAST_RECORD && flag !== MORE_RECORDS) return 'version';
    this.#parts.push(plain.subarray(1));
    this.#messageBytes += plain.length - 1;
    if (this.#messageBytes > MAX_STATE_BYTES) return 'length';
    if (flag === MORE_RECORDS) return undefined;
    const [firstChunk] = this.#parts;
    const message =
      this.#parts.length === 1 && firstChunk !== undefined ? firstChunk : Buffer.concat(this.#parts);
    this.#parts = [];
    this.#messageBytes = 0;
    return message;
  }

  /** Decrypts a record. Tries the previous record's key first, then the others, because the peer may have rotated its key. */
  #decrypt(record: Buffer, peerSession: Buffer): Buffer | undefined {
    const nonce = nonceFor(peerSession, ++this.#receivedRecords);
    const additionalData = additionalDataFor(peerSession, this.#session);
    const count = this.#envelope.keyCount;
    for (let attempt = 0; attempt < count; attempt++) {
      const key = (this.#peerKeyIndex + attempt) % count;
      const plain = this.#envelope.decrypt(key, nonce, additionalData, record);
      if (plain === undefined) continue;
      this.#peerKeyIndex = key;
      return plain;
    }
    return undefined;
  }

  #joinInput(): Buffer {
    const [firstChunk] = this.#input;
    if (this.#input.length === 1 && firstChunk !== undefined) return firstChunk;
    const joined = Buffer.concat(this.#input);
    this.#input = [joined];
    return joined;
  }

  #takeInput(length: number): Buffer {
    const joined = this.#joinInput();
    const rest = joined.subarray(length);
    this.#input = rest.length > 0 ? [rest] : [];
    this.#inputBytes -= length;
    return joined.subarray(0, length);
  }
}

function additionalDataFor(from: Buffer, to: Buffer): Buffer {
  return Buffer.concat([from, to]);
}
