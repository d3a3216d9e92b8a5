import { readFileSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import type { Lab } from './lab/lab.ts';
import type { LabHost } from './lab/lab-host.ts';
import { type Lbd, lbdCommand } from './lab/lab-lbd.ts';
import type { LabProcess, RunResult } from './lab/lab-process.ts';
import { BINARY } from './scenario.ts';
import { waitFor } from './wait.ts';

const SHIPPED = fileURLToPath(new URL('../../etc/lbd.toml.example', import.meta.url));

/**
 * A host of a lab on which the package was just installed. A stand-in for systemctl passes each start of lbd on to the test, which
 * starts it. The stand-in ends when lbd is ready, as systemctl does.
 */
export class FreshHost {
  readonly host: LabHost;
  readonly #lab: Lab;
  readonly #directory: string;
  readonly #binary: string;
  /** The lbd that was started last. */
  #lbd: Lbd | undefined;

  private constructor(lab: Lab, host: LabHost, binary: string) {
    this.#binary = binary;
    this.#lab = lab;
    this.host = host;
    this.#directory = `/run/lab/hosts/${host.name}/systemctl`;
  }

  static async install(lab: Lab, name: string, binary = BINARY): Promise<FreshHost> {
    const host = lab.host(name);
    const fresh = new FreshHost(lab, host, binary);
    const directory = fresh.#directory;
    await host.writeFile('/etc/lbd.toml', readFileSync(SHIPPED, 'utf8'), 0o644);
    // The packages' copy of that file. The mount exists only on this host.
    await host.writeFile(`${directory}/share/lbd/lbd.toml`, readFileSync(SHIPPED, 'utf8'), 0o644);
    await host.run([
      'mount',
      '-t',
      'overlay',
      '-o',
      `lowerdir=${directory}/share:/usr/share`,
      'overlay',
      '/usr/share',
    ]);
    await host.run(['sh', '-c', 'cp /etc/group /etc/g && echo lbd:x:990: >>/etc/g && mv /etc/g /etc/group']);
    await host.writeFile(`${directory}/systemctl`, script(directory), 0o755);
    const lbctl = lbdCommand('lbctl', binary).join(' ');
    await fresh.putProgram('lbctl', `#!/bin/sh\nexec ${lbctl} "$@"\n`);
    await host.run(['mkfifo', `${directory}/asked`, `${directory}/answer`]);
    return fresh;
  }

  get lbd(): Lbd {
    if (this.#lbd === undefined) throw new Error(`lbd was not started on ${this.host.name}`);
    return this.#lbd;
  }

  /** Runs lbctl to its end. With `typed`, it runs on a terminal where somebody types that; otherwise `stdin` is its input. */
  lbctl(
    args: readonly string[],
    { typed, stdin = '' }: { readonly typed?: string; readonly stdin?: string } = {},
  ): Promise<RunResult> {
    const command = [...lbdCommand('lbctl', this.#binary), ...args];
    const onTerminal = ['script', '--quiet', '--return', '--command', command.join(' '), '/dev/null'];
    return this.host.run(typed === undefined ? command : onTerminal, {
      env: this.#env,
      mayFail: true,
      stdin: typed ?? stdin,
    });
  }

  /** Runs a line of the manual in a shell. */
  type(line: string): Promise<RunResult> {
    return this.host.run(['bash', '-c', line], { env: this.#env, mayFail: true });
  }

  /** Puts a program where commands of lbd find it before those of this machine. */
  async putProgram(name: string, text: string): Promise<void> {
    await this.host.writeFile(`${this.#directory}/${name}`, text, 0o755);
  }

  /** Resolves with what `lbd check` prints. */
  async check(): Promise<string> {
    const command = [...lbdCommand('lbd', this.#binary), 'check'];
    return (await this.host.run(command, { env: this.#env })).stdout;
  }

  /** Starts a command of lbctl that waits for something. */
  spawnLbctl(args: readonly string[]): Promise<LabProcess> {
    return this.host.spawn([...lbdCommand('lbctl', this.#binary), ...args], { env: this.#env });
  }

  /** Waits for the next start or restart, carries it out, and resolves with the arguments of systemctl. */
  async serveStart(): Promise<string> {
    const asked = await this.#asked();
    await this.#lbd?.stop();
    this.#lbd = await this.#lab.startLbd(this.host, {
      binary: this.#binary,
      toml: await this.host.readFile('/etc/lbd.toml'),
      kubeconfig: null,
    });
    await this.host.writeFile(`${this.#directory}/active`, '');
    await this.#answer(0);
    return asked;
  }

  /** Lets the next start fail. */
  async refuseStart(): Promise<void> {
    await this.#asked();
    await this.#answer(1);
  }

  get #env(): Readonly<Record<string, string>> {
    return { PATH: `${this.#directory}:${process.env['PATH']}` };
  }

  async #asked(): Promise<string> {
    const { stdout } = await this.host.run(['cat', `${this.#directory}/asked`]);
    return stdout.trim();
  }

  async #answer(status: number): Promise<void> {
    await this.host.run(['sh', '-c', 'echo "$2" >"$1/answer"', 'sh', this.#directory, String(status)]);
  }
}

/**
 * Runs a client's command until it succeeds; resolves with its output. `lbctl setup` leaves the default timers, with which a VIP
 * may be without an owner for a moment whenever the machine is busy.
 */
export async function untilAnswered(client: LabHost, argv: readonly string[]): Promise<string> {
  const { stdout } = await waitFor(() => client.run(argv), {
    describe: `an answer to \`${argv.join(' ')}\``,
  });
  return stdout;
}

function script(directory: string): string {
  return `#!/bin/sh
case $1 in
show) echo LoadState=loaded ;;
is-active) test -e ${directory}/active ;;
enable | restart) echo "$*" >${directory}/asked; read -r status <${directory}/answer; exit "$status" ;;
*) echo "unexpected: systemctl $*" >&2; exit 1 ;;
esac
`;
}
