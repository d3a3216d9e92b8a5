/** The maps of `gate.bpf.c` and their keys. A map outlives an upgrade, so one whose entries change their meaning needs a new name. */

import { ByteReader, ByteWriter } from '../../lib/bytes.ts';
import { type Family, familyOf, type Ip, ipFromBytes, ipToBytes, type Prefix } from '../../lib/ip.ts';

/** The most combinations of VIP, TCP port and source range. */
export const MAX_PORTS = 65_536;
export const MAX_ESTABLISHED = 262_144;
export const MAX_HANDSHAKES = 65_536;
const MAX_TRANSIENT = 65_536;
const MAX_ATTEMPTS = 16_384;
export const MAX_NICS = 64;
/** How long the gate remembers an idle connection. Cilium's default is 8,000 s (`bpf-ct-timeout-service-tcp`). */
export const MAX_IDLE_S = 3 * 60 * 60;
/** A port's credit when its redirects begin: eight times `SYN_COST`. */
export const FIRST_CREDIT = 32;
/** Enough for one SYN. */
export const TRIAL_CREDIT = 1;

const PORT_KEY_BYTES = 20;
/** Twice the limit, because new entries are added before old ones are deleted. */
const SETTINGS = { maxEntries: 2 * MAX_PORTS, valueBytes: 4 };
const CONNECTIONS = { keyBytes: 40, valueBytes: 12 };
const SIGHTINGS = { type: 'hash', keyBytes: PORT_KEY_BYTES, ...SETTINGS, valueBytes: 8 } as const;

/** In the order of `enum map`. Add new maps at the end, so that an upgrade keeps the others. */
export const MAP_SPECS = {
  clocks: { name: 'lbd_clocks', type: 'array', keyBytes: 4, valueBytes: 4, maxEntries: 2 },
  ports: { name: 'lbd_ports', type: 'hash', keyBytes: PORT_KEY_BYTES, ...SETTINGS, valueBytes: 12 },
  sources: { name: 'lbd_sources', type: 'trie', keyBytes: 4 + PORT_KEY_BYTES + 16, ...SETTINGS },
  movedVips: { name: 'lbd_moved_vips', type: 'hash', keyBytes: PORT_KEY_BYTES + 4, ...SETTINGS },
  redirects: { name: 'lbd_redirects', type: 'hash', keyBytes: PORT_KEY_BYTES, ...SETTINGS },
  handshakes: { name: 'lbd_handshakes', type: 'lru', ...CONNECTIONS, maxEntries: MAX_HANDSHAKES },
  established: { name: 'lbd_established', type: 'hash', ...CONNECTIONS, maxEntries: MAX_ESTABLISHED },
  transient: { name: 'lbd_transient', type: 'lru', ...CONNECTIONS, maxEntries: MAX_TRANSIENT },
  clients: { name: 'lbd_clients', type: 'hash', keyBytes: 20, valueBytes: 28, maxEntries: MAX_ESTABLISHED },
  ringPorts: { name: 'lbd_ring_ports', type: 'hash', keyBytes: PORT_KEY_BYTES, ...SETTINGS, valueBytes: 16 },
  ringNics: { name: 'lbd_ring_nics', type: 'hash', keyBytes: 8, valueBytes: 4, maxEntries: 4 * MAX_NICS },
  ringCounts: { name: 'lbd_ring_counts', type: 'array', keyBytes: 4, valueBytes: 32, maxEntries: 2 },
  unanswered: { name: 'lbd_unanswered', ...SIGHTINGS },
  answered: { name: 'lbd_answered', ...SIGHTINGS },
  probed: { name: 'lbd_probed', ...SIGHTINGS },
  attempts: { name: 'lbd_attempts', type: 'lru', keyBytes: 20, valueBytes: 24, maxEntries: MAX_ATTEMPTS },
} as const;

export const CLOCKS = { now: words(0), overflowedAt: words(1) };
export const RING_COUNTS = { v4: words(0), v6: words(1) };
const IP_VERSIONS = { v4: 4, v6: 6 };
const PATHS = ['cilium', 'forwarded', 'redirected'] as const;
const FORWARDS_FROM_CLIENTS = 1;
const FORWARDS_FROM_HOSTS = 2;
const IS_DELAYED = 1;
const IS_JOINING = 2;

/** Encodes 32-bit numbers in host order. */
export function words(...values: readonly number[]): Uint8Array {
  return new Uint8Array(Uint32Array.from(values).buffer);
}

export function firstWord(value: Uint8Array | undefined): number {
  return value === undefined ? 0 : new ByteReader(value).i32Host();
}

export function portKey(vip: Ip, port: number): Uint8Array {
  const version = IP_VERSIONS[familyOf(vip)];
  return new ByteWriter(PORT_KEY_BYTES).bytes(addressOf(vip)).u16(port).u16Host(version).finish();
}

/** Without a `range`, the key matches every client. */
export function sourceKey(vip: Ip, port: number, range: Prefix | undefined): Uint8Array {
  return new ByteWriter(MAP_SPECS.sources.keyBytes)
    .u32Host(8 * PORT_KEY_BYTES + (range?.length ?? 0))
    .bytes(portKey(vip, port))
    .bytes(addressOf(range?.network))
    .finish();
}

export function movedVipKey(vip: Ip, ifIndex: number): Uint8Array {
  return new ByteWriter(MAP_SPECS.movedVips.keyBytes).bytes(portKey(vip, 0)).u32Host(ifIndex).finish();
}

export function ringNicKey(family: Family, ifIndex: number): Uint8Array {
  return words(IP_VERSIONS[family], ifIndex);
}

export function ringNicValue(isDelayed: boolean, isJoining: boolean): Uint8Array {
  return words((isDelayed ? IS_DELAYED : 0) | (isJoining ? IS_JOINING : 0));
}

export function familyOfRingNic(key: Uint8Array): Family {
  return firstWord(key) === IP_VERSIONS.v4 ? 'v4' : 'v6';
}

/** The family in the key of a port or of a connection. */
export function familyOfKey(key: Uint8Array): Family {
  return key[PORT_KEY_BYTES - 2] === IP_VERSIONS.v4 ? 'v4' : 'v6';
}

/** The VIP in such a key. */
export function vipOfKey(key: Uint8Array): Ip | undefined {
  return ipFromBytes(key.subarray(0, familyOfKey(key) === 'v4' ? 4 : 16));
}

export function portOfKey(key: Uint8Array): number {
  return new ByteReader(key.subarray(PORT_KEY_BYTES - 4)).u16();
}

/** The map has only the lower 32 bits of a time. The sighting may be newer than `nowMs`. */
export function decodeSighting(value: Uint8Array, nowMs: number) {
  const reader = new ByteReader(value);
  return { ageMs: Math.max(0, (nowMs - reader.u32Host()) | 0), attempts: reader.u32Host() };
}

export function decodeRingCounts(value: Uint8Array = new Uint8Array()) {
  const [delivered = 0, unknown = 0, limited = 0, deliveredAtS = 0] = Array.from(
    new BigUint64Array(value.buffer),
    Number,
  );
  return { packets: { delivered, unknown, limited }, deliveredAtS };
}

/** When the client last sent a packet, from the value of a connection or of a client. */
export function seenAtOf(value: Uint8Array): number {
  return firstWord(value.subarray(4));
}

export function decodeConnection(value: Uint8Array) {
  const reader = new ByteReader(value.subarray(4));
  return {
    seenAtS: reader.u32Host(),
    path: PATHS[reader.u16Host()],
    isClosing: reader.u8() !== 0,
    isHalfClosed: reader.u8() !== 0,
  };
}

export type VipPlace = {
  /** The VIP is on a NIC of this host, and is not new. So it may have connections that the gate has not seen. */
  readonly isHeld: boolean;
  readonly owner?: 'self' | 'other' | undefined;
  /** When the VIP last moved here, in seconds since the boot. `owner` misses that if it moves twice between two updates. */
  readonly arrivedAtS?: number | undefined;
  /** The gate forwards only the connections that it is forwarding already. */
  readonly isClosed?: boolean | undefined;
};

/** `arrivedAtS`: when the VIP last moved here from another host, or 0. */
export function decodePort(value: Uint8Array) {
  const reader = new ByteReader(value);
  return { flags: reader.u32Host(), addedAtS: reader.u32Host(), arrivedAtS: reader.u32Host() };
}

/**
 * The next value of a port. Cilium may have connections that are older than the port's entry, and forwarding those could reset them.
 * So the gate forwards unknown packets only from senders that cannot be sending such a connection:
 *
 *   since the entry was added, this host has     packets from clients   packets from other hosts
 *   held the VIP without a break                 to Cilium              to Cilium
 *   been without the VIP                         forwarded              to Cilium
 *   acquired the VIP, or waited `MAX_IDLE_S`     forwarded              forwarded
 */
export function nextPortValue(
  old: Uint8Array | undefined,
  { isHeld, owner, arrivedAtS = 0, isClosed }: VipPlace,
  nowS: number,
): Uint8Array {
  const port = decodePort(old ?? words(isHeld ? 0 : FORWARDS_FROM_CLIENTS, nowS, 0));
  if (isClosed) return words(0, port.addedAtS, 0);
  const hasAcquired = (owner === 'self' && port.flags !== 0) || arrivedAtS > port.addedAtS;
  let { flags } = port;
  if (owner === 'other') flags |= FORWARDS_FROM_CLIENTS;
  if (hasAcquired || nowS - port.addedAtS > MAX_IDLE_S) flags = FORWARDS_FROM_CLIENTS | FORWARDS_FROM_HOSTS;
  return words(flags, port.addedAtS, Math.max(port.arrivedAtS, arrivedAtS));
}

function addressOf(ip: Ip | undefined): Uint8Array {
  const bytes = new Uint8Array(16);
  if (ip !== undefined) bytes.set(ipToBytes(ip));
  return bytes;
}
