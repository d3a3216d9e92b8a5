import { LbdError } from '../lib/errors.ts';
import { printable } from '../lib/text/printable.ts';
import { AF_UNIX, SOCK_DGRAM } from './constants.ts';
import { loadNative } from './native.ts';
import { sockaddrUnix } from './sockets/sockaddr.ts';
import { RawSocket } from './sockets/socket.ts';

type Environment = Readonly<Record<string, string | undefined>>;

/** The most notifications to queue while systemd is not reading. Beyond that the oldest is dropped, because the newest matters most. */
const MAX_PENDING_MESSAGES = 32;

/** Reports lbd's state to systemd (sd_notify(3)) if $NOTIFY_SOCKET is set. Send errors go to `onError`, so they cannot stop lbd. */
export class ServiceNotifier {
  readonly #socket: RawSocket | undefined;
  readonly #onError: (error: unknown) => void;
  #sendQueue: Uint8Array[] = [];

  /** Throws LbdError `notify.unreachable` if $NOTIFY_SOCKET is set but connecting to it fails. */
  constructor(environment: Environment, onError: (error: unknown) => void) {
    this.#onError = onError;
    const path = environment['NOTIFY_SOCKET'];
    this.#socket = path === undefined || path === '' ? undefined : openNotifySocket(path);
  }

  /** Reports that startup is complete, so that units ordered after lbd may start. */
  ready(): void {
    this.#notify('READY=1');
  }

  /** Sets the line that `systemctl status` shows. */
  status(text: string): void {
    this.#notify(`STATUS=${printable(text)}`);
  }

  stopping(): void {
    this.#notify('STOPPING=1');
  }

  /** Keeps systemd from killing lbd for the next `ms`, whatever the unit's `TimeoutStopSec=` is. */
  extendTimeout(ms: number): void {
    this.#notify(`EXTEND_TIMEOUT_USEC=${ms * 1_000}`);
  }

  /** Reports that lbd is reloading its configuration (Type=notify-reload). Call `ready()` afterwards. */
  reloading(): void {
    // hrtime is CLOCK_MONOTONIC, the clock systemd compares MONOTONIC_USEC with.
    this.#notify(`RELOADING=1\nMONOTONIC_USEC=${process.hrtime.bigint() / 1000n}`);
  }

  /** Resets systemd's watchdog. Call it every `watchdogIntervalMs()`. */
  watchdog(): void {
    this.#notify('WATCHDOG=1');
  }

  /** Stores a copy of `fd` in systemd for the next lbd process. Returns false on failure. `name` may have letters, digits and `-`. */
  keepDescriptor(name: string, fd: number): boolean {
    if (this.#socket === undefined || this.#sendQueue.length > 0) return false;
    // FDPOLL=0 makes systemd keep the socket even if its peer closes the connection, so that the next lbd process sees the close.
    const message = new TextEncoder().encode(`FDSTORE=1\nFDNAME=${name}\nFDPOLL=0`);
    const outcome = this.#socket.sendDescriptor(message, fd);
    if (typeof outcome !== 'string') this.#onError(outcome);
    return outcome === 'sent';
  }

  /** Removes the descriptors with this name from systemd's file descriptor store. */
  dropDescriptor(name: string): void {
    this.#notify(`FDSTOREREMOVE=1\nFDNAME=${name}`);
  }

  close(): void {
    this.#socket?.close();
  }

  #notify(message: string): void {
    if (this.#socket === undefined) return;
    this.#sendQueue.push(new TextEncoder().encode(message));
    if (this.#sendQueue.length > MAX_PENDING_MESSAGES) this.#sendQueue.shift();
    if (this.#sendQueue.length === 1) this.#flush(this.#socket);
  }

  #flush(socket: RawSocket): void {
    try {
      for (let next = this.#sendQueue[0]; next !== undefined; next = this.#sendQueue[0]) {
        const outcome = socket.send(next);
        if (outcome === 'blocked') return this.#flushWhenWritable(socket);
        if (outcome !== 'sent') throw outcome;
        this.#sendQueue.shift();
      }
      socket.stopPolling();
    } catch (error) {
      this.#sendQueue = [];
      this.#onError(error);
    }
  }

  #flushWhenWritable(socket: RawSocket): void {
    socket.stopPolling();
    socket.startPolling(
      { onWritable: () => this.#flush(socket), onThrow: (thrown) => this.#onError(thrown) },
      { maxDatagramBytes: 0 },
    );
    socket.watchWritable();
  }
}

function openNotifySocket(path: string): RawSocket {
  const address = path.startsWith('/') || path.startsWith('@') ? sockaddrUnix(path) : undefined;
  if (address === undefined) {
    throw new LbdError(
      'notify.unreachable',
      `NOTIFY_SOCKET="${path}": expected an absolute path or @name of at most 107 bytes`,
    );
  }
  const socket = new RawSocket(AF_UNIX, SOCK_DGRAM);
  try {
    // Connect the socket, so that "writable" means that systemd's queue has room, and not only our send buffer.
    socket.connect(address);
    return socket;
  } catch (cause) {
    socket.close();
    throw new LbdError('notify.unreachable', `cannot reach the service manager at NOTIFY_SOCKET="${path}"`, {
      cause,
    });
  }
}

/** The first descriptor number that systemd passes (sd_listen_fds(3)). */
const FIRST_DESCRIPTOR = 3;
const MAX_DESCRIPTORS = 1_024;

/**
 * Returns the descriptors that systemd passed to this process, by name. Marks them close-on-exec and removes the LISTEN_* variables
 * from `environment`. Of several descriptors with one name, returns the last and calls `close` for the others.
 */
export function takeDescriptors(
  environment: Record<string, string | undefined>,
  close: (fd: number) => void,
  pid: number = process.pid,
): ReadonlyMap<string, number> {
  const { LISTEN_PID, LISTEN_FDS, LISTEN_FDNAMES = '' } = environment;
  for (const name of ['LISTEN_PID', 'LISTEN_FDS', 'LISTEN_FDNAMES']) delete environment[name];
  const count = Number(LISTEN_FDS);
  const descriptors = new Map<string, number>();
  if (Number(LISTEN_PID) !== pid || !Number.isInteger(count) || count < 1 || count > MAX_DESCRIPTORS)
    return descriptors;
  const names = LISTEN_FDNAMES.split(':');
  for (let index = 0; index < count; index++) {
    const fd = FIRST_DESCRIPTOR + index;
    loadNative().closeOnExec(fd);
    const name = names[index] ?? '';
    const duplicateFd = descriptors.get(name);
    if (duplicateFd !== undefined) close(duplicateFd);
    descriptors.set(name, fd);
  }
  return descriptors;
}

/** How often to notify systemd's watchdog: half of $WATCHDOG_USEC (sd_watchdog_enabled(3)). Undefined if it is off for this process. */
export function watchdogIntervalMs(environment: Environment, pid: number = process.pid): number | undefined {
  const timeoutUs = Number(environment['WATCHDOG_USEC']);
  const watchedPid = environment['WATCHDOG_PID'];
  if (!Number.isSafeInteger(timeoutUs) || timeoutUs <= 0) return undefined;
  if (watchedPid !== undefined && watchedPid !== '' && Number(watchedPid) !== pid) return undefined;
  return timeoutUs / 1000 / 2;
}
