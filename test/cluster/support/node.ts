import { copyFile, mkdir, writeFile } from 'node:fs/promises';
import { uptime } from 'node:os';
import { basename, dirname, join } from 'node:path';
import type { StatusDocument } from '../../../src/daemon/types.ts';
import type { Lab } from '../../support/lab/lab.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import {
  type Entrance,
  LabProcess,
  type RunOptions,
  type RunResult,
  runInside,
} from '../../support/lab/lab-process.ts';
import { labTimeMs } from '../../support/lab/lab-time.ts';
import { unixRequest } from '../../support/unix-http.ts';
import { waitFor, within } from '../../support/wait.ts';
import type { Cgroups } from './cgroups.ts';

/** How long a real cluster may take for anything. Like `TIMEOUT_MS`, it only ends a test that has failed. */
export const CLUSTER_TIMEOUT_MS = 600_000;

const INIT = join(import.meta.dirname, 'node-init.sh');
const ENVIRONMENT = { PATH: '/usr/local/bin:/usr/sbin:/usr/bin', HOME: '/root', LANG: 'C.UTF-8' };

/** Commands see the node's uptime, too. */
const IN_NODE_TIME = ['nsenter', '--time=/proc/1/ns/time'];

/** Arguments of unshare for a time namespace in which the uptime starts near zero. */
function freshClocks(): readonly string[] {
  return ['--time', `--boottime=-${Math.floor(uptime())}`, `--monotonic=-${Math.floor(labTimeMs() / 1_000)}`];
}

export type NodeOptions = {
  readonly lab: Lab;
  readonly cgroups: Cgroups;
  /** The file system that it starts with. */
  readonly root: string;
};

/** A container with systemd as PID 1, in the network of a lab's host. Its disk is in the lab's memory. */
export class Node {
  readonly name: string;
  readonly ip: string;
  readonly host: LabHost;
  readonly #options: NodeOptions;
  readonly #disk: string;
  #boots = 0;
  #running: { readonly init: LabProcess; readonly pid: number } | undefined;

  private constructor(host: LabHost, options: NodeOptions) {
    this.name = host.name;
    this.ip = host.ip;
    this.host = host;
    this.#options = options;
    this.#disk = `/run/lab/hosts/${host.name}/disk`;
  }

  /** Boots a node that has these files in addition to those of `options.root`. */
  static async install(
    host: LabHost,
    files: Readonly<Record<string, string>>,
    options: NodeOptions,
  ): Promise<Node> {
    const node = new Node(host, options);
    for (const [path, text] of Object.entries(files))
      await host.writeFile(`${node.#disk}/files${path}`, text, text.startsWith('#!') ? 0o755 : 0o644);
    await node.#boot();
    return node;
  }

  /** Runs a command as root. Throws if it fails, unless `mayFail`. */
  async run(argv: readonly string[], options?: RunOptions): Promise<RunResult> {
    return runInside(this.#entrance, [...IN_NODE_TIME, ...argv], {
      cwd: '/root',
      timeoutMs: CLUSTER_TIMEOUT_MS,
      ...options,
    });
  }

  /** Runs a line in a shell, and resolves with its output. Throws if it fails. */
  async type(line: string, options?: RunOptions): Promise<string> {
    return (await this.run(['bash', '-eo', 'pipefail', '-c', line], options)).stdout;
  }

  /** Starts a line in a shell on a terminal, where `write()` types. */
  terminal(line: string): Promise<LabProcess> {
    return LabProcess.start(
      this.#entrance,
      [...IN_NODE_TIME, 'script', '--quiet', '--return', '--command', line, '/dev/null'],
      { cwd: '/root' },
    );
  }

  async writeFile(path: string, text: string): Promise<void> {
    await mkdir(dirname(this.outside(path)), { recursive: true });
    await writeFile(this.outside(path), text);
  }

  /** Copies a file of this machine into a directory of the node. */
  async upload(file: string, directory: string): Promise<void> {
    await mkdir(this.outside(directory), { recursive: true });
    await copyFile(file, this.outside(join(directory, basename(file))));
  }

  /** The status document of its lbd. */
  async status(): Promise<StatusDocument> {
    return JSON.parse((await unixRequest(this.outside('/run/lbd/lbd.sock'), 'GET', '/v1/status')).text);
  }

  /** Whether the address is on one of its links. False while it is off. */
  async has(ip: string): Promise<boolean> {
    if (this.#running === undefined) return false;
    return (await this.host.run(['ip', '-oneline', 'address', 'show', 'to', ip])).stdout !== '';
  }

  /** An orderly shutdown by systemd. */
  async shutDown(command: 'poweroff' | 'reboot' = 'poweroff'): Promise<void> {
    const { init } = this.#up;
    // The shutdown may kill systemctl before it has exited.
    await this.run(['systemctl', command], { mayFail: true });
    await within(init.exit, CLUSTER_TIMEOUT_MS, () => `${this.name} to shut down`);
    await this.losePower();
  }

  /** The cables go first, so that no dying process says goodbye. */
  async losePower(): Promise<void> {
    await Promise.all(
      this.host.plan.nics.map(({ segment }) => this.#options.lab.segment(segment).carrierDown(this.host)),
    );
    this.#running = undefined;
    await this.host.powerOff();
  }

  /** Boots with the same disk, and a new network stack, boot ID and uptime. */
  async powerOn(): Promise<void> {
    await this.host.powerOn();
    await this.#boot();
  }

  async #boot(): Promise<void> {
    const { lab, cgroups, root } = this.#options;
    this.#boots += 1;
    // networkd may keep the lab's routes or replace them. Both give the same state if they look like its own.
    for (const gateway of this.host.plan.gateways)
      await this.host.run(['ip', 'route', 'replace', 'default', 'via', gateway, 'proto', 'static']);
    const own = cgroups.make(`lbd-${lab.name}-${this.name}-${this.#boots}`);
    // The host of a lab has its own /sys, without the cgroups. They are reached through this process.
    const reachable = own.map((cgroup) => `/run/lab/proc/${process.pid}/root${cgroup}`);
    const namespaces = ['--mount', '--pid', '--uts', '--ipc', '--fork', '--kill-child'];
    const init = await this.host.spawn([
      'unshare',
      ...namespaces,
      ...freshClocks(),
      INIT,
      this.#disk,
      root,
      ...reachable,
    ]);
    const line = await init.waitForLine(/^up \d+$/);
    this.#running = { init, pid: Number(line.slice('up '.length)) };
    await waitFor(() => this.run(['systemctl', 'is-active', 'multi-user.target']), {
      describe: `${this.name} to boot`,
      timeoutMs: CLUSTER_TIMEOUT_MS,
      everyMs: 250,
    });
  }

  get #up(): { readonly init: LabProcess; readonly pid: number } {
    if (this.#running === undefined) throw new Error(`${this.name} is off`);
    return this.#running;
  }

  get #entrance(): Entrance {
    return { name: this.name, kind: 'host', pid: this.#up.pid, env: ENVIRONMENT };
  }

  /** The path at which this machine reaches a file of the node. */
  outside(path: string): string {
    return join(`/proc/${this.#up.pid}/root`, path);
  }
}
