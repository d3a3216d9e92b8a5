import { fstatSync } from 'node:fs';
import type { LogLevel } from '../../../lib/log/log-events.ts';
import type { LogSubjects } from '../../../lib/log/log-subjects.ts';
import { printableLines } from '../../../lib/text/printable.ts';
import { AF_UNIX, SOCK_DGRAM } from '../../../sys/constants.ts';
import { sockaddrUnix } from '../../../sys/sockets/sockaddr.ts';
import { RawSocket } from '../../../sys/sockets/socket.ts';

/**
 * Writes log entries with searchable fields to journald, one datagram each (https://systemd.io/JOURNAL_NATIVE_PROTOCOL/). Never blocks.
 *
 * Entries that the socket does not accept go to stderr with a priority prefix (sd-daemon(3)), where journald also reads them. So do
 * the last lines of a process, because journald cannot look up the unit of a datagram's sender once the process has exited.
 */
const JOURNAL_SOCKET = '/run/systemd/journal/socket';
/** Maximum number of entries sent per event loop turn, so that other work is not delayed. */
const ENTRIES_PER_TURN = 64;
/** Maximum number of entries queued for the socket. Further entries go to stderr. */
export const MAX_QUEUED = 4_096;
/** The most LBD_MEMBER, LBD_ADDRESS and LBD_SERVICE fields per entry. journald accepts 1,024 fields in all (ENTRY_FIELD_COUNT_MAX). */
const MAX_SUBJECT_FIELDS = 1_016;

/** Priority numbers of syslog(3). */
const PRIORITIES: Readonly<Record<LogLevel, number>> = { error: 3, warn: 4, info: 6, debug: 7 };

export type JournalEntry = {
  readonly level: LogLevel;
  readonly event: string;
  /** The text, including its trailing newline. */
  readonly line: string;
  /** The event as a line of JSON, if `line` is a sentence. */
  readonly json?: string;
  readonly subjects: LogSubjects;
};

type Stderr = { readonly write: (line: string) => void };

/** Whether stderr is connected to journald, in which case $JOURNAL_STREAM has its device and inode (systemd.exec(5)). */
export function isJournal(stream: string | undefined, fd = 2): boolean {
  if (stream === undefined || stream === '') return false;
  try {
    const { dev, ino } = fstatSync(fd, { bigint: true });
    return stream === `${dev}:${ino}`;
  } catch {
    return false;
  }
}

/** Formats a line for stderr, with a priority prefix if journald reads it. */
export function stderrLine(level: LogLevel, text: string): string {
  return `${isJournal(process.env['JOURNAL_STREAM']) ? `<${PRIORITIES[level]}>` : ''}${text}\n`;
}

export class JournalWriter {
  readonly #stderr: Stderr;
  readonly #address: Uint8Array | undefined;
  #socket: RawSocket | undefined;
  #queue: JournalEntry[] = [];
  #sendHandle: NodeJS.Immediate | undefined;
  #isExiting = false;

  constructor(stderr: Stderr, path = JOURNAL_SOCKET) {
    this.#stderr = stderr;
    this.#address = sockaddrUnix(path);
  }

  write(entry: JournalEntry): void {
    if (this.#isExiting || this.#queue.length >= MAX_QUEUED) return this.#writeToStderr(entry);
    this.#queue.push(entry);
    this.#sendHandle ??= setImmediate(() => this.#sendBatch());
  }

  flush(): void {
    clearImmediate(this.#sendHandle);
    this.#sendHandle = undefined;
    for (const entry of this.#queue.splice(0)) this.#writeToStderr(entry);
  }

  /** Sends all further lines to stderr. Call it when the process is about to exit. */
  prepareForExit(): void {
    this.#isExiting = true;
    this.flush();
  }

  #sendBatch(): void {
    const entries = this.#queue.splice(0, ENTRIES_PER_TURN);
    this.#sendHandle = this.#queue.length > 0 ? setImmediate(() => this.#sendBatch()) : undefined;
    const datagrams = entries.map((entry) => ({ bytes: datagramOf(entry), address: this.#address }));
    for (let next = 0; next < entries.length;) {
      const { sent, failure } = this.#trySend(datagrams.slice(next));
      next += sent;
      // EMSGSIZE affects only the oversized entry. The socket still accepts those after it.
      const unsent = entries.slice(next, failure === 'EMSGSIZE' ? next + 1 : undefined);
      for (const entry of unsent) this.#writeToStderr(entry);
      next += unsent.length;
    }
  }

  #trySend(datagrams: Parameters<RawSocket['sendMany']>[0]): ReturnType<RawSocket['sendMany']> {
    try {
      this.#socket ??= new RawSocket(AF_UNIX, SOCK_DGRAM);
      return this.#socket.sendMany(datagrams);
    } catch {
      // If journald's socket is unavailable, the lines go to stderr.
      return { sent: 0, failure: undefined };
    }
  }

  #writeToStderr({ level, line }: JournalEntry): void {
    this.#stderr.write(`<${PRIORITIES[level]}>${line}`);
  }
}

function datagramOf({ level, event, line, json, subjects }: JournalEntry): Uint8Array {
  const { addresses = [], services = [], members = [] } = subjects;
  const subjectFields = [
    ...members.map((name) => `LBD_MEMBER=${name}`),
    ...addresses.map((ip) => `LBD_ADDRESS=${ip}`),
    ...services.map((name) => `LBD_SERVICE=${name}`),
  ];
  const fields = [
    `MESSAGE=${line.trimEnd()}`,
    'SYSLOG_IDENTIFIER=lbd',
    `PRIORITY=${PRIORITIES[level]}`,
    `LBD_EVENT=${event}`,
    ...(json === undefined ? [] : [`LBD_JSON=${json.trimEnd()}`]),
    // A newline in a value would start another field.
    ...subjectFields.filter((field) => !field.includes('\n')).slice(0, MAX_SUBJECT_FIELDS),
  ];
  return Buffer.from(printableLines(`${fields.join('\n')}\n`));
}
