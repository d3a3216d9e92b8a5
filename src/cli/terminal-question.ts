import { createInterface } from 'node:readline';
import { LbdError } from '../lib/errors.ts';
import { writeStderr, writeStdout } from '../lib/standard-streams.ts';

/** The kernel limits a line to 4,096 bytes, but not on a terminal that another program has left in raw mode. */
const MAX_ANSWER_BYTES = 1 << 16;

/** Prompts for a line; undefined on Ctrl-D. Leaves line editing to the kernel's tty, so any terminal works and Ctrl-C exits as usual. */
export function promptTerminal(question: string): Promise<string | undefined> {
  (process.stdout.isTTY ? writeStdout : writeStderr)(question);
  const lines = createInterface({ input: process.stdin, terminal: false });
  return new Promise((resolve, reject) => {
    let length = 0;
    const enforceLimit = (chunk: Buffer): void => {
      length += chunk.length;
      if (length <= MAX_ANSWER_BYTES) return;
      reject(
        new LbdError('cli.read-failed', `expected an answer of at most ${MAX_ANSWER_BYTES} bytes, got more`),
      );
      lines.close();
    };
    process.stdin.on('data', enforceLimit);
    lines.once('close', () => {
      process.stdin.off('data', enforceLimit);
      resolve(undefined);
    });
    lines.once('line', (line) => {
      resolve(line);
      lines.close();
    });
  });
}
