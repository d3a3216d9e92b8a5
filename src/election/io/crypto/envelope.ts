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

/**
 * The format of packets (docs/adr/0006-gossip-security.md): a header in the clear, then the rest, encrypted by
 * AES-256-GCM, then its tag.
 *
 *    0      1            4              12         16        20
 *   ┌──────┬────────────┬──────────────┬──────────┬─────────┐
 *   │ kind │ label hash │ session      │ number   │ check   │
 *   └──────┴────────────┴──────────────┴──────────┴─────────┘
 *
 * Session and number are the nonce. The check is two short hashes under the key, one of the header and one of the whole
 * packet. It lets a host refuse cheaply what was sent without a key, even a member's packet that somebody has changed.
 * Without keys (`insecure`) the check is zero and there is no tag; all else is the same.
 */

export const HEADER_BYTES = 20;
export const TAG_BYTES = 16;
export const SESSION_BYTES = 8;
export const SESSION_AT = 4;
const NUMBER_AT = 12;
const CHECK_AT = 16;
const NONCE_BYTES = 12;

/** High half of the first byte: version and whether the rest is sealed. */
const SEALED = 0x10;
const PLAIN = 0x20;

/** A `pulse` has a header and a signature of its own (native/pulse.c). */
export type PacketKind = 'data' | 'challenge' | 'echo' | 'stream' | 'pulse';
/** In the low half of the first byte; append only. 4 was a kind that no release sent. */
const KINDS: readonly (PacketKind | undefined)[] = [
  'data',
  'challenge',
  'echo',
  'stream',
  undefined,
  'pulse',
];

/** Why this host refuses a packet. */
export type Refusal =
  /** Too short or too long for any packet. */
  | 'size'
  /** Another version, or nothing of lbd at all. */
  | 'version'
  /** Sealed although this host has no key, or plain although it has. */
  | 'sealing'
  /** From another cluster. */
  | 'label'
  /** Sealed with a key that this host does not have, or forged. */
  | 'key'
  /** The header is authentic, the rest is not. */
  | 'forged'
  /** Sent by this host itself. */
  | 'own'
  | 'replayed'
  /** An echo of no challenge that this host waits for. */
  | 'unasked'
  /** More challenges than members ever need. */
  | 'flood';

/** The keys that are derived from one gossip key and the label: another label gives other keys. */
type DerivedKey = { readonly cipher: KeyObject; readonly check: readonly [number, number] };

export type Header = { readonly kind: PacketKind; readonly number: number };

export class Envelope {
  readonly #label: string;
  readonly #labelHash: number;
  #keys: readonly DerivedKey[];
  readonly #sealed: boolean;

  /** `keys` undefined: nothing is sealed. */
  constructor(label: string, keys: readonly GossipKey[] | undefined) {
    this.#label = label;
    this.#labelHash = createHash('sha256').update(label).digest().readUIntBE(0, 3);
    this.#sealed = keys !== undefined;
    this.#keys = (keys ?? []).map((key) => derive(key, label));
  }

  /** From now on the first of these seals and each of them opens. */
  setKeys(keys: readonly GossipKey[]): void {
    assert(this.#sealed && keys.length > 0, 'keys are for those who seal');
    this.#keys = keys.map((key) => derive(key, this.#label));
  }

  get tagBytes(): number {
    return this.#sealed ? TAG_BYTES : 0;
  }

  /** The first byte of every packet of that kind. */
  firstByte(kind: PacketKind): number {
    return (this.#sealed ? SEALED : PLAIN) | KINDS.indexOf(kind);
  }

  /** The first four bytes of every packet of that kind: the kind, and the cluster's label. */
  beginning(kind: PacketKind): Buffer {
    const bytes = Buffer.allocUnsafe(SESSION_AT);
    bytes[0] = this.firstByte(kind);
    bytes.writeUIntBE(this.#labelHash, 1, 3);
    return bytes;
  }

  /** Writes the header of a packet at the start of `out`, but for its check. */
  writeHeader(out: Buffer, kind: PacketKind, session: Buffer, number: number): void {
    this.beginning(kind).copy(out);
    session.copy(out, SESSION_AT);
    out.writeUInt32BE(number, NUMBER_AT);
  }

  /** Writes the check. Do this last, because it covers all the rest of the packet. */
  writeCheck(packet: Buffer): void {
    const [first] = this.#keys;
    const view = viewOf(packet);
    const check = first === undefined ? 0 : checkOf(view, headerHash(view, first.check), first.check);
    view.setUint32(CHECK_AT, check);
  }

  /** Reads the header at the start of `packet`, without any decryption. Returns why if the packet is none of this cluster. */
  readHeader(packet: Buffer): Header | Refusal {
    if (packet.length < HEADER_BYTES) return 'size';
    const first = packet[0] ?? 0;
    const kind = KINDS[first & 0x0f];
    const sealing = first & 0xf0;
    if (kind === undefined || (sealing !== SEALED && sealing !== PLAIN)) return 'version';
    if (sealing !== (this.#sealed ? SEALED : PLAIN)) return 'sealing';
    if (packet.readUIntBE(1, 3) !== this.#labelHash) return 'label';
    const check = packet.readUInt32BE(CHECK_AT);
    const view = viewOf(packet);
    const isKnown = this.#sealed
      ? this.#keys.some((key) => headerHash(view, key.check) >>> 16 === check >>> 16)
      : check === 0;
    return isKnown ? { kind, number: packet.readUInt32BE(NUMBER_AT) } : 'key';
  }

  /** The index of the key that sealed a packet with such a header; undefined when the packet was changed since. */
  keyOf(packet: Buffer): number | undefined {
    if (!this.#sealed) return 0;
    const check = packet.readUInt32BE(CHECK_AT);
    const view = viewOf(packet);
    const key = this.#keys.findIndex(({ check: key }) => {
      const header = headerHash(view, key);
      return header >>> 16 === check >>> 16 && checkOf(view, header, key) === check;
    });
    return key < 0 ? undefined : key;
  }

  /** Ciphertext and tag of `plain` under the first key. */
  encrypt(nonce: Buffer, bound: Buffer, plain: readonly Uint8Array[]): readonly Uint8Array[] {
    const [first] = this.#keys;
    if (first === undefined) return plain;
    const cipher = createCipheriv('aes-256-gcm', first.cipher, nonce);
    cipher.setAAD(bound);
    const parts: Uint8Array[] = plain.map((part) => cipher.update(part));
    cipher.final();
    parts.push(cipher.getAuthTag());
    return parts;
  }

  /** The inverse of `encrypt()`, with the key at that index; undefined when the packet is not authentic. */
  decrypt(key: number, nonce: Buffer, bound: Buffer, sealed: Buffer): Buffer | undefined {
    // Make a copy, as decryption does: packets that wait must not keep the buffer in which they came.
    if (!this.#sealed) return Buffer.from(sealed);
    const derived = this.#keys[key];
    if (derived === undefined || sealed.length < TAG_BYTES) return undefined;
    const decipher = createDecipheriv('aes-256-gcm', derived.cipher, nonce, { authTagLength: TAG_BYTES });
    decipher.setAAD(bound);
    decipher.setAuthTag(sealed.subarray(sealed.length - TAG_BYTES));
    const plain = decipher.update(sealed.subarray(0, sealed.length - TAG_BYTES));
    return isAuthentic(decipher) ? plain : undefined;
  }

  /** How many keys to try where nothing says which one is right; at least one. */
  get keyCount(): number {
    return Math.max(1, this.#keys.length);
  }
}

/** What the tag of a packet covers beside the encrypted bytes: the header without the check, which is written last. */
export function boundOf(header: Buffer): Buffer {
  return header.subarray(0, CHECK_AT);
}

/** The nonce of a packet is in its header. */
export function nonceOf(header: Buffer): Buffer {
  return header.subarray(SESSION_AT, SESSION_AT + NONCE_BYTES);
}

export function nonceFor(session: Buffer, number: number): Buffer {
  const nonce = Buffer.allocUnsafe(NONCE_BYTES);
  session.copy(nonce);
  nonce.writeUInt32BE(number, SESSION_BYTES);
  return nonce;
}

function derive({ secret }: GossipKey, label: string): DerivedKey {
  const expand = (purpose: string, length: number): Buffer =>
    Buffer.from(hkdfSync('sha256', secret, label, `lbd gossip 1 ${purpose}`, length));
  const check = expand('check', 8);
  return {
    cipher: createSecretKey(expand('seal', 32)),
    check: [check.readUInt32LE(0) | 0, check.readUInt32LE(4) | 0],
  };
}

/** Half of a hash of the header, then half of a hash of the rest, whose key depends on the header's hash. */
function checkOf(packet: DataView, header: number, [k0, k1]: DerivedKey['check']): number {
  const rest = halfSipHash(k0 ^ header, k1, packet, HEADER_BYTES, packet.byteLength);
  return ((header & 0xffff_0000) | (rest >>> 16)) >>> 0;
}

function headerHash(packet: DataView, [k0, k1]: DerivedKey['check']): number {
  return halfSipHash(k0, k1, packet, 0, CHECK_AT);
}

function viewOf(packet: Buffer): DataView {
  return new DataView(packet.buffer, packet.byteOffset, packet.length);
}

function isAuthentic(decipher: { final(): unknown }): boolean {
  // Do not take the stack of this error: nobody reads it, and it costs as much as the decryption.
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
