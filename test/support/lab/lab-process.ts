import { type ChildProcess, execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdirSync, renameSync, statSync } from 'node:fs';
import { dirname } from 'node:path';
import type { Readable } from 'node:stream';
import { fileURLToPath } from 'node:url';
import { LbdError } from '../../../src/lib/errors.ts';
import { sleep, TIMEOUT_MS, within } from '../wait.ts';
import { SOURCE_ENVIRONMENT } from './lab-source.ts';

/** Processes inside the namespaces of a lab. */

export type RunOptions = {
  readonly env?: Readonly<Record<string, string>>;
  readonly cwd?: string;
  /** Written to the command's standard input, which is then closed. */
  readonly stdin?: string;
  /** Default: `TIMEOUT_MS`. After that, the command is killed and the call fails. */
  readonly timeoutMs?: number;
  /** Resolve with any exit status. By default, any but 0 throws. */
  readonly mayFail?: boolean;
};

export type RunResult = { readonly code: number; readonly stdout: string; readonly stderr: string };

export type ExitStatus = { readonly code: number | null; readonly signal: NodeJS.Signals | null };

export type OutputStream = 'stdout' | 'stderr';

export type OutputLine = { readonly text: string; readonly stream: OutputStream };

export type LineWait = {
  /** Default: `TIMEOUT_MS`. */
  readonly timeoutMs?: number;
  readonly stream?: OutputStream;
  /** What the caller waits for, for the error message. */
  readonly describe?: string;
};

/** A command in a lab failed. */
export class LabCommandError extends LbdError {
  readonly argv: readonly string[];
  readonly exitCode: number | undefined;
  readonly stdout: string;
  readonly stderr: string;

  constructor(place: string, argv: readonly string[], what: string, output?: RunResult) {
    const texts = [output?.stderr, output?.stdout].map((text) => text?.trim()).filter((text) => text);
    super('lab.command-failed', `${place}: \`${argv.join(' ')}\` ${what}: ${texts[0] ?? '(no output)'}`, {
      fields: { place, argv, exitCode: output?.code },
    });
    this.argv = argv;
    this.exitCode = output?.code;
    this.stdout = output?.stdout ?? '';
    this.stderr = output?.stderr ?? '';
  }
}

/** How to enter a host or the switch, and the environment for commands. */
export type Entrance = {
  readonly name: string;
  /** `switch`: only its network and its files. */
  readonly kind: 'host' | 'switch';
  /** The real pid of its PID 1. */
  readonly pid: number;
  readonly env: Readonly<Record<string, string>>;
};

const LAST_OUTPUT_MS = 200;
const MAX_CAPTURED_CHARACTERS = 64 * 1024 * 1024;

const ENTER_SOURCE = fileURLToPath(new URL('lab-enter.c', import.meta.url));
const ENTER = fileURLToPath(new URL('../../../build/test/lab-enter', import.meta.url));

/** Compiles `lab-enter` when it is missing or older than its source. */
export function buildEnter(): void {
  if (existsSync(ENTER) && statSync(ENTER).mtimeMs > statSync(ENTER_SOURCE).mtimeMs) return;
  mkdirSync(dirname(ENTER), { recursive: true });
  // Another process may compile or use it at the same time.
  const output = `${ENTER}.${process.pid}`;
  const flags = ['-O1', '-Wall', '-Wextra', '-Werror', '-static'];
  execFileSync(process.env['CC'] ?? 'cc', [...flags, '-o', output, ENTER_SOURCE]);
  renameSync(output, ENTER);
}

function launch(entrance: Entrance, argv: readonly string[], options: RunOptions): ChildProcess {
  const place = [entrance.kind, String(entrance.pid), options.cwd ?? process.cwd()];
  return spawn(ENTER, [...place, ...argv], {
    stdio: ['pipe', 'pipe', 'pipe', 'pipe'],
    env: {
      ...entrance.env,
      ...(argv.includes(process.execPath) ? SOURCE_ENVIRONMENT : {}),
      ...options.env,
    },
  });
}

/** A running process of a lab. Its whole output is kept and can be waited for line by line. */
export class LabProcess {
  readonly place: string;
  readonly argv: readonly string[];
  readonly exit: Promise<ExitStatus>;
  /** When it was started, on the clock of `performance.now()`. */
  readonly startedAt = performance.now();
  readonly #enter: ChildProcess;
  readonly #output: Record<OutputStream, { text: string; rest: string }> = {
    stdout: { text: '', rest: '' },
    stderr: { text: '', rest: '' },
  };
  readonly #lines: OutputLine[] = [];
  readonly #listeners = new Set<(line: string, stream: OutputStream) => void>();
  #pid = 0;
  #exited: ExitStatus | undefined;

  private constructor(entrance: Entrance, argv: readonly string[], options: RunOptions) {
    this.place = entrance.name;
    this.argv = argv;
    const enter = launch(entrance, argv, options);
    this.#enter = enter;
    this.#capture('stdout', enter.stdout);
    this.#capture('stderr', enter.stderr);
    // A command may end without reading its input; ignore that error.
    enter.stdin?.on('error', () => {});
    this.exit = this.#ended();
  }

  /** Resolves when the command is about to be executed; throws `LabCommandError` when the namespaces are gone. */
  static async start(
    entrance: Entrance,
    argv: readonly string[],
    options: RunOptions = {},
  ): Promise<LabProcess> {
    const started = new LabProcess(entrance, argv, options);
    const told = toldPid(started.#enter);
    // A short command may end before its pid is read.
    const pid = await Promise.race([told, started.exit.then(() => told)]);
    if (pid === undefined) {
      const status = await started.exit;
      throw started.#failure(`could not be started in the lab (${statusText(status)})`);
    }
    started.#pid = pid;
    if (options.stdin !== undefined) started.#enter.stdin?.end(options.stdin);
    return started;
  }

  /** As the machine's own PID namespace has it. */
  get pid(): number {
    return this.#pid;
  }

  get stdout(): string {
    return this.#output.stdout.text;
  }

  get stderr(): string {
    return this.#output.stderr.text;
  }

  /** Every line so far, of both streams, in order of arrival. */
  get lines(): readonly OutputLine[] {
    return this.#lines;
  }

  /** Undefined while it runs. */
  get exited(): ExitStatus | undefined {
    return this.#exited;
  }

  /** Calls `listener` for each line from now on; the result unsubscribes. */
  onLine(listener: (line: string, stream: OutputStream) => void): () => void {
    this.#listeners.add(listener);
    return () => this.#listeners.delete(listener);
  }

  /** Resolves with the first matching line, past or future. Throws when the process ends or the time is over before. */
  async waitForLine(match: RegExp | ((line: string) => boolean), options: LineWait = {}): Promise<string> {
    const matches = (line: string, stream: OutputStream) =>
      (options.stream === undefined || options.stream === stream) &&
      (match instanceof RegExp ? match.test(line) : match(line));
    const seen = this.#lines.find((line) => matches(line.text, line.stream));
    if (seen !== undefined) return seen.text;
    const what = options.describe ?? `a line that matches ${match}`;
    const { promise, resolve } = Promise.withResolvers<string>();
    const stop = this.onLine((line, stream) => {
      if (matches(line, stream)) resolve(line);
    });
    const ended = this.exit.then((status): never => {
      throw this.#failure(`ended (${statusText(status)}) before ${what}`);
    });
    ended.catch(() => {});
    try {
      return await within(
        Promise.race([promise, ended]),
        options.timeoutMs ?? TIMEOUT_MS,
        () => `${what} of \`${this.argv.join(' ')}\` on ${this.place}: ${this.#tail()}`,
      );
    } finally {
      stop();
    }
  }

  write(text: string): void {
    this.#enter.stdin?.write(text);
  }

  endInput(): void {
    this.#enter.stdin?.end();
  }

  /** Sends a signal to the process itself; nothing happens when it is gone. */
  kill(signal: NodeJS.Signals = 'SIGTERM'): void {
    if (this.#exited !== undefined) return;
    try {
      process.kill(this.#pid, signal);
    } catch (error) {
      if (!(error instanceof Error && 'code' in error && error.code === 'ESRCH')) throw error;
    }
  }

  /** Sends `signal` and waits for the end; throws, with SIGKILL sent, when it takes longer than `timeoutMs`. */
  async stop(signal: NodeJS.Signals = 'SIGTERM', timeoutMs = TIMEOUT_MS): Promise<ExitStatus> {
    this.kill(signal);
    try {
      return await within(
        this.exit,
        timeoutMs,
        () => `\`${this.argv.join(' ')}\` on ${this.place} to end on ${signal}: ${this.#tail()}`,
      );
    } catch (error) {
      this.kill('SIGKILL');
      throw error;
    }
  }

  async #ended(): Promise<ExitStatus> {
    const closed = once(this.#enter, 'close');
    const [code, signal] = await once(this.#enter, 'exit');
    // A remaining child process may keep the output open for ever.
    await Promise.race([closed, sleep(LAST_OUTPUT_MS)]);
    this.#exited = { code, signal };
    for (const stream of ['stdout', 'stderr'] as const) {
      if (this.#output[stream].rest !== '') this.#line(this.#output[stream].rest, stream);
    }
    return this.#exited;
  }

  #capture(stream: OutputStream, readable: Readable | null): void {
    readable?.setEncoding('utf8');
    readable?.on('data', (chunk: string) => {
      const output = this.#output[stream];
      if (output.text.length < MAX_CAPTURED_CHARACTERS) output.text += chunk;
      const lines = (output.rest + chunk).split('\n');
      output.rest = lines.pop() ?? '';
      for (const line of lines) this.#line(line, stream);
    });
  }

  #line(text: string, stream: OutputStream): void {
    this.#lines.push({ text, stream });
    for (const listener of this.#listeners) listener(text, stream);
  }

  #failure(what: string): LabCommandError {
    return new LabCommandError(this.place, this.argv, what, {
      code: this.#exited?.code ?? -1,
      stdout: this.stdout,
      stderr: this.stderr,
    });
  }

  #tail(): string {
    return JSON.stringify(this.#lines.slice(-10).map((line) => line.text));
  }
}

/** The pid that `lab-enter` writes to descriptor 3; undefined when it ends without writing one. */
function toldPid(enter: ChildProcess): Promise<number | undefined> {
  const pipe = enter.stdio[3] as Readable;
  let text = '';
  return new Promise((resolve) => {
    pipe.on('data', (chunk: Buffer) => {
      text += chunk.toString('latin1');
      if (text.endsWith('\n')) resolve(Number(text));
    });
    pipe.on('close', () => resolve(undefined));
  });
}

/** Runs a command to its end. Throws `LabCommandError` when it fails (unless `mayFail`) or takes too long. */
export async function runInside(
  entrance: Entrance,
  argv: readonly string[],
  options: RunOptions = {},
): Promise<RunResult> {
  const child = await LabProcess.start(entrance, argv, { ...options, stdin: options.stdin ?? '' });
  const timeoutMs = options.timeoutMs ?? TIMEOUT_MS;
  const timer = setTimeout(() => child.kill('SIGKILL'), timeoutMs);
  const startedAt = performance.now();
  const status = await child.exit.finally(() => clearTimeout(timer));
  const result = { code: status.code ?? -1, stdout: child.stdout, stderr: child.stderr };
  if (status.signal === 'SIGKILL' && performance.now() - startedAt >= timeoutMs) {
    throw new LabCommandError(entrance.name, argv, `did not end within ${timeoutMs} ms`, result);
  }
  if (result.code !== 0 && options.mayFail !== true) {
    throw new LabCommandError(entrance.name, argv, `failed (${statusText(status)})`, result);
  }
  return result;
}

/**
 * Runs a command in its own session with ten times the usual share of the processor, like CPUWeight=1000 in lbd's systemd
 * unit. The kernel divides the processor among sessions (sched(7), autogroup); priorities count only within a session. On a
 * kernel without autogroup, the command runs normally.
 */
export function favoured(argv: readonly string[]): readonly string[] {
  return ['setsid', 'sh', '-c', FAVOUR, 'sh', ...argv];
}

/** Sets a nice value; each step is 25 % more or less processor time. */
const FAVOUR = '{ echo -10 >/proc/self/autogroup; } 2>/dev/null; exec "$@"';

function statusText(status: ExitStatus): string {
  return status.signal === null ? `exit status ${status.code}` : status.signal;
}
