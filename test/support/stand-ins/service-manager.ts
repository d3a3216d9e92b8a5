import { execFileSync } from 'node:child_process';
import { mkdirSync, renameSync } from 'node:fs';
import { dirname } from 'node:path';
import { fileURLToPath } from 'node:url';
import type { Lab } from '../lab/lab.ts';
import type { LabHost } from '../lab/lab-host.ts';
import { bootedFor, type LogLine, lbdCommand, logLines } from '../lab/lab-lbd.ts';
import { keepLog } from '../lab/lab-logs.ts';
import { NotifySocket } from '../lab/lab-notify.ts';
import { favoured, type LabProcess } from '../lab/lab-process.ts';
import { listed } from '../nft-listing.ts';
import { BINARY } from '../scenario.ts';
import { waitFor } from '../wait.ts';

const SOURCE = fileURLToPath(new URL('service-manager.c', import.meta.url));
const PROGRAM = fileURLToPath(new URL('../../../build/test/service-manager', import.meta.url));

let relays = 0;

/** Runs lbd on a host of a lab as systemd does: a restart keeps its descriptors and its runtime directory. */
export class ServiceManager {
  readonly host: LabHost;
  readonly #process: LabProcess;
  readonly #notifications: NotifySocket;

  private constructor(host: LabHost, process: LabProcess, notifications: NotifySocket) {
    this.host = host;
    this.#process = process;
    this.#notifications = notifications;
    keepLog(host, process);
    process.exit.then(() => notifications.close());
  }

  /** Compiles the program that simulates systemd. Call it once per test file, before any start. */
  static build(): void {
    mkdirSync(dirname(PROGRAM), { recursive: true });
    // Another process may compile or use it at the same time.
    const output = `${PROGRAM}.${process.pid}`;
    execFileSync(process.env['CC'] ?? 'cc', ['-O1', '-Wall', '-Wextra', '-Werror', '-o', output, SOURCE]);
    renameSync(output, PROGRAM);
  }

  /** Resolves when lbd is ready. `binary` and `uptimeS`: as in LbdOptions. */
  static async start(
    lab: Lab,
    host: LabHost,
    toml: string,
    binary = BINARY,
    uptimeS?: number,
  ): Promise<ServiceManager> {
    const directory = `/run/lab/hosts/${host.name}`;
    const jobs = `${directory}/jobs`;
    relays += 1;
    const relay = `${directory}/relay-${process.pid}-${relays}`;
    await install(host, toml, binary);
    await host.writeFile('/etc/lbd/kubeconfig', await lab.kubeconfig());
    await host.writeFile(`${directory}/bin/systemctl`, `#!/bin/sh\nexec cat ${jobs}\n`, 0o755);
    await host.run(['rm', '-f', `${directory}/notify`]);
    const notifications = new NotifySocket(host.outside(relay));
    const manager = await host.spawn(
      favoured([...bootedFor(uptimeS), PROGRAM, `${directory}/notify`, relay, jobs, programOf(host), 'run']),
      { env: environmentOf(host) },
    );
    const started = new ServiceManager(host, manager, notifications);
    try {
      await started.#untilReady(0);
      return started;
    } catch (error) {
      await started.destroy();
      throw error;
    }
  }

  /** Starts lbd on each host of a cluster, one after the other. */
  static async startAll(cluster: {
    readonly lab: Lab;
    readonly hosts: readonly LabHost[];
    toml(host: LabHost): string;
  }): Promise<readonly ServiceManager[]> {
    const managers: ServiceManager[] = [];
    for (const host of cluster.hosts)
      managers.push(await ServiceManager.start(cluster.lab, host, cluster.toml(host)));
    return managers;
  }

  /** `systemctl restart`, or a kill after which systemd starts lbd again. Resolves when the new one is ready. */
  async restart(how: 'restart' | 'kill' = 'restart'): Promise<void> {
    const before = this.#readyCount();
    this.#process.kill(how === 'restart' ? 'SIGHUP' : 'SIGUSR1');
    await this.#untilReady(before);
  }

  /** As `restart()`, and waits until the new lbd has replaced this nftables table, such as `ip lbd`. */
  async restartUntilRules(table: string, how: 'restart' | 'kill' = 'restart'): Promise<void> {
    const handle = async () => {
      const stdout = await listed(this.host, `table ${table}`, '--handle', '--terse');
      return /^table .*handle (\d+)/m.exec(stdout)?.[1];
    };
    const before = await waitFor(handle, { describe: `the table ${table} on ${this.host.name}` });
    await this.restart(how);
    await waitFor(async () => (await handle()) !== before, {
      describe: `a new table ${table} on ${this.host.name} after a ${how}`,
      everyMs: 200,
    });
  }

  /** Kills lbd, and keeps its descriptors until `upgrade()` starts the next one. Call it only once. */
  async crash(): Promise<void> {
    await this.host.writeFile(programOf(this.host), '#!/bin/sh\necho crashed\nexec sleep infinity\n', 0o755);
    this.#process.kill('SIGUSR1');
    await this.#process.waitForLine(/^crashed$/);
  }

  /** Restarts lbd as the version under test, or as `binary`, with this configuration. */
  async upgrade(toml: string, binary = BINARY): Promise<void> {
    await install(this.host, toml, binary);
    await this.restart();
  }

  /** `systemctl stop`: also removes the runtime directory. */
  async stop(): Promise<void> {
    await this.#process.stop('SIGTERM');
    await this.host.run(['sh', '-c', 'rm -rf /run/lbd/*']);
  }

  /** Stops lbd as a reboot does, with the job that systemd then has besides the unit's. */
  async shutDown(): Promise<void> {
    const systemctl = `/run/lab/hosts/${this.host.name}/bin/systemctl`;
    const script = await this.host.readFile(systemctl);
    await this.host.writeFile(
      systemctl,
      script.replace('exec', "echo '2 shutdown.target start waiting'; exec"),
      0o755,
    );
    await this.stop();
  }

  /** Runs the unit's ExecStopPost=. */
  async cleanUp(): Promise<void> {
    await this.host.run([programOf(this.host), 'cleanup', '--unless-restarting'], {
      env: environmentOf(this.host),
    });
  }

  /** Kills lbd without a restart, which looks to other hosts like a failure of this host. */
  async destroy(): Promise<void> {
    await this.#process.stop('SIGKILL');
  }

  /** The log of all lbd processes so far. */
  get logs(): readonly LogLine[] {
    return logLines(this.#process);
  }

  get output(): string {
    return this.#process.stderr + this.#process.stdout;
  }

  #readyCount(): number {
    return this.#notifications.received.filter(({ text }) => text === 'READY=1').length;
  }

  async #untilReady(before: number): Promise<void> {
    try {
      await waitFor(() => this.#readyCount() > before, {
        describe: `lbd on ${this.host.name} to be ready`,
        everyMs: 5,
      });
    } catch (error) {
      throw new Error(`${error}:\n${this.output}`, { cause: error });
    }
  }
}

function environmentOf(host: LabHost): Readonly<Record<string, string>> {
  return { RUNTIME_DIRECTORY: '/run/lbd', PATH: `/run/lab/hosts/${host.name}/bin:${process.env['PATH']}` };
}

function programOf(host: LabHost): string {
  return `/run/lab/hosts/${host.name}/lbd`;
}

async function install(host: LabHost, toml: string, binary: string | undefined): Promise<void> {
  const command = lbdCommand('lbd', binary).map((word) => `'${word}'`);
  await host.writeFile(programOf(host), `#!/bin/sh\nexec ${command.join(' ')} "$@"\n`, 0o755);
  await host.writeFile('/etc/lbd.toml', toml);
}
