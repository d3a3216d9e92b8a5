/**
 * A root shell on one host, which stays open during a rotation, so that ssh and sudo ask for a password at most once. Commands go through
 * standard input, so no key appears in a process list or in sudo's log of commands.
 */

import {
  type ChildProcessWithoutNullStreams,
  type SpawnOptionsWithoutStdio,
  spawn,
} from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { errorText, LbdError } from '../../lib/errors.ts';

/** A program that runs `sh` as the user, such as `ssh node2 sh`. */
export type Launch = {
  readonly program: string;
  readonly args: readonly string[];
  readonly options: SpawnOptionsWithoutStdio;
};

/** Resolves with sudo's password, or with undefined to give up. `isRetry`: sudo has rejected the previous one. */
export type PasswordSource = (isRetry: boolean) => Promise<string | undefined>;

export type CommandResult = { readonly status: number; readonly stdout: string; readonly stderr: string };

/** The status for 10,000 Services is about 5 MB. */
const MAX_OUTPUT_LENGTH = 64 << 20;
const MAX_STDERR_LENGTH = 4_096;

export class RootShell implements Disposable {
  readonly #child: ChildProcessWithoutNullStreams;
  /** Separates the parts of the output, also from what login scripts print. */
  readonly #mark = randomUUID();
  #stdout = '';
  #stderr = '';
  #failure: LbdError | undefined;
  #wake = (): void => {};

  private constructor({ program, args, options }: Launch) {
    this.#child = spawn(program, args, options);
    // The `close` event reports why the program no longer reads.
    this.#child.stdin.on('error', () => {});
    this.#child.stdout.setEncoding('utf8').on('data', (text: string) => {
      this.#stdout += text;
      if (this.#stdout.length > MAX_OUTPUT_LENGTH) this.#fail(`${program} printed too much`);
      this.#wake();
    });
    this.#child.stderr.setEncoding('utf8').on('data', (text: string) => {
      this.#stderr = (this.#stderr + text).slice(-MAX_STDERR_LENGTH);
      this.#wake();
    });
    this.#child.on('error', (error) => this.#fail(`cannot run ${program}: ${errorText(error)}`));
    this.#child.on('close', () => this.#fail(lastLine(this.#stderr) || `${program} has exited`));
  }

  /** Starts the shell, with sudo unless the user is root. Throws `LbdError` with the last words of ssh or sudo. */
  static async open(launch: Launch, password: PasswordSource): Promise<RootShell> {
    const shell = new RootShell(launch);
    await shell.#becomeRoot(password);
    return shell;
  }

  /** Runs a script in a subshell, one at a time. Throws `LbdError` if the connection is lost. */
  async run(script: string): Promise<CommandResult> {
    const mark = this.#mark;
    // The shell runs nothing of a group that an interruption has cut short.
    this.#send(
      `{ stderr=$( (${script}) 2>&1 >&3 </dev/null); printf '${mark}%s${mark}%s${mark}' $? "$stderr"; } 3>&1`,
    );
    while (this.#stdout.split(mark).length < 4) await this.#output();
    const [stdout = '', status, stderr = ''] = this.#stdout.split(mark);
    return { status: Number(status), stdout, stderr };
  }

  /** The shell exits at the end of its input, as it does when lbctl is killed. */
  [Symbol.dispose](): void {
    this.#child.stdin.end();
  }

  async #becomeRoot(password: PasswordSource): Promise<void> {
    const mark = this.#mark;
    const shell = `sh -c 'echo ${mark}; exec sh'`;
    this.#send(`if [ "$(id -u)" = 0 ]; then exec ${shell}; else exec sudo -S -p ${mark} ${shell}; fi`);
    let isRetry = false;
    while (!this.#stdout.includes(mark)) {
      await this.#output();
      if (!this.#stderr.includes(mark)) continue;
      this.#stderr = '';
      const answer = await password(isRetry);
      isRetry = true;
      if (answer === undefined) this.#fail('sudo needs a password, so run the command in a terminal');
      else this.#send(answer);
    }
    this.#stderr = '';
  }

  #send(line: string): void {
    this.#stdout = '';
    this.#child.stdin.write(`${line}\n`);
  }

  async #output(): Promise<void> {
    if (this.#failure !== undefined) throw this.#failure;
    await new Promise<void>((resolve) => {
      this.#wake = resolve;
    });
  }

  #fail(reason: string): void {
    this.#failure ??= new LbdError('rotation.shell', reason);
    this.#child.stdin.end();
    this.#child.stdout.destroy();
    this.#wake();
  }
}

export function lastLine(text: string): string {
  return text.trim().split('\n').at(-1)?.trim() ?? '';
}
