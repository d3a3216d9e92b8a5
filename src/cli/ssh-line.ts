import { shellQuote } from './setup/steps.ts';

/** The line that runs lbctl on another host, for an admin to paste. `host` has passed `isPlainName()`, or is a placeholder. */
export function sshLine(host: string, args: readonly string[]): string {
  // Quote twice, because ssh passes the words to another shell.
  return [`ssh -t ${host} sudo lbctl`, ...args.map((word) => shellQuote(shellQuote(word)))].join(' ');
}
