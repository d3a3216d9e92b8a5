import { readFile } from 'node:fs/promises';
import { HELPER_SOCKET } from '../../../../src/features/ebpf/protocol.ts';
import type { LabHost } from '../../lab/lab-host.ts';
import { lbdCommand } from '../../lab/lab-lbd.ts';
import { keepLog } from '../../lab/lab-logs.ts';
import { favoured, type LabProcess } from '../../lab/lab-process.ts';
import { BINARY } from '../../scenario.ts';

/** Runs its arguments for each connection, as a socket unit with Accept=yes and StandardInput=socket does. */
const ACCEPTOR = `
import signal, socket, subprocess, sys
signal.signal(signal.SIGCHLD, signal.SIG_IGN)
listener = socket.socket(socket.AF_UNIX); listener.bind('${HELPER_SOCKET}'); listener.listen()
print('listening', flush=True)
while True:
    with listener.accept()[0] as connection: subprocess.Popen(sys.argv[1:], stdin=connection)
`;

/** Root has no capabilities outside its bounding set. */
function withOnly(capabilities: readonly string[]): readonly string[] {
  return [
    'setpriv',
    `--bounding-set=${['-all', ...capabilities].join(',+')}`,
    '--inh-caps=-all',
    '--no-new-privs',
  ];
}

/** Resolves with a `binary` for LbdOptions and `ServiceManager`, whose daemon has only the capabilities of lbd.service. */
export async function confinedBinary(host: LabHost): Promise<string> {
  const folder = `/run/lab/hosts/${host.name}/confined`;
  const commands = {
    lbd: [...withOnly(['net_admin', 'net_raw', 'net_bind_service']), ...lbdCommand('lbd', BINARY)],
    lbctl: lbdCommand('lbctl', BINARY),
  };
  for (const [name, words] of Object.entries(commands))
    await host.writeFile(`${folder}/${name}`, `#!/bin/sh\nexec '${words.join("' '")}' "$@"\n`, 0o755);
  return `${folder}/lbd`;
}

/** Stands in for lbd-ebpf.socket and lbd-ebpf@.service. */
export class HelperSocket {
  readonly #host: LabHost;
  #acceptor: LabProcess | undefined;

  constructor(host: LabHost) {
    this.#host = host;
  }

  /** Replaces the socket and its helpers, if they run. */
  async start(capabilities: readonly string[] = ['bpf', 'net_admin'], binary = BINARY): Promise<void> {
    await this.stop();
    const helper = [...lbdCommand('lbd', binary), 'ebpf-helper', '--config', '/etc/lbd.toml'];
    this.#acceptor = await this.#host.spawn(
      favoured(['python3', '-c', ACCEPTOR, ...withOnly(capabilities), ...helper]),
    );
    keepLog(this.#host, this.#acceptor);
    await this.#acceptor.waitForLine(/listening/);
  }

  async stop(): Promise<void> {
    await this.#host.run(['rm', '-f', HELPER_SOCKET]);
    await this.signalHelpers('SIGKILL');
    await this.#acceptor?.stop('SIGKILL');
    this.#acceptor = undefined;
  }

  /** The real pids of the helpers that run now. */
  async helpers(): Promise<readonly number[]> {
    if (this.#acceptor === undefined) return [];
    const { pid } = this.#acceptor;
    return (await readFile(`/proc/${pid}/task/${pid}/children`, 'utf8')).match(/\d+/g)?.map(Number) ?? [];
  }

  async signalHelpers(signal: NodeJS.Signals): Promise<void> {
    // A helper may have exited meanwhile.
    await Promise.allSettled((await this.helpers()).map(async (pid) => process.kill(pid, signal)));
  }
}
