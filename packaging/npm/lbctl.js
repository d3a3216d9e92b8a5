#!/usr/bin/env node
// @ts-check
// The command `lbctl` of the npm package. It runs on the user's Node.js, also on Windows, and starts lbctl on the package's runtime.

import { spawn } from 'node:child_process';
import { fileURLToPath } from 'node:url';
import { requireRuntime } from './runtime.js';

/** @type {readonly NodeJS.Signals[]} */
const FORWARDED_SIGNALS = ['SIGINT', 'SIGTERM', 'SIGHUP'];

const start = fileURLToPath(new URL('start.js', import.meta.url));
const child = spawn(requireRuntime('lbctl'), [start, 'lbctl', ...process.argv.slice(2)], {
  stdio: 'inherit',
});
for (const signal of FORWARDED_SIGNALS) process.on(signal, () => child.kill(signal));
child.on('exit', (status, signal) => {
  process.exitCode = status ?? 1;
  if (signal === null) return;
  // A shell stops a script after Ctrl-C only if the command dies of the signal.
  process.removeAllListeners(signal);
  process.kill(process.pid, signal);
});
