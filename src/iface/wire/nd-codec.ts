/** Neighbour solicitations and advertisements over Ethernet (RFC 4861 4.3 and 4.4, RFC 2464), as used for DAD (RFC 4862 5.4). */

import { assert } from '../../lib/assert.ts';
import { ByteReader, ByteWriter } from '../../lib/bytes.ts';
import { familyOf, type Ip, ipFromBytes, ipToBytes } from '../../lib/ip.ts';
import type { Mac } from '../../lib/mac.ts';
import { fail, ok, type Result } from '../../lib/result.ts';
import type { FrameProblem } from './arp-codec.ts';
import {
  decodeNdPacket,
  encodeNdPacket,
  ICMP_OFFSET,
  linkLayerOf,
  multicastMac,
  type NdEnvelope,
  type NdPacketProblem,
  readOptions,
  SOURCE_OFFSET,
  writeLinkLayer,
} from './nd-packet.ts';

const NEIGHBOR_SOLICITATION = 135;
const NEIGHBOR_ADVERTISEMENT = 136;
const NA_ROUTER = 0x8000_0000;
const NA_SOLICITED = 0x4000_0000;
const NA_OVERRIDE = 0x2000_0000;
/** The fixed part of the message body: the flags and the target address. */
const BODY_BYTES = 20;
const BODY_LENGTHS: ReadonlyMap<number, number> = new Map([
  [NEIGHBOR_SOLICITATION, BODY_BYTES],
  [NEIGHBOR_ADVERTISEMENT, BODY_BYTES],
]);
const OPTIONS_OFFSET = ICMP_OFFSET + 4 + BODY_BYTES;
const V6_LENGTH = 16;
const V6_UNSPECIFIED = '::' as Ip;
const V6_ALL_NODES = 'ff02::1' as Ip;
/** Matches a solicited-node multicast address (ff02::1:ff00:0/104) in RFC 5952 text form. */
const SOLICITED_NODE = /^ff02::1:ff[0-9a-f]{2}:/;

/** A neighbour solicitation or advertisement. `sourceIp` is `::` in a duplicate address detection probe (RFC 4862 5.4.2). */
export type NdMessage = NdEnvelope & {
  readonly kind: 'nd';
  readonly type: 'solicitation' | 'advertisement';
  readonly target: Ip;
  /** The Router flag. Like `solicited` and `override`, it is always false in a solicitation. */
  readonly router: boolean;
  readonly solicited: boolean;
  readonly override: boolean;
  /** The link-layer address option: the source's in a solicitation, and the target's in an advertisement. */
  readonly linkLayer: Mac | undefined;
};

export type NdProblem = NdPacketProblem | 'bad-target' | 'bad-option' | 'bad-source' | 'bad-flags';

type Decoded = Result<NdMessage, FrameProblem<NdProblem>>;

/** Decodes one Ethernet frame and validates it as RFC 4861 7.1.1 and 7.1.2 require. Never throws. */
export function decodeNd(frame: Uint8Array): Decoded {
  const packet = decodeNdPacket(frame, BODY_LENGTHS);
  if (!packet.ok) return packet;
  const { envelope, type, body } = packet.value;
  const reader = new ByteReader(body);
  const flags = reader.u32();
  const target = ipFromBytes(reader.bytes(V6_LENGTH));
  assert(target !== undefined, 'the length was checked');
  if (isMulticast(target)) return problem('bad-target', ICMP_OFFSET + 8, target);
  const solicitation = type === NEIGHBOR_SOLICITATION;
  const options = readOptions(reader);
  const linkLayer = options === undefined ? 'bad' : linkLayerOf(options, solicitation ? 'source' : 'target');
  if (linkLayer === 'bad') return problem('bad-option', OPTIONS_OFFSET, 'an option with an invalid length');
  if (isMulticast(envelope.sourceIp)) return problem('bad-source', SOURCE_OFFSET, envelope.sourceIp);
  const message: NdMessage = {
    kind: 'nd',
    type: solicitation ? 'solicitation' : 'advertisement',
    ...envelope,
    target,
    router: !solicitation && (flags & NA_ROUTER) !== 0,
    solicited: !solicitation && (flags & NA_SOLICITED) !== 0,
    override: !solicitation && (flags & NA_OVERRIDE) !== 0,
    linkLayer,
  };
  const validationError = solicitation ? validateSolicitation(message) : validateAdvertisement(message);
  return validationError ?? ok(message);
}

/** RFC 4861 7.1.1: a probe must go to the solicited-node address, and must have no link-layer address option. */
function validateSolicitation(message: NdMessage): Decoded | undefined {
  if (message.sourceIp !== V6_UNSPECIFIED) return undefined;
  if (!SOLICITED_NODE.test(message.destinationIp)) {
    return problem('bad-source', SOURCE_OFFSET, `a probe to ${message.destinationIp}`);
  }
  if (message.linkLayer !== undefined) {
    return problem('bad-option', OPTIONS_OFFSET, 'a probe with a link-layer address');
  }
  return undefined;
}

/** RFC 4861 7.1.2: a multicast advertisement must not have the Solicited flag. */
function validateAdvertisement(message: NdMessage): Decoded | undefined {
  if (message.sourceIp === V6_UNSPECIFIED) return problem('bad-source', SOURCE_OFFSET, '::');
  if (isMulticast(message.destinationIp) && message.solicited) {
    return problem('bad-flags', ICMP_OFFSET + 4, `solicited, to ${message.destinationIp}`);
  }
  return undefined;
}

function problem(code: NdProblem, offset: number, detail: string): Decoded {
  return fail({ code, offset, detail });
}

function isMulticast(ip: Ip): boolean {
  return ip.startsWith('ff') && ip.indexOf(':') === 4;
}

export function encodeNd(message: NdMessage): Uint8Array {
  assert(familyOf(message.target) === 'v6', `${message.target} is no v6 address`);
  const solicitation = message.type === 'solicitation';
  const flags =
    (message.router ? NA_ROUTER : 0) +
    (message.solicited ? NA_SOLICITED : 0) +
    (message.override ? NA_OVERRIDE : 0);
  const writer = new ByteWriter(28).u32(solicitation ? 0 : flags).bytes(ipToBytes(message.target));
  if (message.linkLayer !== undefined) {
    writeLinkLayer(writer, solicitation ? 'source' : 'target', message.linkLayer);
  }
  const type = solicitation ? NEIGHBOR_SOLICITATION : NEIGHBOR_ADVERTISEMENT;
  return encodeNdPacket({ envelope: message, type, body: writer.finish() });
}

/** The solicited-node multicast group of `ip`: `ff02::1:ff` and its last three bytes (RFC 4291 2.7.1). */
export function solicitedNodeAddress(ip: Ip): Ip {
  const bytes = new Uint8Array(V6_LENGTH);
  bytes.set([0xff, 0x02]);
  bytes.set([1, 0xff], 11);
  bytes.set(ipToBytes(ip).subarray(13), 13);
  const address = ipFromBytes(bytes);
  assert(address !== undefined, 'sixteen bytes are an address');
  return address;
}

const NO_FLAGS = { kind: 'nd', router: false, solicited: false, override: false } as const;

/** Encodes a DAD probe, which asks whether any machine uses `ip`: source `::`, and no link-layer address (RFC 4862 5.4.2). */
export function encodeNsProbe(mac: Mac, ip: Ip, to?: Mac): Uint8Array {
  return encodeSolicitation(mac, V6_UNSPECIFIED, ip, undefined, to);
}

/** A neighbour solicitation for `target` from `sourceIp`, sent by multicast or to the MAC `to`. */
export function encodeNsRequest(mac: Mac, sourceIp: Ip, target: Ip, to?: Mac): Uint8Array {
  return encodeSolicitation(mac, sourceIp, target, mac, to);
}

function encodeSolicitation(
  mac: Mac,
  sourceIp: Ip,
  target: Ip,
  linkLayer: Mac | undefined,
  to: Mac | undefined,
): Uint8Array {
  const destinationIp = solicitedNodeAddress(target);
  const ethernet = { ethernetSource: mac, ethernetDestination: to ?? multicastMac(destinationIp) };
  return encodeNd({
    ...NO_FLAGS,
    ...ethernet,
    type: 'solicitation',
    sourceIp,
    destinationIp,
    target,
    linkLayer,
  });
}

/** Announces `ip` to all nodes with the Override flag (RFC 4861 7.2.6). No Router flag, because a VIP is never a default router. */
export function encodeNaAnnouncement(mac: Mac, ip: Ip): Uint8Array {
  return encodeNd({
    ...NO_FLAGS,
    type: 'advertisement',
    ethernetSource: mac,
    ethernetDestination: multicastMac(V6_ALL_NODES),
    sourceIp: ip,
    destinationIp: V6_ALL_NODES,
    target: ip,
    override: true,
    linkLayer: mac,
  });
}
