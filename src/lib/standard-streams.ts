/** Writes text to standard output and standard error. Control characters are escaped here, wherever the text came from. */

import { printableLines } from './text/printable.ts';

export function writeStdout(text: string): void {
  process.stdout.write(printableLines(text));
}

export function writeStderr(text: string, onDone?: (error: Error | null | undefined) => void): void {
  process.stderr.write(printableLines(text), onDone);
}
