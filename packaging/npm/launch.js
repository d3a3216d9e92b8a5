// @ts-check
// Starts lbctl on the package's runtime. This file runs on the user's Node.js, also on Windows.

import { spawn } from 'node:child_process';
import { existsSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import { requireRuntime } from './runtime.js';

/** @type {readonly NodeJS.Signals[]} */
const FORWARDED_SIGNALS = ['SIGINT', 'SIGTERM', 'SIGHUP'];

/** @param {'lbctl' | 'kubectl-lbd'} program */
export function launch(program) {
  const start = fileURLToPath(new URL('start.js', import.meta.url));
  const args = process.argv.slice(2);
  // Node.js closes low descriptors in its children, and zsh uses those for `<(command)`.
  const namedFds = args.flatMap((arg) => {
    const [path, fd] = /\/(?:dev|proc\/self)\/fd\/(\d+)$/.exec(arg) ?? [];
    return path !== undefined && existsSync(path) ? Number(fd) : [];
  });
  const stdio = Array.from({ length: Math.max(2, ...namedFds) + 1 }, (_, fd) =>
    fd <= 2 || namedFds.includes(fd) ? 'inherit' : 'ignore',
  );
  const child = spawn(requireRuntime(program), [start, program, ...args], { stdio });
  for (const signal of FORWARDED_SIGNALS) process.on(signal, () => child.kill(signal));
  child.on('exit', (status, signal) => {
    process.exitCode = status ?? 1;
    if (signal === null) return;
    // A shell stops a script after Ctrl-C only if the command dies of the signal.
    process.removeAllListeners(signal);
    process.kill(process.pid, signal);
  });
}
