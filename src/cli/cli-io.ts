import { isatty } from 'node:tty';
import { errorText, LbdError } from '../lib/errors.ts';
import { writeStderr, writeStdout } from '../lib/standard-streams.ts';
import { printableWithColours } from '../lib/text/table.ts';
import { printable } from './render/text.ts';

/** The output streams, environment and terminal that a CLI command uses. Tests pass a fake. */
export type CliIo = {
  /** `out` and `err` escape control characters, but keep line breaks. Pass a value that must stay on its line through `printable()`. */
  readonly out: (text: string) => void;
  readonly err: (text: string) => void;
  /** Writes a frame of `Screen` to standard output, with its cursor movements. Absent if `out` does not escape them. */
  readonly drawFrame?: (frame: string) => void;
  readonly env: Readonly<Record<string, string | undefined>>;
  readonly colour: boolean;
  /** Returns the current terminal size, or undefined if standard output is not a terminal. */
  readonly terminal?: () => TerminalSize | undefined;
  /** Prompts the user and resolves with the typed line, or undefined at end of input. Absent if the session is not interactive. */
  readonly prompt?: (question: string) => Promise<string | undefined>;
  /** Makes the process exit when the reader of its output does, even if it has nothing to write. For commands that never end. */
  readonly exitWithReader?: () => Promise<void>;
  /** True if other commands run concurrently in this process, so this command must not block the event loop. */
  readonly isConcurrent?: boolean;
};

export type TerminalSize = { readonly columns: number; readonly rows: number };

/** Exit statuses. Scripts can tell a failure from a usage error. */
export const EXIT_OK = 0;
export const EXIT_FAILURE = 1;
export const EXIT_USAGE = 2;

const STDIN_FD = 0;

/** A command-line mistake that a command detects itself. Like a parse error in commander, it exits with `EXIT_USAGE`. */
export class UsageError extends Error {}

/** Prints an `LbdError` on one line and returns the exit status. Rethrows any other error, which is a bug. */
export function reportFailure(program: string, thrown: unknown, io: CliIo): number {
  if (!(thrown instanceof LbdError)) throw thrown;
  io.err(`${program}: ${printable(errorText(thrown))}\n`);
  return EXIT_FAILURE;
}

/**
 * Returns the `CliIo` of the real process. On a closed pipe (`lbctl status | head`) the process exits silently, as on SIGPIPE. On any
 * other write error, such as a full disk, it exits with 1. `name` is the program name.
 */
export function processIo(name: string): CliIo {
  const exitSilently = (): void => process.exit(process.exitCode ?? EXIT_OK);
  const exitOnClosedPipe = (error: NodeJS.ErrnoException): void => {
    if (error.code === 'EPIPE') exitSilently();
  };
  process.stdout.on('error', (error) => {
    exitOnClosedPipe(error);
    writeStderr(`${name}: cannot write to standard output: ${error.message}\n`);
    process.exit(EXIT_FAILURE);
  });
  // Ignore errors on stderr, except a closed pipe: the daemon must keep running when it cannot write its log, as on a full disk.
  process.stderr.on('error', exitOnClosedPipe);
  const onWriteDone = (error: Error | null | undefined): void => {
    if (error) process.once('exit', () => (process.exitCode ||= EXIT_FAILURE));
  };
  // Any non-empty NO_COLOR disables colour (https://no-color.org).
  const colour = process.stdout.isTTY === true && !process.env['NO_COLOR'] && process.env['TERM'] !== 'dumb';
  const writeUnescaped = (text: string): void => void process.stdout.write(text);
  return {
    out: colour ? (text) => writeUnescaped(printableWithColours(text)) : writeStdout,
    err: (text) => writeStderr(text, onWriteDone),
    drawFrame: writeUnescaped,
    env: process.env,
    colour,
    terminal: () => terminalSize(process.stdout),
    exitWithReader: async () => {
      if (!process.stdout.isTTY) (await import('./closed-output.ts')).watchOutput(exitSilently);
    },
    ...(isatty(STDIN_FD) ? { prompt } : {}),
  };
}

async function prompt(question: string): Promise<string | undefined> {
  return (await import('./terminal-question.ts')).promptTerminal(question);
}

/** Returns undefined for a pipe, and for a dumb terminal, which cannot move its cursor. */
function terminalSize({ isTTY, columns, rows }: NodeJS.WriteStream): TerminalSize | undefined {
  // A serial console may report a size of 0.
  if (!isTTY || process.env['TERM'] === 'dumb' || !(columns > 0) || !(rows > 0)) return undefined;
  return { columns, rows };
}
