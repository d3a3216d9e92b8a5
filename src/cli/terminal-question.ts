import { createInterface } from 'node:readline';

/** Prompts for a line; undefined on Ctrl-D. Leaves line editing to the kernel's tty, so any terminal works and Ctrl-C exits as usual. */
export function promptTerminal(question: string): Promise<string | undefined> {
  (process.stdout.isTTY ? process.stdout : process.stderr).write(question);
  const lines = createInterface({ input: process.stdin, terminal: false });
  return new Promise((resolve) => {
    lines.once('close', () => resolve(undefined));
    lines.once('line', (line) => {
      resolve(line);
      lines.close();
    });
  });
}
