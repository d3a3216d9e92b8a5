/**
 * The frame of a host report: version, kind, sender's name, then a body that gossip does not read. It travels on a TCP connection of
 * its own or in a datagram, and never reaches the election. A version that does not know the kind closes that connection.
 */

import { ByteWriter } from '../../lib/bytes.ts';
import type { MemberName } from '../types.ts';
import { CODEC_VERSION } from './codec.ts';
import { FieldReader, writeName } from './codec-fields.ts';

/** The kind of the first topic. It is far above the codes of the election's messages, which count up from 0. */
const FIRST_KIND = 0x80;
/** Whom a frame is for: the status ConfigMap, the Service probe, the source filter test, or a command of lbctl. Only append. */
const TOPICS = ['status', 'probe', 'source-filter', 'command'] as const;
export const MAX_REPORT_BYTES = 32 * 1_024;

export type ReportTopic = (typeof TOPICS)[number];
export type ReportFrame = {
  readonly from: MemberName;
  readonly body: Uint8Array;
  readonly topic?: ReportTopic;
};

export function encodeReportFrame({ from, body, topic = 'status' }: ReportFrame): Uint8Array {
  const out = new ByteWriter(128 + body.length);
  out.u8(CODEC_VERSION).u8(FIRST_KIND + TOPICS.indexOf(topic));
  writeName(out, from);
  out.bytes(body);
  return out.finish();
}

/** Returns undefined for any other message, and for a malformed frame. Never throws. */
export function decodeReportFrame(bytes: Uint8Array): ReportFrame | undefined {
  const topic = TOPICS[(bytes[1] ?? 0) - FIRST_KIND];
  if (bytes[0] !== CODEC_VERSION || topic === undefined) return undefined;
  const reader = new FieldReader(bytes.subarray(2));
  const from = reader.name('name of the sender');
  // The result of a command may list every Service, so only the stream limits it.
  const isTooLong = topic !== 'command' && reader.remaining > MAX_REPORT_BYTES;
  if (reader.malformed !== undefined || isTooLong) return undefined;
  return { from, body: new Uint8Array(reader.view(reader.remaining)), topic };
}
