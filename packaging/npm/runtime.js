// @ts-check
// Finds the Node.js that lbd needs. This file runs on the user's Node.js, which may be as old as version 20.

import { spawnSync } from 'node:child_process';
import { existsSync } from 'node:fs';
import { createRequire } from 'node:module';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';

const require = createRequire(import.meta.url);
const ROOT = dirname(fileURLToPath(new URL('../../package.json', import.meta.url)));

/** @type {{ optionalDependencies: Record<string, string>, devDependencies: { node: string } }} */
const manifest = require('../../package.json');
const MIN_MAJOR = Number.parseInt(manifest.devDependencies.node, 10);

/**
 * Returns the path of a runtime that starts on this machine, or prints why there is none and exits with 1.
 * @param {string} program the command's name, for the message
 * @returns {string}
 */
export function requireRuntime(program) {
  if (isFreshClone()) {
    console.error(`${program}: this clone has no dependencies yet. Run "npm install" in ${ROOT}`);
    process.exit(1);
  }
  const runtime = installedRuntime();
  const problem =
    runtime === undefined
      ? `npm has not installed one for ${process.platform} on ${process.arch}. If it omitted optional dependencies, install lbd again with --include=optional`
      : whyNotStarting(runtime);
  if (runtime !== undefined && problem === undefined) return runtime;
  if (Number.parseInt(process.versions.node, 10) >= MIN_MAJOR) return process.execPath;
  console.error(
    `${program}: needs Node.js ${MIN_MAJOR} or later, in PATH or from its own package, but ${problem}`,
  );
  process.exit(1);
}

/** `npx .` and `npm link` run the commands in a clone without installing anything. The npm package has no Makefile. */
function isFreshClone() {
  return existsSync(join(ROOT, 'Makefile')) && !existsSync(join(ROOT, 'node_modules/commander'));
}

/** Each optional dependency is Node.js for one platform, and npm installs only the one that fits. */
function installedRuntime() {
  for (const name of Object.keys(manifest.optionalDependencies)) {
    try {
      const path = require.resolve(`${name}/package.json`);
      const { os, cpu, bin } = require(path);
      if (os === process.platform && cpu === process.arch) return join(dirname(path), bin.node);
    } catch {
      // Not installed.
    }
  }
  return undefined;
}

/** @param {string} runtime */
function whyNotStarting(runtime) {
  const { status, signal, stderr, error } = spawnSync(runtime, ['--version'], { encoding: 'utf8' });
  if (status === 0) return undefined;
  const reason = error?.message ?? (stderr.trim().split('\n')[0] || `exit status ${signal ?? status}`);
  const needs = process.platform === 'linux' ? ' It needs glibc and libatomic (apt install libatomic1).' : '';
  return `that one does not start: ${reason}.${needs}`;
}
