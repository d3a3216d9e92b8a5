/** Compiles the native addon when a command of the npm package first needs it, and keeps the result in the package. */

import { spawnSync } from 'node:child_process';
import { createHash, randomUUID } from 'node:crypto';
import {
  chmodSync,
  existsSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { ADDON_FLAGS, hardeningFlags } from '../../native/compiler-flags.ts';
import { errorText, LbdError } from '../../src/lib/errors.ts';

const NATIVE = join(import.meta.dirname, '../../native');
const HEADERS = join(process.execPath, '../../include/node');

/** A command can ask for the addon several times, and a compiler can take seconds to fail. */
let compilerFailure: LbdError | undefined;

/** Returns the addon's bytes. Throws LbdError `native.not-built`, which says what is missing. */
export function compiledAddon(): Uint8Array {
  if (process.platform !== 'linux')
    throw notBuilt('which needs Linux. Here, use "kubectl lbd", "lbctl import" and "lbctl config check"');
  const sources = readdirSync(NATIVE)
    .filter((name) => /\.[ch]$/.test(name))
    .map((name) => join(NATIVE, name));
  // With `npm link`, the sources can change. A home directory can be shared by machines of two architectures.
  const hash = createHash('sha256').update(process.arch);
  for (const source of sources) hash.update(readFileSync(source));
  const saved = join(NATIVE, `lbd_sys-${hash.digest('hex').slice(0, 16)}.node`);
  if (existsSync(saved)) return readFileSync(saved);
  const image = compile(sources.filter((source) => source.endsWith('.c')));
  trySave(saved, image);
  return image;
}

function compile(sources: readonly string[]): Uint8Array {
  if (compilerFailure !== undefined) throw compilerFailure;
  if (!existsSync(join(HEADERS, 'node_api.h')))
    throw notBuilt(
      `which needs the headers of this Node.js in ${HEADERS}. They are often a separate package`,
    );
  // As in make, CC may have arguments.
  const [compiler = 'cc', ...options] = (process.env['CC']?.trim() || 'cc').split(/\s+/);
  let directory: string | undefined;
  try {
    directory = mkdtempSync(join(tmpdir(), 'lbd-addon-'));
    const output = join(directory, 'lbd_sys.node');
    const flags = [...options, ...ADDON_FLAGS, ...hardeningFlags(process.arch), '-isystem', HEADERS];
    const { status, signal, stderr, error } = spawnSync(compiler, [...flags, '-o', output, ...sources], {
      encoding: 'utf8',
    });
    if (status === 0) return readFileSync(output);
    const reason = error?.message ?? /^.*error.*$/m.exec(stderr)?.[0] ?? `exit status ${signal ?? status}`;
    throw notBuilt(
      `which needs a C compiler and the C library's headers (apt install gcc libc6-dev), but "${compiler}" failed: ${reason}`,
    );
  } catch (cause) {
    compilerFailure =
      cause instanceof LbdError ? cause : notBuilt(`but cannot compile it: ${errorText(cause)}`);
    throw compilerFailure;
  } finally {
    if (directory !== undefined) rmSync(directory, { recursive: true, force: true });
  }
}

/** Creates no directory, so that the package's owner can still remove what root has saved. */
function trySave(path: string, image: Uint8Array): void {
  const staging = `${path}.${randomUUID()}`;
  try {
    writeFileSync(staging, image, { flag: 'wx', mode: 0o644, flush: true });
    chmodSync(staging, 0o644);
    renameSync(staging, path);
  } catch {
    // The package is read-only for this user, or the disk is full. The next command compiles the addon again.
    if (existsSync(staging)) rmSync(staging);
  }
}

function notBuilt(problem: string): LbdError {
  return new LbdError('native.not-built', `this command needs lbd's native addon, ${problem}`);
}
