/** The codec for NOTIFICATION, which says why a BGP session is closed (RFC 4271 4.5, RFC 4486, RFC 9003). */

import { ByteReader } from '../lib/bytes.ts';
import { SecretFilter } from '../lib/text/secret-filter.ts';
import {
  ADMINISTRATIVE_RESET,
  ADMINISTRATIVE_SHUTDOWN,
  AFI_IPV4,
  AFI_IPV6,
  BAD_PEER_AS,
  CEASE,
  HEADER_BYTES,
  MAX_MESSAGE_BYTES,
  MAX_SHUTDOWN_TEXT_BYTES,
  MAXIMUM_PREFIXES,
  OPEN_MESSAGE_ERROR,
  UNACCEPTABLE_HOLD_TIME,
  UNSUPPORTED_VERSION_NUMBER,
} from './constants.ts';
import { finishMessage, startMessage } from './messages.ts';
import type { BgpError, PeerSetting } from './types.ts';

/** Decodes the body of a NOTIFICATION. `MessageStream` has checked that it includes the code and subcode. */
export function decodeNotification(body: Uint8Array): BgpError {
  const reader = new ByteReader(body);
  const error = { code: reader.u8(), subcode: reader.u8(), data: reader.bytes(reader.remaining).slice() };
  return { ...error, detail: notificationText(error), setting: settingOf(error) };
}

function settingOf({ code, subcode }: Omit<BgpError, 'detail'>): PeerSetting | undefined {
  if (code !== OPEN_MESSAGE_ERROR) return undefined;
  if (subcode === BAD_PEER_AS) return 'local_asn';
  return subcode === UNACCEPTABLE_HOLD_TIME ? 'hold_time' : undefined;
}

/** Encodes a NOTIFICATION. Truncates `data` if it does not fit, as when it quotes a long message. */
export function encodeNotification({ code, subcode, data }: Omit<BgpError, 'detail'>): Uint8Array {
  const truncatedData = data.subarray(0, MAX_MESSAGE_BYTES - HEADER_BYTES - 2);
  return finishMessage(startMessage('notification').u8(code).u8(subcode).bytes(truncatedData));
}

/** Builds a Cease error. For a shutdown or reset, `text` is sent for the peer's log, truncated to the limit of RFC 9003. */
export function cease(subcode: number, text: string): BgpError {
  const hasText = subcode === ADMINISTRATIVE_SHUTDOWN || subcode === ADMINISTRATIVE_RESET;
  const bytes = hasText ? utf8Within(text, MAX_SHUTDOWN_TEXT_BYTES) : undefined;
  const data = bytes === undefined ? new Uint8Array(0) : Uint8Array.of(bytes.length, ...bytes);
  return { code: CEASE, subcode, data, detail: text };
}

/** Describes a NOTIFICATION's code and subcode. Unknown codes appear as numbers. */
export function notificationText({ code, subcode, data }: Omit<BgpError, 'detail'>): string {
  const reader = new ByteReader(data);
  if (code === CEASE && subcode === MAXIMUM_PREFIXES && data.length >= 7) {
    const afi = reader.u16();
    reader.skip(1);
    return `accepts at most ${reader.u32()} ${AFI_NAMES[afi] ?? `AFI ${afi}`} prefixes`;
  }
  if (code === OPEN_MESSAGE_ERROR && subcode === UNSUPPORTED_VERSION_NUMBER && data.length >= 2)
    return `supports BGP up to version ${reader.u16()}`;
  if (code === OPEN_MESSAGE_ERROR && subcode === BAD_PEER_AS) return 'expects a different ASN for this host';
  if (code === OPEN_MESSAGE_ERROR && subcode === UNACCEPTABLE_HOLD_TIME)
    return 'unacceptable hold time: set a longer hold_time, such as "90s"';
  const [name, subcodes] = ERROR_TEXTS[code] ?? [`error ${code}`, {}];
  const subcodeText = subcodes[subcode] ?? (subcode === 0 ? undefined : `subcode ${subcode}`);
  const text = subcodeText === undefined ? name : `${name}: ${subcodeText}`;
  const peerMessage = code === CEASE ? shutdownText(subcode, data) : undefined;
  return peerMessage === undefined ? text : `${text}, ${JSON.stringify(peerMessage)}`;
}

/** Redacts the peer's shutdown message, into which an operator may have typed a secret. */
const SECRET_FILTER = new SecretFilter([]);

function shutdownText(subcode: number, data: Uint8Array): string | undefined {
  if (subcode !== ADMINISTRATIVE_SHUTDOWN && subcode !== ADMINISTRATIVE_RESET) return undefined;
  const length = data[0] ?? 0;
  if (length === 0 || data.length < 1 + length) return undefined;
  return SECRET_FILTER.apply(new TextDecoder().decode(data.subarray(1, 1 + length))).text;
}

/** Encodes the text as UTF-8, truncated at a character boundary. */
function utf8Within(text: string, maxBytes: number): Uint8Array {
  const bytes = new Uint8Array(maxBytes);
  return bytes.subarray(0, new TextEncoder().encodeInto(text, bytes).written);
}

const AFI_NAMES: Readonly<Record<number, string>> = { [AFI_IPV4]: 'IPv4', [AFI_IPV6]: 'IPv6' };

/** The names of NOTIFICATION error codes and their subcodes, from IANA's registry. */
const ERROR_TEXTS: Readonly<Record<number, readonly [string, Readonly<Record<number, string>>]>> = {
  1: [
    'message header error',
    { 1: 'connection not synchronized', 2: 'bad message length', 3: 'bad message type' },
  ],
  2: [
    'OPEN message error',
    {
      1: 'unsupported version number',
      2: 'bad peer AS',
      3: 'bad BGP identifier',
      4: 'unsupported optional parameter',
      7: 'unsupported capability',
      11: 'role mismatch',
    },
  ],
  3: [
    'UPDATE message error',
    {
      1: 'malformed attribute list',
      2: 'unrecognized well-known attribute',
      3: 'missing well-known attribute',
      4: 'attribute flags error',
      5: 'attribute length error',
      6: 'invalid ORIGIN attribute',
      8: 'invalid NEXT_HOP attribute',
      9: 'optional attribute error',
      10: 'invalid network field',
      11: 'malformed AS_PATH',
    },
  ],
  4: ['hold timer expired', {}],
  5: [
    'finite state machine error',
    {
      1: 'unexpected message in OpenSent',
      2: 'unexpected message in OpenConfirm',
      3: 'unexpected message in Established',
    },
  ],
  6: [
    'ceased',
    {
      1: 'maximum number of prefixes reached',
      2: 'administrative shutdown',
      3: 'peer de-configured',
      4: 'administrative reset',
      5: 'connection rejected',
      6: 'other configuration change',
      7: 'connection collision resolution',
      8: 'out of resources',
      9: 'hard reset',
      10: 'BFD down',
    },
  ],
  7: ['ROUTE-REFRESH message error', { 1: 'invalid message length' }],
  8: ['send hold timer expired', {}],
};
