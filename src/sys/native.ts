import os from 'node:os';
import { getAsset, getRawAsset, isSea } from 'node:sea';
import { fileURLToPath } from 'node:url';
import { assert } from '../lib/assert.ts';
import { errorText, LbdError } from '../lib/errors.ts';
import { extractionDirectories, loadFromImage, sha256 } from './native-image.ts';

/** An opaque handle for a socket of the addon. */
export type SocketHandle = { readonly __handle: 'lbd_sys socket' };

/** An opaque handle for the native heartbeat sender (`sockets/pulse.ts`). */
export type PulseHandle = { readonly __handle: 'lbd_sys pulse' };

/** An opaque handle for the native BFD thread (`src/bgp/io/bfd-thread.ts`). */
export type BfdHandle = { readonly __handle: 'lbd_sys bfd' };

/** The kinds of event that `startPolling()` passes to its `onEvent` callback (enum event_kind in native/receive.c). */
export const EVENT_DATAGRAMS = 0;
export const EVENT_ERROR = 1;
export const EVENT_WRITABLE = 2;

/** The addon's exports (native/module.c). No call blocks. A failed system call throws a `SystemError`, and a bad argument a TypeError. */
export type NativeAddon = {
  openSocket(domain: number, type: number, protocol: number): SocketHandle;
  close(handle: SocketHandle): void;
  release(handle: SocketHandle): number;
  bind(handle: SocketHandle, address: Uint8Array): void;
  connect(handle: SocketHandle, address: Uint8Array): number;
  getsockname(handle: SocketHandle): Uint8Array;
  setsockopt(handle: SocketHandle, level: number, option: number, value: Uint8Array): void;
  getsockopt(handle: SocketHandle, level: number, option: number, length: number): Uint8Array;
  setSocketOptionOnFd(fd: number, level: number, option: number, value: Uint8Array): void;
  getSocketOptionOnFd(fd: number, level: number, option: number, length: number): Uint8Array;
  attachFilter(handle: SocketHandle, program: Uint8Array): void;
  attachReuseportFilter(handle: SocketHandle, program: Uint8Array): void;
  send(handle: SocketHandle, bytes: Uint8Array, address: Uint8Array | undefined, flags: number): number;
  sendBefore(
    handle: SocketHandle,
    bytes: Uint8Array,
    address: Uint8Array | undefined,
    deadlineMs: number,
  ): number;
  sendMany(
    handle: SocketHandle,
    datagrams: readonly { readonly bytes: Uint8Array; readonly address?: Uint8Array | undefined }[],
  ): { readonly sent: number; readonly errno: number };
  sendDescriptor(handle: SocketHandle, bytes: Uint8Array, fd: number): number;
  sendDescriptorsOnFd(socket: number, bytes: Uint8Array, fds: Uint8Array): number;
  /** Waits for a message if `socket` is a blocking one. */
  receiveDescriptorsOnFd(socket: number, buffer: Uint8Array, flags: number): Uint8Array | undefined;
  closeOnExec(fd: number): void;
  /** Returns the bits POLLERR, POLLHUP and POLLNVAL of the descriptor. The writing end of a pipe has POLLERR once no reader is left. */
  pollErrors(fd: number): number;
  startPolling(
    handle: SocketHandle,
    onEvent: (kind: number, payload: unknown) => void,
    onThrow: (thrown: unknown) => void,
    maxDatagramBytes: number,
  ): void;
  stopPolling(handle: SocketHandle): void;
  watchWritable(handle: SocketHandle): void;
  deliverNow(handle: SocketHandle): boolean;
  startPulse(
    own: Uint8Array,
    everyMs: number,
    silentMs: number,
    lateMs: number,
    onChange: () => void,
    onThrow: (thrown: unknown) => void,
  ): PulseHandle;
  setPulsePeers(
    handle: PulseHandle,
    peers: readonly {
      readonly socket: SocketHandle;
      readonly address: Uint8Array;
      readonly subnet: number;
      readonly key: Uint8Array | undefined;
    }[],
  ): void;
  readPulse(handle: PulseHandle, out: Float64Array): void;
  stopPulse(handle: PulseHandle): void;
  startBfd(onEvent: () => void, onThrow: (thrown: unknown) => void): BfdHandle;
  setBfdSessions(
    handle: BfdHandle,
    receivers: readonly SocketHandle[],
    sessions: readonly {
      readonly packet: Uint8Array;
      readonly address: Uint8Array;
      readonly everyMs: number;
      readonly detectMs: number;
      readonly minTtl: number;
      readonly socket: SocketHandle;
    }[],
  ): void;
  takeBfdEvents(handle: BfdHandle): Uint8Array;
  stopBfd(handle: BfdHandle): void;
  /** Locks one byte of the file. Returns 1 on success, or 0 if another process holds the lock. */
  lockByte(fd: number, offset: number): number;
  /** Returns the pid of the process that holds the lock; 0 if it is in another PID namespace, and -1 if no other process holds it. */
  lockHolder(fd: number, offset: number): number;
  setAcl(path: string, acl: Uint8Array): void;
  bpf(command: number, attributes: Uint8Array, buffers: readonly (Uint8Array | undefined)[]): number;
  bootTimeMs(): number;
  realTimeMs(): number;
  trimMemory(): void;
};

const FUNCTION_NAMES: readonly (keyof NativeAddon)[] = [
  'openSocket',
  'close',
  'release',
  'bind',
  'connect',
  'getsockname',
  'setsockopt',
  'getsockopt',
  'setSocketOptionOnFd',
  'getSocketOptionOnFd',
  'attachFilter',
  'attachReuseportFilter',
  'send',
  'sendBefore',
  'sendMany',
  'sendDescriptor',
  'sendDescriptorsOnFd',
  'receiveDescriptorsOnFd',
  'closeOnExec',
  'pollErrors',
  'startPolling',
  'stopPolling',
  'watchWritable',
  'deliverNow',
  'startPulse',
  'setPulsePeers',
  'readPulse',
  'stopPulse',
  'startBfd',
  'setBfdSessions',
  'takeBfdEvents',
  'stopBfd',
  'lockByte',
  'lockHolder',
  'setAcl',
  'bpf',
  'bootTimeMs',
  'realTimeMs',
  'trimMemory',
];

/** The names under which lbd's single executable embeds the native addon and its SHA-256. */
export const ADDON_ASSET = 'lbd_sys.node';
export const ADDON_HASH_ASSET = 'lbd_sys.sha256';

// The addon is global to the process, because a shared object is never unloaded.
let loadedAddon: NativeAddon | undefined;
let addonSource: (() => Uint8Array) | undefined;

/** Makes `loadNative()` get the addon's bytes from `source`. The npm package compiles them there, if a command needs them. */
export function setAddonSource(source: () => Uint8Array): void {
  addonSource = source;
}

/**
 * Loads the addon on first use: from `path`, the single executable's asset, the addon source, or else build/native/lbd_sys.node. Throws
 * LbdError `native.not-built`, `native.not-loadable`, `native.old-host` or `native.corrupt`.
 */
export function loadNative(path?: string): NativeAddon {
  loadedAddon ??= loadAddon(path);
  return loadedAddon;
}

function loadAddon(path: string | undefined): NativeAddon {
  assert(
    os.endianness() === 'LE',
    'lbd runs on little-endian machines only: netlink is parsed in host order',
  );
  const loading = { directories: extractionDirectories(process.env), load: openAddon };
  if (path === undefined && isSea()) {
    const image = new Uint8Array(getRawAsset(ADDON_ASSET));
    return loadFromImage({ image, sha256: getAsset(ADDON_HASH_ASSET, 'utf8').trim(), ...loading });
  }
  if (path === undefined && addonSource !== undefined) {
    const image = addonSource();
    return loadFromImage({ image, sha256: sha256(image), ...loading });
  }
  const file = path ?? fileURLToPath(new URL('../../build/native/lbd_sys.node', import.meta.url));
  try {
    return openAddon(file);
  } catch (cause) {
    throw new LbdError(
      'native.not-built',
      `cannot load the native addon ${file}: ${errorText(cause)}; build it with: node scripts/build-native.mjs`,
      { fields: { file }, cause },
    );
  }
}

/** Loads the addon with RTLD_NOW, so that a missing symbol fails at startup and not during a failover. */
function openAddon(file: string): NativeAddon {
  const module: { exports: unknown } = { exports: {} };
  process.dlopen(module, file, os.constants.dlopen.RTLD_NOW);
  const { exports } = module;
  assert(isNativeAddon(exports), `${file} is not the addon of this lbd: a function is missing`);
  return exports;
}

function isNativeAddon(exports: unknown): exports is NativeAddon {
  if (typeof exports !== 'object' || exports === null) return false;
  const functions = exports as Partial<Record<string, unknown>>;
  return FUNCTION_NAMES.every((name) => typeof functions[name] === 'function');
}
