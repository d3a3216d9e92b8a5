/** bpf(2) for programs that run in tc: maps, programs and tcx links. Layouts are those of `union bpf_attr` in linux/bpf.h. */

import { assert } from '../lib/assert.ts';
import { loadNative } from './native.ts';
import { isSystemError } from './system-error.ts';

const BPF_MAP_CREATE = 0;
const BPF_MAP_LOOKUP_ELEM = 1;
const BPF_MAP_UPDATE_ELEM = 2;
const BPF_MAP_DELETE_ELEM = 3;
const BPF_PROG_LOAD = 5;
const BPF_OBJ_GET_INFO_BY_FD = 15;
const BPF_MAP_LOOKUP_BATCH = 24;
const BPF_LINK_CREATE = 28;
const BPF_LINK_UPDATE = 29;

const BPF_PROG_TYPE_SCHED_CLS = 3;
const BPF_F_NO_PREALLOC = 1;
const BPF_F_BEFORE = 8;
const TCX_HOOKS = { ingress: 46, egress: 47 } as const;
const MAP_TYPES = {
  hash: { id: 1, flags: BPF_F_NO_PREALLOC },
  array: { id: 2, flags: 0 },
  lru: { id: 9, flags: 0 },
  trie: { id: 11, flags: BPF_F_NO_PREALLOC },
} as const;

const ATTRIBUTE_BYTES = 128;
const NAME_BYTES = 16;
const INSTRUCTION_BYTES = 8;
const ENTRIES_PER_BATCH = 1_024;

/** The fields of `union bpf_attr` by byte offset. A number is a u32, bytes are passed by address, and a string is an object's name. */
type Fields = Readonly<Record<number, number | Uint8Array | string | undefined>>;

/** Calls bpf(2). The kernel writes its outputs to `attributes`. Throws `SystemError`. */
export function bpf(command: number, fields: Fields, attributes = Buffer.alloc(ATTRIBUTE_BYTES)): number {
  const buffers: Uint8Array[] = [];
  for (const [key, value] of Object.entries(fields)) {
    const offset = Number(key);
    if (typeof value === 'number') attributes.writeUInt32LE(value, offset);
    else if (typeof value === 'string') attributes.write(value, offset, NAME_BYTES - 1);
    else if (value !== undefined) buffers[offset / 8] = value;
  }
  return loadNative().bpf(command, attributes, buffers);
}

/** Returns false if the command fails with ENOENT. */
function isFound(...call: Parameters<typeof bpf>): boolean {
  try {
    bpf(...call);
    return true;
  } catch (thrown) {
    if (isSystemError(thrown, 'ENOENT')) return false;
    throw thrown;
  }
}

function infoOf(fd: number): Buffer {
  const info = Buffer.alloc(40);
  bpf(BPF_OBJ_GET_INFO_BY_FD, { 0: fd, 4: info.length, 8: info });
  return info;
}

export type MapSpec = {
  /** At most 15 letters, digits and underscores. */
  readonly name: string;
  readonly type: keyof typeof MAP_TYPES;
  readonly keyBytes: number;
  readonly valueBytes: number;
  readonly maxEntries: number;
};

export type MapEntry = readonly [key: Uint8Array, value: Uint8Array];

/** An eBPF map. All methods throw `SystemError`. */
export class EbpfMap {
  readonly fd: number;
  readonly #spec: MapSpec;

  private constructor(spec: MapSpec, fd: number) {
    this.#spec = spec;
    this.fd = fd;
  }

  static create(spec: MapSpec): EbpfMap {
    const { id, flags } = MAP_TYPES[spec.type];
    const { keyBytes, valueBytes, maxEntries, name } = spec;
    return new EbpfMap(
      spec,
      bpf(BPF_MAP_CREATE, { 0: id, 4: keyBytes, 8: valueBytes, 12: maxEntries, 16: flags, 28: name }),
    );
  }

  /** Wraps a map that another process created. Undefined if it has another name or layout, which could overrun the buffers. */
  static adopt(spec: MapSpec, fd: number): EbpfMap | undefined {
    const info = infoOf(fd);
    const isSame =
      info.readUInt32LE(0) === MAP_TYPES[spec.type].id &&
      info.readUInt32LE(8) === spec.keyBytes &&
      info.readUInt32LE(12) === spec.valueBytes &&
      info.toString('latin1', 24) === spec.name.padEnd(NAME_BYTES, '\0');
    return isSame ? new EbpfMap(spec, fd) : undefined;
  }

  get(key: Uint8Array): Uint8Array | undefined {
    const value = new Uint8Array(this.#spec.valueBytes);
    return isFound(BPF_MAP_LOOKUP_ELEM, { ...this.#element(key), 16: value }) ? value : undefined;
  }

  set(key: Uint8Array, value: Uint8Array): void {
    assert(value.length === this.#spec.valueBytes, 'the value has the size that the map expects');
    bpf(BPF_MAP_UPDATE_ELEM, { ...this.#element(key), 16: value });
  }

  delete(key: Uint8Array): void {
    isFound(BPF_MAP_DELETE_ELEM, this.#element(key));
  }

  /** Reads the entries in batches. Entries that are added or deleted meanwhile may be missing. */
  *entries(): Generator<MapEntry, undefined> {
    const { keyBytes, valueBytes } = this.#spec;
    let position: Uint8Array | undefined;
    for (let hasMore = true; hasMore;) {
      const next = new Uint8Array(Math.max(keyBytes, 4));
      const keys = new Uint8Array(ENTRIES_PER_BATCH * keyBytes);
      const values = new Uint8Array(ENTRIES_PER_BATCH * valueBytes);
      const outputs = Buffer.alloc(ATTRIBUTE_BYTES);
      const fields = { 0: position, 8: next, 16: keys, 24: values, 32: ENTRIES_PER_BATCH, 36: this.fd };
      hasMore = isFound(BPF_MAP_LOOKUP_BATCH, fields, outputs);
      position = next;
      for (let at = 0; at < outputs.readUInt32LE(32); at++)
        yield [
          keys.subarray(at * keyBytes, (at + 1) * keyBytes),
          values.subarray(at * valueBytes, (at + 1) * valueBytes),
        ];
    }
  }

  #element(key: Uint8Array): Fields {
    assert(key.length === this.#spec.keyBytes, 'the key has the size that the map expects');
    return { 0: this.fd, 8: key };
  }
}

/**
 * Loads a program from `scripts/compile-ebpf.ts` and returns its descriptor. The program refers to `maps` by their index. If the
 * verifier rejects it, `log` receives the end of its output.
 */
export function loadProgram(name: string, hex: string, maps: readonly EbpfMap[], log?: Uint8Array): number {
  const instructions = Buffer.from(hex.replaceAll(/\s/g, ''), 'hex');
  return bpf(BPF_PROG_LOAD, {
    0: BPF_PROG_TYPE_SCHED_CLS,
    4: instructions.length / INSTRUCTION_BYTES,
    8: instructions,
    16: Buffer.from('Apache-2.0\0'),
    ...(log && { 24: 1, 28: log.length, 32: log }),
    48: name,
    120: new Uint8Array(Int32Array.from(maps, ({ fd }) => fd).buffer),
  });
}

/** Attaches a program to a NIC with tcx (Linux 6.6). It stays attached until the last copy of the returned descriptor is closed. */
export function attachProgram(
  program: number,
  ifIndex: number,
  hook: keyof typeof TCX_HOOKS,
  position: 'first' | 'last',
): number {
  const flags = position === 'first' ? BPF_F_BEFORE : 0;
  return bpf(BPF_LINK_CREATE, { 0: program, 4: ifIndex, 8: TCX_HOOKS[hook], 12: flags });
}

/** Replaces a link's program atomically. */
export function replaceProgram(link: number, program: number): void {
  bpf(BPF_LINK_UPDATE, { 0: link, 4: program });
}

/** The NIC of a tcx link, or 0 if the link was detached or its NIC was deleted. */
export function nicOfLink(link: number): number {
  return infoOf(link).readUInt32LE(16);
}
