import { createInterface } from 'node:readline';
import type { CliIo } from '../cli-io.ts';
import { printable } from '../render/text.ts';
import type { PasswordSource } from './root-shell.ts';

/** Returns a source of sudo's password for each host. The user is asked again only if a host rejects the last answer. */
export function sudoPasswords(io: CliIo): (host: string) => PasswordSource {
  let password: string | undefined;
  return (host) => async (isRetry) => {
    if (io.prompt !== undefined && (isRetry || password === undefined))
      password = await promptHidden(`Password for sudo on ${printable(host)}: `, io);
    return password;
  };
}

/** Resolves with undefined on Ctrl-D. */
function promptHidden(question: string, io: CliIo): Promise<string | undefined> {
  // readline turns the terminal's echo off, and has no output for its own.
  const lines = createInterface({ input: process.stdin, terminal: true });
  io.err(question);
  return new Promise((resolve) => {
    lines.once('line', (line) => {
      resolve(line);
      lines.close();
    });
    lines.once('SIGINT', () => {
      lines.close();
      process.kill(process.pid, 'SIGINT');
    });
    lines.once('close', () => {
      io.err('\n');
      resolve(undefined);
    });
  });
}
