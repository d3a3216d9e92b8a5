/**
 * Codec of gossip messages: version, kind, sender's name, then the fields in the order of `message.ts`. Counters are varints
 * (LEB128). Digests and durations have four bytes, and durations are rounded so that the receiver waits longer. Each message has
 * exactly one encoding.
 */

import { assert } from '../../lib/assert.ts';
import { ByteWriter } from '../../lib/bytes.ts';
import { fail, ok, type Result } from '../../lib/result.ts';
import { segmentKey, segmentSubnet } from '../segment-key.ts';
import type { PulseKey, SegmentKey } from '../types.ts';
import {
  FieldReader,
  MAX_COUNTER,
  type Malformed,
  writeEndpoint,
  writeHex,
  writeMs,
  writeName,
  writeOptionalMs,
  writePrefix,
  writeVarint,
} from './codec-fields.ts';
import {
  readBoolean,
  readClaims,
  readFailure,
  readMember,
  readUpdate,
  writeClaims,
  writeFailure,
  writeMember,
  writeUpdate,
} from './codec-updates.ts';
import {
  type FailureReportMessage,
  type Farewell,
  type Heartbeat,
  MAX_HANDOVER_CLAIMS,
  MAX_STATE_BYTES,
  type MemberUpdate,
  type Message,
  type StateMessage,
  type Update,
} from './message.ts';

/** Raised when a message changes its meaning. Members with different versions reject each other's packets. */
export const CODEC_VERSION = 1;
/** The most members and claims in a full state message, equal to the sizes of the member table and the claim table. */
export const MAX_STATE_MEMBERS = 4_096;
export const MAX_STATE_CLAIMS = 65_536;
const MAX_UPDATES = 255;

/** The kinds of gossip message. A kind's index is its code on the wire, so only append. */
const KINDS = [
  'heartbeat',
  'ping',
  'ping-request',
  'ack',
  'nack',
  'gossip',
  'verdict',
  'offer',
  'taken',
  'declined',
  'request',
  'released',
  'state',
  'hello',
  'farewell',
  'pulse-key',
] as const satisfies readonly Message['kind'][];
const KIND_CODES: ReadonlyMap<Message['kind'], number> = new Map(KINDS.map((kind, code) => [kind, code]));

const FLAG_URGENT = 0x01;
const FLAG_ISOLATED = 0x02;
const FLAG_CLAIMS_MATCH = 0x04;
const HEARTBEAT_FLAGS = 0x07;
const PULSE_KEY_BYTES = 16;
const FAREWELL_REASONS: readonly Farewell['why'][] = ['restarting', 'leaving'];

/** Encodes a gossip message. Asserts that it is within the size limits, as every message that lbd builds is. */
export function encodeMessage(message: Message): Uint8Array {
  const out = new ByteWriter(message.kind === 'heartbeat' ? 128 : 1_400);
  out.u8(CODEC_VERSION).u8(KIND_CODES.get(message.kind) ?? KINDS.length);
  writeName(out, message.from);
  writeBody(out, message);
  assert(out.length <= MAX_STATE_BYTES, `a message of ${out.length} bytes`);
  return out.finish();
}

/** Decodes a message that takes up all of `bytes`, or returns why it is malformed. Never throws. */
export function decodeMessage(bytes: Uint8Array): Result<Message, Malformed> {
  const reader = new FieldReader(bytes);
  if (bytes.length > MAX_STATE_BYTES) {
    return fail({ code: 'limit', offset: 0, detail: `${bytes.length} bytes, at most ${MAX_STATE_BYTES}` });
  }
  const version = reader.u8();
  if (reader.malformed === undefined && version !== CODEC_VERSION) {
    return fail({ code: 'version', offset: 0, detail: `version ${version}, expected ${CODEC_VERSION}` });
  }
  const code = reader.u8();
  const kind = KINDS[code];
  if (reader.malformed === undefined && kind === undefined) {
    return fail({ code: 'kind', offset: 1, detail: `kind ${code}` });
  }
  const message = readBody(reader, kind ?? 'nack');
  if (reader.malformed === undefined && reader.remaining > 0) {
    reader.reject('trailing', `${reader.remaining} bytes after the message`);
  }
  return reader.malformed === undefined ? ok(message) : fail(reader.malformed);
}

export { updateBytes } from './codec-updates.ts';

function writeBody(out: ByteWriter, message: Message): void {
  switch (message.kind) {
    case 'heartbeat':
      return writeHeartbeat(out, message);
    case 'ping':
      writeVarint(out, message.seq);
      writeName(out, message.target);
      return writeUpdates(out, message.updates);
    case 'ping-request':
      writeVarint(out, message.seq);
      writeName(out, message.target);
      writeEndpoint(out, message.targetEndpoint);
      return writeUpdates(out, message.updates);
    case 'ack':
      writeVarint(out, message.seq);
      return writeUpdates(out, message.updates);
    case 'nack':
    case 'released':
      return writeVarint(out, message.seq);
    case 'gossip':
      return writeUpdates(out, message.updates);
    case 'verdict':
      return writeFailureReport(out, message);
    case 'offer':
    case 'taken':
    case 'declined':
    case 'request':
      assert(message.claims.length <= MAX_HANDOVER_CLAIMS, `a hand-over of ${message.claims.length}`);
      writeVarint(out, message.seq);
      return writeClaims(out, message.claims);
    case 'state':
      return writeState(out, message);
    case 'hello':
      return writeVarint(out, message.incarnation);
    case 'farewell':
      writeVarint(out, message.incarnation);
      out.u8(FAREWELL_REASONS.indexOf(message.why));
      return writeOptionalMs(out, message.lifetimeLeftMs);
    case 'pulse-key':
      writeHex(out, message.key, PULSE_KEY_BYTES);
      out.u8(message.wantsReply ? 1 : 0);
      return;
    default:
      message satisfies never;
  }
}

function readBody(reader: FieldReader, kind: Message['kind']): Message {
  const from = reader.name('name of the sender');
  switch (kind) {
    case 'heartbeat':
      return readHeartbeat(reader, from);
    case 'ping':
      return { kind, from, seq: readSeq(reader), target: readTarget(reader), updates: readUpdates(reader) };
    case 'ping-request': {
      const seq = readSeq(reader);
      const target = readTarget(reader);
      const targetEndpoint = reader.endpoint();
      return { kind, from, seq, target, targetEndpoint, updates: readUpdates(reader) };
    }
    case 'ack':
      return { kind, from, seq: readSeq(reader), updates: readUpdates(reader) };
    case 'nack':
    case 'released':
      return { kind, from, seq: readSeq(reader) };
    case 'gossip':
      return { kind, from, updates: readUpdates(reader) };
    case 'verdict':
      return readFailureReport(reader, from);
    case 'offer':
    case 'taken':
    case 'declined':
    case 'request':
      return { kind, from, seq: readSeq(reader), claims: readClaims(reader, MAX_HANDOVER_CLAIMS) };
    case 'state':
      return readState(reader, from);
    case 'hello':
      return { kind, from, incarnation: readIncarnation(reader) };
    case 'farewell':
      return readFarewell(reader, from);
    case 'pulse-key': {
      const key = reader.hex(PULSE_KEY_BYTES, '') as PulseKey;
      return { kind, from, key, wantsReply: readBoolean(reader, 'wish for a key') };
    }
  }
}

function writeHeartbeat(out: ByteWriter, message: Heartbeat): void {
  writeVarint(out, message.incarnation);
  writePrefix(out, segmentSubnet(message.segment));
  writeVarint(out, message.seq);
  writeVarint(out, message.ackSeq);
  writeMs(out, message.gapMs, 'up');
  out.u8(
    (message.urgent ? FLAG_URGENT : 0) |
      (message.isolated ? FLAG_ISOLATED : 0) |
      (message.claimsMatch ? FLAG_CLAIMS_MATCH : 0),
  );
  out.u32(message.ownDigest).u32(message.tableDigest);
  writeOptionalMs(out, message.lifetimeLeftMs);
}

function readHeartbeat(reader: FieldReader, from: Heartbeat['from']): Heartbeat {
  const incarnation = readIncarnation(reader);
  const segment = readSegment(reader);
  const seq = readSeq(reader);
  const ackSeq = readSeq(reader);
  const gapMs = reader.ms('gap');
  const flags = reader.u8();
  if ((flags & ~HEARTBEAT_FLAGS) !== 0) reader.reject('value', `heartbeat flags ${flags}`);
  return {
    kind: 'heartbeat',
    from,
    incarnation,
    segment,
    seq,
    ackSeq,
    gapMs,
    urgent: (flags & FLAG_URGENT) !== 0,
    isolated: (flags & FLAG_ISOLATED) !== 0,
    claimsMatch: (flags & FLAG_CLAIMS_MATCH) !== 0,
    ownDigest: reader.u32(),
    tableDigest: reader.u32(),
    lifetimeLeftMs: reader.optionalMs(),
  };
}

function writeFailureReport(
  out: ByteWriter,
  { target, incarnation, segment, failure }: FailureReportMessage,
): void {
  writeName(out, target);
  writeVarint(out, incarnation);
  writePrefix(out, segmentSubnet(segment));
  writeFailure(out, failure);
}

function readFailureReport(reader: FieldReader, from: FailureReportMessage['from']): FailureReportMessage {
  const target = readTarget(reader);
  const incarnation = readIncarnation(reader);
  const segment = readSegment(reader);
  return { kind: 'verdict', from, target, incarnation, segment, failure: readFailure(reader) };
}

function readFarewell(reader: FieldReader, from: Farewell['from']): Farewell {
  const incarnation = readIncarnation(reader);
  const code = reader.u8();
  const why = FAREWELL_REASONS[code];
  if (why === undefined) reader.reject('value', `kind of farewell ${code}`);
  return { kind: 'farewell', from, incarnation, why: why ?? 'leaving', lifetimeLeftMs: reader.optionalMs() };
}

function writeState(out: ByteWriter, { wantsReply, members, claims }: StateMessage): void {
  assert(members.length <= MAX_STATE_MEMBERS, `a state of ${members.length} members`);
  assert(claims.length <= MAX_STATE_CLAIMS, `a state of ${claims.length} claims`);
  out.u8(wantsReply ? 1 : 0);
  writeVarint(out, members.length);
  for (const member of members) writeMember(out, member);
  writeClaims(out, claims);
}

function readState(reader: FieldReader, from: StateMessage['from']): StateMessage {
  const wantsReply = readBoolean(reader, 'wish for a reply');
  const members: MemberUpdate[] = [];
  const count = reader.varint(MAX_STATE_MEMBERS, 'number of members');
  for (let index = 0; index < count && reader.malformed === undefined; index++) {
    members.push(readMember(reader));
  }
  return { kind: 'state', from, wantsReply, members, claims: readClaims(reader, MAX_STATE_CLAIMS) };
}

function writeUpdates(out: ByteWriter, updates: readonly Update[]): void {
  assert(updates.length <= MAX_UPDATES, `${updates.length} updates in a packet`);
  out.u8(updates.length);
  for (const update of updates) writeUpdate(out, update);
}

function readUpdates(reader: FieldReader): readonly Update[] {
  return reader.list(0, MAX_UPDATES, 'updates', () => readUpdate(reader));
}

function readSeq(reader: FieldReader): number {
  return reader.varint(MAX_COUNTER, 'sequence number');
}

function readIncarnation(reader: FieldReader): number {
  return reader.varint(MAX_COUNTER, 'incarnation');
}

function readTarget(reader: FieldReader): FailureReportMessage['target'] {
  return reader.name('name of the target');
}

function readSegment(reader: FieldReader): SegmentKey {
  return segmentKey(reader.prefix());
}
