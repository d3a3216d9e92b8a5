/** Runs read-only system programs with limits on time and output size. */

import { spawn, spawnSync } from 'node:child_process';
import { LbdError } from '../../lib/errors.ts';

export type Output = {
  readonly text: string;
  /** Set if the output is truncated: the limit that was hit, such as "after 5 s". */
  readonly truncation?: string | undefined;
};

export type Limits = { readonly timeoutMs: number; readonly maxBytes: number };

const MAX_STDERR_LENGTH = 500;

/** Resolves with a program's stdout. At a limit, kills it and keeps the partial output. Rejects if it fails without output. */
export function runBounded(
  program: string,
  args: readonly string[],
  { timeoutMs, maxBytes }: Limits,
  env: Readonly<Record<string, string | undefined>>,
): Promise<Output> {
  const { promise, resolve, reject } = Promise.withResolvers<Output>();
  const child = spawn(program, args, { env: environmentOf(env), stdio: ['ignore', 'pipe', 'pipe'] });
  const chunks: Buffer[] = [];
  let stdoutBytes = 0;
  let errorOutput = '';
  const finish = (status: number | null, truncation?: string): void => {
    clearTimeout(timer);
    try {
      resolve(outputOf(program, { status, bytes: Buffer.concat(chunks), errorOutput, cut: truncation }));
    } catch (error) {
      reject(error);
    }
  };
  const kill = (reason: string): void => {
    child.kill('SIGKILL');
    // Destroy the pipes, because a child of the program may still hold them open.
    child.stdout.destroy();
    child.stderr.destroy();
    // A program in uninterruptible sleep survives SIGKILL, and lbctl must not wait for it.
    child.unref();
    finish(null, reason);
  };
  const timer = setTimeout(() => kill(`after ${timeoutMs / 1_000} s`), timeoutMs);
  child.stdout.on('data', (chunk: Buffer) => {
    chunks.push(chunk.subarray(0, maxBytes - stdoutBytes));
    stdoutBytes += chunk.length;
    if (stdoutBytes > maxBytes) kill(`at ${maxBytes} bytes`);
  });
  child.stderr.setEncoding('utf8').on('data', (text: string) => {
    errorOutput = (errorOutput + text).slice(0, MAX_STDERR_LENGTH);
  });
  child.on('error', (error) => {
    clearTimeout(timer);
    reject(spawnError(program, error));
  });
  child.on('close', (status) => finish(status));
  return promise;
}

/** Runs a program with time and size limits, blocking the event loop. For `lbctl events`, that is 15 ms faster than the async way. */
export function runBoundedSync(
  program: string,
  args: readonly string[],
  { timeoutMs, maxBytes }: Limits,
  env: Readonly<Record<string, string | undefined>>,
): Output {
  const { error, status, stdout, stderr } = spawnSync(program, args, {
    env: environmentOf(env),
    stdio: ['ignore', 'pipe', 'pipe'],
    timeout: timeoutMs,
    maxBuffer: maxBytes,
    killSignal: 'SIGKILL',
  });
  const code = (error as NodeJS.ErrnoException | undefined)?.code;
  const truncation =
    code === 'ETIMEDOUT'
      ? `after ${timeoutMs / 1_000} s`
      : code === 'ENOBUFS'
        ? `at ${maxBytes} bytes`
        : undefined;
  if (error !== undefined && truncation === undefined) throw spawnError(program, error);
  const errorOutput = stderr.toString('utf8', 0, MAX_STDERR_LENGTH);
  return outputOf(program, { status, bytes: stdout.subarray(0, maxBytes), errorOutput, cut: truncation });
}

type ProgramResult = {
  readonly status: number | null;
  readonly bytes: Buffer;
  readonly errorOutput: string;
  readonly cut: string | undefined;
};

function outputOf(program: string, { status, bytes, errorOutput, cut: truncation }: ProgramResult): Output {
  const fullText = bytes.toString('utf8');
  const text = truncation === undefined ? fullText : wholeLines(fullText);
  if (text !== '' || (status === 0 && errorOutput === '')) return { text, truncation };
  const reason =
    truncation === undefined
      ? `exited with status ${status}`
      : `printed nothing and was killed ${truncation}`;
  throw new LbdError('bundle.program', `${program}: ${errorOutput.trim() || reason}`);
}

function spawnError(program: string, { code, message }: NodeJS.ErrnoException): LbdError {
  const reason = code === 'ENOENT' ? 'is not installed' : message;
  return new LbdError('bundle.program', `${program}: ${reason}`);
}

/** Drops the incomplete last line of truncated output, because a secret that is cut in half would not be recognised and redacted. */
export function wholeLines(text: string): string {
  return text.slice(0, text.lastIndexOf('\n') + 1);
}

/** Builds a minimal environment. Adds the sbin directories, because a non-root user's PATH may lack `ip`. */
function environmentOf(env: Readonly<Record<string, string | undefined>>): NodeJS.ProcessEnv {
  const path = `${env['PATH'] ?? '/usr/bin:/bin'}:/usr/sbin:/sbin`;
  return { PATH: path, LC_ALL: 'C.UTF-8', SYSTEMD_COLORS: '0' };
}
