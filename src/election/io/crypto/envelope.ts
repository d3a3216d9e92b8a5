/**
 * The gossip packet format (ADR 6): a cleartext header, the payload encrypted with AES-256-GCM, and the authentication tag.
 *
 *    0      1            4              12         16        20
 *   ┌──────┬────────────┬──────────────┬──────────┬─────────┐
 *   │ kind │ label hash │ session      │ number   │ check   │
 *   └──────┴────────────┴──────────────┴──────────┴─────────┘
 *
 * The session ID and packet number form the nonce. The check field is two short keyed hashes, of the header and of the whole packet,
 * so forged or altered packets are rejected without decryption. Without keys (`insecure`), the check is zero and there is no tag.
 */

import {
  createCipheriv,
  createDecipheriv,
  createHash,
  createSecretKey,
  hkdfSync,
  type KeyObject,
} from 'node:crypto';
import { assert } from '../../../lib/assert.ts';
import { halfSipHash } from './half-siphash.ts';
import type { GossipKey } from './key-ring.ts';

export const HEADER_BYTES = 20;
export const TAG_BYTES = 16;
export const SESSION_BYTES = 8;
export const SESSION_OFFSET = 4;
const NUMBER_OFFSET = 12;
const CHECKSUM_OFFSET = 16;
const NONCE_BYTES = 12;

/** The high nibble of the first byte: the format version, and whether the payload is encrypted. */
const FORMAT_ENCRYPTED = 0x10;
const FORMAT_PLAINTEXT = 0x20;

/** The type of a gossip packet. `pulse` is a small liveness packet with its own header and signature (native/pulse.c). */
export type PacketKind = 'data' | 'challenge' | 'echo' | 'stream' | 'pulse';
/** Packet kinds, indexed by the low nibble of the first byte. Append only. Index 4 is unused. */
const PACKET_KINDS: readonly (PacketKind | undefined)[] = [
  'data',
  'challenge',
  'echo',
  'stream',
  undefined,
  'pulse',
];

/** Why a received gossip packet is rejected. The values appear in logs and metrics. */
export type RejectReason =
  /** The packet is too short or too long. */
  | 'size'
  /** The packet has another format version, or is not from lbd. */
  | 'version'
  /** The packet is encrypted but this host has no key, or the reverse. */
  | 'sealing'
  /** The packet is from a cluster with another label. */
  | 'label'
  /** The packet was encrypted with a key that this host does not have, or is forged. */
  | 'key'
  /** The header is authentic, but the payload is not. */
  | 'forged'
  /** This host sent the packet itself. */
  | 'own'
  | 'replayed'
  /** The packet is an echo (the reply to an anti-replay challenge) that this host is not waiting for. */
  | 'unasked'
  /** Anti-replay challenges, each of which needs a reply, arrive faster than the rate limit allows. */
  | 'flood';

/** The subkeys that are derived from one gossip key and the cluster label. */
type DerivedKey = { readonly cipher: KeyObject; readonly check: readonly [number, number] };

export type Header = { readonly kind: PacketKind; readonly number: number };

export class Envelope {
  readonly #label: string;
  readonly #labelHash: number;
  #keys: readonly DerivedKey[];
  readonly #isEncrypted: boolean;

  /** Without `keys`, packets are neither encrypted nor authenticated. */
  constructor(label: string, keys: readonly GossipKey[] | undefined) {
    this.#label = label;
    this.#labelHash = createHash('sha256').update(label).digest().readUIntBE(0, 3);
    this.#isEncrypted = keys !== undefined;
    this.#keys = (keys ?? []).map((key) => deriveKey(key, label));
  }

  /** Replaces the keys. The first key encrypts, and any key may decrypt. */
  setKeys(keys: readonly GossipKey[]): void {
    assert(this.#isEncrypted && keys.length > 0, 'keys are for those who seal');
    this.#keys = keys.map((key) => deriveKey(key, this.#label));
  }

  get tagBytes(): number {
    return this.#isEncrypted ? TAG_BYTES : 0;
  }

  firstByte(kind: PacketKind): number {
    return (this.#isEncrypted ? FORMAT_ENCRYPTED : FORMAT_PLAINTEXT) | PACKET_KINDS.indexOf(kind);
  }

  /** The first four bytes of every packet of this kind: the kind and the hash of the cluster label. */
  headerPrefix(kind: PacketKind): Buffer {
    const bytes = Buffer.allocUnsafe(SESSION_OFFSET);
    bytes[0] = this.firstByte(kind);
    bytes.writeUIntBE(this.#labelHash, 1, 3);
    return bytes;
  }

  /** Writes a packet header at the start of `out`, except for the keyed checksum, which `writeChecksum()` adds. */
  writeHeader(out: Buffer, kind: PacketKind, session: Buffer, number: number): void {
    this.headerPrefix(kind).copy(out);
    session.copy(out, SESSION_OFFSET);
    out.writeUInt32BE(number, NUMBER_OFFSET);
  }

  /** Writes the header's keyed checksum. Call this last, because it covers the rest of the packet. */
  writeChecksum(packet: Buffer): void {
    const [first] = this.#keys;
    const view = viewOf(packet);
    const check = first === undefined ? 0 : checksumOf(view, headerHash(view, first.check), first.check);
    view.setUint32(CHECKSUM_OFFSET, check);
  }

  /** Validates and parses a packet's header without decrypting. Returns the reason if the packet is not from this cluster. */
  readHeader(packet: Buffer): Header | RejectReason {
    if (packet.length < HEADER_BYTES) return 'size';
    const first = packet[0] ?? 0;
    const kind = PACKET_KINDS[first & 0x0f];
    const format = first & 0xf0;
    if (kind === undefined || (format !== FORMAT_ENCRYPTED && format !== FORMAT_PLAINTEXT)) return 'version';
    if (packet.readUIntBE(1, 3) !== this.#labelHash) return 'label';
    if (format !== (this.#isEncrypted ? FORMAT_ENCRYPTED : FORMAT_PLAINTEXT)) return 'sealing';
    const check = packet.readUInt32BE(CHECKSUM_OFFSET);
    const view = viewOf(packet);
    const hasKnownKey = this.#isEncrypted
      ? this.#keys.some((key) => headerHash(view, key.check) >>> 16 === check >>> 16)
      : check === 0;
    return hasKnownKey ? { kind, number: packet.readUInt32BE(NUMBER_OFFSET) } : 'key';
  }

  /** The index of the gossip key that produces the packet's keyed checksum; undefined if the packet was altered. */
  keyIndexOf(packet: Buffer): number | undefined {
    if (!this.#isEncrypted) return 0;
    const check = packet.readUInt32BE(CHECKSUM_OFFSET);
    const view = viewOf(packet);
    const key = this.#keys.findIndex(({ check: key }) => {
      const header = headerHash(view, key);
      return header >>> 16 === check >>> 16 && checksumOf(view, header, key) === check;
    });
    return key < 0 ? undefined : key;
  }

  /** Encrypts `plain` with the first key, and returns the ciphertext and the authentication tag. */
  encrypt(nonce: Buffer, additionalData: Buffer, plain: readonly Uint8Array[]): readonly Uint8Array[] {
    const [first] = this.#keys;
    if (first === undefined) return plain;
    const cipher = createCipheriv('aes-256-gcm', first.cipher, nonce);
    cipher.setAAD(additionalData);
    const parts: Uint8Array[] = plain.map((part) => cipher.update(part));
    cipher.final();
    parts.push(cipher.getAuthTag());
    return parts;
  }

  /** Decrypts with the key at index `key`; undefined if the packet is not authentic. */
  decrypt(key: number, nonce: Buffer, additionalData: Buffer, sealed: Buffer): Buffer | undefined {
    // Without encryption, still copy the payload, so that a queued packet does not keep the receive buffer alive.
    if (!this.#isEncrypted) return Buffer.from(sealed);
    const derived = this.#keys[key];
    if (derived === undefined || sealed.length < TAG_BYTES) return undefined;
    const decipher = createDecipheriv('aes-256-gcm', derived.cipher, nonce, { authTagLength: TAG_BYTES });
    decipher.setAAD(additionalData);
    decipher.setAuthTag(sealed.subarray(sealed.length - TAG_BYTES));
    const plain = decipher.update(sealed.subarray(0, sealed.length - TAG_BYTES));
    return isAuthentic(decipher) ? plain : undefined;
  }

  /** The number of keys to try when the right key is unknown; at least 1. */
  get keyCount(): number {
    return Math.max(1, this.#keys.length);
  }
}

/** A packet's additional authenticated data for AES-GCM: its header without the keyed checksum, which is written last. */
export function additionalDataOf(header: Buffer): Buffer {
  return header.subarray(0, CHECKSUM_OFFSET);
}

export function nonceOf(header: Buffer): Buffer {
  return header.subarray(SESSION_OFFSET, SESSION_OFFSET + NONCE_BYTES);
}

export function nonceFor(session: Buffer, number: number): Buffer {
  const nonce = Buffer.allocUnsafe(NONCE_BYTES);
  session.copy(nonce);
  nonce.writeUInt32BE(number, SESSION_BYTES);
  return nonce;
}

function deriveKey({ secret }: GossipKey, label: string): DerivedKey {
  const expand = (purpose: string, length: number): Buffer =>
    Buffer.from(hkdfSync('sha256', secret, label, `lbd gossip 1 ${purpose}`, length));
  const check = expand('check', 8);
  return {
    cipher: createSecretKey(expand('seal', 32)),
    check: [check.readUInt32LE(0) | 0, check.readUInt32LE(4) | 0],
  };
}

/** A packet's keyed checksum: 16 bits of the header's hash, then 16 bits of the payload's hash. The first hash keys the second. */
function checksumOf(packet: DataView, header: number, [k0, k1]: DerivedKey['check']): number {
  const rest = halfSipHash(k0 ^ header, k1, packet, HEADER_BYTES, packet.byteLength);
  return ((header & 0xffff_0000) | (rest >>> 16)) >>> 0;
}

function headerHash(packet: DataView, [k0, k1]: DerivedKey['check']): number {
  return halfSipHash(k0, k1, packet, 0, CHECKSUM_OFFSET);
}

function viewOf(packet: Buffer): DataView {
  return new DataView(packet.buffer, packet.byteOffset, packet.length);
}

function isAuthentic(decipher: { final(): unknown }): boolean {
  // Skip the stack trace for a failed authentication. It is never read, and costs as much as the decryption.
  const limit = Error.stackTraceLimit;
  Error.stackTraceLimit = 0;
  try {
    decipher.final();
    return true;
  } catch {
    return false;
  } finally {
    Error.stackTraceLimit = limit;
  }
}
