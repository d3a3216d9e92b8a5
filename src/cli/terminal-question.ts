import { createInterface } from 'node:readline';

/**
 * Prompts the user and resolves with the typed line, or undefined at end of input (Ctrl-D). Line editing is left to the tty, so that
 * every terminal works and Ctrl-C exits as usual.
 */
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
