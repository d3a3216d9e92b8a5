import { spawnSync } from 'node:child_process';
import { errorText } from '../../lib/errors.ts';
import { fail, ok, type Result } from '../../lib/result.ts';

/** On Debian, a non-root user's PATH lacks these directories. */
const SBIN_PATH = '/usr/local/sbin:/usr/sbin:/sbin';
const PROGRAM_TIMEOUT_MS = 5_000;
const MAX_OUTPUT_BYTES = 64 * 1024 * 1024;

/** Runs a program and returns its output or an error text. Returns undefined if the program is not installed. */
export type RunSystemProgram = (name: string, args: readonly string[]) => Result<string, string> | undefined;

export const runSystemProgram: RunSystemProgram = (name, args) => {
  const { PATH } = process.env;
  const { status, signal, stdout, stderr, error } = spawnSync(name, args, {
    encoding: 'utf8',
    timeout: PROGRAM_TIMEOUT_MS,
    maxBuffer: MAX_OUTPUT_BYTES,
    env: { ...process.env, PATH: PATH ? `${PATH}:${SBIN_PATH}` : SBIN_PATH, LC_ALL: 'C' },
  });
  if (error !== undefined)
    return 'code' in error && error.code === 'ENOENT' ? undefined : fail(errorText(error));
  return status === 0
    ? ok(stdout)
    : fail(stderr.trim().split('\n')[0] || `${name} ended with ${signal ?? status}`);
};
